// What many documents and many edits cost. DOCUMENTS=20000 measures a large copy.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { becomes, phone, readsOf, startNode } from './rig.js';

const DOCUMENTS = Number(process.env.DOCUMENTS ?? 2000);

const node = await startNode('office');
const token = await node.token('anna');
after(node.stop);

async function putAll(prefix, count, document) {
  for (let first = 0; first < count; first += 1000) {
    const ids = Array.from({ length: Math.min(1000, count - first) }, (_, at) => `${prefix}${first + at}`);
    await node.call('POST', '/batch', { operations: ids.map((id) => ({ op: 'put', collection: 'jobs', id, document })) });
  }
}

test('reconnect under a rule, a change and one document cost what they touch', async (t) => {
  await putAll('own', DOCUMENTS, { tech: 'anna', n: 0 });
  await node.call('PUT', '/rules/jobs', { read: 'doc.tech == auth.name', write: 'true' });
  const anna = await phone(t, [node], { keep: { jobs: 'true' }, token: () => token });
  await anna.synced();
  async function bytesAfter(name, work) {
    await anna.offline();
    await work();
    const before = anna.radios[0].receivedBytes;
    await anna.moveTo(0);
    const bytes = anna.radios[0].receivedBytes - before;
    t.diagnostic(`${bytes} bytes for a reconnect with ${DOCUMENTS} jobs, ${name}`);
    return bytes;
  }
  assert.ok((await bytesAfter('after 600 changes of other jobs', () => putAll('other', 600, { tech: 'ben' }))) < 4000);
  const changes = async () => {
    await node.patch('jobs/own1', { tech: 'ben' });
    await node.call('DELETE', '/documents/jobs/own2');
    await node.patch('jobs/own3', { n: 1 });
    await node.patch('jobs/other0', { tech: 'anna' });
  };
  assert.ok((await bytesAfter('after 4 changes of own jobs', changes)) < 10_000);
  assert.deepEqual(await Promise.all(['own1', 'own2', 'own3', 'other0'].map(anna.read)), [undefined, undefined, { tech: 'anna', n: 1 }, { tech: 'anna' }]);

  let [tested, page] = [0];
  anna.docs.watch({ where: () => ++tested, sort: 'n', descending: true }, (shown) => (page = shown));
  await becomes(() => page?.total, DOCUMENTS - 1);
  const unchanged = page.documents[0];
  tested = 0;
  await node.patch('jobs/own4', { n: 2 });
  await becomes(() => page.documents[0].$id, 'own4');
  assert.ok(tested < 5 && page.documents[1] === unchanged);

  const reads = await readsOf(t, async () => assert.equal((await new Promise((show) => anna.docs.watchOne('own4', show))).n, 2));
  assert.ok(reads > 0 && reads < 50);
});

for (const [collection, keep, rights] of [['kept', { kept: 'true' }], ['unread', {}, 'write=unread']]) {
  test(`offline writes without history collapse: ${collection} collection`, async (t) => {
    await node.call('PUT', `/collections/${collection}`, { history: 'latest' });
    const anna = await phone(t, [node], { keep, token: () => node.token('anna', rights) });
    const positions = anna.mesh.collection(collection);
    await positions.put('anna', { step: 0, place: { lat: 0, lon: 0 }, old: 1 });
    await anna.synced();
    await anna.offline();
    for (let step = 1; step <= 100; step++) await positions.update('anna', { step, place: { [step % 2 ? 'lat' : 'lon']: step } });
    await positions.update('anna', { old: null });
    await anna.has({ waiting: 2 });
    await node.patch(`${collection}/anna`, { fuel: 5 });
    await anna.moveTo(0);
    await anna.has({ waiting: 0, refused: [] });
    assert.deepEqual(await node.get(`${collection}/anna`), { step: 100, place: { lat: 99, lon: 100 }, fuel: 5 });
  });
}

test('keep changes while the app runs, and waiting edits still merge', async (t) => {
  await node.put('parts/a', { used: ['seal'] });
  await node.put('parts/b', { used: [] });
  const anna = await phone(t, [node], { keep: {}, token: () => token });
  const parts = anna.mesh.collection('parts');
  await anna.synced();
  await anna.mesh.keep({ parts: "id == 'a'" });
  await anna.synced();
  assert.deepEqual([(await parts.get('a')).used, await parts.get('b')], [['seal'], undefined]);
  await anna.offline();
  for (const name of ['one', 'two']) await parts.update('a', ({ used }) => ({ used: [...used, name] }));
  await anna.mesh.keep({});
  await node.patch('parts/a', { used: ['ben', 'seal'] });
  await anna.moveTo(0);
  await becomes(() => node.get('parts/a'), { used: ['ben', 'seal', 'one', 'two'] });
  await becomes(() => parts.get('a'), undefined);
});
