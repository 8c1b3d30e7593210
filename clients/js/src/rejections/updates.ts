// What one call of `update` has changed, field by field. An edit carries each list as a whole, so this also looks inside lists.

import { type Json, field, hasFields, isObject, namesOf, patched, same } from '../json.js';
import type { Path } from '../paths.js';
import type { Edit } from '../row.js';

/** The fields by which a node recognizes a list item. */
const ID_FIELDS = ['id', '_id', 'uuid', 'key', 'sku'];

/** A single value, such as a number or a text, that an update has set or removed. */
export interface Change {
  path: Path;
  /** The path as a key of a map. */
  place: string;
  before: unknown;
  after: unknown;
}

export interface Update {
  edit: Edit;
  /** The document after the update. */
  content: Json;
  changes: Change[];
  /** Whether the update also adds, removes or moves list items or objects, or counts. No other update may change its place with it. */
  isStructural: boolean;
}

const isSingleValue = (value: unknown): boolean => !Array.isArray(value) && !hasFields(value) && field(value, '$counter') === undefined;

/** Returns `false` if the ids of two list items show that they are different items. */
export const mayBeSameItem = (one: unknown, other: unknown): boolean => ID_FIELDS.every((id) => same(field(one, id), field(other, id)));

/** Returns whether each item is still at its position. Further items may follow. */
function keepsPositions(before: unknown[], after: unknown[]): boolean {
  if (after.length > before.length) return before.every((item, at) => same(item, after[at]));
  return after.length === before.length && before.every((item, at) => mayBeSameItem(item, after[at]));
}

/** Compares the document before a patch with its result. */
export function updateOf(edit: Edit, base: Json): Update {
  const update: Update = { edit, content: patched(base, edit.change!), changes: [], isStructural: false };
  // Outside of lists, the patch names the changed fields. It does so even if this device lacks the document.
  function compare(before: unknown, after: unknown, path: Path, patch?: unknown): void {
    if (patch === undefined && same(before, after)) return;
    const old = before ?? (Array.isArray(after) ? [] : {});
    if (hasFields(old) && hasFields(after) && Object.keys(after).length + Object.keys(old).length) {
      const names = isObject(patch) ? Object.keys(patch) : namesOf(old, after);
      for (const name of names) compare(field(old, name), field(after, name), [...path, name], field(patch, name));
    } else if (Array.isArray(old) && Array.isArray(after) && keepsPositions(old, after)) {
      update.isStructural ||= old !== before || after.length > old.length;
      after.forEach((item, at) => compare(old[at], item, [...path, at]));
    } else if (isSingleValue(before) && isSingleValue(after)) {
      update.changes.push({ path, place: JSON.stringify(path), before, after });
    } else {
      update.isStructural = true;
    }
  }
  compare(base, update.content, [], edit.change);
  return update;
}

/** Returns the letters and digits of a value that an input can show. The input may add separators and leading zeros by itself. */
export function lettersOf(value: unknown): string | undefined {
  if (value != null && typeof value !== 'string' && typeof value !== 'number') return;
  return `${value ?? ''}`.replace(/[^\p{L}\p{N}]/gu, '').replace(/^0+/, '');
}

/** Returns whether a change looks like typing: it inserts or deletes letters in one place. The step from "started" to "done" does not. */
export function isTyped({ before, after }: Change): boolean {
  if (field(after, '$text') !== undefined) return true;
  const [one, other] = [lettersOf(before), lettersOf(after)];
  if (one === undefined || other === undefined) return false;
  const [short, long] = one.length < other.length ? [one, other] : [other, one];
  let start = 0;
  while (start < short.length && short[start] === long[start]) start++;
  return long.endsWith(short.slice(start));
}
