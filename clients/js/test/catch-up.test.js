// A large collection arrives over a link that keeps breaking, and the status says how far it is.

import assert from 'node:assert/strict';
import { createHash } from 'node:crypto';
import { after, test } from 'node:test';
import Socket from 'ws';
import { becomes, fastClock, phone, startLeaf, startNode, until } from './rig.js';

const node = await startNode('office');
const token = await node.token('anna');
after(node.stop);

/** Returns a text that gzip cannot shrink below `bytes`. */
const noise = (seed, bytes) => createHash('shake256', { outputLength: bytes }).update(`${seed}`).digest('base64');

function patchy(device, breakEvery) {
  return Object.assign(device.radios[0], { breakEvery, isTotal: true, breaks: 0, receivedBytes: 0 });
}

for (const [collection, count, bytes] of [['small', 3000, 60], ['large', 100, 4000]]) {
  test(`first sync of ${collection} documents continues after each break`, async (t) => {
    await node.fill(collection, count, (n) => ({ text: noise(n, bytes) }));
    const anna = await phone(t, [node], { keep: {}, token: () => token });
    const link = patchy(anna, 100_000);
    await anna.reload({ keep: { [collection]: 'true' } });
    await anna.synced();
    assert.equal((await anna.list()).total, count);
    assert.ok(link.breaks >= 2 && link.breaks < 15, `${link.breaks} breaks`);
  });
}

for (const [collection, minutes, step] of [['hour', 60, 1], ['month', 43_200, 1], ['few', 43_200, 50]]) {
  test(`sync after an absence continues after each break: ${collection}`, async (t) => {
    const count = 1500;
    await node.fill(collection, count, () => ({ text: '' }));
    const anna = await phone(t, [node], { keep: { [collection]: 'has(doc.text)' }, token: () => token });
    await anna.synced();
    await anna.offline();
    await node.fill(collection, count / step, (n) => (n % 10 ? { text: noise(n, 100 * step) } : {}));
    fastClock(t)(minutes);
    const link = patchy(anna, 100_000);
    await anna.moveTo(0);
    const { total, documents } = await anna.list();
    assert.deepEqual([total, documents.filter(({ text }) => text).length], [count - count / step / 10, (count / step) * 0.9]);
    assert.ok(link.breaks > 0);
  });
}

test('many missed changes arrive with a total, and not as events', async (t) => {
  const count = 4000;
  await node.fill('missed', count, () => ({}));
  const anna = await phone(t, [node], { keep: { missed: true }, token: () => token });
  await anna.synced().then(anna.offline);
  await node.fill('missed', count, (n) => ({ n }));
  const totals = new Set();
  anna.mesh.status(({ syncing }) => totals.add(syncing?.[0].total));
  patchy(anna, 150_000);
  await anna.moveTo(0);
  assert.deepEqual([(await anna.list({ where: ({ n }) => n >= 0 })).total, totals.has(count)], [count, true]);
});

test('first sync reports its progress, outlasts a reload, and holds up no edit', async (t) => {
  const count = 4000;
  await node.fill('parts', count, (n) => ({ n }));
  const anna = await phone(t, [node], { keep: {}, token: () => token });
  const link = patchy(anna, 60_000);
  link.onBreak = () => link.set('off');
  await anna.reload({ keep: { parts: 'true' } });
  await until(() => link.breaks > 0);
  await anna.has({ node: null });
  const { total: before } = await anna.list();
  assert.ok(before > 0 && before < count / 2, `${before}`);

  // The scan has passed these ids.
  await node.patch('parts/p0', { n: -1 });
  await node.call('DELETE', '/documents/parts/p1');
  await node.put('parts/a', {});
  await anna.reload();
  await anna.mesh.collection('notes').put('urgent', {});
  const reports = [];
  anna.mesh.status(({ syncing, waiting }) => syncing && reports.push({ ...syncing[0], waiting }));
  patchy(anna).set('on');
  assert.equal((await anna.synced()).syncing, undefined);
  assert.ok(reports.every(({ collection, done, total }) => collection === 'parts' && done >= before && done <= total && total >= count));
  assert.ok(reports.some(({ done, waiting }) => done < count && !waiting));
  assert.deepEqual([(await anna.list()).total, ...(await Promise.all(['p0', 'p1', 'a'].map(anna.read)))], [count, { n: -1 }, undefined, {}]);
});

