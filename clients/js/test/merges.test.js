// First items and increments, and conflicts.

import assert from 'node:assert/strict';
import { after, afterEach, test } from 'node:test';
import { becomes, phone, startNode, until } from './rig.js';

const office = await startNode('office');
const vehicle = await startNode('vehicle', { peer: office });
const token = await office.token('anna');
after(() => Promise.all([office.stop(), vehicle.stop()]));
afterEach(() => vehicle.setOnline(true));

const start = (t, collection, node, options) => phone(t, [node], { keep: { [collection]: 'true' }, token: () => token, ...options });

for (const collection of ['present', 'new']) {
  test(`first items and increments of offline phones add up: ${collection} document`, async (t) => {
    const phones = [await start(t, collection, office), await start(t, collection, vehicle)];
    if (collection === 'present') {
      await office.put('present/a', { old: 1 });
      for (const one of phones) await becomes(() => one.read('a'), { old: 1 });
    }
    await vehicle.setOnline(false);
    for (const [at, one] of phones.entries()) {
      await one.offline();
      if (collection === 'new') await one.docs.put('a', {});
      for (const item of [at, at + 2]) await one.docs.append('a', ['log', 'a/b~'], item);
      await one.docs.increment('a', 'parcels', 30 + 10 * at);
      await one.docs.update('a', ({ sums }) => ({ old: null, sums: { unit: 'km', way: { $counter: (sums?.way.$counter ?? 0) + 5 } } }));
      await one.reload();
      await one.moveTo(0).then(one.synced);
    }
    await vehicle.setOnline(true);
    const merged = ({ log, ...rest }) => [log['a/b~'].sort(), rest];
    await becomes(() => phones[0].read('a').then(merged), [[0, 1, 2, 3], { parcels: { $counter: 70 }, sums: { unit: 'km', way: { $counter: 10 } } }]);
    await assert.rejects(phones[0].docs.append('a', 'parcels', 1), /is no list/);
    await assert.rejects(phones[0].docs.increment('a', ['sums', 'unit', 'x']), /is no counter/);
  });
}

/** Makes the node reject the steps of each `append` as invalid. */
function breakSteps(t) {
  const send = fetch;
  t.mock.method(globalThis, 'fetch', async (url, request) => {
    const text = (await request.body?.text?.())?.replace('"append"', '"unknown"');
    return send(url, text ? { ...request, body: new Blob([text], { type: 'application/json' }) } : request);
  });
}

test('append whose answer is lost does not count again if its steps are then rejected', async (t) => {
  await office.put('mixed/a', {});
  const anna = await start(t, 'mixed', office);
  await anna.synced();
  anna.radios[0].set('losing');
  await anna.docs.append('a', 'tags', 'x');
  await until(() => anna.radios[0].state === 'off');
  await anna.docs.update('a', { note: 1 });
  await office.patch('mixed/a', { tags: null });
  breakSteps(t);
  await anna.moveTo(0).then(anna.synced);
  assert.deepEqual(await office.get('mixed/a'), { note: 1 });
  for (const refusedCount of [1, 0]) {
    await (await anna.status()).refused[0].retry();
    assert.deepEqual([(await anna.synced()).refused.length, await office.get('mixed/a')], [refusedCount, { note: 1 }]);
    t.mock.restoreAll();
  }
});

test('append whose steps are rejected arrives as a merge patch', async (t) => {
  breakSteps(t);
  await office.put('plain/a', {});
  const anna = await start(t, 'plain', office);
  await anna.synced();
  for (const tag of 'ab') await anna.docs.append('a', 'tags', tag);
  await anna.has({ waiting: 0, refused: [], error: null });
  assert.deepEqual(await office.get('plain/a'), { tags: ['a', 'b'] });
});

test('documents say whether they have conflicts, until these are resolved', async (t) => {
  const { version } = await office.put('marked/a', { n: 0 });
  const anna = await start(t, 'marked', office);
  await anna.synced();
  const mark = async () => (await anna.docs.get('a')).$hasConflicts;
  assert.equal(await mark(), undefined);
  await anna.reload({ conflicts: true });
  await becomes(mark, false);
  for (const n of [1, 2]) await office.patch(`marked/a?based_on=${version}`, { n });
  await becomes(mark, true);
  assert.equal((await anna.docs.search({ filter: 'true' })).documents[0].$hasConflicts, true);
  const [lost] = await anna.docs.conflicts('a');
  await anna.docs.resolve('a', { use: [lost] });
  await becomes(mark, false);
  await anna.docs.put('b', await anna.docs.get('a'));
  await anna.synced();
  assert.deepEqual([lost.kind, await office.get('marked/b')], ['value', { n: lost.value }]);
});

test('offline work on a moved job reaches the dispatcher as a conflict with its file', async (t) => {
  await office.put('jobs/van-1:7', { photos: [] });
  const keep = { jobs: '!has(doc.moved_to)' };
  const driverToken = await office.token('ben');
  const [driver, dispatcher] = [await start(t, 'jobs', vehicle, { keep, token: () => driverToken }), await start(t, 'jobs', office, { keep, conflicts: true })];
  for (const one of [driver, dispatcher]) await becomes(() => one.read('van-1:7'), { photos: [] });
  await driver.offline();
  await assert.rejects(driver.docs.move('van-1:7', 'van-3:7'), { name: 'Offline' });
  await dispatcher.docs.update('van-1:7', { urgent: true });
  for (let calls = 0; calls < 2; calls++) await dispatcher.docs.move('van-1:7', 'van-2:7');
  await assert.rejects(dispatcher.docs.move('van-1:7', 'van-3:7'), { status: 409 });
  await becomes(() => Promise.all(['van-1:7', 'van-2:7'].map(dispatcher.read)), [undefined, { photos: [], urgent: true }]);

  for (const note of ['gas', 'gas leak']) await driver.docs.update('van-1:7', { note });
  const photo = await driver.docs.attach(new Blob(['a valve']));
  await driver.docs.append('van-1:7', 'photos', photo);
  await dispatcher.offline();
  await driver.moveTo(0).then(driver.synced);
  await becomes(async () => (await office.get('jobs/van-1:7')).photos, [photo]);
  await dispatcher.moveTo(0);
  await becomes(async () => (await dispatcher.docs.get('van-2:7')).$hasConflicts, true);
  const late = await dispatcher.docs.conflicts('van-2:7');
  assert.deepEqual(late.map(({ kind, from, by, value }) => [kind, from, by, value]), [['late', 'van-1:7', 'ben', 'gas leak'], ['late', 'van-1:7', 'ben', [photo]]]);
  assert.equal(await (await dispatcher.docs.open(photo)).text(), 'a valve');

  await dispatcher.docs.resolve('van-2:7', { use: late });
  await dispatcher.docs.move('van-2:7', 'van-1:7');
  await becomes(() => driver.read('van-1:7'), { note: 'gas leak', photos: [photo], urgent: true });
  assert.deepEqual(await dispatcher.docs.conflicts('van-1:7'), []);
});
