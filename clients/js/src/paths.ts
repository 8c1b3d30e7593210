// Reads and replaces nested values, also in lists.

import { type Json, field, isObject } from './json.js';

export type Path = (string | number)[];

export const valueAt = (value: unknown, path: Path): unknown =>
  path.reduce((parent, name) => (Array.isArray(parent) ? parent[+name] : field(parent, `${name}`)), value);

/** Returns a copy with another value. `undefined` leaves a gap, so that the other items of a list keep their paths. */
export function withValue<T>(parent: T, path: Path, value: unknown): T {
  const [name, ...rest] = path;
  if (name === undefined) return value as T;
  if (valueAt(parent, path) === value) return parent;
  const member = { [name]: withValue(valueAt(parent, [name]), rest, value) };
  const list = parent ?? (typeof name === 'number' && []);
  if (!Array.isArray(list)) return { ...(isObject(parent) && parent), ...member } as T;
  if (!/^\d+$/.test(`${name}`)) throw new TypeError(`"${name}" is not a valid list index`);
  return Object.assign([], list, member) as T;
}

export const withoutGaps = (document: Json): Json =>
  JSON.parse(JSON.stringify(document, (_, value) => (Array.isArray(value) ? value.filter((item) => item !== undefined) : value)));
