// Keeps an update whole if it repeats a value of an earlier waiting edit, which a node then rejects.
//
// An edit normally leaves out what the copy shows already. But after `{ cost, by }` and `{ note, by }`, the note must not arrive
// without `by` just because the cost was too high.

import { type Json, accumulates, field, hasFields, overlaid, picked, same } from '../json.js';
import type { Edit } from '../row.js';

const isPlain = (value: unknown): boolean => value != null && !accumulates(value) && !hasFields(value);

/**
 * Returns the plain values of a call of `update` that a waiting edit has set before. A call that has all fields of that edit is a saved
 * form or a spread document, and repeats them without meaning to.
 */
export function repeatedIn(given: Json, waiting: Edit[]): Json {
  const isMeant = (name: string): boolean => {
    const earlier = waiting.filter(({ change }) => field(change, name) !== undefined).pop();
    return earlier?.op === 'patch' && Object.entries(earlier.change!).some(([other, value]) => value !== null && field(given, other) === undefined);
  };
  return picked(given, Object.keys(given).filter((name) => isPlain(given[name]) && isMeant(name)));
}

/** Returns a base in which the values that a patch repeats are those of `surviving`, the content without the rejected edits. */
export function withoutRepeats(base: Json, { op, change }: Edit, surviving: Json): Json {
  const names = Object.keys(op === 'patch' ? change! : {}).filter((name) => isPlain(change![name]) && same(change![name], field(base, name)));
  return names.length ? overlaid(base, names, surviving) : base;
}
