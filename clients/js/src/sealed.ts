// Records that become wrong when an older version of the package syncs this copy, from another tab or after a rollback of the app.
//
// Each is stored as a stale row of a collection that no app can keep. All older versions remove such rows with a logout, and before
// they store an event or send an edit. So while the seal exists, no older version has done any of that.

import type { Copy, Write } from './copy.js';
import { emptyRow, newId } from './row.js';

/** Begins the address of each such record. */
export const SEALED = '~/';

/** What has happened to a collection since its index was written. */
export interface IndexLog {
  collection: string;
  /** Changes whenever `changed` begins again. */
  stamp: string;
  /** The id of each written row, in the order of the writes. */
  changed: string[];
}

export interface Seal {
  id: string;
  /** By the name of the record of an index. An index without a log is void. */
  logs: Record<string, IndexLog>;
}

/** Returns what a transaction reads for a record. */
export const sealed = (name: string): ['row', string] => ['row', SEALED + name];
export const SEAL = sealed('seal');

export function writeSealed(write: Write, name: string, fields: object | undefined): void {
  write('row', SEALED + name, fields && { ...fields, ...emptyRow(), isStale: true });
  write('task', SEALED + name, fields && { edits: 0, first: '' });
}

export const writeNewSeal = (write: Write): void => writeSealed(write, 'seal', { id: newId(), logs: {} });

/** Seals the copy, unless it is sealed. The new epoch ends a session of an older version that has looked for stale rows already. */
export async function sealCopy(copy: Copy): Promise<void> {
  // A full device must still open and sync.
  if (!(await copy.get(...SEAL))) await copy.renew([], (write, _, seal) => seal || writeNewSeal(write)).catch(() => {});
}
