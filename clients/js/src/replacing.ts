// Lets a `put` replace a stored document that the filter of `keep` hides from this device.
//
// A put changes what differs from the copy. If the copy lacks the document, the put only adds, which is right for two people who create
// one id. But a document outside the filter never reaches the copy, so the device fetches it as the base of the put.

import { type Schemas, unless } from './api.js';
import { byCollection, split } from './copy.js';
import type { Link } from './link.js';
import { type Edit, type Row, markersOf, rowOf } from './row.js';
import { type Question, lookUp, seenOf } from './versions.js';

/** Returns whether an edit that was made without its document can meet one outside the filter. */
export const mayReplace = ({ keep }: Link, address: string, edit: Edit): boolean =>
  edit.op === 'put' && !edit.isFirst && !edit.base && !edit.isTied && !edit.isLookedUp && (keep.get(split(address)[0]) ?? 'true') !== 'true';

/** Looks up the documents of rows whose first edit is such a put. Returns the addresses of the rows that have got a base. */
export async function fetchBases(link: Link, all: [address: string, row: Row][]): Promise<Set<string>> {
  const results = new Map<string, [asked: Row, found: Schemas['LookupResult']]>();
  for (const [collection, rows] of byCollection(all, ([address]) => address)) {
    const questions = rows.map(([address, row]): Question => [address, seenOf(row)]);
    // After an error, the result of the edit shows the cause.
    const found = await lookUp(link, questions, `!(${link.keep.get(collection)})`).catch(unless(400, 403, 409, 413, 422, 500));
    found?.forEach((result, at) => result.behind || results.set(rows[at]![0], [rows[at]![1], result]));
  }
  const based = new Set<string>();
  if (!results.size) return based;
  const stored = link.copy.changeRows([...results.keys()], (row, address) => {
    const [[asked, found], [first, ...later]] = [results.get(address)!, row.edits];
    if (row.base || !first || first.key !== asked.edits[0]!.key) return row;
    // After a lost answer, a second lookup would find the put itself, with later changes of others.
    const edits = [{ ...first, isLookedUp: true }, ...later];
    if (!found.document) return { ...row, edits };
    based.add(address);
    return { ...rowOf(link, found.document, found.version), markers: markersOf(found), baseMarkers: found.markers, edits };
  });
  // A full device must still sync the other edits.
  await stored.catch((error) => {
    if (based.size) throw error;
  });
  return based;
}
