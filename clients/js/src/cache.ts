// Removes cached files, so that the device has room for new files and for edits.

import type { Copy, Entries } from './copy.js';
import { hashesIn } from './json.js';

/** Size of the cache, in bytes. */
export const CACHE_BYTES_MAX = 256 << 20;

/**
 * Shrinks the cache by `excessOf(its size)` bytes, and returns whether a file has left. Files of waiting and refused edits stay.
 * Opened files go before attached ones, which a node may still lack; the oldest go first.
 * Without `excessOf`, it shrinks to its limit, and also keeps the files of edits that only one node has. `only` is a part of the cache.
 */
export async function makeRoom(copy: Copy, excessOf?: (bytes: number) => number, only?: Entries<'file'>) {
  const files = only ?? (await copy.list('file'));
  const bytes = files.reduce((sum, [, { size }]) => sum + size, 0);
  let excess = excessOf ? excessOf(bytes) : bytes - CACHE_BYTES_MAX;
  if (excess <= 0) return false;
  const edits = (await copy.waitingEdits()).map(({ change }) => change);
  const atRisk = !excessOf && (await copy.list('receipt')).filter(([, { isPassedOn }]) => !isPassedOn);
  const needed = new Set(hashesIn([edits, atRisk, await copy.list('upload'), await copy.list('refused'), await copy.list('parked')]));
  const spare = files.filter(([hash]) => !needed.has(hash));
  spare.sort(([, one], [, other]) => +!!(one.node ?? one.address) - +!!(other.node ?? other.address) || one.at - other.at);
  if (!spare.length) return false;
  await copy.transact([], (write) => {
    for (const [hash, { size }] of spare) {
      if (excess <= 0) break;
      excess -= size;
      write('file', hash, undefined);
      write('bytes', hash, undefined);
    }
  }, false);
  return true;
}
