// Lets a `put` replace an older document that the filter of `keep` hides from this device.
//
// A put changes what differs from the copy. If the copy lacks the document, the put only adds, which is right for two people who create
// one id. But a document outside the filter never reaches the copy, so the device fetches it as the base of the put. It does so only if
// that document is certainly older than the put, because the put would otherwise remove work that its author could not know.
// In doubt, the node merges the two as it does those of two nodes: all fields stay, and of two values for one field, one is a conflict.

import { type Schemas, unless } from './api.js';
import { byCollection, split } from './copy.js';
import type { Link } from './link.js';
import { isOlder } from './moment.js';
import { type Edit, type Row, emptyRow, markersOf, rowOf } from './row.js';
import { type Question, hasMoved, lookUpDetails, seenOf } from './versions.js';

const firstPut = (row: Row): Edit | undefined => row.edits.find(({ op }) => op === 'put');

/** Returns whether a put in this row can meet a document outside the filter. Ask before any edit of the row, which would make that document newer. */
export function mayReplace({ keep }: Link, address: string, row: Row): boolean {
  const put = row.base ? undefined : firstPut(row);
  return !!put?.madeAt && !put.isFirst && !put.base && !put.isTied && (keep.get(split(address)[0]) ?? 'true') !== 'true';
}

/** Returns whether version 0.5 has fetched the base of a row. Nothing tells whether that is older than its put. */
export const hasDoubtfulBase = (row: Row): boolean => !!row.base && !!row.edits[0]?.isLookedUp;

/** Returns a row without such a base. A node may have its edits. */
export const withoutDoubtfulBase = (row: Row): Row =>
  hasDoubtfulBase(row) ? { ...emptyRow(), isHidden: row.isHidden, edits: row.edits.map((edit) => ({ ...edit, isTied: true })) } : row;

/** Looks up the documents of rows with such a put. Returns the addresses of the rows whose edits must be sent in another way. */
export async function fetchBases(link: Link, all: [address: string, row: Row][], connectedMs: number): Promise<Set<string>> {
  const results = new Map<string, [put: Edit, found: Schemas['LookupResult'], isReplaced: boolean]>();
  for (const [collection, rows] of byCollection(all, ([address]) => address)) {
    const questions = rows.map(([address, row]): Question => [address, seenOf(row), undefined, firstPut(row)!.madeAt!.cursor]);
    // After an error, the result of the edit shows the cause.
    const find = (asked: Question[], filter: string) => lookUpDetails(link, asked, filter).catch(unless(400, 403, 409, 413, 422, 500));
    for (const [at, found] of ((await find(questions, `!(${link.keep.get(collection)})`)) ?? []).entries()) {
      if (found.behind) continue;
      const [address, row] = rows[at]!;
      const put = firstPut(row)!;
      const { versions } = put.madeAt!;
      // A document that has left the copy can be in the filter again, as after a move back. Its saved form is no creation that adds.
      const mayBeBack = !found.document && !!found.version && versions.length > 0 && !versions.includes(found.version);
      const back = mayBeBack ? (await find([questions[at]!], 'true'))?.[0] : undefined;
      results.set(address, [put, back ?? found, !back && isOlder(found, put.madeAt!, connectedMs)]);
    }
  }
  const changed = new Set<string>();
  if (!results.size) return changed;
  const stored = link.copy.changeRows([...results.keys()], (row, address) => {
    const [put, found, isReplaced] = results.get(address)!;
    if (row.base || firstPut(row)?.key !== put.key) return row;
    // With the old document of a move as its base, the put would undo that move. Without a base, it is late work.
    const hasRival = !!found.document && !hasMoved(found);
    const isConcurrent = hasRival && !isReplaced;
    const edits = row.edits.map((edit) => (edit.key === put.key ? { ...edit, madeAt: undefined, isConcurrent } : edit));
    if (hasRival) changed.add(address);
    if (!hasRival || isConcurrent) return { ...row, edits };
    return { ...rowOf(link, found.document!, found), markers: markersOf(found), baseMarkers: found.markers, edits };
  });
  // A full device must still sync the other edits.
  await stored.catch((error) => {
    if (changed.size) throw error;
  });
  return changed;
}
