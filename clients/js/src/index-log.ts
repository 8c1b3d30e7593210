// Notes each write of a row for the indexes of its collection, in the same transaction. See `indexes.ts`.

import type { Write } from './copy.js';
import type { Writes } from './platform.js';
import { SEAL, type Seal, writeSealed } from './sealed.js';

/** Most entries of a log. Each list would read these rows, so beyond that, the index is built again. */
const CHANGED_COUNT_MAX = 1_000;

/** Removes the indexes of some collections. */
export function dropIndexes(write: Write, seal: Seal | undefined, collections: string[]): void {
  for (const [name, { collection }] of Object.entries(seal?.logs ?? {})) {
    if (!collections.includes(collection)) continue;
    delete seal!.logs[name];
    writeSealed(write, name, undefined);
    writeSealed(write, 'seal', seal);
  }
}

/** Completes the writes of a transaction, which has read `stored`. */
export function logWrites(write: Write, writes: Writes, stored?: Seal): void {
  const sealKey = SEAL.join('/');
  const seal = (writes.has(sealKey) ? writes.get(sealKey) : stored) as Seal | undefined;
  for (const { collection, changed } of Object.values(seal?.logs ?? {})) {
    const countBefore = changed.length;
    // An erasure, a denial and the end of a `keep` take the index along.
    let isVoid = writes.has(`cursor/${collection}`) && !writes.get(`cursor/${collection}`);
    for (const key of writes.keys()) {
      if (key.startsWith(`row/${collection}/`)) changed.push(key.split('/')[2]!);
      isVoid ||= key.startsWith(`erasure/${collection}/`);
    }
    if (isVoid || changed.length > CHANGED_COUNT_MAX) dropIndexes(write, seal, [collection]);
    else if (changed.length > countBefore) writes.set(sealKey, seal);
  }
}
