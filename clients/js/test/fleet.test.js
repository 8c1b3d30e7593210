// A phone between a hub and a truck that loses its uplink or its disk.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { breakdowns } from './breakdowns.js';
import { becomes, fastClock, phone, shareStorages, startLeaf, startNode, until } from './rig.js';

shareStorages();

const hub = await startNode('hub');
const token = await hub.token('anna');
after(hub.stop);

/** Returns a phone at a truck with one order. `id` is also the name of the truck and of the collection. */
async function start(t, id, order, filter = 'true') {
  const address = `${id}/${id}`;
  await hub.put(address, order);
  const truck = await startLeaf(t, hub, id, { own: [id] });
  await becomes(() => truck.get(address), order);
  const anna = await phone(t, [truck, hub], { keep: { [id]: filter } });
  await anna.mesh.login(token);
  await anna.moveTo(0);
  return { truck, anna, id, address };
}

test('phone leaves a truck that is cut off, and returns with its uplink', async (t) => {
  const { truck, anna, id, address } = await start(t, 'cut', {});
  await anna.has({ upToDate: true });
  await truck.setOnline(false);
  await hub.patch(address, { urgent: true });
  await anna.has({ live: true, upToDate: false });
  anna.radios[1].set('on');
  await anna.has({ node: anna.radios[1].url, upToDate: true });
  assert.deepEqual(await anna.read(id), { urgent: true });
  await truck.setOnline(true);
  await anna.has({ node: anna.radios[0].url, upToDate: true });
});

test('phone prefers a truck that sleeps, until that cannot sync', async (t) => {
  const truck = await startLeaf(t, hub, 'dozing', { own: ['dozing'] }, { PEAT_SYNC_INTERVAL: '1h' });
  await until(async () => (await truck.call('GET', '/sync')).schedule.asleep);
  const anna = await phone(t, [truck, hub], { keep: { dozing: 'true' }, token: () => token });
  await anna.moveTo(1);
  anna.radios[0].set('on');
  await anna.has({ node: anna.radios[0].url, live: true, upToDate: false });
  await truck.setOnline(false);
  await anna.has({ node: anna.radios[1].url, upToDate: true });
});

test('phone prefers a hub without its peer to a truck that is cut off', async (t) => {
  const lone = await startNode('lone', { peer: { name: 'away', quic: 1 } });
  t.after(lone.stop);
  const truck = await startLeaf(t, lone, 'lorry', { own: ['orders'] });
  await until(async () => (await truck.call('GET', '/collections/orders/sync')).complete);
  await truck.setOnline(false);
  await lone.put('orders/lorry', { urgent: true });
  const anna = await phone(t, [truck, lone], { keep: { orders: 'true' }, token: () => token });
  await anna.has({ node: anna.radios[1].url, live: true, upToDate: false });
  assert.deepEqual(await anna.read('lorry'), { urgent: true });
});

test('stuck edit holds up only its own fields', async (t) => {
  const { truck, anna, id, address } = await start(t, 'stuck', { state: 'open', step: 0, tags: [], old: 1, gate: 1 });
  await truck.setOnline(false);
  await anna.docs.update(id, { step: 1 });
  await anna.synced();
  await anna.offline();
  await anna.docs.update(id, { gate: 2 });
  await hub.patch(address, { state: 'canceled', tags: ['hub'], old: null, gate: 3 });
  await anna.moveTo(1);
  await becomes(() => anna.read(id), { state: 'canceled', step: 1, tags: ['hub'], gate: 2 });
  await anna.docs.update(id, { step: 2 });
  await anna.docs.append(id, 'tags', 'anna');
  for (const change of [{ note: 'help' }, { note: 'help!' }, { state: 'seen' }]) await anna.docs.update(id, change);
  await becomes(() => hub.get(address), { state: 'seen', step: 0, tags: ['hub'], note: 'help!', gate: 3 });
  await anna.has({ waiting: 3 });
  await hub.patch(address, { note: 'coming' });
  await becomes(async () => (await anna.read(id)).note, 'coming');
  await truck.setOnline(true);
  await anna.has({ waiting: 0, refused: [] });
  const { gate, ...others } = await hub.get(address);
  assert.deepEqual(others, { state: 'seen', step: 2, tags: ['hub', 'anna'], note: 'coming' });
  assert.deepEqual((await anna.docs.conflicts(id)).map(({ field, value }) => [field, value]), [['doc.gate', 5 - gate]]);
  await becomes(() => anna.read(id), { gate, ...others });
});

