// One copy in Chromium, which a released package and today's use in turn and side by side.

import assert from 'node:assert/strict';
import { copyFileSync, writeFileSync } from 'node:fs';
import { after, test } from 'node:test';
import { status } from './chaos.js';
import { PACKAGE, becomes, findChromium, folder, radio, releasedPackage, reservePort, startChromium, startNode, until } from './rig.js';

const site = folder();
for (const version of ['0.5', '0.6']) copyFileSync(`${(await releasedPackage(version)) ?? process.exit()}/dist/peat-mesh.js`, `${site}/${version}.js`);
const browser = await startChromium(findChromium() || process.exit());
copyFileSync(`${PACKAGE}/dist/peat-mesh.js`, `${site}/new.js`);
writeFileSync(`${site}/index.html`, '<!doctype html>');
const port = await reservePort();
const node = await startNode('office', { PEAT_BROKER_PORT: port, PEAT_HTTP_FILES: site, PEAT_HTTP_ORIGINS: `http://127.0.0.1:${port}` });
const token = await node.token('anna');
after(() => Promise.all([browser.close(), node.stop()]));

// These run in a tab.
const first = ({ docs }) => new Promise((resolve) => {
  const stop = docs.watch({ sort: 'name', limit: 1 }, ({ total, documents }) => (stop(), resolve([total, documents[0]?.$id])));
});
const add = ({ docs, item }) => docs.update('p0', ({ items }) => ({ items: [...items, item] }));
async function indexes() {
  const done = (request) => new Promise((resolve) => (request.onsuccess = () => resolve(request.result)));
  const database = await done(indexedDB.open('peat-mesh'));
  const values = await done(database.transaction('values').objectStore('values').getAll());
  database.close();
  return values.flatMap(({ ids }) => ids?.split(' ') ?? []);
}

async function device(t, collection) {
  await node.fill(collection, 100, (n) => ({ name: `part ${n}`, items: [] }));
  const [context, link] = [await browser.newContext(), await radio(node)];
  t.after(() => context.close());
  const options = { nodes: [link.url], keep: { [collection]: 'true' }, indexes: { [collection]: [{ sort: 'name' }] }, joinEdits: true };
  async function openTab(version, login) {
    const page = await context.newPage();
    await page.goto(login ? `${node.url}/#token=${login}` : node.url);
    await page.evaluate(async ([version, options]) => void (window.mesh = await (await import(`/${version}.js`)).open(options)), [version, options]);
    const run = (work, input = {}) => page.evaluate(`(${work})({ ...${JSON.stringify(input)}, mesh, docs: mesh.collection('${collection}') })`);
    const synced = () => becomes(() => run(status).then(({ live, waiting, refused }) => [live, waiting, refused]), [true, 0, []]);
    return { run, synced, indexed: (id) => becomes(async () => (await run(indexes))[0], id), close: () => page.close() };
  }
  return { link, openTab };
}

for (const [version, isOpen, collection] of [['0.5', false, 'alone'], ['0.5', true, 'beside'], ['0.6', true, 'recent']]) {
  test(`copy of ${version} with waiting edits and a file opens whole, ${isOpen ? 'beside' : 'without'} its tab`, async (t) => {
    const { link, openTab } = await device(t, collection);
    const old = await openTab(version, token);
    await old.synced();
    link.set('off');
    await old.run(add, { item: 1 });
    await old.run(async ({ docs }) => docs.put('photo', { name: 'a photo', file: await docs.attach(new Blob([`${Math.random()}`])) }));
    if (!isOpen) await old.close();
    const tab = await openTab('new');
    assert.deepEqual([await tab.run(first), (await tab.run(status)).waiting], [[101, 'photo'], 3]);
    await tab.run(add, { item: 2 });
    await (isOpen ? old : tab).run(add, { item: 3 });
    link.set('on');
    await tab.synced();
    assert.deepEqual((await node.get(`${collection}/p0`)).items, [1, 2, 3]);
    assert.equal((await node.call('GET', `/blobs/${(await node.get(`${collection}/photo`)).file.$blob}/status`)).state, 'complete');
  });
}

test('index follows what 0.5 has synced or edited, and leaves with its logout', async (t) => {
  const { link, openTab } = await device(t, 'parts');
  // This tab stays open, and takes over each time that the other one closes.
  const old = await openTab('0.5', token);
  await old.synced();
  let tab = await openTab('new');
  await tab.indexed('p0');
  await tab.close();
  await node.patch('parts/p50', { name: 'bolt' });
  await becomes(() => old.run(first), [100, 'p50']);
  link.set('off');
  tab = await openTab('new');
  assert.deepEqual(await tab.run(first), [100, 'p50']);
  await tab.indexed('p50');
  await tab.close();

  await old.run(({ docs }) => docs.put('new', { name: 'axle' }));
  tab = await openTab('new');
  assert.deepEqual(await tab.run(first), [101, 'new']);
  await tab.close();
  await old.run(({ mesh }) => mesh.logout());
  assert.deepEqual(await old.run(indexes), []);
});

test('edit that 0.5 may have sent joins no other', async (t) => {
  const { link, openTab } = await device(t, 'lost');
  let tab = await openTab('new', token);
  await tab.synced();
  link.set('off');
  await becomes(async () => (await tab.run(status)).node, null);
  for (const item of [1, 2]) await tab.run(add, { item });
  await tab.close();
  const old = await openTab('0.5');
  link.set('losing');
  await until(() => link.state === 'off');
  await old.close();
  assert.deepEqual((await node.get('lost/p0')).items, [1]);
  tab = await openTab('new');
  await tab.run(add, { item: 3 });
  link.set('on');
  await tab.synced();
  assert.deepEqual((await node.get('lost/p0')).items, [1, 2, 3]);
});

test('0.5 sends the effect of packed edits', (t) => rollBack(t, '0.5', 'packed'));
test('0.6 sends the effect of packed edits', (t) => rollBack(t, '0.6', 'repacked'));

async function rollBack(t, version, collection) {
  const { link, openTab } = await device(t, collection);
  const tab = await openTab('new', token);
  await tab.synced();
  link.set('off');
  const fields = Array.from({ length: 140 }, (_, n) => ({ [`f${n}`]: n }));
  await tab.run(({ docs, fields }) => Promise.all(fields.map((field) => docs.update('p0', field))), { fields });
  await tab.close();
  const old = await openTab(version);
  link.set('on');
  await old.synced();
  assert.deepEqual(await node.get(`${collection}/p0`), Object.assign({ name: 'part 0', items: [] }, ...fields));
}

test('documents that 0.5 has stored get their deadlines', async (t) => {
  await node.call('PUT', '/collections/permits', { history: 'latest', ttl: '1h' });
  const { openTab } = await device(t, 'permits');
  const old = await openTab('0.5', token);
  await old.synced();
  await old.close();
  const tab = await openTab('new');
  await tab.synced();
  const { $expiresAt } = await tab.run(({ docs }) => docs.get('p7'));
  assert.ok($expiresAt);
  assert.equal($expiresAt, (await node.call('GET', '/documents/permits/p7')).expires_at);
});
