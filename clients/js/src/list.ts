// One live list: selects its documents, and reports its page when that has changed.

import type { Stored } from './indexes.js';
import { same } from './json.js';
import type { Keyed, Sorting } from './sorting.js';
import type { Page, Query } from './types.js';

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
  readonly skip: number;
  readonly limit: number;
  #total?: number;
  #shown: Stored[] = [];
  /** The documents that the app has got, by the shared ones. An app that modifies them must not change what other lists show. */
  #copies = new WeakMap<Stored, Stored>();

  constructor(
    readonly query: Query<Stored>,
    readonly sorting: Sorting,
    private show: (page: Page<Stored>) => void,
  ) {
    ({ skip: this.skip = 0, limit: this.limit = Infinity } = query);
  }

  /** One document without an expected field must not stop the list. */
  matches = ([document]: Keyed): boolean => {
    const { where } = this.query;
    try {
      return !where || where(document as never);
    } catch (error) {
      console.error(error);
      return false;
    }
  };

  report(total: number, entries: Keyed[]): void {
    const [before, page, copies] = [this.#shown, entries.map(([document]) => document), this.#copies];
    const fresh = new Map(page.filter((document) => !copies.has(document)).map((document) => [document.$id, document]));
    // A document that was read again keeps its identity.
    for (const old of before) {
      const document = fresh.get(old.$id);
      if (document && same(old, document) && fresh.delete(old.$id)) copies.set(document, copies.get(old)!);
    }
    for (const copy of structuredClone([...fresh.values()])) copies.set(fresh.get(copy.$id)!, copy);
    const documents = page.map((document) => copies.get(document)!);
    const isSame = total === this.#total && before.length === page.length && before.every((old, at) => copies.get(old) === documents[at]);
    [this.#total, this.#shown] = [total, page];
    if (!isSame) this.show({ total, documents } as Page<Stored>);
  }
}
