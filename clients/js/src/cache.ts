// Removes cached files, so that the device has room for new files and for edits.

import type { Copy, Entries, Tables } from './copy.js';
import { hashesIn } from './json.js';
import type { Shelf } from './prefetch/contracts.js';
import { within } from './waiting.js';

/** Size of the cache, in bytes. Prefetched files have a limit of their own. */
export const CACHE_BYTES_MAX = 256 << 20;
/** The share of the files' bytes that leaves before a write is repeated on a full device. */
const EVICTED_SHARE = 1 / 4;

export function isFull(error: unknown): boolean {
  const { name, code } = (error ?? {}) as NodeJS.ErrnoException;
  return name === 'QuotaExceededError' || code === 'ENOSPC';
}

const withoutPrefetched = async (copy: Copy) => (await copy.list('file')).filter(([, { prefetched }]) => !prefetched);

const rankOf = ({ node, address, prefetched }: Tables['file']) => ((node ?? address) ? 2 : prefetched ? 1 : 0);

/**
 * Shrinks the cache by `excessOf(its size)` bytes, and returns whether a file has left. Files of waiting and refused edits stay.
 * Opened files go first, then prefetched ones, and then attached ones, which a node may still lack. Among these, the oldest go first.
 * Without `excessOf`, it shrinks to its limit, and also keeps the files of edits that only one node has. `only` is a part of the cache.
 */
export async function makeRoom(copy: Copy, excessOf?: (bytes: number) => number, only?: Entries<'file'>, isUrgent = false) {
  const files = only ?? (await (excessOf ? copy.list('file') : withoutPrefetched(copy)));
  const bytes = files.reduce((sum, [, { size }]) => sum + size, 0);
  let excess = excessOf ? excessOf(bytes) : bytes - CACHE_BYTES_MAX;
  if (excess <= 0) return false;
  const edits = (await copy.waitingEdits()).map(({ change }) => change);
  const atRisk = !excessOf && (await copy.list('receipt')).filter(([, { isPassedOn }]) => !isPassedOn);
  const [uploads, refused, parked] = [await copy.list('upload'), await copy.list('refused'), await copy.list('parked')];
  // People share the bytes of a file.
  const unsent = new Set([...uploads, ...parked.flatMap(([, { files }]) => files)].map(([hash]) => hash));
  const referenced = new Set(hashesIn([edits, atRisk, refused, parked]));
  // An edit of a list repeats the references of others. Their files came from a node, and must not keep the next edit from being stored.
  const spare = files.filter(([hash, { prefetched }]) => !unsent.has(hash) && (!referenced.has(hash) || (isUrgent && prefetched === 'downloaded')));
  spare.sort(([, one], [, other]) => rankOf(one) - rankOf(other) || one.at - other.at);
  if (!spare.length) return false;
  await copy.transact([['upload', '']], (write, [now]) => {
    // The person may have attached the same content in the meantime.
    const attached = new Map(now as Entries<'upload'>);
    for (const [hash, { size }] of spare) {
      if (excess <= 0) break;
      if (attached.has(hash)) continue;
      excess -= size;
      write('file', hash, undefined);
      write('bytes', hash, undefined);
    }
  }, false);
  return true;
}

/** Removes some files after a write has failed for lack of space, and returns whether there were any. */
export async function makeRoomWhenFull(copy: Copy, sparesPrefetched: boolean): Promise<boolean> {
  const only = sparesPrefetched ? await withoutPrefetched(copy) : undefined;
  return makeRoom(copy, (bytes) => EVICTED_SHARE * bytes, only, true).finally(() => copy.announce('device/full'));
}

/** Returns the copy as prefetching sees it. None of its writes evicts a file. */
export const shelfOf = (copy: Copy): Shelf => ({
  rows: async (addresses) => (addresses ? (await copy.read('row', addresses)).map((row, at) => [addresses[at]!, row]) : copy.list('row')),
  files: () => copy.list('file'),
  async mark(hashes, prefetched) {
    if (!hashes.length) return;
    await copy.transact(hashes.map((hash) => ['file', hash]), (write, files) => {
      files.forEach((file, at) => file && write('file', hashes[at]!, { ...(file as Tables['file']), prefetched, partOf: undefined }));
    }, false);
  },
  async remove(hashes) {
    const chosen = new Set(hashes);
    return makeRoom(copy, () => Infinity, (await copy.list('file')).filter(([hash, { prefetched }]) => chosen.has(hash) && prefetched === 'downloaded'));
  },
  ceiling: () => copy.get('prefetch', 'ceiling'),
  storeCeiling: (ceiling) => copy.transact([], (write) => write('prefetch', 'ceiling', ceiling), false),
  listen({ onRows, onFiles, onEpoch, onFull }, ended) {
    // Node.js warns about more than 10 listeners on one signal.
    const { signal } = within(ended);
    copy.listen(['row/'], signal, onRows);
    copy.listen(['file/'], signal, onFiles);
    copy.listen(['epoch/id'], signal, onEpoch);
    copy.listen(['device/full'], signal, onFull);
  },
});
