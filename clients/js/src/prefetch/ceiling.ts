// Remembers that the device was full. Without this, downloads would refill the space that an edit has just freed.
//
// Browsers don't tell when there is space again, so only another download can find out. Each one that fails has used the data plan in
// vain, which is why the pauses grow.

import { isWithin } from '../waiting.js';
import type { Ceiling } from './contracts.js';

/** Shortest and longest time for which a full device limits the downloads, in milliseconds. */
const HOLD_MS_MIN = 3_600_000;
const HOLD_MS_MAX = 7 * 24 * HOLD_MS_MIN;
/** The time grows by this factor if the device is full again. */
const HOLD_FACTOR = 4;

export function holds(ceiling?: Ceiling): ceiling is Ceiling {
  return !!ceiling && isWithin(ceiling.holdMs, ceiling.atMs);
}

/** Returns the ceiling for a device that has just run out of space. */
export function nextCeiling(bytes: number, last?: Ceiling): Ceiling {
  const isRecent = !!last && isWithin(last.holdMs + HOLD_MS_MAX, last.atMs);
  const holdMs = isRecent ? Math.min(last.holdMs * (holds(last) ? 1 : HOLD_FACTOR), HOLD_MS_MAX) : HOLD_MS_MIN;
  return { bytes, atMs: Date.now(), holdMs };
}