test('edit that a rule allows only after the stuck one waits for it', async (t) => {
  await hub.call('PUT', '/rules/ruled', { read: 'true', write: '!has(new.signed) || has(new.arrived)' });
  const { truck, anna, id, address } = await start(t, 'ruled', {});
  await truck.setOnline(false);
  await anna.docs.update(id, { arrived: true });
  await anna.synced();
  await anna.moveTo(1);
  for (const change of [{ signed: true }, { note: 1 }]) await anna.docs.update(id, change);
  await becomes(() => hub.get(address), { note: 1 });
  await truck.setOnline(true);
  await becomes(() => hub.get(address), { arrived: true, signed: true, note: 1 });
});

test('edits and files on a lost disk become refused edits, also after a logout', async (t) => {
  const { truck, anna, id, address } = await start(t, 'lost', { state: 'open' }, "doc.state == 'open'");
  await anna.docs.increment(id, 'parcels', 1);
  await anna.docs.put('lost:deleted', { state: 'open' });
  await becomes(() => Promise.all([address, 'lost/lost:deleted'].map(hub.get)), [{ state: 'open', parcels: { $counter: 1 } }, { state: 'open' }]);
  await truck.setOnline(false);
  const photo = await anna.docs.attach(new Blob(['photo']));
  await anna.docs.increment(id, 'parcels', 10);
  await anna.docs.update(id, { state: 'done', photo });
  await anna.docs.update('lost:deleted', { note: 1 });
  const created = await anna.docs.create({ state: 'done' });
  await anna.synced();
  await anna.mesh.logout();
  await hub.patch(address, { state: 'late', parcels: { $counter: 101 } });
  await hub.call('DELETE', '/documents/lost/lost:deleted');
  await truck.replaceDisk();
  await anna.mesh.login(token);
  await until(async () => (await anna.status()).refused.length >= 4);
  const { refused } = await anna.status();
  assert.deepEqual(refused.map(({ id }) => id), [id, id, 'lost:deleted', created]);
  for (const edit of refused) await edit.retry();
  await becomes(() => hub.get(address), { state: 'done', photo, parcels: { $counter: 111 } });
  await becomes(() => hub.get(`lost/${created}`), { state: 'done' });
  assert.deepEqual((await anna.synced()).refused.map(({ id }) => id), ['lost:deleted']);
  assert.equal(await truck.get('lost/lost:deleted'), undefined);
  assert.equal((await truck.call('GET', `/blobs/${photo.$blob}/status`)).state, 'complete');
});

for (const method of ['put', 'update']) {
  test(`lost ${method} and a later edit bring no deleted document back`, async (t) => {
    const skip = fastClock(t);
    const { truck, anna, id, address } = await start(t, `gone-${method}`, { n: 0 });
    await truck.setOnline(false);
    await anna.docs[method](id, { n: 1 });
    await anna.synced();
    await anna.offline();
    await anna.docs.update(id, { note: 1 });
    await hub.call('DELETE', `/documents/${address}`);
    await truck.replaceDisk();
    // The retries come before the copy has learned of the delete.
    let retries;
    anna.mesh.status(({ refused }) => refused.length === 2 && (retries ??= Promise.all(refused.map((edit) => edit.retry()))));
    await anna.moveTo(0);
    await until(() => (skip(1), retries ?? false));
    const { refused } = await anna.synced();
    assert.deepEqual([await truck.get(address), refused.length], [undefined, 2]);
  });
}

test('removal that waits for the truck is refused after an unseen edit', async (t) => {
  const { truck, anna, id, address } = await start(t, 'removed', {});
  await truck.setOnline(false);
  await anna.docs.update(id, { step: 1 });
  await anna.synced();
  await hub.patch(address, { gate: 1 });
  await anna.moveTo(1);
  await becomes(() => anna.read(id), { step: 1, gate: 1 });
  await anna.docs.remove(id);
  await hub.patch(address, { gate: 2 });
  await truck.setOnline(true);
  assert.equal((await anna.synced()).refused.length, 1);
  assert.deepEqual(await hub.get(address), { step: 1, gate: 2 });
});

test('retry that never reached the truck goes to the hub', async (t) => {
  await hub.call('PUT', '/rules/unbound', { read: 'true', write: 'new.n < 1 || has(doc.open)' });
  const { anna, id, address } = await start(t, 'unbound', { n: { $counter: 0 } });
  await anna.docs.increment(id, 'n');
  const { refused } = await anna.synced();
  await hub.patch(address, { open: true });
  await becomes(async () => (await anna.read(id)).open, true);
  anna.radios[0].set('silent');
  anna.radios[0].requests = [];
  await refused[0].retry();
  await until(() => anna.radios[0].requests.length > 0);
  await anna.moveTo(1).then(anna.synced);
  assert.deepEqual(await hub.get(address), { n: { $counter: 1 }, open: true });
});

