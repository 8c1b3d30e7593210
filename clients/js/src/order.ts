// Sorts documents exactly as the `order` of a node does.

import { field, isObject } from './json.js';
import { partsOf } from './order-text.js';
import type { Sorting } from './sorting.js';
import { timeOf } from './time-text.js';

/** Only this much of a text counts, in bytes of UTF-8. An id counts completely. */
const TEXT_BYTES_MAX = 128;

/** The order among types. All lists and objects are equal. */
const enum Rank { Null, Boolean, Number, Time, Text, Other, Missing }

/** For each part of the order, a rank and a value that `<` compares within this rank. */
type Key = (string | number)[];

/** Returns one character for each byte. JavaScript compares UTF-16, which has another order than UTF-8. */
function utf8Of(text: string, bytesMax: number): string {
  // The extra character keeps a surrogate pair whole.
  const start = text.slice(0, bytesMax + 1);
  return (/[^ -~]/.test(start) ? String.fromCharCode(...new TextEncoder().encode(start)) : start).slice(0, bytesMax);
}

function ranked(stored: unknown, isTime: boolean, bytesMax: number): Key {
  const tagged = isObject(stored) && Object.keys(stored).length === 1 ? stored : {};
  const value = tagged.$timestamp ?? tagged.$counter ?? tagged.$text ?? tagged.$bytes ?? stored;
  if (isTime || tagged.$timestamp) {
    const ms = typeof value === 'string' ? timeOf(value) : undefined;
    return ms === undefined ? [Rank.Missing, 0] : [Rank.Time, ms];
  }
  if (typeof value === 'string') return [Rank.Text, utf8Of(value, bytesMax)];
  if (typeof value === 'number') return [Rank.Number, value];
  if (typeof value === 'boolean') return [Rank.Boolean, +value];
  return [value === undefined ? Rank.Missing : value ? Rank.Other : Rank.Null, 0];
}

/** Throws a `TypeError` for an order that the client does not support. */
export function nodeSorting(order: string): Sorting {
  const parts = partsOf(order);
  // The id decides all ties, so no part after it has a meaning.
  parts.push([[], false, false]);
  parts.length = parts.findIndex(([path, , isTime]) => !path.length && !isTime) + 1;
  return {
    name: JSON.stringify(parts),
    keyOf(document): Key {
      const key: Key = [];
      for (const [path, , isTime] of parts) {
        let value: unknown = path.length ? document : document.$id;
        for (const step of path) value = typeof step === 'string' ? field(value, step) : Array.isArray(value) ? value[step] : undefined;
        key.push(...ranked(value, isTime, path.length ? TEXT_BYTES_MAX : Infinity));
      }
      return key;
    },
    compare(one, other): number {
      const oneKey = one[1] as Key;
      const otherKey = other[1] as Key;
      for (let at = 0; at < oneKey.length; at++) {
        if (oneKey[at] === otherKey[at]) continue;
        // A missing value is last in both directions.
        const isReversed = parts[at >> 1]![1] && (at % 2 === 1 || (oneKey[at] !== Rank.Missing && otherKey[at] !== Rank.Missing));
        return (oneKey[at]! < otherKey[at]!) === isReversed ? 1 : -1;
      }
      return 0;
    },
  };
}
