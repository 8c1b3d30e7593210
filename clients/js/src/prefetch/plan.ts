// Decides which files get the space. A file that is on the device never yields to one that is not, so no download is ever undone by another.

import type { PrefetchProgress } from '../types.js';
import type { StoredFiles, Wanted } from './contracts.js';

/** Largest file that is downloaded in advance, in bytes. A download holds the whole file in memory. */
const FILE_BYTES_MAX = 256 << 20;

/** The order in which files get space. Within each rank, the smallest file comes first. */
const RANKS = { held: 0, leaving: 1, begun: 2, cached: 3, missing: 4, failed: 5 };

export interface Space {
  maxBytes: number;
  /** Downloads stop at this total, because the device has been full there. */
  ceilingBytes: number;
  /** How many more bytes the device can spare. */
  spareBytes: number;
}

/** What the downloads have found out, by hash. */
export interface Findings {
  /** The sizes that differ from those in the references, in bytes. */
  sizes: Map<string, number>;
  failures: Map<string, unknown>;
  /** The downloads that may have stored their file since `files` was read, or may still do so. */
  begun: Set<string>;
}

export interface Plan {
  /** The files to download, by hash and in their order. They all fit together. */
  queue: Map<string, Wanted>;
  /** The opened and attached files that should count as prefetched, so that the cache cannot drop them. */
  adopted: string[];
  /** The prefetched files and parts that are no longer wanted, or exceed a lowered limit. */
  surplus: Set<string>;
  /** The size of the files that count as prefetched. */
  heldBytes: number;
  progress: PrefetchProgress;
}

export function planOf(wanted: Map<string, Wanted>, files: StoredFiles, { maxBytes, ceilingBytes, spareBytes }: Space, { sizes, failures, begun }: Findings): Plan {
  const stored = new Map(files);
  const partBytes = new Map<string, number>();
  const leaving: Wanted[] = [];
  for (const [hash, { size, prefetched, partOf }] of files) {
    if (partOf) partBytes.set(partOf, (partBytes.get(partOf) ?? 0) + size);
    else if (prefetched && !wanted.has(hash)) leaving.push({ hash, size, documents: [] });
  }
  function rankOf(hash: string): number {
    if (!wanted.has(hash)) return RANKS.leaving;
    if (stored.has(hash)) return stored.get(hash)!.prefetched ? RANKS.held : RANKS.cached;
    if (failures.has(hash) && !begun.has(hash)) return RANKS.failed;
    return begun.has(hash) || partBytes.has(hash) ? RANKS.begun : RANKS.missing;
  }
  const ranked = [...wanted.values(), ...leaving].map((file) => ({ ...file, size: stored.get(file.hash)?.size ?? sizes.get(file.hash) ?? file.size, rank: rankOf(file.hash) }));
  ranked.sort((one, other) => one.rank - other.rank || one.size - other.size);

  const progress: PrefetchProgress = { complete: false, done: 0, total: wanted.size, doneBytes: 0, totalBytes: 0, unavailable: 0, stopped: null };
  const plan: Plan = { queue: new Map(), adopted: [], surplus: new Set(), heldBytes: 0, progress };
  let queuedBytes = 0;
  for (const file of ranked) {
    const { hash, size, rank } = file;
    const totalBytes = plan.heldBytes + queuedBytes + size;
    if (rank === RANKS.leaving) {
      plan.surplus.add(hash);
      plan.heldBytes += size;
      continue;
    }
    progress.totalBytes += size;
    if (stored.has(hash)) {
      progress.done++;
      progress.doneBytes += size;
      if (totalBytes <= maxBytes) plan.heldBytes += size;
      if (totalBytes <= maxBytes && rank === RANKS.cached) plan.adopted.push(hash);
      if (totalBytes > maxBytes && rank === RANKS.held) plan.surplus.add(hash);
      continue;
    }
    if (failures.has(hash)) progress.unavailable++;
    const restBytes = size - (partBytes.get(hash) ?? 0);
    if (totalBytes > maxBytes || size > FILE_BYTES_MAX) {
      progress.stopped ??= 'limit';
    } else if (totalBytes > ceilingBytes || restBytes > spareBytes) {
      progress.stopped = 'device';
    } else {
      plan.queue.set(hash, file);
      queuedBytes += size;
      spareBytes -= restBytes;
    }
  }
  for (const [hash, { partOf }] of files) if (partOf && !plan.queue.has(partOf)) plan.surplus.add(hash);
  if ([...plan.queue.keys()].some((hash) => !failures.has(hash))) progress.stopped = null;
  progress.complete = progress.done === progress.total;
  return plan;
}