test('retry of an edit that has arrived after all counts once', async (t) => {
  const skip = fastClock(t);
  const { truck, anna, id, address } = await start(t, 'late', { n: { $counter: 0 } });
  await truck.setOnline(false);
  await anna.docs.increment(id, 'n');
  await anna.synced();
  await anna.moveTo(1);
  skip(8 * 24 * 60);
  await becomes(() => anna.read(id), { n: { $counter: 0 } });
  await truck.setOnline(true);
  await becomes(() => anna.read(id), { n: { $counter: 1 } });
  await (await anna.status()).refused[0].retry();
  await anna.has({ waiting: 0, refused: [] });
  assert.deepEqual(await hub.get(address), { n: { $counter: 1 } });
});

test('retry whose answer is lost at the truck does not count again at the hub', async (t) => {
  await hub.call('PUT', '/rules/bound', { read: 'true', write: 'new.n < 1 || has(doc.open)' });
  const { truck, anna, id, address } = await start(t, 'bound', { n: { $counter: 0 } });
  await anna.docs.increment(id, 'n');
  const { refused } = await anna.synced();
  await hub.patch(address, { open: true });
  await becomes(async () => (await anna.read(id)).open, true);
  await truck.setOnline(false);
  await hub.patch(address, { open: 'still' });
  anna.radios[0].set('losing');
  await refused[0].retry();
  await until(() => anna.radios[0].state === 'off');
  await anna.moveTo(1);
  await until(async () => assert.match((await anna.status()).error, /may have it/));
  await truck.setOnline(true);
  await anna.moveTo(0).then(anna.synced);
  await becomes(() => anna.read(id), { n: { $counter: 1 }, open: 'still' });
});

test('lost version that a phone has only read gives way at once, and with a waiting edit after 5 minutes', async (t) => {
  const skip = fastClock(t);
  const { truck, anna, id, address } = await start(t, 'reader', { n: 1 });
  await truck.setOnline(false);
  await truck.put(`${address}:edited`, {});
  await truck.patch(address, { n: 2 });
  await becomes(() => anna.read(id), { n: 2 });
  await anna.offline();
  await anna.docs.update(`${id}:edited`, { note: 1 });
  await truck.replaceDisk();
  await anna.moveTo(0);
  await becomes(() => anna.read(id), { n: 1 });
  await becomes(async () => (await anna.docs.get(`${id}:edited`)).$ahead, true);
  await anna.has({ waiting: 1, refused: [] });
  skip(6);
  assert.deepEqual((await anna.synced()).refused.map(({ change }) => change), [{ note: 1 }]);
});

for (const person of ['dispatcher at the hub', 'driver at the truck']) {
  test(`version that a restored hub has lost hides no later edit: ${person}`, async (t) => {
    const office = await startNode('office');
    t.after(office.stop);
    const truck = await startLeaf(t, office, 'truck', { own: ['orders'] });
    const backup = await office.backUp();
    const options = { keep: { orders: 'true' }, token: () => token };
    const [dora, anna] = [await phone(t, [office], options), await phone(t, [truck, office], options)];
    const id = await dora.docs.create({ state: 'open' }, { prefix: 'truck' });
    await becomes(() => truck.get(`orders/${id}`), { state: 'open' });
    await truck.setOnline(false);
    await anna.moveTo(1);
    await anna.docs.update(id, { state: 'done' });
    await anna.synced();
    await becomes(() => dora.read(id), { state: 'done' });
    for (const one of [dora, anna]) await one.offline();
    await office.replaceDisk(backup);
    await truck.setOnline(true);
    await becomes(() => office.get(`orders/${id}`), { state: 'open' });
    await dora.moveTo(0);
    await anna.moveTo(person.startsWith('driver') ? 0 : 1);
    anna.radios[1].set('on');
    const lost = await until(async () => (await anna.status()).refused[0] ?? false);
    await lost.retry();
    await office.patch(`orders/${id}`, { note: 'later' });
    for (const one of [dora, anna]) {
      await becomes(() => one.read(id), { state: 'done', note: 'later' });
      await one.has({ waiting: 0, refused: [] });
    }
  });
}

test('link renews at the hub while the phone works at the truck', async (t) => {
  const { anna } = await start(t, 'renewed', {});
  anna.radios[1].set('on');
  const first = await hub.token('anna', undefined, { expires_secs: 14, renew_for_secs: 600 });
  await anna.mesh.login(first);
  await until(async () => (await fetch(`${hub.url}/api/v1/login`, { headers: { authorization: `Bearer ${first}` } })).status === 401);
  await anna.reload();
  await anna.has({ node: anna.radios[0].url, live: true, needsLogin: false });
});

test('random outages and lost disks of a leaf lose no edit, and count none twice', (t) => breakdowns(t, hub));
