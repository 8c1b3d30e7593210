// The rules that both storages follow, so that code which works on one of them also works on the other.
//
// A stored value is either bytes, or what JSON makes of the value. Left to itself, IndexedDB would keep more than the journal does,
// such as a member that is `undefined`, which then overwrites a default in a spread.

import type { Storage, Writes } from '../platform.js';

/** Returns the same as a round trip through JSON. It copies plain data itself, because that is several times faster. */
function jsonCopyOf(value: unknown): unknown {
  if (value === undefined || value === null || typeof value === 'string' || typeof value === 'boolean') return value;
  // Adding 0 turns -0 into 0.
  if (typeof value === 'number') return Number.isFinite(value) ? value + 0 : null;
  if (Array.isArray(value)) {
    const items = [];
    for (const item of value) items.push(jsonCopyOf(item) ?? null);
    return items;
  }
  const object = value as Record<string, unknown>;
  // An assignment to `__proto__` would not create a member.
  if (Object.getPrototypeOf(object) !== Object.prototype || object.toJSON || Object.hasOwn(object, '__proto__')) {
    return JSON.parse(JSON.stringify({ value })).value;
  }
  const copy: Record<string, unknown> = {};
  for (const name of Object.keys(object)) {
    const member = jsonCopyOf(object[name]);
    if (member !== undefined) copy[name] = member;
  }
  return copy;
}

/** Returns a value as it is stored and read. `undefined` stands for no value, and `null` counts as none. */
function normalized(value: unknown): unknown {
  if (!ArrayBuffer.isView(value)) return jsonCopyOf(value) ?? undefined;
  const bytes = new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
  // For a view on a larger buffer, IndexedDB would store the whole buffer.
  return bytes.length < bytes.buffer.byteLength ? bytes.slice() : bytes;
}

/** Normalizes the results of a read. The values that version 0.6 and earlier have stored in IndexedDB need this. */
function resultsOf(keys: string[], values: unknown[]): unknown[] {
  return values.map((value, at) => {
    if (!keys[at]!.endsWith('/')) return normalized(value);
    return (value as [string, unknown][]).map(([key, item]) => [key, normalized(item)]).filter(([, item]) => item !== undefined);
  });
}

/**
 * Returns a storage that keeps the contract of `Storage`. `backend` only receives normalized values, and may keep and return those
 * objects, because callers never see them. Bytes are the exception: they can be large, so the backend makes the only copy.
 */
export function withContract(backend: Storage): Storage {
  let closing: Promise<void> | undefined;
  const checkOpen = () => {
    if (closing) throw new Error('the copy is closed');
  };
  return {
    async read(keys) {
      checkOpen();
      return resultsOf(keys, await backend.read(keys));
    },
    async transact(keys, change) {
      checkOpen();
      // Normalizing all values first means that one which cannot be stored fails the transaction before anything is written.
      return backend.transact(keys, (values): Writes => new Map([...change(resultsOf(keys, values))].map(([key, value]) => [key, normalized(value)])));
    },
    close: (forget) => (closing ??= backend.close(forget)),
  };
}
