// Work that comes late: puts of documents outside the copy, old ids of moved documents, and the marks of a phone that was away.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { after, test } from 'node:test';
import { handovers } from './handovers.js';
import { becomes, fastClock, folder, phone, startNode, until } from './rig.js';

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

test('put of a connected phone replaces a document that is newer than its cursor, but not one that overtakes it', async (t) => {
  const anna = await start(t, 'online');
  await office.put('online/older', { closed: true });
  const ageMs = async () => (await office.call('POST', '/lookup', { collection: 'online', details: true, documents: [{ id: 'older' }] })).documents[0].details.age_ms;
  await until(async () => (await ageMs()) > 3000);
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
  const [name, base] = [folder(), { closed: true }];
  const records = { 'user/name': 'anna', 'login/accepted': { token, name: 'anna' } };
  for (const [id, isLookedUp] of [['a', undefined], ['b', true]]) {
    const { version } = await office.put(`released/${id}`, base);
    const edits = [{ key: id.repeat(32), op: 'put', change: { hours: 6 }, isLookedUp }];
    records[`row/released/${id}`] = isLookedUp ? { base, version, seen: { office: version }, edits } : { base: null, seen: {}, edits };
    records[`task/released/${id}`] = { edits: 1, first: edits[0].key };
  }
  writeFileSync(`${name}/copy.jsonl`, `${JSON.stringify(Object.entries(records))}\n`);
  await start(t, 'released', { name });
  for (const id of 'ab') assert.deepEqual(await office.get(`released/${id}`), { closed: true, hours: 6 });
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
