// The values that a person has entered in an edit.

import { field, hasFields, isObject, namesOf, patched, same } from './json.js';
import type { Path } from './paths.js';
import type { Edit } from './row.js';
import type { RefusedField } from './types.js';

/** Returns the fields that an edit changes. An edit has a list as a whole, so only its base shows the changed items. */
export function fieldsOf({ op, change, base, steps }: Edit): RefusedField[] {
  function changed(before: unknown, after: unknown, path: Path, isPatch: boolean): RefusedField[] {
    if (after === undefined || (isPatch && after === null)) return [{ path, value: undefined }];
    if (same(before, after)) return [];
    if (hasFields(after)) {
      const names = namesOf(!isPatch && hasFields(before) ? before : {}, after);
      if (names.length || !path.length) return names.flatMap((name) => changed(field(before, name), field(after, name), [...path, name], isPatch));
    }
    const old = before ?? (steps && []);
    if (Array.isArray(old) && Array.isArray(after)) {
      const places = old.flatMap((item, at) => (same(item, after[at]) ? [] : at));
      const added = after.slice(old.length).map((value, at) => ({ path: [...path, old.length + at], value }));
      if (!places.length) return added;
      const at = places[0]!;
      if (places.length === 1 && old.length === after.length) return changed(old[at], after[at], [...path, at], false);
    }
    return [{ path, value: isPatch && isObject(after) ? patched({}, after) : after }];
  }
  return change ? changed(base, change, [], op === 'patch') : [];
}
