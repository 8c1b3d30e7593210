// Keeps the edits of this device in order, across nodes that cannot reach each other.
//
// The device sets a field at one node, and again at a second node that lacks the first write. For the nodes, the two writes are
// concurrent, so the older value can win. The device remembers the values that it has replaced. If one of them wins, it writes again.

import type { Schemas } from './api.js';
import { type Json, field, hasFields, namesOf, same } from './json.js';
import { type Link, pathOf } from './link.js';
import { type Edit, type Replaced, type Row, newId } from './row.js';

/** Adds the values that an edit replaces. */
export function noteReplaced(replaced: Replaced[], before: unknown, after: unknown, path: string[] = []) {
  if (hasFields(before) && hasFields(after)) {
    for (const name of namesOf(before, after)) noteReplaced(replaced, field(before, name), field(after, name), [...path, name]);
  } else if (path.length && before !== undefined && !same(before, after)) {
    const known = replaced.find((other) => same(other.path, path));
    if (!known) replaced.push({ path, values: [before] });
    else if (!known.values.some((value) => same(value, before))) known.values.push(before);
  }
}

/** Returns the edits that a merged document needs. */
export async function repairs({ api }: Link, address: string, row: Row, merged: Json): Promise<Edit[]> {
  const at = (document: unknown, path: string[]) => path.reduce(field, document);
  const hasReturned = ({ path, values }: Replaced) =>
    !same(at(merged, path), at(row.base, path)) && values.some((value) => same(value, at(merged, path)));
  const returned = (row.base && row.replaced?.filter(hasReturned)) ?? [];
  if (!returned.length) return [];
  const { conflicts } = await api.json<Schemas['Conflicts']>(`${pathOf(address)}/conflicts`);
  return returned.flatMap(({ path }) => {
    const mine = at(row.base, path);
    // Without a conflict, another client has set the old value on purpose. A removal that has lost leaves no conflict.
    const hasLost = mine === undefined || conflicts.some((lost) => lost.field === `doc.${path.join('.')}` && same(lost.value, mine));
    const change = path.reduceRight((value: unknown, name) => ({ [name]: value }), mine ?? null) as Json;
    return hasLost ? { key: newId(), op: 'patch', change } : [];
  });
}
