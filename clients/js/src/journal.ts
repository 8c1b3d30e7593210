// The storage of Node: a folder with a journal, which has one line of JSON for each transaction. Bytes have files of their own.

import * as fs from 'node:fs/promises';
import { join } from 'node:path';
import { lock } from './lock/lock.js';
import { type Storage, type Writes, withoutTable } from './platform.js';
import type { Row } from './row.js';
import { ByteFiles, InFile } from './storage/byte-files.js';
import { withContract } from './storage/contract.js';
import { append, replace } from './storage/durable.js';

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

/** A line is a list of these. The third item is the spare name of a file, or the number 0 as a value. */
type Entry = [key: string, value: unknown, detail?: string | 0];

function entryOf([key, value]: [string, unknown]): Entry {
  if (value instanceof InFile) return value.spareName ? [key, IN_FILE, value.spareName] : [key, IN_FILE];
  return value === IN_FILE ? [key, false, 0] : [key, value ?? null];
}

const valueOf = ([, value, detail]: Entry) => (value === IN_FILE ? new InFile(detail as string | undefined) : (detail ?? value ?? undefined));

export async function openJournal(name: string): Promise<Storage> {
  await fs.mkdir(name, { recursive: true, mode: 0o700 });
  const folder = await fs.realpath(name);
  const [path, files] = [join(folder, 'copy.jsonl'), new ByteFiles(join(folder, 'copy-files'))];
  const unlock = await lock(folder);
  const values = new Map<string, unknown>();
  /** Characters that can be appended before the next rewrite. */
  let room = 0;
  let queue: Promise<unknown> = Promise.resolve();
  /** Set while the journal is missing, or may end with the line of a transaction that has failed. */
  let isDamaged = false;
  let isClosed = false;
  let restsUntilMs = 0;
  /** Set while old lines have a document that has left the copy. */
  let scrubbing: NodeJS.Timeout | undefined;

  /** The keys of each table, so that a list of a small table does not pass all rows. */
  const tables = new Map<string, Set<string>>();
  function tableOf(key: string) {
    const name = key.slice(0, key.indexOf('/'));
    return tables.get(name) ?? tables.set(name, new Set()).get(name)!;
  }
  async function list(prefix: string) {
    const keys = [...tableOf(prefix)].filter((key) => key.startsWith(prefix));
    const entries: [string, unknown][] = [];
    for (const key of keys.sort()) {
      const value = values.get(key);
      entries.push([withoutTable(key), value instanceof InFile ? await files.read(key, value) : value]);
    }
    return entries;
  }
  async function get(key: string) {
    if (key.endsWith('/')) return list(key);
    const value = values.get(key);
    return value instanceof InFile ? files.read(key, value) : value;
  }

  function set(key: string, value: unknown) {
    if (value === undefined) values.delete(key);
    else values.set(key, value);
    tableOf(key)[value === undefined ? 'delete' : 'add'](key);
  }

  function replay(line: string) {
    for (const entry of JSON.parse(line) as Entry[]) set(entry[0], valueOf(entry));
  }

  async function rewrite() {
    // If this fails, the next transaction tries again.
    room = 0;
    const text = [...values].map((entry) => `${JSON.stringify([entryOf(entry)])}\n`).join('');
    await replace(path, text);
    isDamaged = false;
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
      restsUntilMs = performance.now() + RETRY_MS;
      scrubLater();
    });
  }

  function scrubLater() {
    clearTimeout(scrubbing);
    scrubbing = setTimeout(() => inTurn(async () => isClosed || scrub()).catch(() => {}), Math.max(0, restsUntilMs - performance.now())).unref();
  }

  const hasContent = (row: unknown) => !!(row as Row | undefined)?.base;

  /** Makes the writes durable, or leaves nothing of them. Afterwards, `writes` has an `InFile` in place of each value of bytes. */
  async function commit(writes: Writes) {
    const added: [string, InFile, Uint8Array][] = [];
    for (const [key, value] of writes) {
      // The bytes are copied before the first wait, because the caller can still change them.
      if (value instanceof Uint8Array) added.push([key, files.reserve(key, values.get(key) instanceof InFile), value.slice()]);
    }
    for (const [key, file] of added) writes.set(key, file);
    const line = `${JSON.stringify([...writes].map(entryOf))}\n`;
    if (room <= 0 || isDamaged) await rewrite();
    try {
      for (const [key, file, bytes] of added) await files.write(key, file, bytes);
      await append(path, line, () => (isDamaged = true));
    } catch (error) {
      if (isDamaged) await scrub();
      // As long as the line may be in the journal, it needs its files.
      if (!isDamaged) for (const [key, file] of added) await files.remove(key, file);
      throw error;
    }
    room -= line.length;
  }

  function inTurn<T>(work: () => Promise<T>): Promise<T> {
    const result = queue.then(work);
    queue = result.catch(() => {});
    return result;
  }

  try {
    // A last line without its end was never confirmed.
    (await fs.readFile(path, { encoding: 'utf8', flag: 'a+' })).split('\n').slice(0, -1).forEach(replay);
    await files.recover(values);
  } catch (cause) {
    await unlock();
    throw new Error(`cannot read ${path}`, { cause });
  }

  return withContract({
    read: (keys) => inTurn(() => Promise.all(keys.map(get))),
    transact: (keys, change) =>
      inTurn(async () => {
        const writes = change(await Promise.all(keys.map(get)));
        if (!writes.size) return;
        await commit(writes);
        // Nothing below may throw, because the transaction has succeeded.
        for (const [key, value] of writes) {
          const old = values.get(key);
          if (!scrubbing && key.startsWith('row/') && hasContent(old) && !hasContent(value)) scrubLater();
          set(key, value);
          // New bytes take over the name of the key, which removes the old ones in the same step.
          if (old instanceof InFile && (old.spareName || !(value instanceof InFile))) await files.remove(key, old);
          if (value instanceof InFile) await files.settle(key, value);
        }
        // Earlier lines have the content that an erasure, a cut or a purge has removed.
        if ([...writes].some(([key, value]) => value && (key.startsWith('erasure/') || key === 'sweep/cuts'))) await scrub();
      }),
    close: (forget) =>
      inTurn(async () => {
        try {
          if (scrubbing && !forget) await scrub();
          if (forget) for (const own of [path, files.folder]) await fs.rm(own, { recursive: true, force: true });
        } finally {
          isClosed = true;
          clearTimeout(scrubbing);
          await unlock();
        }
      }),
  });
}
