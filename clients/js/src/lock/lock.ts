// The lock that lets only one `open` at a time use the folder of a copy in Node.js.
//
// The holder is whoever has a beacon in the subfolder `copy.holder`. A contender prepares a subfolder with its own beacon and renames it
// to that name. The file system allows this only while the target is missing or empty, so exactly one contender wins. Every beacon has
// a unique name and never comes back to life, so removing a dead one cannot harm a new holder, however late that happens.

import { randomBytes } from 'node:crypto';
import * as fs from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { type Beacon, isAlive, startBeacon } from './beacon.js';
import { inUse, unlessMissing } from './errors.js';
import { takePidFile } from './pid-file.js';

const HOLDER = 'copy.holder';
/** Begins the names of the files and folders that contenders prepare. */
const DRAFT = `${HOLDER}-`;
/** A lost race normally ends with the second attempt. The other attempts are for a virus scanner that delays the rename on Windows. */
const ATTEMPTS_COUNT_MAX = 10;
const RETRY_MS = 20;

const remove = (path: string): Promise<void> => fs.rm(path, { recursive: true, force: true });
const ignore = (): void => {};

/** Removes a dead holder, and throws if the holder is alive. */
async function clear(holder: string): Promise<void> {
  for (const name of (await unlessMissing(fs.readdir(holder))) ?? []) {
    if (await isAlive(holder, name)) throw inUse(parseInt(name), holder);
    await remove(join(holder, name));
  }
  // Windows does not rename onto an empty folder. This fails if another contender has won in the meantime.
  await fs.rmdir(holder).catch(ignore);
}

async function claim(folder: string, holder: string): Promise<Beacon> {
  const id = `${process.pid}-${randomBytes(8).toString('hex')}`;
  const draft = join(folder, DRAFT + id);
  let beacon: Beacon | undefined;
  try {
    await fs.mkdir(draft);
    beacon = await startBeacon(draft, id, holder);
    await fs.rename(draft, holder);
    // An earlier holder may have emptied the draft while it removed leftovers.
    await fs.lstat(join(holder, beacon.name));
    return beacon;
  } catch (error) {
    await beacon?.stop();
    await remove(draft).catch(ignore);
    throw error;
  }
}

async function win(folder: string, holder: string): Promise<Beacon> {
  for (let attempt = 1; ; attempt++) {
    await clear(holder);
    try {
      return await claim(folder, holder);
    } catch (error) {
      if (attempt === ATTEMPTS_COUNT_MAX) throw error;
      if (attempt > 1) await pause(RETRY_MS);
    }
  }
}

/** Takes the lock of a folder, or throws if it has a living holder. Returns a function that releases the lock. */
export async function lock(folder: string): Promise<() => Promise<void>> {
  const holder = join(folder, HOLDER);
  const beacon = await win(folder, holder);
  async function leave(): Promise<void> {
    await beacon.stop();
    // Stopping the beacon has released the lock, and the next holder removes whatever remains.
    await remove(join(holder, beacon.name)).then(() => fs.rmdir(holder)).catch(ignore);
  }
  try {
    // These are left by contenders that were killed. A living contender loses its draft too, and then finds this holder.
    for (const name of await fs.readdir(folder)) if (name.startsWith(DRAFT)) await remove(join(folder, name)).catch(ignore);
    const removePidFile = await takePidFile(join(folder, 'copy.lock'), join(folder, `${DRAFT}pid`));
    return () => removePidFile().finally(leave);
  } catch (error) {
    await leave();
    throw error;
  }
}
