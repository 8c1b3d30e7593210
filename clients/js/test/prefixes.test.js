// A phone at a node that has only some prefixes of a collection.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { becomes, phone, shareStorages, startLeaf, startNode, until } from './rig.js';

shareStorages();

const hub = await startNode('hub');
const token = await hub.token('anna');
after(hub.stop);

test('documents outside the prefixes stay, and their edits wait for the hub', async (t) => {
  const ids = ['truck-7', 'truck-7:gone', 'truck-70:kept', 'truck-8:changed', 'truck-8:removed', 'depot:read'];
  for (const id of ids) await hub.put(`orders/${id}`, { n: 0 });
  const truck = await startLeaf(t, hub, 'truck-7', { own: ['orders'], read: ['orders/depot'] });
  await becomes(async () => (await truck.call('GET', '/documents/orders')).documents.length, 3);
  const anna = await phone(t, [truck, hub], { keep: { orders: 'true' }, token: () => token });
  await anna.moveTo(1);
  await anna.offline();
  await truck.call('DELETE', '/documents/orders/truck-7:gone');
  await anna.moveTo(0);
  assert.deepEqual(await Promise.all(ids.map(anna.read)), [{ n: 0 }, undefined, { n: 0 }, { n: 0 }, { n: 0 }, { n: 0 }]);

  for (const id of ['truck-8:changed', 'depot:read', 'truck-7']) await anna.docs.update(id, { n: 1 });
  await anna.docs.remove('truck-8:removed');
  const photo = await anna.docs.attach(new Blob(['photo']));
  const created = await anna.docs.create({ photo }, { prefix: '' });
  await becomes(() => hub.get('orders/truck-7'), { n: 1 });
  assert.match((await anna.has({ waiting: 4, refused: [], live: true })).error, /waits for another node/);

  // A document that a node merely lacks would count as lost by now.
  const { now } = Date;
  const later = t.mock.method(Date, 'now', () => now() + 8 * 86_400_000);
  await anna.reload();
  await anna.has({ waiting: 4, refused: [], live: true });
  const kept = await anna.docs.get('truck-70:kept');
  assert.deepEqual([kept.n, kept.$ahead], [0, undefined]);
  later.mock.restore();

  await hub.patch('orders/truck-70:kept', { n: 2 });
  // The truck stays reachable, and is first in the list.
  anna.radios[1].set('on');
  await anna.has({ node: anna.radios[1].url, waiting: 0, refused: [], error: null });
  const edited = ['truck-8:changed', 'depot:read', 'truck-8:removed', created];
  assert.deepEqual(await Promise.all(edited.map((id) => hub.get(`orders/${id}`))), [{ n: 1 }, { n: 1 }, undefined, { photo }]);
  await becomes(() => anna.read('truck-70:kept'), { n: 2 });
});

test('edits are refused once the invitations of all nodes forbid them', async (t) => {
  const truck = await startLeaf(t, hub, 'truck-9', { own: ['positions'], read: ['plans/truck-9'] });
  const other = await startLeaf(t, hub, 'truck-11', { own: ['positions'] });
  const anna = await phone(t, [truck, other], { keep: {}, token: () => token });
  await anna.moveTo(0);
  for (const name of ['plans', 'notes', 'positions']) await anna.mesh.collection(name).put('truck-9', { n: 1 });
  await becomes(() => hub.get('positions/truck-9'), { n: 1 });
  await anna.has({ waiting: 2, refused: [] });
  await anna.moveTo(1);
  assert.deepEqual((await anna.synced()).refused.map(({ collection }) => collection), ['plans', 'notes']);
});

/** Returns a phone with one address, and a function that makes this address lead to a node. */
async function roaming(t, keep) {
  const target = { port: hub.port };
  const anna = await phone(t, [target], { keep, token: () => token });
  await anna.synced();
  async function reach(node) {
    await anna.offline();
    target.port = node.port;
    await anna.moveTo(0);
  }
  return { anna, reach };
}

test('phone is live at a truck that lacks a collection, and keeps its copy of it', async (t) => {
  await hub.put('news/1', { n: 1 });
  const truck = await startLeaf(t, hub, 'truck-13', { own: ['tours'] });
  const { anna, reach } = await roaming(t, { news: 'true', tours: 'true' });
  await reach(truck);
  await hub.put('news/2', { n: 2 });
  await hub.put('tours/truck-13', {});
  await until(async () => !!(await anna.mesh.collection('tours').get('truck-13')));
  await anna.has({ live: true, upToDate: false, error: null });
  assert.deepEqual([await anna.read('1'), await anna.read('2')], [{ n: 1 }, undefined]);
  await reach(hub);
  assert.deepEqual(await anna.read('2'), { n: 2 });
});

