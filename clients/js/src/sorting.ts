// The order of a list.

import { type Json, field, isObject } from './json.js';
import { nodeSorting } from './order.js';
import { timeOf } from './time-text.js';
import type { Index } from './types.js';

/** A document as it is stored, and the value by which it is sorted. A list adds the copy that its `where` has got. */
export type Keyed = [document: Json & { $id: string }, key: unknown, copy?: Json];

export interface Sorting {
  /** Sortings with the same name give the same order, also after a reload. */
  name: string;
  keyOf(document: Keyed[0]): unknown;
  /** Never 0 for two ids. */
  compare(one: Keyed, other: Keyed): number;
}

let sharedCollator: Intl.Collator | undefined;

/** Returns the collator. Creating it loads the data of the locale, which an app without `sort` does not need. */
const collator = (): Intl.Collator => (sharedCollator ??= new Intl.Collator(undefined, { numeric: true }));

const textOf = (value: unknown): string => (Array.isArray(value) ? value.map((item) => textOf(item ?? '')).join() : `${isObject(value) ? {} : value}`);

const isNegative = (key: unknown): boolean => typeof key === 'number' && key < 0;

/** Returns the order of a query. Throws a `TypeError` for a mistake in it. */
export function sortingOf({ sort, descending, order }: Index, hasDates?: boolean): Sorting {
  // An app can have an `order` for its own use beside these.
  if (order && !sort && !descending) return nodeSorting(order);
  if (order) console.warn('a query with sort or descending ignores order');

  function compare(one: unknown, other: unknown): number {
    if (one === other) return 0;
    if (typeof one === 'number' && typeof other === 'number') return one - other;
    // Times before 1970 are negative, and the collator has them in reverse. A text between two of them would make a cycle.
    return (hasDates && +isNegative(other) - +isNegative(one)) || collator().compare(`${one}`, `${other}`);
  }

  return {
    get name() {
      return JSON.stringify([sort, !!descending, !!hasDates, sort && collator().resolvedOptions().locale]);
    },
    keyOf(document) {
      const value = sort && document[sort];
      const time = field(value, '$timestamp');
      const key = time ? Date.parse(time as string) : (field(value, '$counter') ?? field(value, '$text') ?? value);
      // A field with the name `toString` would stop each list that shares this order.
      if (typeof key === 'object' && key) return textOf(key);
      const text = time ?? key;
      return hasDates && typeof text === 'string' ? (timeOf(text) ?? key) : key;
    },
    compare([one, oneKey], [other, otherKey]) {
      const order = compare(oneKey, otherKey) || (one.$id < other.$id ? -1 : 1);
      return +(oneKey == null) - +(otherKey == null) || (descending ? -order : order);
    },
  };
}
