// Keeps a retry from adding a list item twice.
//
// If a refused edit has added an item, and a later edit changes it, that later edit carries the item to the node. The retry must then
// leave it alone. An equal id does not prove that by itself, because a colleague can have added another item with the same id.

import { type Json, field, hasFields, same } from '../json.js';
import { type Edit, type Row, confirmedOf, edited } from '../row.js';
import { idOf } from './updates.js';

const placeIn = (parent: string, name: string): string => parent + JSON.stringify(name);

/** Returns the list items with an id by their place, which consists of the names and ids that lead to them. */
function itemsIn(value: unknown, place = '', found = new Map<string, unknown>()): Map<string, unknown> {
  if (hasFields(value)) for (const [name, member] of Object.entries(value)) itemsIn(member, placeIn(place, name), found);
  for (const item of Array.isArray(value) ? value : []) {
    const id = idOf(item);
    if (id) itemsIn(item, place + id, found.set(place + id, item));
  }
  return found;
}

/** Returns the places of the items that each waiting edit adds, and of those that any of them changes. */
function itemsOfEdits(row: Row): { added: string[][]; changed: Set<string> } {
  const changed = new Set<string>();
  let content = confirmedOf(row);
  const added = row.edits.map((edit) => {
    const [before, after] = [itemsIn(edit.base ?? content), itemsIn(edit.change)];
    content = edited(content, edit);
    for (const [place, item] of after) if (before.has(place) && !same(before.get(place), item)) changed.add(place);
    return [...after.keys()].filter((place) => !before.has(place));
  });
  return { added, changed };
}

/** Returns for each waiting edit the places of the items that it adds, and that another one changes. */
export function carriedItems(row: Row): string[][] {
  const { added, changed } = itemsOfEdits(row);
  return added.map((places) => places.filter((place) => changed.has(place)));
}

function withItems(base: unknown, change: unknown, places: string[], place: string): unknown {
  if (!places.some((wanted) => wanted.startsWith(place))) return base;
  if (hasFields(change)) {
    const members = Object.entries(change).map(([name, member]) => [name, withItems(field(base, name), member, places, placeIn(place, name))]);
    return { ...(hasFields(base) && base), ...Object.fromEntries(members.filter(([, member]) => member !== undefined)) };
  }
  if (!Array.isArray(change)) return base;
  const items: unknown[] = Array.isArray(base) ? [...base] : [];
  change.forEach((item, at) => {
    const id = idOf(item);
    if (!id || !places.some((wanted) => wanted.startsWith(place + id))) return;
    const known = items.findIndex((other) => idOf(other) === id);
    if (known >= 0) items[known] = withItems(items[known], item, places, place + id);
    else if (places.includes(place + id)) items.splice(at, 0, item);
  });
  return items;
}

/** Returns an edit whose base contains those of the `carried` items that have arrived or are on their way, so that it no longer adds them. */
export function withoutArrived(edit: Edit, carried: string[], row: Row): Edit {
  const [confirmed, { changed }] = [itemsIn(row.base), itemsOfEdits(row)];
  const arrived = carried.filter((place) => confirmed.has(place) || changed.has(place));
  return edit.base && arrived.length ? { ...edit, steps: undefined, base: withItems(edit.base, edit.change, arrived, '') as Json } : edit;
}
