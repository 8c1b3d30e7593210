// Asks a node which versions of documents it has.

import { type Schemas, unless } from './api.js';
import { type Entries, byCollection, split } from './copy.js';
import { erase, hasMore } from './erasures.js';
import type { Link } from './link.js';
import { type Row, emptyRow } from './row.js';

/** Most documents in one request. */
export const DOCUMENTS_COUNT_MAX = 500;
/** Most versions that a node accepts for one document. */
const SEEN_COUNT_MAX = 16;

/** Returns the versions that a node must have. */
export const seenOf = (row: Row, reported?: string) =>
  [...new Set([...Object.values(row.seen), row.branch?.version, reported].flatMap((version) => version || []))].slice(-SEEN_COUNT_MAX);

type Question = [address: string, seen: string[]];

/**
 * Asks for documents of one collection, and removes those from the device that are erased. The node can leave out the last ones.
 * With the default filter, results have no content.
 */
export async function ask(link: Link, questions: Question[], filter = 'false', conflicts?: true) {
  const documents = questions.map(([address, seen]) => ({ id: split(address)[1], seen: seen.slice(-SEEN_COUNT_MAX) }));
  const request: Schemas['LookupRequest'] = { collection: split(questions[0]![0])[0], filter, conflicts, documents };
  const results = (await link.api.json<Schemas['LookupResults']>('/lookup', request)).documents;
  const known = await link.copy.read('erasure', questions.map(([address]) => address));
  const names: Entries<'erasure'> = [];
  const erased = new Set<string>();
  results.forEach((found, at) => {
    const [address, seen] = questions[at]!;
    if (hasMore(known[at], found.erasures)) [found.behind, found.document] = [true, null];
    if (!hasMore(found.erasures, known[at])) return;
    names.push([address, [...new Set([...(known[at] ?? []), ...found.erasures!])]]);
    // Only a version of the device that the node still has shows that the erasure was about other content.
    if (found.erased || !seen.length || seen.includes(link.reported.get(address)!)) erased.add(address);
  });
  if (names.length) await erase(link, names, erased);
  return results;
}

/** Like `ask`, but returns a result for each question. */
export async function lookUp(link: Link, questions: Question[], filter?: string) {
  const results: Schemas['LookupResult'][] = [];
  while (results.length < questions.length) results.push(...(await ask(link, questions.slice(results.length, results.length + DOCUMENTS_COUNT_MAX), filter)));
  return results;
}

/** Removes those of these documents from the device that are erased, as far as the node tells this person. */
export async function checkErasures(link: Link, all: string[]) {
  for (const [, addresses] of byCollection([...new Set(all)], (address) => address)) {
    const rows = await link.copy.read('row', addresses);
    await lookUp(link, addresses.map((address, at) => [address, seenOf(rows[at] ?? emptyRow())])).catch(unless(400, 401, 403, 409, 413, 422, 500));
  }
}
