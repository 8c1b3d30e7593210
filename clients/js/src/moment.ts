// Proves that a stored document is older than an edit. The clock of a phone can be wrong, so no proof compares it with that of a node.

import type { Schemas } from './api.js';
import type { Tables } from './copy.js';

/** Longest time for which the clocks of this device and of a node are trusted not to jump, in milliseconds. */
const MEASURED_MS_MAX = 10_000;
/** Tells the readings of `performance.now()` from those of other tabs, and of earlier starts. */
const PAGE = Math.random();

/** What the device knew when it made an edit. */
export interface Moment {
  /** The position of the copy in the changes of a node. Missing while the copy catches up without one. */
  cursor?: string;
  /** Whether the first sync of the collection was over. */
  hasSynced?: boolean;
  /** The versions of the document that nodes had named. */
  versions: string[];
  clocks: [page: number, steadyMs: number, wallMs: number];
}

/** Returns whether the first sync of a collection is over. Its cursor is missing while it catches up again. */
export const hasSyncedOnce = (position: Tables['cursor'] | undefined): boolean => !!(position?.cursor || position?.wasComplete);

export function momentOf(position: Tables['cursor'] | undefined, versions: string[]): Moment {
  const cursor = position?.cursor || undefined;
  return { cursor, hasSynced: hasSyncedOnce(position), versions, clocks: [PAGE, performance.now(), Date.now()] };
}

/** Returns whether a document that a node has just sent is certainly older than an edit. `connectedMs` is the `performance.now()` of the connection. */
export function isOlder({ version, details }: Schemas['LookupResult'], { hasSynced, versions, clocks: [page, steadyMs, wallMs] }: Moment, connectedMs: number): boolean {
  if (details?.unchanged || versions.some((known) => known === version)) return true;
  // What others wrote while this device was offline is concurrent work, even if it came first.
  if (!details || page !== PAGE || (hasSynced && steadyMs < connectedMs)) return false;
  // The steady clock can stand still during a sleep. The wall clock only adds doubt.
  const elapsedMs = Math.ceil(Math.max(performance.now() - steadyMs, Date.now() - wallMs));
  return elapsedMs < Math.min(details.age_ms, MEASURED_MS_MAX);
}
