// The copy that each release has left on a phone opens whole, and its waiting work arrives. See copies/frozen.js.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { FIELDS, FIRST, PHOTO, RELEASES, THEIRS, thaw, unpack } from './copies/frozen.js';
import { CLIENT, becomes, folder } from './rig.js';
import { STORAGES, drivers } from './storages.js';

const AGES_MS = { 'an hour': 3_600_000, 'twenty years': 20 * 365 * 86_400_000 };
const bytesOf = async (body) => Buffer.from(await body.arrayBuffer());

async function checkWork({ node, copies, open }, since, name) {
  const { waiting, file, created } = copies[name];
  const [anna, photo] = [await open(name), await bytesOf(new Blob([PHOTO, name]))];
  const own = { note: 'waiting', ...(since(0.4) && { tags: ['urgent'] }) };
  const documents = {
    edited: { ...FIRST, ...own, items: [{ id: 'roof' }, { id: 'door' }], visits: { $counter: 3 } },
    removed: undefined,
    untouched: FIRST,
    typed: Object.assign({}, FIRST, ...(since(0.6) ? FIELDS : [])),
    [created]: { title: 'photo', file },
  };
  const readAll = async (read) => Object.fromEntries(await Promise.all(Object.keys(documents).map(async (id) => [id, await read(id)])));

  const { refused } = await anna.has({ node: null, user: 'anna', waiting });
  assert.deepEqual(refused.map(({ collection, id, change }) => [collection, id, change]), [[`${name}-locked`, 'a', { note: 'rejected' }]]);
  assert.deepEqual(await readAll(anna.read), documents);
  assert.deepEqual((await anna.list({ sort: 'title' })).documents.map(({ title }) => title), ['old', 'old', 'old', 'photo']);
  assert.deepEqual(await bytesOf(await anna.docs.open(file)), photo);
  assert.equal((await node.call('GET', `/blobs/${file.$blob}/status`)).state, 'absent');

  await node.put(`${name}/edited`, THEIRS);
  await node.call('DELETE', `/rules/${name}-locked`);
  await refused[0].retry();
  await anna.moveTo(0);
  await anna.has({ waiting: 0, refused: [], error: null });
  const merged = await node.get(`${name}/edited`);
  assert.deepEqual({ ...merged, items: merged.items.map(({ id }) => id).sort() }, { ...THEIRS, ...own, items: ['door', 'lift', 'roof'], visits: { $counter: 7 } });
  assert.deepEqual(await readAll((id) => node.get(`${name}/${id}`)), { ...documents, edited: merged });
  await becomes(() => readAll(anna.read), { ...documents, edited: merged });
  assert.deepEqual(await node.get(`${name}-locked/a`), { ...FIRST, note: 'rejected' });
  assert.equal((await node.call('GET', `/documents/${name}/${created}/history`)).changes[0].by, 'anna');
  const headers = { authorization: `Bearer ${await node.token('ben')}` };
  assert.deepEqual(await bytesOf(await fetch(`${node.url}/api/v1/blobs/${file.$blob}`, { headers })), photo);

  if (!since(0.5)) return;
  // Version 0.5 has stored no deadlines.
  const { expires_at } = await node.call('GET', `/documents/${name}-permits/a`);
  assert.ok(expires_at);
  await becomes(async () => (await anna.mesh.collection(`${name}-permits`).get('a')).$expiresAt, expires_at);
}

for (const version of Object.keys(RELEASES)) {
  for (const [age, ageMs] of Object.entries(AGES_MS)) {
    test(`copies of ${version} open whole after ${age}, and deliver their edits and their file`, async (t) => {
      const release = await thaw(t, version, ageMs);
      for (const storage of STORAGES) await t.test(storage, () => checkWork(release, (first) => Number(version) >= first, storage));
    });
  }
}

for (const [storage, opener] of [['journal', 'openJournal'], ['indexeddb', 'openIndexedDb']]) {
  test(`a value that 0.6 has stored reads back as bytes or as its JSON (${storage})`, async () => {
    const { root, load } = unpack('0.6');
    const [place, pairs] = [storage === 'journal' ? `${root}/values-journal` : folder(), load('values')];
    if (storage === 'indexeddb') await drivers.indexeddb.prepare(place, load('values-indexeddb'));
    const opened = await (await import(`${CLIENT}/dist/${storage}.js`))[opener](place);
    const keys = [...pairs.map(([key]) => `t/${key}`), 't/'];
    const expected = [...pairs.map(([, value]) => value), pairs.filter(([, value]) => value !== undefined)];
    assert.deepEqual(await opened.read(keys), expected);
    await opened.transact(keys, (values) => (assert.deepEqual(values, expected), new Map()));
    await opened.close(false);
  });
}
