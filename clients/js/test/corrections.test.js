// Refused edits: the cause that their document names, and their correction.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { becomes, phone, shareStorages, startNode, until } from './rig.js';

shareStorages();
const node = await startNode('office');
after(node.stop);
const token = await node.token('anna');
const parts = { items: { required: ['count'], properties: { count: { minimum: 1 } } } };
const SCHEMA = { required: ['name'], properties: { note: { maxLength: 5 }, stock: { minimum: 0 }, parts, van: { properties: { parts } } } };
const WRONG = 'too long';
const NOTE = { path: ['note'], value: 'ok' };
let collectionCount = 0;

/**
 * Returns an offline phone with a collection of its own. `saved` checks that all edits arrive, and returns the document of the node.
 * @param {import('node:test').TestContext} t
 * @param {object} [document] The fields of the document `a` besides its name.
 */
async function start(t, document, filter = 'true') {
  const collection = `jobs${collectionCount++}`;
  const address = `${collection}/a`;
  await node.call('PUT', `/schemas/${collection}`, SCHEMA);
  if (document) await node.put(address, { name: 'A', ...document });
  const anna = await phone(t, [node], { keep: { [collection]: filter }, token: () => token, dates: true, joinEdits: true });
  await anna.synced().then(anna.offline);
  const sync = () => anna.moveTo(0).then(anna.synced);
  const refusal = async () => (await sync().then(anna.offline)).refusedDocuments[0];
  async function saved(id = 'a') {
    assert.deepEqual((await sync()).refused, []);
    const stored = await node.get(`${collection}/${id}`);
    if (stored) assert.equal(stored.name, 'A');
    delete stored?.name;
    return stored;
  }
  return { anna, docs: anna.docs, collection, address, refusal, saved };
}

test('refused creation with later updates has the code of the creation', async (t) => {
  const { docs, collection, refusal } = await start(t);
  await node.call('PUT', `/rules/${collection}`, { read: 'true', write: '!has(doc.closed)' });
  for (const [code, document] of Object.entries({ invalid: {}, forbidden: { name: 'A', closed: true } })) {
    await docs.update(await docs.create(document), { note: 'x' });
    const refused = await refusal();
    assert.deepEqual([refused.code, refused.reason], [code, refused.edits[0].reason]);
    await refused.discard();
  }
});

test('document that is deleted after a refusal says so, and a correction does not create it', async (t) => {
  const { anna, docs, address, refusal } = await start(t, { parts: [] });
  await docs.append('a', 'parts', { count: 0 });
  await refusal();
  await node.call('DELETE', `/documents/${address}`);
  await anna.moveTo(0);
  await becomes(() => anna.read('a'), undefined);
  await docs.update('a', { note: 'x' });
  const refused = await refusal();
  assert.equal(refused.code, 'deleted');
  await refused.correct([{ path: ['parts', 0, 'count'], value: 1 }]);
  assert.deepEqual([(await refusal()).code, await node.get(address)], ['deleted', undefined]);
});

test('corrected creation arrives once, with its later updates, dates and files', async (t) => {
  const { anna, docs, refusal, saved } = await start(t);
  const id = await docs.create({ note: WRONG, driver: null });
  const photo = await docs.attach(new Blob(['photo']));
  await docs.update(id, { photo });
  for (const count of [0, 2]) await docs.append(id, 'parts', { count });
  await docs.increment(id, 'stock', 3);
  const { correct } = await refusal();
  await docs.update(id, { done: true });
  const due = new Date(0);
  const fields = [{ path: ['name'], value: 'A' }, { path: ['note'], value: undefined }, { path: ['parts', 0, 'count'], value: 1 }, { path: ['due'], value: due }];
  await Promise.all([correct(fields), correct(fields)]);
  await anna.reload();
  await anna.has({ waiting: 1, refused: [] });
  assert.deepEqual((await anna.read(id)).due, due);
  const { due: stored, ...rest } = await saved(id);
  assert.deepEqual(rest, { driver: null, photo, parts: [{ count: 1 }, { count: 2 }], stock: { $counter: 3 }, done: true });
  assert.deepEqual(new Date(stored.$timestamp), due);
});

for (const [kind, document] of Object.entries({ existing: { van: { parts: [] }, stock: { $counter: 0 } }, new: {} })) {
  for (const when of ['before', 'after']) {
    test(`${kind} list and counter add up with what others add ${when} the refusal`, async (t) => {
      const { anna, docs, collection, refusal, saved } = await start(t, document);
      const ben = await phone(t, [node], { keep: { [collection]: 'true' }, token: () => token });
      await ben.synced();
      await docs.append('a', ['van', 'parts'], { count: 0 });
      await docs.increment('a', 'stock', -20);
      if (when === 'after') await refusal();
      await ben.docs.append('a', ['van', 'parts'], { count: 7 });
      await ben.docs.increment('a', 'stock', 10);
      await ben.synced();
      if (when === 'before') await refusal();
      const { correct } = (await anna.status()).refusedDocuments[0];
      await correct([{ path: ['van', 'parts', 0, 'count'], value: 1 }, { path: ['stock'], value: { $counter: 2 } }]);
      const { van, stock } = await saved();
      assert.deepEqual([van.parts.map(({ count }) => count).sort(), stock], [[1, 7], { $counter: 12 }]);
    });
  }
}

