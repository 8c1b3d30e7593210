// Turns the values of an app into JSON, and timestamps back into dates.

import { type Json, bytesOf, field, hasFields, isObject, wellFormed } from './json.js';

/** Largest document that a node accepts, in bytes of JSON. */
const DOCUMENT_BYTES_MAX = 4 << 20;
/** A `$timestamp` has a year from 0 to this one. */
const YEAR_MAX = 9999;
/** Bytes in one call of `String.fromCharCode`, which takes them on the stack. */
const PIECE_BYTES = 8192;

function base64(bytes: Uint8Array): string {
  let text = '';
  for (let at = 0; at < bytes.length; at += PIECE_BYTES) text += String.fromCharCode(...bytes.subarray(at, at + PIECE_BYTES));
  return btoa(text);
}

/** Returns the name of a built-in type. `instanceof` misses values from another realm, such as jsdom, and a subclass can change its tag. */
function kindOf(value: unknown): string {
  if (!isObject(value)) return '';
  if (value instanceof Map) return 'Map';
  if (value instanceof Set) return 'Set';
  if (value instanceof Date) return 'Date';
  if (value instanceof Uint8Array) return 'Uint8Array';
  if (value instanceof Blob) return 'Blob';
  return Object.prototype.toString.call(value).slice('[object '.length, -1);
}

const isPromise = (value: unknown): boolean => isObject(value) && typeof value.then === 'function';

/** Converts the containers whose content `JSON.stringify` would lose. */
function unwrapped(value: unknown): unknown {
  const kind = kindOf(value);
  if (kind === 'Set') return [...(value as Set<unknown>)];
  if (kind === 'Uint8Array') return { $bytes: base64(value as Uint8Array) };
  if (kind !== 'Map') return value;
  const map = value as Map<PropertyKey, unknown>;
  // All objects would become the same key.
  if ([...map.keys()].some(isObject)) throw new TypeError('the keys of a Map must be strings or numbers');
  return Object.fromEntries(map);
}

/** Returns whether a member is a valid date, unless the app has tagged it already, as in `{ $timestamp: date }`. */
const isBareDate = (name: string, value: unknown): value is Date =>
  kindOf(value) === 'Date' && !Number.isNaN(+(value as Date)) && !['$timestamp', '$text', '$input', '$instant'].includes(name);

function timestampOf(name: string, date: Date): Json {
  const year = date.getUTCFullYear();
  if (year < 0 || year > YEAR_MAX) throw new RangeError(`the field ${name} has the year ${year}; a timestamp takes 0 to ${YEAR_MAX}`);
  return { $timestamp: date.toISOString() };
}

/** Returns the JSON of an object of the app, without the fields that the client adds. A value that JSON lacks, such as `NaN`, becomes `null`. */
export function contentFrom(value: unknown, hasDates?: boolean, isPatch = false): Json {
  const object = unwrapped(value);
  if (!isObject(object) || isPromise(object)) throw new TypeError('a document must be a plain object');
  const content = { ...object };
  for (const mark of ['$id', '$waiting', '$nodes', '$ahead', '$hasConflicts', '$expiresAt']) delete content[mark];
  // The objects in which `null` removes a field: those of a patch, outside of its lists.
  const merged = new Set<unknown>();
  const text = JSON.stringify(content, function (this: Json, name: string, given: unknown) {
    // `given` is the result of `toJSON`.
    const source = this[name];
    if (isPromise(source)) throw new TypeError(`the field ${name} is a Promise; await it first, as in { photo: await tasks.attach(file) }`);
    const item = hasDates && isBareDate(name, source) ? timestampOf(name, source) : unwrapped(given);
    const isMerged = merged.has(this);
    if (isObject(item)) merged[isMerged || (isPatch && item === content) ? 'add' : 'delete'](item);
    if (isMerged && (typeof item === 'number' ? !Number.isFinite(item) : item === null && kindOf(source) === 'Date')) {
      throw new TypeError(`the field ${name} is ${source}, which JSON cannot store; use null to remove a field`);
    }
    if (['Blob', 'File'].includes(kindOf(item))) throw new TypeError(`the field ${name} has a file; store the result of attach() instead`);
    return item;
  });
  const json: Json = JSON.parse(wellFormed(text));
  if (bytesOf(json) > DOCUMENT_BYTES_MAX) throw new RangeError(`a document can have at most ${DOCUMENT_BYTES_MAX} bytes; use attach() for files`);
  return json;
}

/** Returns the JSON of the arguments of a filter. Each date becomes an `$instant`, which matches both forms in which apps store dates. */
export function argumentsFrom(args?: object): Json | undefined {
  if (!args) return;
  const text = JSON.stringify(args, function (this: Json, name: string, given: unknown) {
    return typeof given === 'string' && isBareDate(name, this[name]) ? { $instant: given } : unwrapped(given);
  });
  return JSON.parse(text);
}

/** Returns a patch without the nulls that repeat those of the document. They would remove their fields. */
export function withoutKnownNulls(patch: Json, content: unknown): Json {
  const changes = Object.entries(patch).filter(([name, value]) => value !== null || field(content, name) !== null);
  return Object.fromEntries(changes.map(([name, value]) => [name, hasFields(value) ? withoutKnownNulls(value, field(content, name)) : value]));
}

/** Returns a deep copy of JSON. With `hasDates`, each `$timestamp` in it is a `Date`. A search calls this for each document, so it must be quick. */
export function copied<T>(value: T, hasDates?: boolean): T {
  if (Array.isArray(value)) return value.map((item) => copied(item, hasDates)) as T;
  if (!isObject(value)) return value;
  const ms = hasDates && typeof value.$timestamp === 'string' && Object.keys(value).length === 1 ? Date.parse(value.$timestamp) : NaN;
  if (!Number.isNaN(ms)) return new Date(ms) as T;
  const copy: Json = { ...value };
  for (const name in copy) if (typeof copy[name] === 'object') copy[name] = copied(copy[name], hasDates);
  return copy as T;
}

/** So that a document which has not changed keeps its identity. */
const revivals = new WeakMap<object, unknown>();

/** Returns a value as the app gets it: with the option `dates`, each `$timestamp` in it is a `Date`. */
export function forApp<T>(value: T, hasDates?: boolean): T {
  if (!hasDates || typeof value !== 'object' || !value) return value;
  if (!revivals.has(value)) revivals.set(value, copied(value, true));
  return revivals.get(value) as T;
}
