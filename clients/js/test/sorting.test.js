// The orders of lists, without a node.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sortingOf } from '../dist/sorting.js';

/**
 * Checks each pair of values, because a sort can hide a cycle.
 * @param {import('../dist/sorting.js').Sorting} sorting
 * @param {unknown[]} values
 */
function assertSorted({ keyOf, compare }, values) {
  const all = values.map((due, at) => ({ $id: `${99 - at}`, due })).map((document) => [document, keyOf(document)]);
  for (const [at, one] of all.entries()) {
    for (const other of all.slice(at + 1)) assert.ok(compare(one, other) < 0 && compare(other, one) > 0, JSON.stringify([one, other]));
  }
}

test('with dates, sort has times as texts and as dates in one order, also among other texts', () => {
  const old = ['1950-01-01T00:00:00Z', { $timestamp: '1969-01-01T00:00:00.000Z' }];
  const recent = ['2030-01-01T12:00:00+05:00', { $timestamp: '2030-01-01T08:00:00.000Z' }, { $text: '2030-01-01T09:00:00.000Z' }];
  const values = [...old, '', '-99999999999', 5, '7', 10, '2030-01-01T10', ...recent, 'week 9', 'Week 10'];
  assertSorted(sortingOf({ sort: 'due' }, true), [...values, null]);
  assertSorted(sortingOf({ sort: 'due', descending: true }, true), [...values.reverse(), undefined]);
});

test('without dates, sort takes the text of a time as a text', () => {
  assertSorted(sortingOf({ sort: 'due' }), ['2030-01-01T09:00:00Z', '2030-01-01T12:00:00+05:00', { $timestamp: '2020-01-01T00:00:00.000Z' }]);
});

test('orders have the same name if they have the same meaning', () => {
  const namesCount = (orders) => new Set(orders.map((order) => sortingOf({ order }).name)).size;
  assert.equal(namesCount(['-doc.a', ' - doc . a ', '-doc["a"]', "-doc['\\x61'], id", '-doc.a,id,doc.b']), 1);
  const different = ['id', '-id', 'doc.id', 'doc.a', '-doc.a', 'doc.a,-id', 'timestamp(doc.a)', 'doc.a[0]', "doc.a['0']", "doc['a ']", 'doc.a.b', "doc['a.b']"];
  assert.equal(namesCount(different), different.length);
});

test('an order that the client does not support throws with a remedy', () => {
  const mistakes = [' ', 'name', 'doc.a,', 'doc.a desc', "doc['a", "doc['\\q']", "doc['\\ud800']", 'id,id,id,id,id', `doc${'.a'.repeat(65)}`];
  for (const order of [...mistakes, 'doc', 'prefix', 'fold(doc.a)', 'doc.a + 1', "doc['$waiting']"]) {
    assert.throws(() => sortingOf({ order }), /^TypeError: unexpected .+ in the order .+ use search/, order);
  }
  for (const more of [{ sort: 'a' }, { descending: true }]) assert.equal(sortingOf({ order: 'asc', ...more }).name, sortingOf(more).name);
});
