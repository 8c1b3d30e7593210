// The two storages on which a phone can run in this process: the journal of Node.js, and the IndexedDB of browsers.
// STORAGE=journal or STORAGE=indexeddb forces one of them on every phone that doesn't name its own.

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { readFileSync, readdirSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';

export const STORAGES = ['journal', 'indexeddb'];
const FORCED = process.env.STORAGE || undefined;
assert.ok(!FORCED || STORAGES.includes(FORCED), `STORAGE must be ${STORAGES.join(' or ')}`);

/** The storage of each test that has one. */
const chosen = new WeakMap();
let chooseForFile = () => 'journal';

/** Sets the default storage for the tests of this file. */
export function useStorage(storage) {
  chooseForFile = () => storage;
}

/** Divides the tests of this file between the storages. Raising SEED by one moves every test to the other storage. */
export function shareStorages() {
  chooseForFile = (t) => {
    const storage = storageFor(process.env.SEED ?? 1, createHash('sha256').update(t.name).digest()[0]);
    t.diagnostic(`STORAGE=${storage}`);
    return storage;
  };
}

/** Returns the storage for a seed. Consecutive seeds alternate, and so do consecutive values of `turn`. */
export const storageFor = (seed, turn = 0) => FORCED ?? STORAGES[(Math.abs(parseInt(seed) || 0) + turn) % STORAGES.length];

/** Returns the storage that the phones of a test use unless they name another one. */
export function storageOf(t) {
  if (!chosen.has(t)) chosen.set(t, FORCED ?? chooseForFile(t));
  return chosen.get(t);
}

/** Declares a test once for each storage. The phones of `body(t, storage)` use that storage by default. */
export function testOnEachStorage(name, body) {
  for (const storage of FORCED ? [FORCED] : STORAGES) {
    test(`${name} (${storage})`, (t) => {
      chosen.set(t, storage);
      return body(t, storage);
    });
  }
}

let installing;

/** Gives this process the globals that the browser entry needs. */
export function installBrowserGlobals() {
  return (installing ??= (async () => {
    await import('fake-indexeddb/auto');
    // The library never forgets a transaction and scans them all to start the next one, which makes long tests quadratic.
    const { transaction } = IDBDatabase.prototype;
    IDBDatabase.prototype.transaction = function (...parameters) {
      const database = this._rawDatabase;
      database.transactions = database.transactions.filter(({ _state }) => _state !== 'finished');
      return transaction.apply(this, parameters);
    };
  })());
}

/** Reads the library's own records, because `stores` and `records` are synchronous. */
export const entriesIn = (name) => [...indexedDB._databases.get(name).rawObjectStores.get('values').records.values()];

/**
 * What the tests do with a copy on each storage. `load` imports the entry of a built package. `stores` returns whether the copy
 * contains a string anywhere. `records` returns the values by key exactly as they are stored, with 0 in place of bytes.
 * `prepare` creates a copy with the given records, without going through the package.
 */
export const drivers = {
  journal: {
    load: (folder) => import(pathToFileURL(`${folder}/dist/node.js`)),
    stores: (name, text) => ['copy.jsonl', ...readdirSync(`${name}/copy-files`).map((file) => `copy-files/${file}`)]
      .some((file) => readFileSync(`${name}/${file}`).includes(text)),
    records(name) {
      const writes = readFileSync(`${name}/copy.jsonl`, 'utf8').split('\n').slice(0, -1).flatMap((line) => JSON.parse(line));
      return Object.fromEntries([...new Map(writes)].filter(([, value]) => value !== null));
    },
    prepare: async (name, records) => writeFileSync(`${name}/copy.jsonl`, `${JSON.stringify(Object.entries(records))}\n`),
  },
  indexeddb: {
    load: (folder) => installBrowserGlobals().then(() => import(pathToFileURL(`${folder}/dist/browser.js`))),
    stores: (name, text) => entriesIn(name)
      .some(({ key, value }) => key.includes(text) || (value instanceof Uint8Array ? Buffer.from(value) : JSON.stringify(value)).includes(text)),
    records: (name) => Object.fromEntries(entriesIn(name).map(({ key, value }) => [key, value instanceof Uint8Array ? 0 : structuredClone(value)])),
    async prepare(name, records) {
      await installBrowserGlobals();
      const request = indexedDB.open(name, 1);
      request.onupgradeneeded = () => {
        const store = request.result.createObjectStore('values');
        for (const [key, value] of Object.entries(records)) store.put(value, key);
      };
      await new Promise((onsuccess, onerror) => Object.assign(request, { onsuccess, onerror }));
      request.result.close();
    },
  },
};