test('first sync works behind a gateway that refuses queries and compressed requests', async (t) => {
  await node.fill('gated', 1000, (n) => ({ n }));
  const { fetch } = globalThis;
  const refused = new Set();
  t.mock.method(globalThis, 'fetch', async (url, options) => {
    if (!url.endsWith('/query') && !options.headers['content-encoding']) return fetch(url, options);
    refused.add(url);
    return new Response('<h1>Forbidden</h1>', { status: 403 });
  });
  const anna = await phone(t, [node], { keep: { gated: 'true' }, token: () => token });
  await anna.synced();
  assert.deepEqual([(await anna.list()).total, refused.size], [1000, 2]);
});

test('window of events grows again after breaks have shrunk it', async (t) => {
  await node.fill('busy', 5, () => ({}));
  const { fetch } = globalThis;
  let breaksLeft = 4;
  t.mock.method(globalThis, 'fetch', (url, options) => (url.endsWith('/lookup') && breaksLeft-- > 0 ? Promise.reject(new TypeError('broken')) : fetch(url, options)));
  const { mock } = t.mock.method(Socket.prototype, 'send');
  const window = () => mock.calls.flatMap((call) => JSON.parse(call.arguments[0]).window ?? []).at(-1);
  const anna = await phone(t, [node], { keep: { busy: 'true' }, token: () => token });
  await anna.synced();
  await node.fill('busy', 1500, (n) => ({ n }));
  await becomes(async () => (await anna.list({ where: ({ n }) => n >= 0 })).total, 1500);
  assert.equal(window(), 500);
});

test('status has the progress of an upload', async (t) => {
  const anna = await phone(t, [node], { keep: { photos: 'true' }, token: () => token });
  await anna.synced();
  await anna.offline();
  const file = await anna.docs.attach(new Blob([new Uint8Array(2 << 20)]));
  await anna.has({ uploads: [{ collection: 'photos', file, sent: 0 }] });
  const link = Object.assign(anna.radios[0], { breakEvery: 1 << 20, onBreak: () => Object.assign(link, { held: [], breakEvery: undefined }) });
  link.set('on');
  await until(async () => !!link.held && (await anna.status()).uploads[0].sent > 0);
  assert.ok((await anna.status()).uploads[0].sent <= 1 << 20);
  link.release();
  assert.equal((await anna.synced()).uploads, undefined);
});

test('documents and edits cross a link before a file takes it to its break', async (t) => {
  const anna = await phone(t, [node], { keep: { before: 'true' }, token: () => token });
  await anna.synced();
  await anna.offline();
  await anna.docs.attach(new Blob([noise('photo', 500_000)]));
  await anna.docs.put('own', { hours: 6 });
  await node.fill('before', 50, () => ({}));
  // After a day, catching up takes several requests.
  fastClock(t)(25 * 60);
  const link = Object.assign(patchy(anna, 100_000), { onBreak: () => link.set('off') });
  link.set('on');
  await until(() => link.breaks > 0);
  await anna.offline();
  assert.deepEqual([(await anna.list()).total, await node.get('before/own')], [51, { hours: 6 }]);
});

test('collection that the truck lacks is named until the phone has got it from the hub', async (t) => {
  await node.put('customers/a', {});
  const truck = await startLeaf(t, node, 'truck-7', { own: ['tours'] });
  const anna = await phone(t, [truck, node], { keep: { customers: 'true', tours: 'true' } });
  // With a clock that stands still, a node that is avoided would stay so.
  const nowMs = Date.now();
  t.mock.method(Date, 'now', () => nowMs);
  await anna.has({ needsLogin: true });
  anna.radios[1].set('off');
  await anna.mesh.login(token);
  await anna.has({ live: true, missing: ['customers'] });
  anna.radios[1].set('on');
  await becomes(() => anna.read('a'), {});
  await anna.synced();
  assert.equal((await anna.moveTo(0)).missing, undefined);
});