test('forbidden edits arrive as if they had waited, when their address leads to the hub', async (t) => {
  await hub.put('parts/a', { state: 'open', note: '', tags: ['a'], count: { $counter: 0 } });
  for (const id of ['removed', 'changed', 'discarded']) await hub.put(`parts/${id}`, { n: 0 });
  const truck = await startLeaf(t, hub, 'truck-14', { own: ['tours'], read: ['parts'] });
  await becomes(async () => (await truck.call('GET', '/documents/parts')).documents.length, 4);
  const { anna, reach } = await roaming(t, { parts: 'true' });
  await reach(truck);
  await anna.docs.update('a', { state: 'done', note: 'first' });
  await anna.docs.append('a', 'tags', 'refused');
  await anna.docs.increment('a', 'count', 2);
  const created = await anna.docs.create({ photo: await anna.docs.attach(new Blob(['part'])) });
  for (const id of ['removed', 'changed']) await anna.docs.remove(id);
  await anna.docs.update('discarded', { n: 1 });
  const { refused } = await anna.synced();
  assert.equal(refused.length, 7);
  await refused.at(-1).discard();

  await hub.patch('parts/changed', { n: 1 });
  await hub.patch('parts/a', { state: 'canceled', tags: ['hub', 'a'] });
  await becomes(async () => (await anna.read('a')).state, 'canceled');
  await anna.offline();
  await anna.docs.update('a', { note: 'second' });
  await anna.docs.append('a', 'tags', 'waiting');
  await anna.reload();
  await reach(hub);
  await becomes(async () => (await anna.synced()).refused.map(({ id }) => id), ['changed']);
  const { state, tags, ...others } = await hub.get('parts/a');
  assert.deepEqual([tags.toSorted(), others], [['a', 'hub', 'refused', 'waiting'], { note: 'second', count: { $counter: 2 } }]);
  assert.deepEqual([state, ...(await anna.docs.conflicts('a')).map(({ value }) => value)].sort(), ['canceled', 'done']);
  assert.deepEqual(await Promise.all(['removed', 'changed', 'discarded'].map((id) => hub.get(`parts/${id}`))), [undefined, { n: 1 }, { n: 0 }]);
  assert.equal((await hub.call('GET', `/blobs/${(await hub.get(`parts/${created}`)).photo.$blob}/status`)).state, 'complete');
  await becomes(() => anna.read('a'), { state, tags, ...others });
});

test('forbidden edit does not bring back a document that was erased since', async (t) => {
  await hub.put('patients/a', { name: 'SECRET' });
  const truck = await startLeaf(t, hub, 'truck-15', { own: ['tours'] });
  const { anna, reach } = await roaming(t, { patients: 'true' });
  await reach(truck);
  await anna.docs.put('a', { name: 'SECRET', note: 1 });
  assert.equal((await anna.synced()).refused.length, 1);
  await hub.erase('patients/a');
  await reach(hub);
  await until(() => !anna.stores('SECRET'));
  assert.deepEqual([(await anna.synced()).refused.map(({ erased }) => erased), await hub.get('patients/a')], [[true], undefined]);
});

test('edit that a rule forbids inside the prefixes is refused', async (t) => {
  await hub.call('PUT', '/rules/checks', { read: 'true', write: 'new.n < 5' });
  const truck = await startLeaf(t, hub, 'truck-10', { own: ['checks'] });
  await until(async () => (await truck.call('GET', '/rules')).rules.length > 0);
  const anna = await phone(t, [truck], { keep: { checks: 'true' }, token: () => token });
  await anna.docs.put('truck-10:1', { n: 9 });
  await becomes(async () => (await anna.status()).refused.map(({ id }) => id), ['truck-10:1']);
});

test('create uses the prefix of the first node, also offline and at another node', async (t) => {
  const truck = await startLeaf(t, hub, 'truck-12', { own: ['visits', 'unkept'] });
  const anna = await phone(t, [truck, hub], { keep: { visits: 'true' }, token: () => token });
  await anna.synced();
  const ids = [await anna.docs.create({})];
  await anna.offline();
  await anna.reload();
  ids.push(await anna.docs.create({}));
  assert.match(await anna.mesh.collection('unkept').create({}), /^truck-12:/);
  await anna.moveTo(1);
  ids.push(await anna.docs.create({}));
  assert.match(await anna.docs.create({}, { prefix: 'depot' }), /^depot:/);
  for (const id of ids) await becomes(() => truck.get(`visits/${id}`), {});

  const sensor = await phone(t, [truck], { keep: {}, token: () => token });
  await sensor.synced();
  assert.match(await sensor.mesh.collection('visits').create({}), /^truck-12:/);
});
