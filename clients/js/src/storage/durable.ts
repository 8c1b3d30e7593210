// Writes to files that survive a power failure, and that leave nothing behind when they fail.

import * as fs from 'node:fs/promises';
import { dirname } from 'node:path';

const PRIVATE_MODE = 0o600;

/** Removes a file that is no longer needed. A failure is ignored, because it must not change the outcome of a transaction. */
export const discard = (file: string): Promise<void> => fs.rm(file, { force: true }).catch(() => {});

/** Renames a file within its folder. */
export async function rename(from: string, to: string): Promise<void> {
  await fs.rename(from, to);
  // Windows cannot sync a folder.
  if (process.platform === 'win32') return;
  const parent = await fs.open(dirname(to));
  await parent.sync().finally(() => parent.close());
}

/** Creates or replaces a file, so that it has either its old or its new content. */
export async function replace(file: string, content: string | Uint8Array): Promise<void> {
  const part = `${file}.part`;
  try {
    await fs.writeFile(part, content, { mode: PRIVATE_MODE, flush: true });
    await rename(part, file);
  } catch (error) {
    await discard(part);
    throw error;
  }
}

/** Appends to a file. After a failure, it cuts the file back to its old length, and calls `onDamage` if that is not possible. */
export async function append(file: string, text: string, onDamage: () => void): Promise<void> {
  let sizeBytes: number | undefined;
  try {
    sizeBytes = (await fs.stat(file)).size;
    await fs.appendFile(file, text, { mode: PRIVATE_MODE, flush: true });
  } catch (error) {
    if (sizeBytes === undefined) onDamage();
    // If only the flush has failed, the text is complete, and would count after a restart.
    else await truncate(file, sizeBytes).catch(onDamage);
    throw error;
  }
}

async function truncate(file: string, sizeBytes: number): Promise<void> {
  const handle = await fs.open(file, 'r+');
  await handle.truncate(sizeBytes).then(() => handle.sync()).finally(() => handle.close());
}
