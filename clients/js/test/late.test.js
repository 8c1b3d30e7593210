// Work that comes late: puts of documents outside the copy, old ids of moved documents, and the marks of a phone that was away.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { handovers } from './handovers.js';
import { becomes, fastClock, phone, shareStorages, startNode, until } from './rig.js';

shareStorages();

const office = await startNode('office');
const vehicle = await startNode('vehicle', { peer: office });
const token = await office.token('anna');
after(() => Promise.all([office.stop(), vehicle.stop()]));

async function start(t, collection, options, nodes = [office]) {
  const one = await phone(t, nodes, { keep: { [collection]: '!has(doc.closed) && !has(doc.moved_to)' }, token: () => token, ...options });
  await one.synced();
  return one;
}
const move = (address, to, node = office) => node.call('POST', `/documents/${address}/move`, { to });
/** Waits until a document is so old that a put which follows at once is certainly newer. */
const untilAged = (collection, id) =>
  until(async () => (await office.call('POST', '/lookup', { collection, details: true, documents: [{ id }] })).documents[0].details.age_ms > 3000);
const YEAR_MINUTES = 365 * 24 * 60;

for (const [collection, minutes, place] of [['right', 0, 0], ['ahead', YEAR_MINUTES, 0], ['behind', -YEAR_MINUTES, 0], ['elsewhere', 0, 1]]) {
  test(`offline put replaces only what is certainly older: ${collection}`, async (t) => {
    for (const id of ['older', 'changed']) await office.put(`${collection}/${id}`, { closed: true });
    const anna = await start(t, collection, {}, [office, vehicle]);
    await anna.moveTo(0);
    await anna.offline();
    fastClock(t)(minutes);
    await office.put(`${collection}/meanwhile`, { closed: true, invoice: 1 });
    const ids = ['older', 'changed', 'meanwhile', 'newer'];
    for (const id of ids) await anna.docs.put(id, { hours: 6 });
    for (const id of ['changed', 'newer']) await office.put(`${collection}/${id}`, { closed: true, invoice: 1 });
    await until(async () => !!(await vehicle.get(`${collection}/newer`)));
    await anna.reload();
    await anna.moveTo(place).then(anna.synced);
    const merged = { closed: true, invoice: 1, hours: 6 };
    const stored = await Promise.all(ids.map((id) => [office, vehicle][place].get(`${collection}/${id}`)));
    assert.deepEqual(stored, [place ? { closed: true, hours: 6 } : { hours: 6 }, merged, merged, merged]);
  });
}

test('offline put also merges after a break in the middle of catching up', async (t) => {
  const anna = await start(t, 'broken');
  await anna.offline();
  await office.put('broken/missed', {});
  // After a day, the phone gives up its cursor, and compares its copy.
  fastClock(t)(25 * 60);
  const { fetch } = globalThis;
  const breaking = t.mock.method(globalThis, 'fetch', (url, request) => {
    if (/(query|lookup)$/.test(url)) anna.radios[0].set('off');
    return fetch(url, request);
  });
  anna.radios[0].set('on');
  await until(() => anna.radios[0].state === 'off');
  breaking.mock.restore();
  await anna.offline();
  assert.equal(anna.records()['cursor/broken'].cursor, '');

  await office.put('broken/meanwhile', { closed: true });
  await untilAged('broken', 'meanwhile');
  await anna.docs.put('meanwhile', { hours: 6 });
  // The pause between attempts has grown, and a new token ends it.
  anna.radios[0].set('on');
  await anna.mesh.login(token);
  await anna.synced();
  assert.deepEqual(await office.get('broken/meanwhile'), { closed: true, hours: 6 });
});

test('late put and newer values of the same fields are conflicts, and nothing adds up', async (t) => {
  const anna = await start(t, 'both');
  await anna.offline();
  const own = { hours: 6, n: { $counter: 6 }, stops: [{ id: 1, kg: 2 }] };
  const other = { hours: 8, n: { $counter: 5 }, stops: [{ id: 1, kg: 1 }] };
  for (const hours of [5, 6]) await anna.docs.put('a', { ...own, hours });
  await office.put('both/a', { ...other, closed: true });
  anna.radios[0].set('losing');
  await until(() => anna.radios[0].state === 'off');
  await anna.moveTo(0).then(anna.synced);
  const [stored, conflicts] = [await office.get('both/a'), await anna.docs.conflicts('a')];
  for (const name in own) {
    const lost = conflicts.filter(({ field }) => field === `doc.${name}`).map(({ value }) => value);
    assert.deepEqual(new Set([stored[name], ...lost]), new Set([own[name], other[name]]));
  }
  assert.equal(stored.closed, true);
  await becomes(() => vehicle.get('both/a'), stored);
});

test('late put merges with a newer document whose id was erased before', async (t) => {
  await office.put('reused/a', {});
  await office.erase('reused/a');
  const anna = await start(t, 'reused');
  await anna.offline();
  await anna.docs.put('a', { hours: 6 });
  await office.put('reused/a', { closed: true });
  await anna.moveTo(0).then(anna.synced);
  await becomes(() => vehicle.get('reused/a'), { closed: true, hours: 6 });
});

test('put of a connected phone replaces a document that is newer than its cursor, but not one that overtakes it', async (t) => {
  const anna = await start(t, 'online');
  await office.put('online/older', { closed: true });
  await untilAged('online', 'older');
  await anna.docs.put('older', { hours: 6 });
  await anna.synced();

  const { fetch } = globalThis;
  t.mock.method(globalThis, 'fetch', async (url, request) => {
    if ((await request.body?.text?.())?.includes('"details"')) await office.put('online/newer', { closed: true });
    return fetch(url, request);
  });
  await anna.docs.put('newer', { hours: 6 });
  await anna.synced();
  assert.deepEqual([await office.get('online/older'), await office.get('online/newer')], [{ hours: 6 }, { closed: true, hours: 6 }]);
});

