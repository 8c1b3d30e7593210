// The order of a list.

import { type Json, field } from './json.js';
import type { Index } from './types.js';

/** A document as it is stored, and the value by which it is sorted. */
export type Keyed = [document: Json & { $id: string }, key: unknown];

export interface Sorting {
  /** Sortings with the same name give the same order, also after a reload. */
  name: string;
  keyOf(document: Keyed[0]): unknown;
  /** Never 0 for two ids. */
  compare(one: Keyed, other: Keyed): number;
}

const collator = new Intl.Collator(undefined, { numeric: true });

/** Returns the order of a query. Throws a `TypeError` for a mistake in it. */
export function sortingOf({ sort, descending }: Index, hasDates?: boolean): Sorting {
  const compare = (one: unknown, other: unknown) =>
    one === other ? 0 : typeof one === 'number' && typeof other === 'number' ? one - other : collator.compare(`${one}`, `${other}`);
  return {
    name: JSON.stringify([sort, !!descending, !!hasDates, collator.resolvedOptions().locale]),
    keyOf(document) {
      const value = sort && document[sort];
      const time = field(value, '$timestamp');
      return time ? Date.parse(time as string) : (field(value, '$counter') ?? field(value, '$text') ?? value);
    },
    compare([one, oneKey], [other, otherKey]) {
      const order = compare(oneKey, otherKey) || (one.$id < other.$id ? -1 : 1);
      return +(oneKey == null) - +(otherKey == null) || (descending ? -order : order);
    },
  };
}
