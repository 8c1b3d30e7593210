// Edits and files with the default options, at nodes that are apart.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { after, afterEach, test } from 'node:test';
import { becomes, phone, shareStorages, startNode, until } from './rig.js';

shareStorages();

const office = await startNode('office');
const vehicle = await startNode('vehicle', { peer: office, PEAT_BLOB_MAX_BYTES: '100KB' });
const token = await office.token('anna');
after(() => Promise.all([office.stop(), vehicle.stop()]));
afterEach(() => vehicle.setOnline(true));

const start = (t, collection, nodes = [vehicle, office]) => phone(t, nodes, { keep: { [collection]: 'true' }, token: () => token });
const says = (client, pattern) => until(async () => assert.match((await client.status()).error, pattern));
const item = (id, done = false) => ({ id, done });
const append = (id) => ({ items }) => ({ items: [...items, item(id)] });

/** Returns a phone in the vehicle, with a job that only the office has. */
async function withNewJob(t, collection) {
  await vehicle.setOnline(false);
  await office.put(`${collection}/a`, { tech: 'anna', items: [item('first')] });
  const anna = await start(t, collection);
  await anna.moveTo(1);
  await anna.moveTo(0);
  return anna;
}

test('edit waits for its version, and then writes only its own fields', async (t) => {
  await office.call('PUT', '/rules/waits', { read: 'true', write: 'has(doc)' });
  await until(async () => (await vehicle.call('GET', '/rules')).rules.length > 0);
  const anna = await withNewJob(t, 'waits');
  await anna.docs.update('a', append('anna'));
  await says(anna, /waits\/a waits for a node that has the edited version/);
  assert.equal(await vehicle.get('waits/a'), undefined);
  await office.patch('waits/a', { tech: null, items: [item('office'), item('first')] });
  await vehicle.setOnline(true);
  await anna.has({ waiting: 0, refused: [], error: null });
  await becomes(() => office.get('waits/a'), { items: ['office', 'first', 'anna'].map((id) => item(id)) });
});

test('edit goes to another node that has its version', async (t) => {
  const anna = await withNewJob(t, 'other');
  await anna.docs.update('a', { done: true });
  anna.radios[1].set('on');
  await becomes(async () => (await office.get('other/a')).done, true);
});

test('edit after a put waits for that put', async (t) => {
  await vehicle.setOnline(false);
  const anna = await start(t, 'put');
  await anna.moveTo(1);
  await anna.offline();
  await anna.docs.put('a', { items: [item('first')] });
  await anna.docs.update('a', append('second'));
  // The office confirms the put, and the link ends before the next request.
  const send = fetch;
  t.mock.method(globalThis, 'fetch', async (url, request) => {
    const isSecond = url.endsWith('/edits') && (await request.body.text()).includes('second');
    if (isSecond) anna.radios[1].set('off');
    return send(url, request);
  });
  anna.radios[1].set('on');
  await until(() => anna.radios[1].state === 'off');
  await anna.moveTo(0);
  await says(anna, /edited version/);
  await vehicle.setOnline(true);
  await becomes(() => office.get('put/a'), { items: [item('first'), item('second')] });
});

test('edit is refused after 7 days, and can be retried', async (t) => {
  const anna = await withNewJob(t, 'overdue');
  await anna.docs.update('a', append('anna'));
  await says(anna, /edited version/);
  const { now } = Date;
  const later = t.mock.method(Date, 'now', () => now() + 8 * 86_400_000);
  await anna.reload();
  const [refused] = (await anna.has({ waiting: 0 })).refused;
  assert.match(refused.reason, /7 days/);
  await becomes(() => anna.read('a'), undefined);
  later.mock.restore();
  await vehicle.setOnline(true);
  await office.patch('overdue/a', { tech: 'ben' });
  await becomes(async () => (await anna.read('a'))?.tech, 'ben');
  await refused.retry();
  await becomes(() => office.get('overdue/a'), { tech: 'ben', items: [item('first'), item('anna')] });
});

test('edit of a job that a rule hides by now is refused', async (t) => {
  await office.call('PUT', '/rules/hidden', { read: 'doc.tech == auth.name', write: 'true' });
  await office.put('hidden/a', { tech: 'anna' });
  const anna = await start(t, 'hidden', [office]);
  await anna.synced();
  await anna.offline();
  await anna.docs.update('a', { done: true });
  await office.patch('hidden/a', { tech: 'ben' });
  await anna.moveTo(0);
  assert.deepEqual((await anna.synced()).refused.map(({ change }) => change), [{ done: true }]);
  await becomes(() => anna.read('a'), undefined);
  assert.deepEqual(await office.get('hidden/a'), { tech: 'ben' });
});

