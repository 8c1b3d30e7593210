// A beacon is a file that shows whether its owner is alive. It relies on something that the kernel takes away when the owner's process
// or worker thread ends, and leaves alone while the owner is paused. A process id proves neither, because ids are reused, are shared by
// threads, and mean different processes in different containers. The extension of the file says which kind of beacon it is.

import * as fs from 'node:fs/promises';
import { extname, join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { codeOf, unlessMissing } from './errors.js';
import { tryLock } from './flock.js';
import { isListening, listen, withAddress } from './sockets.js';

/** Flags of `open` on macOS and the BSDs, for which Node.js has no constants. */
const O_SHLOCK = 0x10;
const O_EXLOCK = 0x20;
/** The size of an abstract socket address. Some versions of Node.js pad shorter ones and others don't, so they would miss each other. */
const ABSTRACT_ADDRESS_BYTES = 108;
const HEARTBEAT_EVERY_MS = 1_000;
/** How long a contender watches for a heartbeat. FAT stores times in steps of two seconds. */
const HEARTBEAT_WAIT_MS_MAX = 6_000;
const HEARTBEAT_POLL_MS = 250;

type Stop = () => Promise<void>;

export interface Beacon {
  name: string;
  stop: Stop;
}

interface Kind {
  extension: string;
  /** Creates the beacon in `folder`, which is about to be renamed to `destination`. */
  start(folder: string, name: string, destination: string): Promise<Stop>;
  isAlive(folder: string, name: string): Promise<boolean>;
}

/** For Linux without `flock`. A socket reaches every container that shares the folder, but tools such as `fs.cp` refuse to copy it. */
const socket: Kind = {
  extension: '.socket',
  start: (folder, name) => withAddress(folder, name, listen),
  isAlive: async (folder, name) => (await unlessMissing(withAddress(folder, name, isListening))) ?? false,
};

/** For Windows, whose pipes are outside the file system. */
const pipe: Kind = {
  extension: '.pipe',
  start: (folder, name) => fs.writeFile(join(folder, name), '').then(() => listen(pipeOf(name))),
  isAlive: (_, name) => isListening(pipeOf(name)),
};

const pipeOf = (name: string): string => `\\\\.\\pipe\\peat-mesh-${name}`;

/** Keeps the garbage collector from closing the file of a copy that the app has dropped without closing it. */
const lockedFiles = new Set<fs.FileHandle>();

function keepOpen(handle: fs.FileHandle): Stop {
  lockedFiles.add(handle);
  return () => handle.close().finally(() => lockedFiles.delete(handle));
}

/** For macOS and the BSDs. A socket would not do there, because one with a full backlog looks just like a dead one. */
const fileLock: Kind = {
  extension: '.flock',
  async start(folder, name) {
    const handle = await fs.open(join(folder, name), fs.constants.O_CREAT | fs.constants.O_RDWR | fs.constants.O_NONBLOCK | O_EXLOCK);
    return keepOpen(handle);
  },
  async isAlive(folder, name) {
    try {
      // The lock is shared, so that contenders don't take each other for the holder.
      await (await unlessMissing(fs.open(join(folder, name), fs.constants.O_RDONLY | fs.constants.O_NONBLOCK | O_SHLOCK)))?.close();
      return false;
    } catch (error) {
      if (codeOf(error) !== 'EAGAIN') throw error;
      return true;
    }
  },
};

const BOOT_ID_PATH = '/proc/sys/kernel/random/boot_id';
const bootId = (): Promise<string> => fs.readFile(BOOT_ID_PATH, 'utf8').catch(() => '');

/** For Linux. It is an ordinary file, so apps can still copy the folder. */
const inheritedLock: Kind = {
  extension: '.lock',
  async start(folder, name) {
    const handle = await fs.open(join(folder, name), 'w+');
    const stop = keepOpen(handle);
    try {
      if (!(await tryLock(handle, 'exclusive'))) throw new Error(`cannot lock ${name}`);
      // On a full disk, the lock works without this.
      await handle.writeFile(await bootId()).catch(() => {});
      return stop;
    } catch (error) {
      await stop();
      throw error;
    }
  },
  async isAlive(folder, name) {
    const handle = await unlessMissing(fs.open(join(folder, name)));
    if (!handle) return false;
    // A contender without `flock` can only tell that the machine has restarted since.
    const isSameBoot = async () => [await bootId(), ''].includes(await handle.readFile('utf8'));
    return tryLock(handle, 'shared').then((isFree) => !isFree, isSameBoot).finally(() => handle.close());
  },
};

const abstractAddressOf = (name: string): string => `\0peat-mesh-${name}`.padEnd(ABSTRACT_ADDRESS_BYTES, '-');

/** Returns a name for all processes that share their abstract sockets with this one, or '' if the system has no such sockets. */
function networkScope(): Promise<string> {
  const parts = [fs.readFile(BOOT_ID_PATH, 'utf8'), fs.readlink('/proc/self/ns/net')];
  return Promise.all(parts).then((names) => names.join(''), () => '');
}

/**
 * For file systems without sockets or locks, such as FAT. On Linux, an abstract socket still gives a certain answer within one network
 * namespace. Any other contender can only watch whether the owner keeps touching the file, and takes a paused owner for a dead one.
 */
const heartbeat: Kind = {
  extension: '.heartbeat',
  async start(folder, name, destination) {
    const scope = await networkScope();
    const stopListening = scope ? await listen(abstractAddressOf(name)).catch(() => undefined) : undefined;
    const touch = () => fs.utimes(join(destination, name), new Date(), new Date()).catch(() => {});
    const timer = setInterval(touch, HEARTBEAT_EVERY_MS).unref();
    const stop = async () => {
      clearInterval(timer);
      await stopListening?.();
    };
    try {
      await fs.writeFile(join(folder, name), stopListening ? scope : '');
      return stop;
    } catch (error) {
      await stop();
      throw error;
    }
  },
  async isAlive(folder, name) {
    const path = join(folder, name);
    const scope = await unlessMissing(fs.readFile(path, 'utf8'));
    if (scope && scope === (await networkScope())) return isListening(abstractAddressOf(name));
    // Only a change counts, because the clock may have been set since the last heartbeat.
    const touchedAt = async () => (await unlessMissing(fs.stat(path)))?.mtimeMs;
    const first = await touchedAt();
    for (let waitedMs = 0; first !== undefined && waitedMs < HEARTBEAT_WAIT_MS_MAX; waitedMs += HEARTBEAT_POLL_MS) {
      await pause(HEARTBEAT_POLL_MS);
      const now = await touchedAt();
      if (now !== first) return now !== undefined;
    }
    return false;
  },
};

/** Returns the kinds that this system can have, the best one first. */
function nativeKinds(): Kind[] {
  if (process.platform === 'win32') return [pipe];
  return ['darwin', 'freebsd', 'netbsd', 'openbsd'].includes(process.platform) ? [fileLock] : [inheritedLock, socket];
}

/** Creates a beacon with a unique `id` in `folder`, which is about to be renamed to `destination`. */
export async function startBeacon(folder: string, id: string, destination: string): Promise<Beacon> {
  for (const kind of nativeKinds()) {
    const name = id + kind.extension;
    const stop = await kind.start(folder, name, destination).catch(() => undefined);
    // Some file systems accept a socket or a lock that then has no effect.
    if (stop && (await kind.isAlive(folder, name).catch(() => false))) return { name, stop };
    await stop?.();
    await fs.rm(join(folder, name), { force: true });
  }
  const fallback = id + heartbeat.extension;
  return { name: fallback, stop: await heartbeat.start(folder, fallback, destination) };
}

/** Returns whether a file is a living beacon. One from another operating system came with a copied folder, and is dead. */
export async function isAlive(folder: string, name: string): Promise<boolean> {
  return [...nativeKinds(), heartbeat].find(({ extension }) => extension === extname(name))?.isAlive(folder, name) ?? false;
}
