// Live lists of the copy.

import { type Copy, split } from './copy.js';
import { type Json, namesOf, overlaid, same } from './json.js';
import { type Row, contentOf } from './row.js';
import type { Sorting } from './sorting.js';
import type { Doc, Page, Query } from './types.js';
import { coalesced } from './waiting.js';

/** With more changed rows, one read of the whole collection is faster. */
const CHANGED_COUNT_MAX = 5_000;

export const conflictMark = ($hasConflicts?: boolean | null) => $hasConflicts != null && { $hasConflicts };

export function docOf<T>(id: string, row: Row | undefined): Doc<T> | undefined {
  const content = row && !row.isHidden && contentOf(row);
  if (!content) return;
  const marks = { ...(row.aheadSince && { $ahead: true }), ...conflictMark(row.hasConflicts) };
  return { ...content, $id: id, $waiting: !!row.edits.length, $nodes: Object.keys(row.seen), ...marks } as Doc<T>;
}

/** A watch that shows edits before they are stored. */
export interface Preview {
  address: string;
  content(): Json | undefined;
  document(): unknown;
  /** Shows this content until `stored` settles. */
  show(content: Json | undefined, stored: Promise<unknown>): void;
}

/** Shows a document until `signal` aborts. With `previews`, the watch is in that set meanwhile. */
export function watchOne<T>(copy: Copy, address: string, show: (document: Doc<T> | undefined) => void, signal: AbortSignal, previews?: Set<Preview>) {
  let shown: Doc<T> | undefined | null = null;
  let content: Json | undefined;
  let begunCount = 0;
  let storedCount = 0;
  const update = coalesced(async () => {
    const includedCount = storedCount;
    const row = await copy.get('row', address);
    // This row would take the last letters out of an input.
    if (includedCount < begunCount) return;
    const document = docOf<T>(split(address)[1], row);
    content = document && contentOf(row!)!;
    if (!same(document, shown) && !signal.aborted) show((shown = document));
  }, signal);
  const preview: Preview = {
    address,
    content: () => content,
    document: () => shown,
    show(next, stored) {
      begunCount++;
      stored.catch(() => {}).then(() => (storedCount++, update()));
      if (!content || !next) return;
      shown = { ...overlaid(shown as Json, namesOf(content, next), next), $waiting: true } as Doc<T>;
      content = next;
      show(shown);
    },
  };
  previews?.add(preview);
  signal.addEventListener('abort', () => previews?.delete(preview));
  copy.listen([`row/${address}`, 'epoch/'], signal, update);
  update();
}

/** A matching document, and the value by which it is sorted. */
type Match<T> = [document: Doc<T>, key: unknown];

/** Shows a page until `signal` aborts. After the first page, it reads and sorts only the rows that have changed. */
export function watch<T>(copy: Copy, collection: string, query: Query<T>, { compare, keyOf }: Sorting, show: (page: Page<T>) => void, signal: AbortSignal) {
  const { skip = 0, limit = Infinity } = query;
  let matching = new Map<string, Match<T>>();
  let order: Match<T>[] = [];
  let changed: Set<string> | undefined;
  let shown: [total: number, page: Match<T>[]] | undefined;

  function matchOf(address: string, row: Row | undefined): Match<T> | undefined {
    const [document, old] = [docOf<T>(split(address)[1], row), matching.get(address)];
    if (!document || !matches(query, document)) return;
    return same(document, old?.[0]) ? old : [document, keyOf(document)];
  }

  function replace(address: string, row: Row | undefined) {
    const [match, old] = [matchOf(address, row), matching.get(address)];
    if (old) order.splice(order.indexOf(old), 1);
    if (!match) return matching.delete(address);
    let low = 0;
    for (let high = order.length; low < high; ) {
      const middle = (low + high) >> 1;
      if (compare(order[middle]!, match) < 0) low = middle + 1;
      else high = middle;
    }
    order.splice(low, 0, match);
    matching.set(address, match);
  }

  const update = coalesced(async () => {
    const addresses = changed && changed.size <= CHANGED_COUNT_MAX && [...changed];
    changed = new Set();
    if (addresses) {
      (await copy.read('row', addresses)).forEach((row, at) => replace(addresses[at]!, row));
    } else {
      const all = (await copy.list('row', `${collection}/`)).map(([address, row]) => [address, matchOf(address, row)!] as const);
      matching = new Map(all.filter(([, match]) => match));
      order = [...matching.values()].sort(compare);
    }
    const page = order.slice(skip, skip + limit);
    if (signal.aborted || (shown?.[0] === order.length && shown[1].every((match, at) => match === page[at]))) return;
    shown = [order.length, page];
    show({ total: order.length, documents: page.map(([document]) => document) });
  }, signal);
  copy.listen([`row/${collection}/`], signal, (addresses) => {
    for (const address of addresses) changed?.add(address);
    update();
  });
  copy.listen(['epoch/'], signal, () => {
    changed = undefined;
    update();
  });
  update();
}

/** One document without an expected field must not stop the list. */
function matches<T>({ where }: Query<T>, document: Doc<T>) {
  try {
    return !where || where(document);
  } catch (error) {
    console.error(error);
    return false;
  }
}
