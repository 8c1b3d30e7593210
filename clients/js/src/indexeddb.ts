// The storage of browsers.

import { type Storage, withoutTable } from './platform.js';
import { withContract } from './storage/contract.js';

const STORE = 'values';
/** From this many keys with one prefix on, a read first tries their range. Each request has a fixed cost. */
const RANGE_COUNT_MIN = 64;

const done = <T>(request: IDBRequest<T>) =>
  new Promise<T>((resolve, reject) => {
    request.onsuccess = () => resolve(request.result);
    request.onerror = () => reject(request.error);
  });

export async function openIndexedDb(name: string): Promise<Storage> {
  let isClosed = false;
  const close = () => {
    isClosed = true;
    database.close();
  };
  const connect = async (): Promise<IDBDatabase> => {
    const request = indexedDB.open(name, 1);
    request.onupgradeneeded = () => request.result.createObjectStore(STORE);
    return Object.assign(await done(request), { onversionchange: () => (close(), storage.onLoss?.()), onclose: () => storage.onLoss?.() });
  };
  let database = await connect();

  async function run<T>(mode: IDBTransactionMode, work: (store: IDBObjectStore) => Promise<T>): Promise<T> {
    const begin = () => database.transaction(STORE, mode, { durability: 'strict' });
    let transaction: IDBTransaction;
    try {
      transaction = begin();
    } catch {
      if (isClosed) throw new Error('the copy is closed');
      // Browsers can close the database of a page in the background.
      database = await connect();
      transaction = begin();
    }
    return new Promise((resolve, reject) => {
      const result = work(transaction.objectStore(STORE));
      transaction.oncomplete = () => resolve(result);
      transaction.onabort = () => reject(transaction.error);
      result.catch((error) => {
        reject(error);
        try {
          transaction.abort();
        } catch {
          // The browser has ended the transaction itself. It does not always set `transaction.error` before a request fails.
        }
      });
    });
  }
  async function list(store: IDBObjectStore, prefix: string) {
    // The prefix ends with a slash, and 0 is the next character.
    const range = IDBKeyRange.bound(prefix, `${prefix.slice(0, -1)}0`, false, true);
    const [keys, values] = await Promise.all([done(store.getAllKeys(range)), done(store.getAll(range))]);
    return keys.map((key, at) => [withoutTable(key as string), values[at]]);
  }
  /** Returns the values of those keys that exist, unless other keys lie between them. */
  async function readRange(store: IDBObjectStore, keys: string[]) {
    const [wanted, sorted] = [new Set(keys), [...keys].sort()];
    const range = IDBKeyRange.bound(sorted[0], sorted.at(-1));
    const found = (await done(store.getAllKeys(range, keys.length + 1))) as string[];
    if (!found.every((key) => wanted.has(key))) return;
    const values = found.length ? await done(store.getAll(range)) : [];
    return new Map(found.map((key, at) => [key, values[at]]));
  }
  async function read(store: IDBObjectStore, keys: string[]) {
    const prefix = (keys[keys.length >> 1] ?? '').replace(/[^/]*$/, '');
    const isMany = (key: string) => key.startsWith(prefix) && !key.endsWith('/');
    const many = keys.filter(isMany);
    const known = many.length >= RANGE_COUNT_MIN && (await readRange(store, many));
    return Promise.all(keys.map((key) => (known && isMany(key) ? known.get(key) : key.endsWith('/') ? list(store, key) : done(store.get(key)))));
  }

  const storage: Storage = withContract({
    read: (keys) => run('readonly', (store) => read(store, keys)),
    transact: (keys, change) =>
      run('readwrite', async (store) => {
        for (const [key, value] of change(await read(store, keys))) {
          if (value === undefined) store.delete(key);
          else store.put(value, key);
        }
      }),
    async close(forget) {
      close();
      if (forget) await done(indexedDB.deleteDatabase(name));
    },
  });
  return storage;
}