test('waiting puts of version 0.5 merge, also after that version has fetched their base', async (t) => {
  const base = { closed: true };
  const records = { 'user/name': 'anna', 'login/accepted': { token, name: 'anna' } };
  for (const [id, isLookedUp] of [['a', undefined], ['b', true]]) {
    const { version } = await office.put(`released/${id}`, base);
    const edits = [{ key: id.repeat(32), op: 'put', change: { hours: 6 }, isLookedUp }];
    records[`row/released/${id}`] = isLookedUp ? { base, version, seen: { office: version }, edits } : { base: null, seen: {}, edits };
    records[`task/released/${id}`] = { edits: 1, first: edits[0].key };
  }
  await start(t, 'released', { records });
  for (const id of 'ab') assert.deepEqual(await office.get(`released/${id}`), { closed: true, hours: 6 });
});

test('put to the old id of a moved document warns, and names the new id', async (t) => {
  await office.put('jobs/a', { task: 'pump' });
  await move('jobs/a', 'b');
  const anna = await start(t, 'jobs');
  const warn = t.mock.method(console, 'warn', () => {});
  for (const id of ['c', 'a']) await anna.docs.put(id, { task: 'oven' });
  await until(() => warn.mock.callCount() > 0);
  assert.equal(warn.mock.callCount(), 1);
  assert.match(warn.mock.calls[0].arguments[0], /jobs\/a has moved to b.*delete the old document/);

  await anna.synced();
  await office.call('DELETE', '/documents/jobs/a');
  await anna.docs.put('a', { task: 'oven' });
  await becomes(() => office.get('jobs/a'), { task: 'oven' });
});

test('old id of a moved document takes a put as late work and no claim, unlike a moved_to of the app', async (t) => {
  await office.put('forms/a', { log: ['created'], n: { $counter: 1 } });
  await move('forms/a', 'b');
  await office.patch('forms/a', { note: 'gas leak' });
  await office.put('forms/own', { moved_to: 'Ulm' });
  const anna = await start(t, 'forms');
  for (const id of ['a', 'own']) await anna.docs.put(id, { log: ['created'], n: { $counter: 1 }, note: 'done' });
  assert.equal(await anna.docs.claim('a', 'driver', 'anna'), false);
  await anna.synced();
  assert.deepEqual((await anna.docs.conflicts('b')).map(({ value }) => value), ['gas leak', 'done']);
  assert.equal((await office.get('forms/own')).moved_to, undefined);
  await office.patch('forms/own', { moved_to: 'Ulm' });
  assert.equal(await anna.docs.claim('own', 'driver', 'anna'), true);
});

test('saved form that meets a move back does not add its count to that of the job', async (t) => {
  await office.put('back/a', { n: { $counter: 2 } });
  const anna = await start(t, 'back');
  const form = await anna.read('a');
  await move('back/a', 'b');
  await becomes(() => anna.read('a'), undefined);
  await anna.offline();
  await anna.docs.put('a', { ...form, note: 1 });
  await office.patch('back/b', { n: { $counter: 3 } });
  await move('back/b', 'a');
  await anna.moveTo(0).then(anna.synced);
  const [{ n, note }, lost] = [await office.get('back/a'), await anna.docs.conflicts('a')];
  assert.deepEqual([note, [n, ...lost.map(({ value }) => value)].map(({ $counter }) => $counter).sort()], [1, [2, 3]]);
});

for (const way of ['live', 'cursor', 'comparison']) {
  test(`marks follow what happens at other ids: ${way}`, async (t) => {
    const ids = ['late', 'deleted', 'erased', 'unlinked', 'forked'];
    // Enough for a comparison of digests.
    await office.call('POST', '/batch', { operations: Array.from({ length: 100 }, (_, at) => ({ op: 'put', collection: way, id: `${at}`, document: {} })) });
    for (const id of ids) await office.put(`${way}/old-${id}`, {});
    await becomes(() => vehicle.get(`${way}/old-forked`), {});
    await vehicle.setOnline(false);
    for (const id of ids) await move(`${way}/old-${id}`, id);
    await move(`${way}/old-forked`, 'twin', vehicle);
    await vehicle.setOnline(true);
    await becomes(() => office.get(`${way}/twin`), {});
    for (const id of ['erased', 'unlinked']) await office.patch(`${way}/old-${id}`, { note: 1 });
    const dora = await start(t, way, { conflicts: true });
    const marks = () => Promise.all(ids.map(async (id) => (await dora.docs.get(id)).$hasConflicts));
    await becomes(marks, [false, false, true, true, true]);

    if (way !== 'live') await dora.offline();
    if (way === 'comparison') fastClock(t)(62 * 60);
    await office.erase(`${way}/old-erased`);
    if (way === 'live') await becomes(marks, [false, false, false, true, true]);
    for (const id of ['late', 'deleted']) await office.patch(`${way}/old-${id}`, { note: 1 });
    for (const id of ['old-deleted', 'twin']) await office.call('DELETE', `/documents/${way}/${id}`);
    await office.patch(`${way}/old-unlinked`, { moved_to: null });
    await dora.moveTo(0);
    await becomes(marks, [true, true, false, false, false]);
  });
}

test('random handovers, saved forms and long absences lose no edit', (t) => handovers(t, office));
