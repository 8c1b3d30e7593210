// Finds the rows that differ from the result of a query. The bytes on the link grow with the differences, not with the copy.
//
// docs/internals/clients.md in the repository describes the parts and their digests.

import type { Schemas } from './api.js';

/** Fewest parts in a request while more wait. Each request costs the node as much as a snapshot. */
const PARTS_COUNT_MIN = 16;

/** The version is missing if the row must differ. */
type Own = [id: string, version: string | undefined][];
export type Answers = Schemas['Comparison']['parts'];

function hashOf(seed: number, text: string) {
  let hash = seed;
  for (let at = 0; at < text.length; at++) hash = Math.imul(hash ^ text.charCodeAt(at), 0x01000193);
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  return (hash ^ (hash >>> 13)) >>> 0;
}

/** Asks for the smallest parts first. So the first differences are known early, and a connection that breaks has repaired some. */
export class Comparison {
  readonly seed = (Math.random() * 2 ** 32) >>> 0;
  /** An estimate of the number of differences, which grows with the depth of the parts. */
  unequalCount = 0;
  /** `weight` is the number of unequal parts of this size for which this one is a sample. */
  #unequal: { part: string; rows: Own; weight: number }[];

  constructor(own: Own) {
    this.#unequal = [{ part: '', rows: own, weight: 1 }];
  }

  get isDone(): boolean {
    return !this.#unequal.length;
  }

  /** Compares about `count` parts. Returns the version at the node for each id that differs, and '' if the result lacks it; nothing if the node refuses. */
  async step(count: number, ask: (parts: string[]) => Promise<Answers | undefined>): Promise<Map<string, string> | undefined> {
    const [{ seed }, found] = [this, new Map<string, string>()];
    const countBefore = this.#unequal.length;
    const page = this.#unequal.splice(-Math.max(count, PARTS_COUNT_MIN));
    const answers = await ask(page.map(({ part }) => part));
    if (!answers) return;
    this.unequalCount = 0;
    page.forEach(({ part, rows, weight: sampled }, at) => {
      const { versions, digests } = answers[at]!;
      if (digests) {
        const [groups, weight] = [digests.map((): Own => []), (sampled * countBefore) / page.length];
        for (const row of rows) groups[(hashOf(seed, row[0]) >>> (28 - 4 * part.length)) & 15]!.push(row);
        return groups.forEach((group, digit) => {
          if (group.reduce((sum, row) => (sum + hashOf(seed, row.join('/'))) >>> 0, 0) === digests[digit]) return;
          this.#unequal.push({ part: part + digit.toString(16), rows: group, weight });
          this.unequalCount += weight;
        });
      }
      for (const entry of Object.entries(versions!)) found.set(...entry);
      for (const [id, version] of rows) {
        if (!found.has(id)) found.set(id, '');
        else if (found.get(id) === version) found.delete(id);
      }
    });
    return found;
  }
}
