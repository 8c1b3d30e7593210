// Many edits of one document: joined on the link with `joinEdits`, and packed in the storage.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { becomes, phone, shareStorages, startLeaf, startNode, until } from './rig.js';

shareStorages();
const node = await startNode('office');
const token = await node.token('anna');
after(node.stop);

async function offlineWith(t, collection, document, options = { joinEdits: true }) {
  await node.put(`${collection}/a`, document);
  const anna = await phone(t, [node], { keep: { [collection]: 'true' }, ...options });
  await anna.mesh.login(token);
  await anna.synced();
  await anna.offline();
  return anna;
}

const add = (device, item) => device.docs.update('a', ({ items }) => ({ items: [...items, item] }));

/** Sends all edits, and returns how many the node has got. */
async function sentCount(device) {
  await device.moveTo(0);
  await device.synced();
  return (await device.docs.history('a')).filter(({ by }) => by === 'anna').length;
}

test('typed letters go as one edit, also across a reload, and merge', async (t) => {
  const anna = await offlineWith(t, 'typed', { checks: [{ id: 1, remark: '' }, { id: 2 }] });
  for (let length = 1; length <= 200; length++) {
    await anna.docs.update('a', ({ checks }) => ({ checks: checks.with(0, { id: 1, remark: 'x'.repeat(length) }) }));
    if (length === 50) await anna.reload();
  }
  await node.patch('typed/a', { checks: [{ id: 1, remark: '' }, { id: 2, ok: true }] });
  assert.equal(await sentCount(anna), 1);
  assert.deepEqual(await node.get('typed/a'), { checks: [{ id: 1, remark: 'x'.repeat(200) }, { id: 2, ok: true }] });
});

test('files, increment and append never join', async (t) => {
  const anna = await offlineWith(t, 'apart', { n: { $counter: 0 }, items: [] });
  for (const n of [1, 2]) await anna.docs.increment('a', 'n', n);
  for (const n of [1, 2]) await anna.docs.append('a', 'items', n);
  for (const n of [1, 2]) await anna.docs.update('a', { photo: await anna.docs.attach(new Blob([`${n}`])) });
  for (const n of [1, 2]) await anna.docs.update('a', { note: n });
  assert.equal(await sentCount(anna), 7);
});

test('edit whose answer is lost joins no later one', async (t) => {
  const anna = await offlineWith(t, 'lost', { items: [] });
  for (const item of [1, 2]) await add(anna, item);
  anna.radios[0].set('losing');
  await until(() => anna.radios[0].state === 'off');
  await anna.reload();
  for (const item of [3, 4]) await add(anna, item);
  assert.equal(await sentCount(anna), 2);
  assert.deepEqual(await node.get('lost/a'), { items: [1, 2, 3, 4] });
});

test('refused joined edit goes singly', async (t) => {
  await node.call('PUT', '/rules/ruled', { read: 'true', write: '!has(new.price)' });
  const anna = await offlineWith(t, 'ruled', {});
  for (const change of [{ before: 1 }, { price: 1 }, { after: 1 }]) await anna.docs.update('a', change);
  assert.equal(await sentCount(anna), 2);
  assert.deepEqual([await node.get('ruled/a'), (await anna.status()).refused.map(({ change }) => change)], [{ before: 1, after: 1 }, [{ price: 1 }]]);
});

test('plain field reaches the hub while a list waits for a version in a truck', async (t) => {
  const truck = await startLeaf(t, node, 'van', { own: ['tours'] });
  await node.put('tours/van:a', { state: 'open', tags: [] });
  await until(async () => !!(await truck.get('tours/van:a')));
  const anna = await phone(t, [truck, node], { keep: { tours: 'true' }, token: () => token, joinEdits: true });
  await anna.moveTo(0);
  await truck.setOnline(false);
  await anna.docs.update('van:a', { km: 1 });
  await anna.synced().then(anna.offline);
  for (const change of [{ state: 'done' }, { tags: ['x'] }]) await anna.docs.update('van:a', change);
  await anna.moveTo(1);
  await becomes(() => node.get('tours/van:a'), { state: 'done', tags: [] });
});

const packsOf = (device) => Object.values(device.records()).filter(({ loose }) => loose);

async function withPacks(t, collection) {
  const anna = await offlineWith(t, collection, {}, {});
  for (let n = 1; n <= 200; n++) await anna.docs.update('a', { note: `secret ${n}` });
  assert.ok(anna.records()[`row/${collection}/a`].edits.length < 120 && packsOf(anna).length);
  return anna;
}

for (const collection of ['reload', 'logout']) {
  test(`without the option, packed edits go singly after a ${collection}`, async (t) => {
    const anna = await withPacks(t, collection);
    await anna.has({ waiting: 200 });
    assert.deepEqual(await anna.read('a'), { note: 'secret 200' });
    await (collection === 'reload' ? anna.reload() : anna.mesh.logout().then(() => anna.mesh.login(token)));
    assert.equal(await sentCount(anna), 200);
    assert.deepEqual([await node.get(`${collection}/a`), packsOf(anna)], [{ note: 'secret 200' }, []]);
  });
}

test('packed edits leave with an erasure', async (t) => {
  const anna = await withPacks(t, 'erased');
  await node.erase('erased/a');
  await anna.moveTo(0);
  await becomes(() => anna.stores('secret'), false);
});
