// One live list: selects its documents, and reports its page when that has changed.

import type { Deadlines } from './expiry/deadlines.js';
import type { Stored } from './indexes.js';
import { same } from './json.js';
import type { Keyed, Sorting } from './sorting.js';
import type { Page, Query } from './types.js';
import { copied } from './values.js';

/** Returns a sorted list without the documents that are `gone`, and with the `added` ones. */
export function merged(sorted: Keyed[], gone: Set<unknown>, added: Keyed[], { compare }: Sorting): Keyed[] {
  const kept = gone.size ? sorted.filter(([document]) => !gone.has(document)) : sorted;
  const all: Keyed[] = [];
  let next = 0;
  for (const entry of added.sort(compare)) {
    let low = next;
    for (let high = kept.length; low < high; ) {
      const middle = (low + high) >> 1;
      if (compare(kept[middle]!, entry) < 0) low = middle + 1;
      else high = middle;
    }
    while (next < low) all.push(kept[next++]!);
    all.push(entry);
  }
  return all.concat(kept.slice(next));
}

export class List {
  /** All matching documents in their order. Missing until the whole collection is read. */
  matching?: Keyed[];
  /** Set if the list hides expired documents, which `matching` still includes. */
  deadlines?: Deadlines;
  readonly skip: number;
  readonly limit: number;
  #total?: number;
  #shown: Stored[] = [];
  /** The documents that the app has got, by the shared ones. An app that modifies them must not change what other lists show. */
  #copies = new WeakMap<Stored, object>();

  constructor(
    readonly query: Query<Stored>,
    readonly sorting: Sorting,
    private show: (page: Page<Stored>) => void,
    private hasDates?: boolean,
  ) {
    ({ skip: this.skip = 0, limit: this.limit = Infinity } = query);
  }

  /**
   * Returns the entries that match. `where` gets copies, because it can modify them, even to add the field for `sort`.
   * `documents` are those of the entries in the order in which they were read, so that the CPU finds them in its cache.
   */
  select(entries: Keyed[], documents: Iterable<Stored>): Keyed[] {
    const { hasDates, query: { where, sort }, sorting } = this;
    if (!where) return entries;
    const copies = new Map<Stored, Stored>();
    for (const document of documents) {
      const copy = copied(document, hasDates);
      try {
        if (where(copy as never)) copies.set(document, copy);
      } catch (error) {
        // One document without an expected field must not stop the list.
        console.error(error);
      }
    }
    const matching = entries.filter((entry) => copies.has(entry[0])).map(([document, key]): Keyed => {
      const copy = copies.get(document)!;
      return [document, sort && !hasDates && copy[sort] !== document[sort] ? sorting.keyOf(copy) : key, copy];
    });
    // `sort` has no total order for mixed types, so documents that do not match could have disturbed it. Sorting a sorted list is cheap.
    return matching.sort(sorting.compare);
  }

  report(total: number, entries: Keyed[]): void {
    const [before, page, copies] = [this.#shown, entries.map(([document]) => document), this.#copies];
    const fresh = new Map(page.filter((document) => !copies.has(document)).map((document) => [document.$id, document]));
    // A document that was read again keeps its identity.
    for (const old of before) {
      const document = fresh.get(old.$id);
      if (document && same(old, document)) copies.set(document, copies.get(old)!);
    }
    const documents = entries.map(([document, , copy]) => copies.get(document) ?? copies.set(document, copy ?? copied(document, this.hasDates)).get(document));
    const isSame = total === this.#total && before.length === page.length && before.every((old, at) => copies.get(old) === documents[at]);
    [this.#total, this.#shown] = [total, page];
    if (!isSame) this.show({ total, documents } as Page<Stored>);
  }
}
