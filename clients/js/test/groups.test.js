// The splitting of a rejected joined edit changes the order of updates. That must never change their result.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { joined } from '../dist/collapse.js';
import { standingFor } from '../dist/joining.js';
import { difference } from '../dist/json.js';
import { separated } from '../dist/rejections/groups.js';
import { edited, newId, singlesOf } from '../dist/row.js';
import { seeded } from './seed.js';

const FIRST = { items: [{ id: 1, cost: 4 }, { id: 2 }, { id: 3, tags: ['a'] }], log: { $text: '' }, n: { $counter: 0 }, van: { km: 1 } };

test('groups of random updates have the same result as the updates, however often they are split', () => {
  const { label, pick } = seeded();
  const valueAfter = (old) => pick([`${old ?? ''}5`, `${old ?? ''}5`, `${old ?? ''}`.slice(0, -1), 'other', 7, undefined]);
  const set = (object, names) => {
    const name = pick(names);
    if (object && (object[name] = valueAfter(object[name])) === undefined) delete object[name];
  };
  const changes = [
    ...Array(3).fill((document) => set(document, ['note', 'stamp'])),
    ...Array(4).fill(({ items }) => set(pick(items), ['cost', 'note'])),
    (document) => set((document.van ??= {}), ['km', 'color']),
    (document) => set((document.place ??= {}), ['room']),
    ({ log }) => (log.$text += 'x'),
    ({ n }) => n.$counter++,
    ({ items }) => items.push({ id: newId(), cost: 2 }),
    ({ items }) => items.length > 1 && items.shift(),
    ({ items }) => items.reverse(),
    ({ items }) => items.push(pick([{ cost: 1 }, { id: 1 }])),
    ({ items }) => (pick(items).details = pick([{}, { size: 1 }, 'none'])),
    ({ items }) => (pick(items).tags ??= []).push('b'),
  ];
  let splitCount = 0;
  function check(edit, base, expected) {
    const parts = separated(edit, base, pick([undefined, { violations: [{ path: pick(['/note', '/items/0/cost', '/items/1/note', '']) }] }]));
    if (!parts) return;
    splitCount++;
    const result = parts.reduce((content, part) => {
      assert.ok((singlesOf(part)?.count ?? 1) < singlesOf(edit).count, 'each split must make progress');
      check(part, content, edited(content, part));
      return edited(content, part);
    }, base);
    assert.deepEqual(result, expected, `${label}: ${JSON.stringify(singlesOf(edit).edits.map(({ change }) => change))}`);
  }
  for (let run = 0; run < 500; run++) {
    let content = FIRST;
    const singles = Array.from({ length: pick([2, 5, 12]) }, () => {
      const next = structuredClone(content);
      for (let count = pick([1, 1, 2]); count; count--) pick(changes)(next);
      const change = difference(content, (content = next));
      // An update can repeat a value that it does not change.
      return { key: newId(), op: 'patch', change: { ...(next.note !== undefined && pick([{ note: next.note }, {}, {}])), ...change } };
    });
    check(standingFor(singles.reduce(joined), singles), FIRST, content);
  }
  assert.ok(splitCount > 400);
});
