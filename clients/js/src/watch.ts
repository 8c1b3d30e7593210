// Live lists of the copy.

import { type Copy, split } from './copy.js';
import { field } from './json.js';
import { type Row, contentOf } from './row.js';
import type { Doc, Page, Query } from './types.js';
import { coalesced } from './waiting.js';

const collator = new Intl.Collator(undefined, { numeric: true });

export function docOf<T>(id: string, row: Row | undefined): Doc<T> | undefined {
  const content = row && contentOf(row);
  if (!content) return;
  return { ...content, $id: id, $waiting: !!row.edits.length, $nodes: Object.keys(row.seen), ...(row.aheadSince && { $ahead: true }) } as Doc<T>;
}

/** Shows a page until `signal` aborts. After the first page, it reads only the rows that have changed. */
export function watch<T>(copy: Copy, collection: string, query: Query<T>, show: (page: Page<T>) => void, signal: AbortSignal) {
  const matching = new Map<string, Doc<T>>();
  let changed: Set<string> | undefined;
  let shown: string;
  const update = coalesced(async () => {
    const addresses = changed && [...changed];
    changed = new Set();
    if (!addresses) matching.clear();
    const rows = addresses
      ? (await copy.read('row', addresses)).map((row, at) => [addresses[at]!, row] as const)
      : await copy.list('row', `${collection}/`);
    for (const [address, row] of rows) {
      const document = docOf<T>(split(address)[1], row);
      if (document && matches(query, document)) matching.set(address, document);
      else matching.delete(address);
    }
    const { skip = 0, limit = Infinity } = query;
    const page = JSON.stringify({ total: matching.size, documents: sorted([...matching.values()], query).slice(skip, skip + limit) });
    if (page !== shown && !signal.aborted) show(JSON.parse((shown = page)));
  }, signal);
  copy.listen([`row/${collection}/`], signal, (addresses) => {
    for (const address of addresses) changed?.add(address);
    update();
  });
  // A suspended tab can miss the messages of other tabs.
  const reload = () => {
    changed = undefined;
    if (!document.hidden) update();
  };
  globalThis.document?.addEventListener('visibilitychange', reload, { signal });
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

function sorted<T>(documents: Doc<T>[], { sort, descending }: Query<T>) {
  const keyOf = (document: Doc<T>) => {
    const value = sort && document[sort];
    const time = field(value, '$timestamp');
    return time ? Date.parse(time as string) : (field(value, '$counter') ?? field(value, '$text') ?? value);
  };
  const compare = (one: unknown, other: unknown) =>
    one === other ? 0 : typeof one === 'number' && typeof other === 'number' ? one - other : collator.compare(`${one}`, `${other}`);
  const keyed = documents.map((document) => ({ document, key: keyOf(document) }));
  keyed.sort((one, other) => {
    const order = compare(one.key, other.key) || (one.document.$id < other.document.$id ? -1 : 1);
    return +(one.key == null) - +(other.key == null) || (descending ? -order : order);
  });
  return keyed.map(({ document }) => document);
}
