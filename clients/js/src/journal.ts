// The storage of Node: a folder with a journal, which has one line of JSON for each transaction. Bytes have files of their own.

import * as fs from 'node:fs/promises';
import { join } from 'node:path';
import { type Storage, withoutTable } from './platform.js';
import type { Row } from './row.js';

/** The journal is rewritten when it has doubled, and has grown by this many characters. */
const GROWTH_CHARS_MIN = 1 << 20;
/**
 * The journal is also rewritten when a document has left the copy, because no event tells of its purge. To spare the disk, that waits after
 * the last rewrite: this many milliseconds for each of its characters, and at least the second number.
 */
const REST_MS_PER_CHAR = 1;
const REST_MS_MIN = 10_000;
/** Pause after such a rewrite has failed, in milliseconds. */
const RETRY_MS = 600_000;
/** Stands for a value in a file of its own. */
const IN_FILE = 0;
const PRIVATE = { mode: 0o600, flush: true };

/** The locks of this process. */
const held = new Set<string>();

function isRunning(pid: number) {
  try {
    return pid > 0 && pid !== process.pid && process.kill(pid, 0);
  } catch (error) {
    return (error as NodeJS.ErrnoException).code === 'EPERM';
  }
}

/** Takes the lock file, also from a process that has ended. Returns a function that frees it. */
async function lock(path: string) {
  const take = () => fs.writeFile(path, `${process.pid}`, { flag: 'wx' });
  await take().catch(async (error) => {
    if (error.code !== 'EEXIST') throw error;
    const pid = Number(await fs.readFile(path, 'utf8'));
    if (held.has(path) || isRunning(pid)) throw new Error(`process ${pid} has this copy open (${path}); use another name`);
    await fs.rm(path);
    await take();
  });
  held.add(path);
  return () => fs.rm(path).finally(() => held.delete(path));
}

export async function openJournal(name: string): Promise<Storage> {
  await fs.mkdir(join(name, 'copy-files'), { recursive: true, mode: 0o700 });
  const folder = await fs.realpath(name);
  const [path, files] = [join(folder, 'copy.jsonl'), join(folder, 'copy-files')];
  const unlock = await lock(join(folder, 'copy.lock'));
  const values = new Map<string, unknown>();
  /** Characters that can be appended before the next rewrite. */
  let room = 0;
  let queue: Promise<unknown> = Promise.resolve();
  let isClosed = false;
  let restsUntilMs = 0;
  /** Set while old lines have a document that has left the copy. */
  let scrubbing: NodeJS.Timeout | undefined;

  const fileOf = (key: string) => join(files, encodeURIComponent(key));
  /** The keys of each table, so that a list of a small table does not pass all rows. */
  const tables = new Map<string, Set<string>>();
  function tableOf(key: string) {
    const name = key.slice(0, key.indexOf('/'));
    return tables.get(name) ?? tables.set(name, new Set()).get(name)!;
  }
  function list(prefix: string) {
    const keys = [...tableOf(prefix)].filter((key) => key.startsWith(prefix));
    return keys.sort().map((key) => [withoutTable(key), structuredClone(values.get(key))]);
  }
  async function get(key: string) {
    if (key.endsWith('/')) return list(key);
    return values.get(key) === IN_FILE ? fs.readFile(fileOf(key)) : structuredClone(values.get(key));
  }

  function replay(line: string) {
    for (const [key, value] of JSON.parse(line)) {
      if (value === null) values.delete(key);
      else values.set(key, value);
      tableOf(key)[value === null ? 'delete' : 'add'](key);
    }
  }

  async function replace(file: string, content: string | Uint8Array) {
    await fs.writeFile(`${file}.part`, content, PRIVATE);
    await fs.rename(`${file}.part`, file);
    // Windows cannot sync a folder.
    if (process.platform === 'win32') return;
    const parent = await fs.open(join(file, '..'));
    await parent.sync().finally(() => parent.close());
  }

  async function rewrite() {
    // If this fails, the next transaction tries again.
    room = 0;
    const text = [...values].map((entry) => `${JSON.stringify([entry])}\n`).join('');
    await replace(path, text);
    room = text.length + GROWTH_CHARS_MIN;
    restsUntilMs = performance.now() + Math.max(REST_MS_MIN, REST_MS_PER_CHAR * text.length);
    clearTimeout(scrubbing);
    scrubbing = undefined;
  }

  /** Removes the old lines. A disk without room for a second journal still takes transactions. */
  async function scrub() {
    const left = room;
    await rewrite().catch(async () => {
      room = left;
      await fs.rm(`${path}.part`, { force: true }).catch(() => {});
      restsUntilMs = performance.now() + RETRY_MS;
      scrubLater();
    });
  }

  function scrubLater() {
    clearTimeout(scrubbing);
    scrubbing = setTimeout(() => inTurn(scrub).catch(() => {}), Math.max(0, restsUntilMs - performance.now())).unref();
  }

  const hasContent = (row: unknown) => !!(row as Row | undefined)?.base;

  function inTurn<T>(work: () => Promise<T>): Promise<T> {
    const result = isClosed ? Promise.reject(new Error('the copy is closed')) : queue.then(work);
    queue = result.catch(() => {});
    return result;
  }

  try {
    // A last line without its end was never confirmed.
    (await fs.readFile(path, { encoding: 'utf8', flag: 'a+' })).split('\n').slice(0, -1).forEach(replay);
  } catch (cause) {
    await unlock();
    throw new Error(`cannot read ${path}`, { cause });
  }

  return {
    read: (keys) => inTurn(() => Promise.all(keys.map(get))),
    transact: (keys, change) =>
      inTurn(async () => {
        const writes = [...change(await Promise.all(keys.map(get)))];
        if (!writes.length) return;
        if (room <= 0) await rewrite();
        for (const [key, value] of writes) if (value instanceof Uint8Array) await replace(fileOf(key), value);
        const unused = writes.filter(([key, value]) => value === undefined && values.get(key) === IN_FILE);
        const line = JSON.stringify(writes.map(([key, value]) => [key, value instanceof Uint8Array ? IN_FILE : value]));
        const left = room - line.length;
        // If the append fails, the next rewrite removes its part of a line.
        room = 0;
        await fs.appendFile(path, `${line}\n`, PRIVATE);
        room = left;
        if (!scrubbing && writes.some(([key, value]) => key.startsWith('row/') && hasContent(values.get(key)) && !hasContent(value))) scrubLater();
        replay(line);
        for (const [key] of unused) await fs.rm(fileOf(key), { force: true });
        // Earlier lines have the content that an erasure, a cut or a purge has removed.
        if (writes.some(([key, value]) => value && (key.startsWith('erasure/') || key === 'sweep/cuts'))) await scrub();
      }),
    close(forget) {
      const closed = inTurn(async () => {
        if (scrubbing && !forget) await scrub();
        clearTimeout(scrubbing);
        if (forget) for (const own of [path, files]) await fs.rm(own, { recursive: true, force: true });
        await unlock();
      });
      isClosed = true;
      return closed;
    },
  };
}
