// Reads one page of a long list, without its other documents.
//
// An index is the ids of a collection in one order. It has no content, so it can use the collation of the device. The rows that have
// changed since it was written are in its log. An older version of the package logs nothing, but its edits have tasks that say so.

import { type Copy, split } from './copy.js';
import { dropIndexes } from './index-log.js';
import { type IndexLog, SEAL, type Seal, sealed } from './sealed.js';
import type { Keyed, Sorting } from './sorting.js';
import type { Tasks } from './tasks.js';

export type Stored = Keyed[0];
/** Returns each document, unless it is absent. */
export type Load = (ids: string[]) => Promise<(Stored | undefined)[]>;

export const keyed = (documents: (Stored | undefined)[], { keyOf }: Sorting): Keyed[] =>
  documents.filter((document) => !!document).map((document) => [document, keyOf(document)]);

export interface IndexState {
  log: IndexLog;
  /** In their stored order. */
  ids: string[];
  /** The ids whose place can be wrong or missing. */
  doubtful: Set<string>;
}

export class StoredIndex {
  readonly name: string;
  /** Returns all documents in this order, if the lists of this tab have them up to date. */
  inMemory?: (epoch: unknown) => Keyed[] | undefined;
  /** The ids that were read last, with the stamp of their log. */
  #known?: [stamp: string, ids: string[]];

  constructor(
    readonly copy: Copy,
    private tasks: Tasks,
    readonly collection: string,
    readonly sorting: Sorting,
  ) {
    this.name = encodeURIComponent(`${collection} ${sorting.name}`);
  }

  logIn = (seal: unknown): IndexLog | undefined => (seal as Seal | undefined)?.logs[this.name];

  /** Returns the ids of the rows that an older version has written. Read them before the log, to which they move with their next write. */
  async unlogged(): Promise<string[]> {
    return (await this.tasks.read()).filter(([address, { isLogged }]) => !isLogged && address.startsWith(`${this.collection}/`)).map(([address]) => split(address)[1]);
  }

  /** Returns nothing if the index is not built. */
  async read(): Promise<IndexState | undefined> {
    const unlogged = await this.unlogged();
    let log = this.#known && this.logIn(await this.copy.get(...SEAL));
    if (!log || log.stamp !== this.#known?.[0]) {
      const [seal, record] = (await this.copy.read('row', [SEAL[1], sealed(this.name)[1]])) as [unknown, { ids: string }?];
      log = this.logIn(seal);
      this.#known = log && record && [log.stamp, record.ids ? record.ids.split(' ') : []];
    }
    return log && this.#known && { log, ids: this.#known[1], doubtful: new Set([...log.changed, ...unlogged]) };
  }

  /** Removes the index if it has an absent document that no log explains. An older version drops unwanted collections before it breaks the seal. */
  async doubt(stamp: string, id: string): Promise<void> {
    await this.copy.transact([], (write, _, seal) => {
      const log = this.logIn(seal);
      if (log?.stamp === stamp && !log.changed.includes(id)) dropIndexes(write, seal, [this.collection]);
    });
  }

  /** Returns the number of documents, and a page of them. Returns nothing if the index cannot tell. */
  async page({ log, ids, doubtful }: IndexState, skip: number, limit: number, load: Load): Promise<[total: number, page: Keyed[]] | undefined> {
    const placed = doubtful.size ? ids.filter((id) => !doubtful.has(id)) : ids;
    // Even if all doubtful documents come first, the page begins within these.
    const start = Math.min(Math.max(skip - doubtful.size, 0), placed.length);
    const near = placed.slice(start, skip + limit);
    const documents = await load([...near, ...doubtful]);
    const absent = near.find((_, at) => !documents[at]);
    if (absent) return void (await this.doubt(log.stamp, absent).catch(() => {}));
    const all = keyed(documents, this.sorting).sort(this.sorting.compare);
    return [placed.length + all.length - near.length, all.slice(skip - start, skip - start + limit)];
  }
}
