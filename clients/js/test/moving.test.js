// A phone between the node of a vehicle and that of the office.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { after, afterEach, test } from 'node:test';
import { chaos } from './chaos.js';
import { becomes, phone, shareStorages, startNode, until } from './rig.js';

shareStorages();

const office = await startNode('office');
const vehicle = await startNode('vehicle', { peer: office });
const token = await office.token('anna');
after(() => Promise.all([office.stop(), vehicle.stop()]));
afterEach(() => vehicle.setOnline(true));

/** Gives both nodes some documents, and connects a phone to the vehicle. */
async function start(t, collection, documents, options) {
  const operations = Object.entries(documents).map(([id, document]) => ({ op: 'put', collection, id, document }));
  await office.call('POST', '/batch', { operations });
  await becomes(async () => (await vehicle.call('GET', `/documents/${collection}?limit=1`)).count, operations.length);
  const anna = await phone(t, [vehicle, office], { keep: { [collection]: 'true' }, token: () => token, catchUpMs: 0, ...options });
  await anna.moveTo(0);
  return anna;
}

test('change of nodes fetches only what differs', async (t) => {
  const anna = await start(t, 'many', Array.from({ length: 600 }, () => ({ text: randomBytes(2400).toString('base64') })));
  await anna.offline();
  await office.put('many/7', { text: 'new' });
  await office.call('DELETE', '/documents/many/8');
  await anna.moveTo(1);
  assert.deepEqual([await anna.read('7'), await anna.read('8')], [{ text: 'new' }, undefined]);
  assert.equal((await new Promise((show) => anna.docs.watch({}, show))).total, 599);
  const [first, second] = anna.radios.map((link) => link.receivedBytes);
  t.diagnostic(`${first} bytes from the first node, ${second} from the second`);
  assert.ok(second < first / 100);
  await anna.reload();
  await anna.synced();
  assert.ok(anna.radios[1].receivedBytes - second < second * 0.75, 'a reload continues at its cursor');
});

test('silent node is left, and used again when it is back', async (t) => {
  const anna = await start(t, 'silent', { a: {} });
  anna.radios[0].set('silent');
  anna.radios[1].set('on');
  await anna.docs.update('a', { n: 1 });
  await anna.has({ node: anna.radios[1].url, waiting: 0 });
  anna.radios[0].set('on');
  await anna.has({ node: anna.radios[0].url });
});

test('node that is behind takes nothing back', async (t) => {
  const anna = await start(t, 'behind', { changed: { n: 0 }, removed: {} });
  await vehicle.setOnline(false);
  await anna.docs.update('changed', { n: 1 });
  await anna.docs.remove('removed');
  await anna.docs.put('new', {});
  await anna.synced();
  await office.patch('behind/changed', { office: 1 });
  await anna.moveTo(1);
  assert.deepEqual(await Promise.all(['changed', 'removed', 'new'].map(anna.read)), [{ n: 1 }, undefined, {}]);
  assert.ok((await anna.docs.get('changed')).$ahead);
  await anna.docs.remove('new');
  await until(async () => assert.match((await anna.status()).error, /behind\/new/));
  await vehicle.setOnline(true);
  await becomes(() => anna.read('changed'), { n: 1, office: 1 });
  await anna.has({ waiting: 0, refused: [], error: null });
  await becomes(() => vehicle.get('behind/new'), undefined);
});

test('last edit wins although the nodes were apart', async (t) => {
  const anna = await start(t, 'apart', { a: { state: 0, owner: 'none' } });
  await vehicle.setOnline(false);
  // The longer history wins a conflict.
  for (let state = 1; state <= 9; state++) await anna.docs.update('a', { state, note: state });
  await anna.synced();
  await anna.moveTo(1);
  await anna.docs.update('a', { state: 'done', note: null, owner: 'anna' });
  await anna.synced();
  assert.deepEqual(await office.get('apart/a'), { state: 'done', owner: 'anna' });
  await office.patch('apart/a', { owner: 'none' });
  const shown = new Set();
  anna.docs.watch({}, ({ documents }) => shown.add(documents[0].state));
  await vehicle.setOnline(true);
  await becomes(() => vehicle.get('apart/a'), { state: 'done', owner: 'none' });
  assert.deepEqual([...shown], ['done']);
});

test('undo at a node that lacks the first edit wins', async (t) => {
  const anna = await start(t, 'undo', { a: { done: false }, b: { done: false } });
  await vehicle.setOnline(false);
  for (const id of 'ab') await anna.docs.update(id, { done: true });
  await anna.docs.update('a', { note: 1 });
  await anna.synced();
  await anna.moveTo(1);
  for (const id of 'ab') await anna.docs.update(id, { done: false });
  await anna.synced();
  await office.patch('undo/b', { done: true });
  await vehicle.setOnline(true);
  await becomes(() => vehicle.get('undo/a'), { done: false, note: 1 });
  await becomes(() => anna.read('b'), { done: true });
});