test('edits follow a moved item, and lost values show as conflicts', async (t) => {
  await office.put('moved/a', { items: [...'abc'].map((id) => item(id)), state: 'open' });
  const anna = await start(t, 'moved', [office]);
  await anna.synced();
  await anna.offline();
  const change = (fields) => anna.docs.update('a', ({ items }) => ({ items: items.map((one) => (one.id === 'c' ? { ...one, ...fields } : one)) }));
  await change({ done: true });
  await change({ note: 'rusty' });
  await anna.docs.update('a', { state: 'done' });
  await office.patch('moved/a', { items: [...'cab'].map((id) => item(id)), state: 'canceled' });
  await anna.moveTo(0);
  await anna.has({ waiting: 0, refused: [] });
  const { items, state } = await office.get('moved/a');
  assert.deepEqual(items, [{ ...item('c', true), note: 'rusty' }, item('a'), item('b')]);
  const conflicts = await anna.docs.conflicts('a');
  assert.deepEqual(conflicts.map(({ field, value }) => [field, value]), [['doc.state', state === 'done' ? 'canceled' : 'done']]);
});

test('lookup at another node than that of the socket takes nothing back', async (t) => {
  await office.put('balanced/a', { n: 0 });
  await office.put('balanced/gone', {});
  await becomes(() => vehicle.get('balanced/gone'), {});
  const anna = await start(t, 'balanced', [office]);
  await anna.synced();
  await vehicle.setOnline(false);
  await anna.offline();
  await office.patch('balanced/a', { n: 1 });
  await office.call('DELETE', '/documents/balanced/gone');
  const send = fetch;
  t.mock.method(globalThis, 'fetch', (url, request) => send(url.endsWith('/lookup') ? `${vehicle.url}/api/v1/lookup` : url, request));
  await anna.moveTo(0);
  await vehicle.setOnline(true);
  await becomes(() => Promise.all(['a', 'gone'].map(anna.read)), [{ n: 1 }, undefined]);
});

test('refused file goes to the next node, and its edit waits', async (t) => {
  const anna = await start(t, 'large');
  await anna.moveTo(0);
  const photo = await anna.docs.attach(new Blob([randomBytes(200_000)]));
  await anna.docs.put('a', { photo });
  await says(anna, /file waits for another node than vehicle/);
  assert.equal(await vehicle.get('large/a'), undefined);
  anna.radios[1].set('on');
  await becomes(() => office.get('large/a'), { photo });
  assert.equal((await office.call('GET', `/blobs/${photo.$blob}/status`)).state, 'complete');
});

test('file that all nodes refuse refuses its edit, whose retry uploads it', async (t) => {
  const anna = await start(t, 'refused', [vehicle]);
  const photo = await anna.docs.attach(new Blob([randomBytes(200_000)]));
  await anna.docs.put('a', { photo });
  await becomes(async () => (await anna.has({ waiting: 0 })).refused.map(({ id }) => id), ['a']);
  assert.equal(await vehicle.get('refused/a'), undefined);
  await anna.reload({ nodes: [office.url] });
  await (await anna.status()).refused[0].retry();
  await becomes(() => office.get('refused/a'), { photo });
  assert.equal((await office.call('GET', `/blobs/${photo.$blob}/status`)).state, 'complete');
});

test('node with the document gets the attached file that it lacks', async (t) => {
  const lazy = await startNode('lazy', { peer: office, PEAT_BLOB_POLICY: '*=lazy' });
  t.after(lazy.stop);
  const anna = await start(t, 'offered', [office, lazy]);
  await anna.moveTo(0);
  const photo = await anna.docs.attach(new Blob([randomBytes(1000)]));
  await anna.docs.put('a', { photo });
  await anna.synced();
  await becomes(() => lazy.get('offered/a'), { photo });
  await lazy.setOnline(false);
  const state = async () => (await lazy.call('GET', `/blobs/${photo.$blob}/status`)).state;
  assert.equal(await state(), 'absent');
  await anna.moveTo(1);
  await becomes(state, 'complete');
});
