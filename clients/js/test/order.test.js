// A watch with `order` has the same list as a node, for random documents and orders.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { phone, startNode, until } from './rig.js';
import { seeded } from './seed.js';

const DOCUMENTS_COUNT = 200;
const TIMES_COUNT = 1_000;
const ORDERS_COUNT = Number(process.env.STEPS ?? 100);

const { pick } = seeded();
const node = await startNode('office');
after(node.stop);
const token = await node.token('anna');

/** Most are the same time, so that a wrong millisecond changes the list. */
const TIMES = [
  '2026-03-01T10:00:00.000Z', '2026-03-01t10:00:00,0019z', '2026-03-01T09:59:60Z', '2026-03-01 11:00:00.1+01', '2026-03-01T15:30:00 05:30', '20260301T100000Z',
  '2026/3/1 5:00 -05:00', '2026.02.28 23:00-1100', '2026-03-01 11:00:00 +0100 CET', '2026-03-01 07:00 -0300 -03', '2026-03-01 10:00 -0000 -00',
  '2026-03-01T11:00+01:00[Europe/Berlin]', '2026-03-01 15:30 GMT+5:30', '01.03.2026 10:00 UTC', '1.3.2026, 12:00 pm +02:00', 'Sun, 01 Mar 2026 10:00:00 GMT',
  'Sun Mar 01 2026 11:00:00 GMT+0100 (CET)', 'Sun Mar  1 10:00:00 AM UTC 2026', 'Mar 1 11:00 +0100 2026', 'Sunday Mar 1 11:00:00 2026 +0100',
  'March 1, 2026 at 12:00\u202fAM GMT-10', '01/Mar/2026:10:00:00 +0000', '2024-02-29T00:00Z', '1969-12-31T23:59:59.999Z', '0000-01-01T00:00+00:00',
  '0099-01-01T00:00Z', '9999-12-31T23:59:59-00:00',
];
const LETTERS = ['', '\0', ' ', 'a', 'B', '9', '10', '\x7f', 'é', 'è', '\ue000', '\uffff', '😀', '😁', '\u{10ffff}'];
const NUMBERS = [0, 1, -1, 2, 10, 0.5, -0.5, 5e-324, 1e300, -1e300, 2 ** 53 - 1, 2 ** 53, 2 ** 63, 1e21, Date.parse(TIMES[0])];
const ODD_KEY = 'ö, \'"]\\\n';
const FIELDS = [
  'id', 'doc.a', 'doc.a', 'doc.b', 'doc . few', 'doc.few', 'doc.a.a', 'doc["b"].a', "doc[r'a']", 'doc.a[0]', 'doc.b[ 1 ].a', "doc.a['0']", 'doc.a.length',
  'doc.constructor', 'doc.id', "doc['']", "doc.a['$counter']", String.raw`doc['\xf6, \'"]\\\n']`, String.raw`doc["ö\u002c\U00000020'\"]\\\n"]`,
];

/**
 * @template T
 * @param {number} length
 * @param {(at: number) => T} make
 */
const several = (length, make) => Array.from({ length }, (_, at) => make(at));

/**
 * Inserts, removes or replaces some characters.
 * @param {string} text
 * @param {string} characters
 */
function mistyped(text, characters) {
  const all = [...text];
  several(pick([0, 1, 1, 1, 2, 3]), () => all.splice(pick([...all.keys(), all.length]), pick([0, 1]), pick(['', pick(characters), pick(characters)])));
  return all.join('');
}

const timeText = () => mistyped(pick(TIMES), '00112345679   ::+-.,/TZap()\t\v\x85\xa0\ufeff');
const text = () => pick(['', '', 'é'.repeat(63), 'x'.repeat(125), 'x'.repeat(127), '\0'.repeat(127)]) + pick(LETTERS) + pick(LETTERS);

/** @returns {unknown} */
const value = (levels = 2) => pick([
  text,
  text,
  timeText,
  () => pick([undefined, null, true, false]),
  () => pick(NUMBERS),
  () => pick([{ $counter: pick([-1, 0, 2]) }, { $text: pick([text, timeText])() }, { $bytes: pick(['', 'aaaa', '/w==']) }, { $timestamp: pick(TIMES) }, { $counter: 1, a: 2 }]),
  () => several(levels, () => value(levels - 1)),
  () => (levels ? { a: value(levels - 1), 0: value(0) } : {}),
])();

function anyOrder() {
  const gap = () => pick(['', '', ' ', '\n', '\xa0']);
  const part = (field) => gap() + pick(['', '-']) + gap() + pick([field, field, `timestamp${gap()}(${field}${gap()})`]);
  return several(pick([1, 2, 3, 4]), () => part(pick(FIELDS))).join();
}

/**
 * Returns a function that compares the lists of an order. It throws the error of `watch` before it asks the node.
 * @param {import('node:test').TestContext} t
 * @param {string} collection
 * @param {object[]} documents
 */
async function comparing(t, collection, documents) {
  const idOf = (at) => `${pick(['', 'x'.repeat(130)])}${pick('aB1-_:~')}${at}`;
  const answer = await node.call('POST', '/import', documents.map((document, at) => ({ collection, id: idOf(at), document })));
  assert.equal(answer.imported, documents.length, JSON.stringify(answer));
  const anna = await phone(t, [node], { keep: { [collection]: 'true' }, token: () => token, dates: pick([true, false]) });
  await anna.synced();
  return async (order) => {
    let shown;
    const stop = anna.docs.watch({ order }, (page) => (shown = page.documents));
    const found = (await anna.docs.search({ filter: 'true', order, limit: documents.length })).documents;
    await until(() => shown?.length === documents.length).finally(stop);
    const at = shown.findIndex(({ $id }, at) => $id !== found[at]?.$id);
    assert.equal(at, -1, JSON.stringify({ order, phone: shown[at], node: found[at] }));
  };
}

const anyDocument = () => ({ a: value(), b: value(), few: pick([1, 2, null, undefined]), id: value(0), '': value(0), [ODD_KEY]: value(0) });

test('a watch sorts values of all types as the node does', async (t) => {
  const compare = await comparing(t, 'values', several(DOCUMENTS_COUNT, anyDocument));
  for (const order of several(ORDERS_COUNT, anyOrder)) await compare(order);
});

test('a watch reads the same texts as times as the node does', async (t) => {
  const names = [...'abcde'];
  const compare = await comparing(t, 'times', several(TIMES_COUNT, () => Object.fromEntries(names.map((name) => [name, timeText()]))));
  for (const name of names) await compare(`${pick(['', '-'])}timestamp(doc.${name})`);
});

test('a mistyped order throws, or has the same meaning at the node', async (t) => {
  const compare = await comparing(t, 'typos', several(DOCUMENTS_COUNT / 10, anyDocument));
  for (const order of several(ORDERS_COUNT * 3, anyOrder)) {
    await compare(mistyped(order, ' .,-[]()\'"\\r0d_é\ufeff')).catch((error) => assert.match(`${error}`, /^TypeError: unexpected/));
  }
});