test('node that does not take a collection is left', async (t) => {
  const narrow = await startNode('narrow', { peer: office });
  t.after(narrow.stop);
  await narrow.call('PUT', '/take', { collections: ['other'] });
  const reader = await phone(t, [narrow, office], { keep: { untaken: 'true' }, token: () => token });
  const writer = await phone(t, [narrow, office], { keep: {}, token: () => token });
  await writer.mesh.collection('untaken').put('a', { n: 1 });
  await becomes(() => reader.read('a'), { n: 1 });
});

test('edits that reach both separated nodes count once', async (t) => {
  const anna = await start(t, 'twice', { a: { tags: [], n: { $counter: 0 } } });
  await vehicle.setOnline(false);
  await anna.offline();
  for (const tag of 'abc') await anna.docs.update('a', ({ tags, n }) => ({ tags: [...tags, tag], n: { $counter: n.$counter + 1 } }));
  anna.radios[0].set('losing');
  await until(() => anna.radios[0].state === 'off');
  await anna.moveTo(1);
  await anna.synced();
  await vehicle.patch('twice/a', { met: true });
  await vehicle.setOnline(true);
  await becomes(() => office.get('twice/a'), { tags: [...'abc'], n: { $counter: 3 }, met: true });
});

for (const [collection, keep, rights] of [['kept', { kept: 'true' }], ['unkept', {}, 'write=unkept']]) {
  test(`repeated creation leaves the edits of others: ${collection} collection`, async (t) => {
    const ben = await start(t, collection, { a: {} }, { token: () => office.token('ben') });
    const anna = await phone(t, [vehicle, office], { keep, token: () => office.token('anna', rights), catchUpMs: 0 });
    await anna.synced();
    await vehicle.setOnline(false);
    await anna.offline();
    const docs = anna.mesh.collection(collection);
    const id = await docs.create({ state: 'open' });
    await docs.update(id, { anna: 1 });
    anna.radios[0].set('losing');
    await until(() => anna.radios[0].state === 'off');
    await becomes(() => ben.read(id), { state: 'open', anna: 1 });
    // The edit of Ben brings the document to the office, without the key of its creation.
    await ben.moveTo(1);
    await ben.docs.update(id, { state: 'done', ben: 1 });
    await ben.synced();
    await docs.update(id, { later: 1 });
    await anna.moveTo(1);
    await anna.has({ waiting: 0, refused: [] });
    const expected = { state: 'done', anna: 1, ben: 1, later: 1 };
    assert.deepEqual(await office.get(`${collection}/${id}`), expected);
    await vehicle.setOnline(true);
    await becomes(() => vehicle.get(`${collection}/${id}`), expected);
    await becomes(() => ben.read(id), expected);
    if (keep[collection]) await becomes(() => anna.read(id), expected);
  });
}

test('content of a lost vehicle becomes a refused edit', async (t) => {
  const anna = await start(t, 'lost', { a: { n: 0 } });
  await vehicle.setOnline(false);
  await anna.docs.update('a', { n: 1 });
  await anna.synced();
  await anna.moveTo(1);
  const { now } = Date;
  t.mock.method(Date, 'now', () => now() + 8 * 86_400_000);
  await anna.reload();
  await becomes(() => anna.read('a'), { n: 0 });
  await (await anna.status()).refused[0].retry();
  await becomes(() => office.get('lost/a'), { n: 1 });
});

test('collection without history follows the connected node', async (t) => {
  await office.call('PUT', '/collections/positions', { history: 'latest' });
  const anna = await start(t, 'positions', { a: { lat: 0 }, b: { lat: 0 } }, { catchUpMs: Infinity });
  await anna.offline();
  await anna.docs.update('a', { lat: 1 });
  for (const id of 'ab') await office.patch(`positions/${id}`, { fuel: 5 });
  await anna.moveTo(1);
  await becomes(() => Promise.all([...'ab'].map(anna.read)), [{ lat: 1, fuel: 5 }, { lat: 0, fuel: 5 }]);
});

test('random outages lose no field at nodes that are behind', (t) =>
  chaos([vehicle, office], { isPatient: false }, async (options, token, storage) => {
    const client = await phone(t, [], { ...options, storage, token: () => token });
    return { run: (work, input) => work({ ...input, mesh: client.mesh }), reload: client.reload };
  }));
