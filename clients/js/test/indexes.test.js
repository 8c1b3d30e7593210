// Lists read little, and show the same as if they had read everything.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import { open } from 'peat-mesh';
import { becomes, folder, phone, readsOf, startNode, until } from './rig.js';
import { seeded } from './seed.js';

const COUNT = 600;
const BY_NAME = { sort: 'name', limit: 10 };

const node = await startNode('office');
const token = await node.token('anna');
after(node.stop);

const indexesOf = (device) => Object.values(device.records()).flatMap(({ ids }) => ids ?? []);
const logsOf = (device) => Object.values(device.records()['row/~/seal'].logs);
const isIndexed = (device, count = 1) => indexesOf(device).length === count && logsOf(device).every(({ changed }) => changed.length < 64);
const idsOf = ({ total, documents }) => [total, ...documents.map(({ $id }) => $id)];

async function catalog(t, collection, indexes = [BY_NAME], storage) {
  await node.fill(collection, COUNT, (n) => ({ name: `part ${COUNT - n}`, price: n % 7 }));
  const anna = await phone(t, [node], { storage, keep: { [collection]: 'true' }, indexes: { [collection]: indexes } });
  await anna.mesh.login(token);
  await anna.synced();
  await until(() => isIndexed(anna, indexes.length));
  return anna;
}

test('page of an index reads only its rows, and searches share one read', async (t) => {
  const anna = await catalog(t, 'parts');
  await anna.offline();
  await anna.reload();
  assert.ok((await readsOf(t, async () => assert.deepEqual(idsOf(await anna.list({ ...BY_NAME, skip: 300, limit: 2 })), [COUNT, 'p299', 'p298']))) < 20);
  const search = (text) => anna.list({ ...BY_NAME, where: ({ name }) => name.includes(text) });
  assert.ok((await readsOf(t, () => search('1'))) >= COUNT);
  await anna.docs.update('p0', { name: 'a 123' });
  assert.ok((await readsOf(t, async () => assert.deepEqual(idsOf(await search('123')), [2, 'p0', 'p477']))) < 20);
});

test('index is not built before the documents arrive, even if their query is slow to open', async (t) => {
  await node.fill('slow', 3, (n) => ({ name: `part ${n}` }));
  const { fetch } = globalThis;
  // Longer than the first pause of the indexer.
  t.mock.method(globalThis, 'fetch', (url, options) => pause(url.includes('/rights/') ? 1_500 : 0).then(() => fetch(url, options)));
  const anna = await phone(t, [node], { keep: { slow: 'true' }, indexes: { slow: [BY_NAME] }, token: () => token });
  await until(() => isIndexed(anna));
  assert.deepEqual(indexesOf(anna), ['p0 p1 p2']);
});

test('list is not affected by an odd document, or by another list that modifies its documents or throws', async (t) => {
  const anna = await catalog(t, 'shared');
  await anna.docs.put('odd', { name: ['z', { toString: 1 }] });
  t.mock.method(console, 'error', () => {});
  (await anna.list(BY_NAME)).documents[0].name = 'draft';
  anna.docs.watch(BY_NAME, () => assert.fail('a mistake of the app'));
  assert.equal((await anna.list(BY_NAME)).documents[0].name, 'part 1');
});

test('what where does to a document shows only in its own list', async (t) => {
  const anna = await catalog(t, 'touched');
  await anna.docs.update('p7', { steps: [1, 2] });
  const query = { where: (part) => (part.rank = part.steps?.reverse()[0] ?? 9), sort: 'rank', limit: 1 };
  for (const { documents } of [await anna.list(query), await anna.list(query)]) assert.deepEqual([documents[0].$id, documents[0].rank], ['p7', 2]);
  assert.deepEqual((await anna.list({ where: ({ steps }) => steps })).documents[0].steps, [1, 2]);
});

test('random changes leave each page equal to that of a full read', async (t) => {
  const { storages, label, pick } = seeded(['anna']);
  const orders = [{ sort: 'name' }, { sort: 'price', descending: true }, { order: 'doc.price,-doc.name' }, {}];
  const anna = await catalog(t, 'random', orders, storages.anna);
  const numbers = Array.from({ length: COUNT + 100 }, (_, n) => n);
  const some = () => ({ name: pick([`part ${pick(numbers)}`, `Öl ${pick(numbers)}`, 'axle', undefined]), price: pick([1, 2.5, -3, 10, undefined]) });
  for (let round = 0; round < 8; round++) {
    const queries = orders.flatMap((order) => [0, pick(numbers), COUNT - 20].map((skip) => ({ ...order, skip, limit: pick([0, 1, 40]) })));
    await anna.reload();
    // In each second round, the lists follow the changes in memory.
    if (round % 2) await anna.list();
    const live = [];
    queries.forEach((query, at) => anna.docs.watch(query, (page) => (live[at] = idsOf(page))));
    for (const isOnline of [true, false]) {
      await anna.moveTo(isOnline ? 0 : -1);
      for (let left = pick([1, 10, 70]); left; left--) {
        const id = `p${pick(numbers)}`;
        await pick([() => anna.docs.put(id, some()), () => anna.docs.update(id, { round }), () => anna.docs.remove(id), () => node.put(`random/${id}`, some())])();
      }
    }
    if (pick([true, false])) await until(() => isIndexed(anna, orders.length));
    // A new list is served after the open ones.
    await anna.list(queries[0]);
    await anna.reload();
    const paged = (await Promise.all(queries.map(anna.list))).map(idsOf);
    const whole = (await Promise.all(queries.map((query) => anna.list({ ...query, where: () => true })))).map(idsOf);
    assert.deepEqual([paged, live], [whole, whole], label);
  }
});

const ENDS = {
  logout: (anna) => anna.mesh.logout(),
  erasure: () => node.erase('erasure/p599'),
  denial: async (anna) => anna.mesh.login(await node.token('anna', 'read=other')),
  unkept: (anna) => anna.mesh.keep({}),
};
for (const [cause, end] of Object.entries(ENDS)) {
  test(`index and shared documents leave: ${cause}`, async (t) => {
    const anna = await catalog(t, cause);
    assert.equal((await anna.list({ sort: 'name' })).documents[0].$id, 'p599');
    await end(anna);
    await becomes(() => anna.read('p599'), undefined);
    assert.equal((await anna.list(BY_NAME)).total, cause === 'erasure' ? COUNT - 1 : 0);
    await until(() => isIndexed(anna) && !indexesOf(anna)[0].includes('p599'));
  });
}

test('edit reads no tasks of other edits', async (t) => {
  const anna = await catalog(t, 'edited');
  await anna.offline();
  for (let n = 0; n < 300; n++) await anna.mesh.collection('notes').put(`n${n}`, {});
  await anna.has({ waiting: 300 });
  assert.ok((await readsOf(t, () => anna.docs.update('p0', { price: 9 }).then(() => Promise.all([anna.has({ waiting: 301 }), anna.list(BY_NAME)])))) < 40);
});

test('mistake in the indexes names the right form', async () => {
  for (const parts of ['name', ['name'], { sort: 'name' }, [{ field: 'name' }]]) {
    await assert.rejects(open({ nodes: [node.url], keep: {}, name: folder(), indexes: { parts } }), /must be a list such as/);
  }
});
