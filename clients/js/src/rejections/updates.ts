// What one call of `update` has changed, field by field. An edit carries each list as a whole, so this also looks inside lists.

import { type Json, field, hasFields, isObject, namesOf, patched, same } from '../json.js';
import type { Path } from '../paths.js';
import type { Edit } from '../row.js';

/** The fields by which a node recognizes a list item. */
const ID_FIELDS = ['id', '_id', 'uuid', 'key', 'sku'];

/** A single value, such as a number or a text, that an update has set or removed. */
export interface Change {
  path: Path;
  /** The path as a key of a map. It names a list item by its id if there is one, because the position can change. */
  place: string;
  before: unknown;
  after: unknown;
}

export interface Update {
  edit: Edit;
  /** The document after the update. */
  content: Json;
  changes: Change[];
  /** The top-level fields in which the update adds, removes or moves list items or objects, or counts. Their order of updates must stay. */
  reshaped: Set<string>;
}

const isSingleValue = (value: unknown): boolean => !Array.isArray(value) && !hasFields(value) && field(value, '$counter') === undefined;

/** Returns what identifies a list item, or nothing if it has no id. */
export function idOf(item: unknown): string | undefined {
  const ids = ID_FIELDS.map((name) => field(item, name));
  return ids.some((id) => id !== undefined) ? JSON.stringify(ids) : undefined;
}

/** Compares two ids without building their strings, because each update compares all items of its lists. */
const haveSameId = (one: unknown, other: unknown): boolean => ID_FIELDS.every((name) => same(field(one, name), field(other, name)));

/** Returns whether each item is still at its position. Further items may follow. */
function keepsPositions(before: unknown[], after: unknown[]): boolean {
  if (after.length > before.length) return before.every((item, at) => same(item, after[at]));
  return after.length === before.length && before.every((item, at) => haveSameId(item, after[at]));
}

/** Compares the document before a patch with its result. */
export function updateOf(edit: Edit, base: Json): Update {
  const update: Update = { edit, content: patched(base, edit.change!), changes: [], reshaped: new Set() };
  // Outside of lists, the patch names the changed fields. It does so even if this device lacks the document.
  function compare(before: unknown, after: unknown, path: Path, place: string, patch?: unknown): void {
    if (patch === undefined && same(before, after)) return;
    const old = before ?? (Array.isArray(after) ? [] : {});
    if (hasFields(old) && hasFields(after) && Object.keys(after).length + Object.keys(old).length) {
      for (const name of isObject(patch) ? Object.keys(patch) : namesOf(old, after)) {
        compare(field(old, name), field(after, name), [...path, name], place + JSON.stringify(name), field(patch, name));
      }
    } else if (Array.isArray(old) && Array.isArray(after)) {
      const isInPlace = keepsPositions(old, after);
      if (!isInPlace || old !== before || after.length > old.length) update.reshaped.add(`${path[0]}`);
      const byId = new Map(isInPlace ? [] : old.map((item) => [idOf(item), item]));
      after.forEach((item, at) => {
        const earlier = isInPlace ? old[at] : idOf(item) && byId.get(idOf(item));
        if ((!isInPlace && !earlier) || same(earlier, item)) return;
        const id = idOf(item);
        const isUnique = id && after.every((other) => other === item || !haveSameId(other, item));
        compare(earlier, item, [...path, at], place + (isUnique ? id : `[${at}]`));
      });
    } else if (isSingleValue(before) && isSingleValue(after)) {
      update.changes.push({ path, place, before, after });
    } else if (path.length) {
      update.reshaped.add(`${path[0]}`);
    }
  }
  compare(base, update.content, [], '', edit.change);
  return update;
}

/** Returns the letters and digits of a value that an input can show. The input may add separators and leading zeros by itself. */
export function lettersOf(value: unknown): string | undefined {
  if (value != null && typeof value !== 'string' && typeof value !== 'number') return;
  return `${value ?? ''}`.replace(/[^\p{L}\p{N}]/gu, '').replace(/^0+/, '');
}

/** Returns whether a change looks like typing: it inserts or deletes letters in one place. The step from "started" to "done" does not. */
export function isTyped({ before, after }: Change): boolean {
  if (same(before, after)) return false;
  if (field(after, '$text') !== undefined) return true;
  const [one, other] = [lettersOf(before), lettersOf(after)];
  if (one === undefined || other === undefined) return false;
  const [short, long] = one.length < other.length ? [one, other] : [other, one];
  let start = 0;
  while (start < short.length && short[start] === long[start]) start++;
  return long.endsWith(short.slice(start));
}