test('wrong items around an accepted one are corrected or removed', async (t) => {
  const { docs, refusal, saved } = await start(t, { parts: [] });
  for (const part of [{ id: 1, count: 0 }, { id: 2, count: 2 }, { id: 3, count: 0 }, { id: 4 }]) await docs.append('a', 'parts', part);
  await (await refusal()).correct([{ path: ['parts', 0, 'count'], value: 1 }, { path: ['parts', 2], value: undefined }, { path: ['parts', 3, 'count'], value: 4 }]);
  assert.deepEqual((await saved()).parts.map(({ id, count }) => [id, count]).sort(), [[1, 1], [2, 2], [4, 4]]);
});

test('correction replaces each wrong attempt, and follows an item that has moved', async (t) => {
  const { docs, address, refusal, saved } = await start(t, { parts: [{ id: 1, count: 1 }], stock: { $counter: 3 } });
  for (const count of [-4, -5]) {
    await docs.update('a', { parts: [{ id: 1, count }], note: WRONG + count });
    await docs.increment('a', 'stock', count);
    await refusal();
  }
  await node.patch(address, { parts: [{ id: 2, count: 2 }, { id: 1, count: 1 }] });
  await (await refusal()).correct([NOTE, { path: ['parts', 0, 'count'], value: 5 }, { path: ['stock'], value: { $counter: 1 } }]);
  assert.deepEqual(await saved(), { note: 'ok', parts: [{ id: 2, count: 2 }, { id: 1, count: 5 }], stock: { $counter: 1 } });
});

test('correction that is refused can be corrected, and edits made since stay', async (t) => {
  const { docs, refusal, saved } = await start(t, { stock: { $counter: 0 }, old: 1 });
  await docs.put('a', { name: 'A', note: WRONG, stock: { $counter: 1 } });
  const first = await refusal();
  await docs.increment('a', 'stock', 10);
  await docs.update('a', { done: true });
  await first.correct([{ path: ['note'], value: 'still long' }]);
  const second = await refusal();
  assert.deepEqual(second.violations.map(({ value }) => value), ['still long']);
  await first.correct([{ path: ['note'], value: 'stale' }]);
  await second.correct([NOTE]);
  await docs.increment('a', 'stock', 100);
  assert.deepEqual(await saved(), { note: 'ok', done: true, stock: { $counter: 111 } });
});

test('correction removes fields of a document outside the copy', async (t) => {
  const { docs, refusal, saved } = await start(t, { note: 'x', van: { old: 1, seats: 2 } }, 'false');
  await docs.update('a', { note: WRONG, van: { old: null } });
  await (await refusal()).correct([{ path: ['note'], value: undefined }]);
  assert.deepEqual(await saved(), { van: { seats: 2 } });
});

test('correction with a wrong path or value rejects, and the refusal stays', async (t) => {
  const { anna, docs, refusal } = await start(t, { parts: [] });
  await docs.update('a', { note: WRONG });
  const { correct } = await refusal();
  for (const [path, value] of [[[], 1], ['note', 1], [['parts', 'x'], 1], [['note'], NaN], [['note'], new Blob([])]]) await assert.rejects(correct([{ path, value }]), TypeError);
  assert.equal((await anna.has({ waiting: 0 })).refused.length, 1);
});

test('correction after a logout stores nothing', async (t) => {
  const { anna, docs, refusal } = await start(t);
  await docs.put('a', { name: 'A', note: WRONG });
  const { correct } = await refusal();
  await anna.mesh.login(await node.token('ben'));
  await correct([NOTE]);
  assert.deepEqual([(await anna.status()).waiting, await anna.read('a')], [0, undefined]);
});

for (const isKnown of [true, false]) {
  test(`correction brings nothing back after an erasure that the phone ${isKnown ? 'knows' : 'has missed'}`, async (t) => {
    const { anna, docs, address, refusal } = await start(t, {});
    await docs.put('a', { name: 'A', note: WRONG });
    const { correct } = await refusal();
    await node.erase(address);
    if (isKnown) await until(async () => (await refusal()).code === 'erased');
    await correct([NOTE]);
    const notice = await refusal();
    assert.deepEqual([notice.code, notice.correct, await node.get(address), await anna.read('a')], ['erased', undefined, undefined, undefined]);
  });
}

