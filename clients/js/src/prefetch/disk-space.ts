// How much space the disk can spare for prefetched files in Node.js.

import * as fs from 'node:fs/promises';
import { join } from 'node:path';

/** Space that remains for edits and new photos, in bytes. On a disk that is completely full, the journal could not even record the removal of a file. */
const RESERVE_BYTES = 64 << 20;

export async function spareBytesIn(folder: string): Promise<number> {
  const [{ bavail, bsize }, journal] = await Promise.all([fs.statfs(folder), fs.stat(join(folder, 'copy.jsonl'))]);
  // The first write after a start makes a second copy of the journal.
  return bavail * bsize - journal.size - RESERVE_BYTES;
}
