// Asks a node which versions of documents it has.

import { type Schemas, hasStatus } from './api.js';
import { byCollection, split } from './copy.js';
import { erase, hasMore, versionsIn } from './erasures.js';
import { postCompressed } from './gzip.js';
import type { Link } from './link.js';
import { type Markers, type Row, emptyRow } from './row.js';

/** Most documents in one request. */
export const DOCUMENTS_COUNT_MAX = 500;
/** Most versions that a node accepts for one document. */
const SEEN_COUNT_MAX = 16;
/** In place of a filter, asks for nothing but erasures, which needs no right to read. */
const ONLY_ERASURES = '';

/** Returns the versions that a node must have. */
export const seenOf = (row: Row, reported?: string) =>
  [...new Set([...Object.values(row.seen), row.branch?.version, reported].flatMap((version) => version || []))].slice(-SEEN_COUNT_MAX);

/** Without `markers`, those of the row count. `since` is a cursor for the details. */
export type Question = [address: string, seen: string[], markers?: Markers, since?: string];

async function post(link: Link, questions: Question[], filter = 'false', conflicts?: true, details?: true) {
  const documents = questions.map(([address, seen, , since]) => ({ id: split(address)[1], seen: seen.length ? seen.slice(-SEEN_COUNT_MAX) : undefined, since: details && since }));
  const request: Schemas['LookupRequest'] = { collection: split(questions[0]![0])[0], filter, conflicts, details, documents, only_erasures: filter === ONLY_ERASURES || undefined };
  return (await postCompressed<Schemas['LookupResults']>(link.api, '/lookup', request)).documents;
}

/**
 * Asks for documents of one collection, and removes those from the device that are erased. The node can leave out the last ones.
 * With the default filter, results have no content.
 */
export async function ask(link: Link, questions: Question[], filter?: string, conflicts?: true, details?: true) {
  const results = await post(link, questions, filter, conflicts, details);
  const known = await link.copy.read('erasure', questions.map(([address]) => address));
  const names = new Map<string, string[]>();
  for (const [at, found] of results.entries()) {
    const [address, , markers = found.missing && (await link.copy.get('row', address))?.markers] = questions[at]!;
    const lacksVersion = found.missing?.some((version) => !hasMore(found.markers, markers?.[version]));
    if (lacksVersion || hasMore(known[at], found.erasures)) [found.behind, found.document] = [true, null];
    if (hasMore(found.erasures, known[at])) names.set(address, [...new Set([...(known[at] ?? []), ...found.erasures!])]);
  }
  if (names.size) await erase(link, [...names], await survivorsOf(link, names));
  return results;
}

/** Returns the versions of all people on the device that a node with these erasures still has, each after its address. */
async function survivorsOf(link: Link, names: Map<string, string[]>) {
  const addresses = [...names.keys()];
  const rows = (await link.copy.read('row', addresses)).map((row, at): [string, Row] => [addresses[at]!, row ?? emptyRow()]);
  const all = [{ rows, receipts: await link.copy.list('receipt') }, ...new Map(await link.copy.list('parked')).values()];
  const questions = addresses.flatMap((address) => all.flatMap((held) => versionsIn(held, address)).map((version): Question => [address, [version]]));
  const results = await lookUp(link, questions, ONLY_ERASURES, post);
  return new Set(questions.flatMap(([address, [version]], at) => (results[at]!.erased || hasMore(names.get(address), results[at]!.erasures) ? [] : address + version)));
}

/** Like `ask`, but returns a result for each question. */
export async function lookUp(link: Link, questions: Question[], filter?: string, send: typeof post = ask) {
  const results: Schemas['LookupResult'][] = [];
  while (results.length < questions.length) results.push(...(await send(link, questions.slice(results.length, results.length + DOCUMENTS_COUNT_MAX), filter)));
  return results;
}

/** Like `lookUp`, and asks for details. */
export const lookUpDetails = (link: Link, questions: Question[], filter?: string, conflicts?: true): Promise<Schemas['LookupResult'][]> =>
  lookUp(link, questions, filter, (_, page) => ask(link, page, filter, conflicts, true));

/** Returns whether a result is the old document of a move. If it has changed during the lookup, it has no details, and any `moved_to` counts. */
export const hasMoved = ({ details, document }: Schemas['LookupResult']): boolean => details?.moved ?? typeof document?.moved_to === 'string';

/** Removes those of these documents from the device that are erased. Returns the errors for those about which the node does not tell. */
export async function checkErasures(link: Link, all: string[]) {
  const unchecked = new Map<string, Error>();
  for (const [, addresses] of byCollection([...new Set(all)], (address) => address)) {
    await lookUp(link, addresses.map((address) => [address, []]), ONLY_ERASURES).catch((error) => {
      if (!hasStatus(error, 400, 401, 403, 409, 413, 422, 500)) throw error;
      for (const address of addresses) unchecked.set(address, error);
    });
  }
  return unchecked;
}