test('creation with a refused file has that code, and takes another file', async (t) => {
  const small = await startNode('small', { PEAT_BLOB_MAX_BYTES: '100KB' });
  t.after(small.stop);
  const anna = await phone(t, [small], { keep: { jobs: 'true' }, token: () => token });
  await anna.synced().then(anna.offline);
  const id = await anna.docs.create({ photo: await anna.docs.attach(new Blob([new Uint8Array(200_000)])) });
  await anna.docs.update(id, { note: 'x' });
  const [refused] = (await anna.moveTo(0).then(anna.synced)).refusedDocuments;
  assert.equal(refused.code, 'file');
  const photo = await anna.docs.attach(new Blob(['small']));
  await refused.correct([{ path: ['photo'], value: photo }]);
  await anna.has({ waiting: 0, refused: [] });
  assert.deepEqual(await small.get(`jobs/${id}`), { photo, note: 'x' });
});

for (const isBack of [false, true]) {
  test(`corrected lost edit counts once at a node that ${isBack ? 'has it after all' : 'lacks it'}`, async (t) => {
    const { anna, docs, saved } = await start(t, { stock: { $counter: 0 } });
    const older = await node.backUp();
    await docs.update('a', { note: 'x', stock: { $counter: 1 } });
    await saved().then(anna.offline);
    const newer = await node.backUp();
    await node.replaceDisk(older);
    await anna.moveTo(0);
    await becomes(async () => (await anna.status()).refusedDocuments[0]?.code, 'lost');
    await (await anna.offline()).refusedDocuments[0].correct([NOTE]);
    if (isBack) await node.replaceDisk(newer);
    assert.deepEqual(await saved(), { note: 'ok', stock: { $counter: 1 } });
  });
}

const SEPARATE = {
  'nested field': [(docs) => docs.update('a', { van: { km: 120 } }), (docs) => docs.update('a', { van: { color: 'red' }, tags: ['x'] }), { van: { km: 120, color: 'red' }, tags: ['x'] }],
  'item of a put': [...['x', 'y'].map((tag) => async (docs) => docs.put('a', { ...(await docs.get('a')), tags: [tag] })), { van: {}, tags: ['x', 'y'] }],
};
for (const [name, [first, second, expected]] of Object.entries(SEPARATE)) {
  test(`correction keeps what was refused earlier: ${name}`, async (t) => {
    const { docs, collection, refusal, saved } = await start(t, { van: {}, tags: [] });
    await node.call('PUT', `/rules/${collection}`, { read: 'true', write: 'false' });
    await first(docs).then(refusal);
    const refused = await second(docs).then(refusal);
    await node.call('DELETE', `/rules/${collection}`);
    await refused.correct([NOTE]);
    const { tags, ...others } = await saved();
    assert.deepEqual({ ...others, tags: tags.sort() }, { ...expected, note: 'ok' });
  });
}

test('correction outside the filter keeps a value that the base of a later edit has', async (t) => {
  const { docs, address, refusal, saved } = await start(t, { open: true, parts: [] }, 'doc.open');
  await docs.update('a', { hours: 3, note: WRONG });
  await docs.append('a', 'parts', { count: 0 });
  await refusal();
  await node.patch(address, { open: false });
  await (await refusal()).correct([NOTE, { path: ['parts', 0, 'count'], value: 1 }]);
  assert.deepEqual(await saved(), { open: false, hours: 3, note: 'ok', parts: [{ count: 1 }] });
});

test('correction to the earlier value replaces a newer one', async (t) => {
  const { docs, address, refusal, saved } = await start(t, { note: 'ok', tags: [] });
  await docs.update('a', { note: WRONG, tags: ['x'] });
  await refusal();
  await node.patch(address, { note: 'new' });
  await (await refusal()).correct([NOTE]);
  assert.deepEqual(await saved(), { note: 'ok', tags: ['x'] });
});

for (const method of ['retry', 'correct']) {
  test(`joined edit that has arrived before its refusal counts once: ${method}`, async (t) => {
    const { anna, docs, refusal, saved } = await start(t, { tags: [] });
    for (const tags of [[1], [1, 2]]) await docs.update('a', { tags });
    anna.radios[0].set('losing');
    await until(() => anna.radios[0].state === 'off');
    await anna.reload({ token: undefined });
    await anna.mesh.login(await node.token('anna', 'read=*'));
    const refused = await refusal();
    await anna.mesh.login(token);
    await refused[method]([]);
    assert.deepEqual(await saved(), { tags: [1, 2] });
  });
}

test('number corrects a counter, and a field without a value removes nothing', async (t) => {
  const { docs, refusal, saved } = await start(t, { stock: { $counter: 5 } });
  await docs.increment('a', 'stock', -20);
  const refused = await refusal();
  await assert.rejects(refused.correct([{ path: ['stock'], val: 3 }]), /needs a path and a value/);
  await refused.correct([{ path: ['stock'], value: 3 }]);
  assert.deepEqual(await saved(), { stock: { $counter: 3 } });
});
