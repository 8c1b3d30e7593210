// Numbers that JavaScript cannot reproduce remain exact on the node unless the person changes them. Also: values that JSON would lose.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { runInNewContext } from 'node:vm';
import { phone, shareStorages, startNode } from './rig.js';

shareStorages();
const node = await startNode('office');
after(node.stop);
const token = await node.token('anna');
const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' };
const pump = (price, more = '') => `{"id":"pump",${more}"price":${price},"serial":9007199254740993,"zero":-0.0}`;
const order = (items, more = '') => `{"items":[${items}],${more}"total":1e+20}`;
let collectionCount = 0;

/** Returns an offline phone. `write` and `sync` use the JSON text of the order, so that its numbers keep their spelling. */
async function start(t, settings, filter = 'true') {
  const collection = `orders${collectionCount++}`;
  const url = `${node.url}/api/v1/documents/${collection}/a`;
  const write = async (body) => assert.ok((await fetch(url, { method: 'PUT', headers, body })).ok);
  if (settings) await node.call('PUT', `/collections/${collection}`, settings);
  await write(order([pump('30.0'), '{"id":"hose"}']));
  const anna = await phone(t, [node], { keep: { [collection]: filter }, token: () => token });
  await anna.synced().then(anna.offline);
  async function sync() {
    await anna.moveTo(0).then(anna.synced).then(anna.offline);
    return (await (await fetch(url, { headers })).text()).match(/"document":(.*)}/)?.[1];
  }
  return { anna, docs: anna.docs, collection, write, sync };
}

const tick = ({ items }) => ({ items: items.map((item) => (item.id === 'pump' ? { ...item, ok: true } : item)) });
const METHODS = {
  append: [(docs) => docs.append('a', 'items', 7), (price) => order([pump(price), '{"id":"hose"}', 7])],
  update: [(docs) => docs.update('a', tick), (price) => order([pump(price, '"ok":true,'), '{"id":"hose"}'])],
  'update that moves the item': [(docs) => docs.update('a', ({ items }) => ({ items: items.toReversed() })), (price) => order(['{"id":"hose"}', pump(price)])],
  put: [async (docs) => docs.put('a', { ...(await docs.get('a')), note: 'x' }), (price) => order([pump(price), '{"id":"hose"}'], '"note":"x",')],
};
for (const [method, [edit, expected]] of Object.entries(METHODS)) {
  for (const history of ['full', 'latest']) {
    test(`${method} keeps exact numbers, and the newer price of a service, with history ${history}`, async (t) => {
      for (const price of ['30.0', '45.5']) {
        const { docs, write, sync } = await start(t, { history });
        await write(order([pump(price), '{"id":"hose"}']));
        await edit(docs);
        assert.equal(await sync(), expected(price));
      }
    });
  }
}

for (const method of ['retry', 'correct']) {
  test(`${method} keeps exact numbers`, async (t) => {
    const { anna, docs, collection, write, sync } = await start(t);
    await node.call('PUT', `/rules/${collection}`, { read: 'true', write: 'false' });
    await docs.update('a', tick);
    await sync();
    await node.call('DELETE', `/rules/${collection}`);
    await write(order([pump('45.0'), '{"id":"hose"}']));
    await (await anna.status()).refusedDocuments[0][method]([]);
    assert.equal(await sync(), METHODS.update[1]('45.0'));
  });
}

test('document from a search keeps its exact numbers, and a number that the person changes arrives', async (t) => {
  const { anna, docs, sync } = await start(t, undefined, 'false');
  await anna.moveTo(0);
  const [{ items }] = (await docs.search({ filter: 'true' })).documents;
  await docs.update('a', { items: items.with(0, { ...items[0], price: 30.000000000000004 }) });
  assert.equal(await sync(), order([pump('30.000000000000004'), '{"id":"hose"}']));
});

test('removal is not refused because of numbers that only look changed', async (t) => {
  const { anna, docs, sync } = await start(t, { history: 'latest' });
  await docs.remove('a');
  assert.deepEqual([await sync(), (await anna.status()).refused], [undefined, []]);
});

test('whole numbers beyond 64 bits arrive as floats, and the same digits in a string stay text', async (t) => {
  const { docs, collection, sync } = await start(t);
  const document = { numbers: [1e20, 2 ** 64, -(2 ** 63), 2 ** 63, 1e21, 1.2345678901234567e-6], text: '\\":100000000000000000000,\\' };
  await docs.put('b', document);
  await sync();
  assert.deepEqual(await node.get(`${collection}/b`), document);
});

test('counter that JavaScript cannot count rejects an increment', async (t) => {
  const { docs } = await start(t);
  await docs.put('b', { n: { $counter: Number.MAX_SAFE_INTEGER } });
  await assert.rejects(docs.increment('b', 'n', 2), RangeError);
});

test('promise in a document is a TypeError with any method, and undefined changes nothing', async (t) => {
  const { anna, docs } = await start(t);
  const photo = docs.attach(new Blob(['photo']));
  const before = await anna.read('a');
  const calls = [
    () => docs.create({ photo }),
    () => docs.put('a', { photos: [photo] }),
    () => docs.update('a', { photos: new Set([photo]) }),
    () => docs.update('a', () => ({ nested: { photo: runInNewContext('Promise.resolve()') } })),
    () => docs.append('a', 'items', photo),
  ];
  for (const call of calls) await assert.rejects(call, { name: 'TypeError', message: /await it first/ });
  await docs.update('a', { total: undefined });
  await photo;
  assert.deepEqual([await anna.read('a'), (await anna.status()).waiting], [before, 1]);
});

test('sets, maps and bytes from another realm keep their content', async (t) => {
  const { anna, docs } = await start(t);
  await docs.put('b', runInNewContext('({ set: new Set([1]), map: new Map([["a", 1]]), bytes: new Uint8Array([1]) })'));
  assert.deepEqual(await anna.read('b'), { set: [1], map: { a: 1 }, bytes: { $bytes: 'AQ==' } });
});

test('subclasses of Map and Set with a tag of their own keep their content', async (t) => {
  const { anna, docs } = await start(t);
  const tagged = (container) => Object.defineProperty(container, Symbol.toStringTag, { value: 'Cache' });
  await docs.put('b', { map: tagged(new Map([['a', 1]])), set: tagged(new Set([1])) });
  assert.deepEqual(await anna.read('b'), { map: { a: 1 }, set: [1] });
});
