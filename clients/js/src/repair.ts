// Keeps the edits of this device in order, across nodes that cannot reach each other.
//
// The device sets a field at one node, and again at a second node that lacks the first write. For the nodes, the two writes are
// concurrent, so the older value can win. The device remembers the values that it has replaced. If one of them wins, it writes again.

import type { Api, Schemas } from './api.js';
import { historyOf, touches } from './history.js';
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
  const edits: Edit[] = [];
  for (const { path } of returned) {
    const mine = at(row.base, path);
    // A removal that has lost leaves no conflict. Nor does a value that the second node had already, because that node wrote nothing.
    const hasLost = mine === undefined || conflicts.some((lost) => lost.field === `doc.${path.join('.')}` && same(lost.value, mine));
    const change = path.reduceRight((value: unknown, name) => ({ [name]: value }), mine ?? null) as Json;
    if (hasLost || (await hasSeenAllWrites(api, address, row, path))) edits.push({ key: newId(), op: 'patch', change });
  }
  return edits;
}

/** Returns `false` if another client may have set a field on purpose, after the versions that the device has seen. */
async function hasSeenAllWrites(api: Api, address: string, { seen }: Row, path: string[]) {
  let ahead = Object.keys(seen);
  for await (const change of historyOf(api, address)) {
    const count = ahead.length;
    ahead = ahead.filter((node) => !seen[node]!.includes(change.version));
    if (!ahead.length) return true;
    const isSeen = ahead.length < count || (field(seen, change.node ?? '') && !ahead.includes(change.node!));
    if (!isSeen && touches(change, path)) break;
  }
  return false;
}
