// Gives the check of the formation what it needs from a connection and its copy.

import { same } from '../json.js';
import type { Link } from '../link.js';
import { hasUnsent } from '../owner.js';
import { ON_SCHEDULE, standingOf } from '../standing.js';
import type { Options } from '../types.js';
import type { Encounter, Sample } from './check.js';

/** Most documents of one collection that the client asks a stranger about. */
const SAMPLES_COUNT_MAX = 32;

/** `endpointId` is the public key of the node, which tells it from a replacement with the same name. */
export function encounterOf({ api, copy, node, run, keep }: Link, endpointId: string, options: Options): Encounter {
  const isPinned = !!options.pinFormation;

  async function hasWork(): Promise<boolean> {
    const [tasks, uploads] = [await copy.list('task'), await copy.list('upload')];
    // The edits of a person who has logged out would be sent when that person returns.
    return tasks.length + uploads.length > 0 || (isPinned && (await copy.list('parked')).some(([, parked]) => hasUnsent(parked)));
  }

  async function sample(): Promise<Sample[] | undefined> {
    const byCollection = new Map<string, Sample[]>();
    for (const [address, { seen }] of await copy.list('row')) {
      const [[collection, id], [version]] = [address.split('/') as [string, string], Object.values(seen)];
      if (!version) continue;
      if (!byCollection.has(collection)) byCollection.set(collection, []);
      byCollection.get(collection)!.push({ collection, id, version });
    }
    if (!byCollection.size && !(await hasWork())) return;
    // Without history, a node cannot tell whether it has had a version.
    for (const [collection] of await copy.list('latest')) byCollection.delete(collection);
    // Spread over the collection, because a backup lacks the newest documents and a retention removes the oldest.
    return [...byCollection.values()].flatMap((all) => all.filter((_, at) => at % Math.ceil(all.length / SAMPLES_COUNT_MAX) === 0));
  }

  return {
    api,
    node,
    run: `${run} ${endpointId}`,
    urls: options.nodes,
    isPinned,
    load: () => copy.get('formation', 'known'),
    async store(formation) {
      // A full device must still connect.
      if (!same(formation, await copy.get('formation', 'known'))) await copy.write((write) => write('formation', 'known', formation)).catch(() => {});
    },
    // The cursors save reading all rows in the usual case.
    isBlank: async () => !(await copy.list('cursor')).some(([, { cursor }]) => cursor) && !(await sample()),
    sample,
    hasCaughtUp: async () => (await standingOf(api, keep)) >= ON_SCHEDULE,
  };
}
