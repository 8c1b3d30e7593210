// The socket for RxDB, with the real package.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { after, test } from 'node:test';
import { createRxDatabase, randomToken } from 'rxdb';
import { replicateWithWebsocketServer } from 'rxdb/plugins/replication-websocket';
import { getRxStorageMemory } from 'rxdb/plugins/storage-memory';
import { wrappedValidateAjvStorage } from 'rxdb/plugins/validate-ajv';
import WebSocket from 'ws';
import { becomes, radio, startNode, until } from './rig.js';

const node = await startNode('office');
after(node.stop);
const socketOf = ({ url }) => `${url.replace('http', 'ws')}/api/v1/rxdb?key=name`;

async function app(t, user, name, required = []) {
  const text = { type: 'string', maxLength: 100 };
  const schema = { version: 0, type: 'object', primaryKey: 'name', properties: { name: text, title: text, owner: text }, required };
  const storage = wrappedValidateAjvStorage({ storage: getRxStorageMemory() });
  const database = await createRxDatabase({ name: randomToken(), storage, multiInstance: false });
  t.after(() => database.close());
  const [docs, link] = [(await database.addCollections({ [name]: { schema } }))[name], await radio(node)];
  const headers = { authorization: `Bearer ${await node.token(user)}` };
  const sync = await replicateWithWebsocketServer({ collection: docs, replicationIdentifier: 'peat', url: socketOf(link), headers, live: true, batchSize: 3 });
  const errors = [];
  sync.error$.subscribe((error) => errors.push(error));
  await sync.awaitInitialReplication();
  const ids = async () => (await docs.find().exec()).map((found) => found.name).join('');
  return { docs, link, sync, errors, ids, read: async (id) => (await docs.findOne(id).exec())?.toJSON() };
}

test('edits made apart merge, and deletions arrive', async (t) => {
  for (const id of 'abcdefgh') await node.put(`tasks/${id}`, { title: id });
  const [anna, ben] = [await app(t, 'anna', 'tasks', ['title']), await app(t, 'ben', 'tasks', ['title'])];
  assert.equal(await anna.ids(), 'abcdefgh');
  await anna.sync.awaitInSync();
  anna.link.set('off');
  await until(() => anna.errors.length > 0);
  await anna.docs.findOne('a').patch({ title: 'new' });
  await anna.docs.insert({ name: 'i', title: 'i' });
  await ben.docs.findOne('a').patch({ owner: 'ben' });
  await ben.docs.findOne('b').remove();
  await becomes(() => node.get('tasks/b'), undefined);
  anna.link.set('on');
  for (const one of [anna, ben]) {
    await becomes(() => one.read('a'), { name: 'a', title: 'new', owner: 'ben' });
    await becomes(one.ids, 'acdefghi');
  }
  assert.deepEqual(await node.get('tasks/a'), { title: 'new', owner: 'ben' });
  assert.deepEqual(ben.errors, []);
  assert.deepEqual((await node.call('GET', '/documents/tasks/a/history')).changes.map(({ by }) => by), ['anna', 'ben', 'admin']);
});

test('undo before the answer to a merged push arrives', async (t) => {
  await node.put('undo/a', { title: 'old', owner: 'none' });
  const anna = await app(t, 'anna', 'undo');
  await anna.sync.awaitInSync();
  anna.link.held = [];
  await node.patch('undo/a', { title: 'new' });
  await anna.docs.findOne('a').incrementalPatch({ owner: 'anna' });
  await becomes(() => node.get('undo/a'), { title: 'new', owner: 'anna' });
  await anna.docs.findOne('a').incrementalPatch({ owner: 'none' });
  anna.link.release();
  await becomes(() => anna.read('a'), { name: 'a', title: 'new', owner: 'none' });
  assert.deepEqual(await node.get('undo/a'), { title: 'new', owner: 'none' });
});

test('rules hide documents and undo forbidden edits', async (t) => {
  await node.call('PUT', '/rules/orders', { read: 'doc.owner == auth.name', write: 'new.owner == auth.name' });
  for (const id of 'abcdef') await node.put(`orders/${id}`, { owner: id === 'c' ? 'ben' : 'anna' });
  const anna = await app(t, 'anna', 'orders');
  assert.equal(await anna.ids(), 'abdef');
  await node.patch('orders/b', { owner: 'ben' });
  await becomes(anna.ids, 'adef');
  await anna.docs.findOne('a').patch({ owner: 'ben' });
  await becomes(() => anna.read('a'), { name: 'a', owner: 'anna' });
  await anna.docs.insert({ name: 'no id', owner: 'anna' });
  await until(() => anna.errors.length > 0);
  assert.ok(await anna.read('no id'));
});

test('rule that shows everything until a time takes the documents away afterwards', async (t) => {
  await node.put('offers/a', { title: 'old' });
  const end = new Date(Date.now() + 5000);
  await node.call('PUT', '/rules/offers', { read: `now() < timestamp('${end.toISOString()}')` });
  const anna = await app(t, 'anna', 'offers');
  if (Date.now() < end) assert.equal(await anna.ids(), 'a');
  await until(() => Date.now() > end);
  await node.patch('offers/a', { title: 'new' });
  await becomes(anna.ids, '');
});

test('collection without history syncs', async (t) => {
  await node.call('PUT', '/collections/states', { history: 'latest' });
  for (const id of 'abcd') await node.put(`states/${id}`, { title: id });
  const anna = await app(t, 'anna', 'states');
  await anna.docs.findOne('a').patch({ owner: 'anna' });
  await node.patch('states/b?ttl=500ms', { title: 'short' });
  await becomes(anna.ids, 'acd');
  await becomes(() => node.get('states/a'), { title: 'a', owner: 'anna' });
});

test('socket without a valid token gets nothing', async () => {
  const call = (method, ...params) => JSON.stringify({ id: '1', collection: 'tasks', method, params });
  for (const last of [call('auth', { authorization: 'Bearer wrong' }), call('masterChangeStream$'), call('other'), '[']) {
    const socket = new WebSocket(socketOf(node)).on('message', assert.fail);
    await once(socket, 'open');
    socket.send(call('masterChangesSince', null, 10));
    socket.send(last);
    assert.equal((await once(socket, 'close'))[0], 1008);
  }
});

test('push with too many rows or too large an answer is refused', async () => {
  await node.put('large/a', { text: 'x'.repeat(1 << 20) });
  const socket = new WebSocket(socketOf(node));
  const call = (method, ...params) => socket.send(JSON.stringify({ id: '1', collection: 'large', method, params }));
  await once(socket, 'open');
  call('auth', { authorization: `Bearer ${await node.token('anna')}` });
  for (const count of [9, 1001]) {
    call('masterWrite', Array(count).fill({ newDocumentState: { name: 'a', _deleted: true } }));
    assert.match(JSON.parse((await once(socket, 'message'))[0]).result, /lower batchSize/);
  }
  socket.close();
});
