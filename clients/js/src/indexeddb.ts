// The storage of browsers.

import { type Storage, withoutTable } from './platform.js';

const STORE = 'values';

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
    const range = IDBKeyRange.bound(prefix, `${prefix}\uffff`);
    const [keys, values] = await Promise.all([done(store.getAllKeys(range)), done(store.getAll(range))]);
    return keys.map((key, at) => [withoutTable(key as string), values[at]]);
  }
  const read = (store: IDBObjectStore, keys: string[]) => Promise.all(keys.map((key) => (key.endsWith('/') ? list(store, key) : done(store.get(key)))));

  const storage: Storage = {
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
  };
  return storage;
}
