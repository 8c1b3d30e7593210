// The client in Chromium: IndexedDB, tabs, and random outages.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { after, test } from 'node:test';
import { blake3 } from '@noble/hashes/blake3.js';
import { chaos, status } from './chaos.js';
import { PACKAGE, becomes, findChromium, listen, radio, startChromium, startNode, until } from './rig.js';

const browser = await startChromium(findChromium() || process.exit());
const site = createServer(({ url }, response) => {
  const isScript = url.endsWith('.js');
  response.setHeader('content-type', isScript ? 'text/javascript' : 'text/html');
  response.end(isScript ? readFileSync(`${PACKAGE}/dist/peat-mesh.js`) : '<!doctype html>');
});
const origin = `http://127.0.0.1:${await listen(site)}`;
const office = await startNode('office', { PEAT_HTTP_ORIGINS: origin });
const vehicle = await startNode('vehicle', { PEAT_HTTP_ORIGINS: origin, peer: office });
after(() => Promise.all([browser.close(), office.stop(), vehicle.stop()]));

async function device(t) {
  const [context, errors] = [await browser.newContext(), []];
  context.on('weberror', (thrown) => errors.push(thrown.error()));
  t.after(() => context.close().then(() => assert.deepEqual(errors, [])));
  return context;
}

async function openTab(context, options, token) {
  const page = await context.newPage();
  const open = () => page.evaluate(async (options) => void (window.mesh = await (await import('/client.js')).open(options)), options);
  await page.goto(token ? `${origin}/#token=${token}` : origin).then(open);
  return { page, run: (work, input = {}) => page.evaluate(`(${work})({ ...${JSON.stringify(input)}, mesh })`), reload: () => page.reload().then(open) };
}

async function count({ mesh }) {
  for (let step = 0; step < 10; step++) await mesh.collection('tabs').update('a', ({ n }) => ({ n: { $counter: n.$counter + 1 } }));
}

for (const hasLocks of [true, false]) {
  test(hasLocks ? 'one tab syncs for all, and another takes over' : 'tabs without locks repeat no edit', async (t) => {
    await office.put('tabs/a', { n: { $counter: 0 } });
    const [context, link] = [await device(t), await radio(office)];
    if (!hasLocks) await context.addInitScript(() => delete Navigator.prototype.locks);
    const options = { nodes: [link.url], keep: { tabs: 'true', others: 'true' } };
    const [first, second] = [await openTab(context, options, await office.token('anna')), await openTab(context, options)];
    assert.equal(first.page.url(), `${origin}/`);
    for (const tab of [first, second]) await until(async () => (await tab.run(status)).live);
    await first.run(({ mesh }) => void mesh.collection('tabs').watch({}, ({ documents }) => (window.shown = documents[0].n.$counter)));
    await Promise.all([first.run(count), second.run(count)]);
    await becomes(() => first.run(() => window.shown), 20);
    await becomes(() => office.get('tabs/a'), { n: { $counter: 20 } });
    await becomes(() => link.openSockets, hasLocks ? 1 : 2);
    assert.equal((await first.run(({ mesh }) => mesh.collection('tabs').search({ filter: 'true' }))).documents.length, 1);
    await assert.rejects(first.run(({ mesh }) => mesh.collection('tabs').update('missing', () => ({}))), /not on this device/);

    await second.page.close();
    await first.run(count);
    await becomes(async () => (await first.run(status)).waiting, 0);
    assert.deepEqual(await office.get('tabs/a'), { n: { $counter: 30 } });

    if (hasLocks) await openTab(context, options);
    await first.run(({ mesh }) => mesh.close({ forget: true }));
    await becomes(() => link.openSockets, 0);
    assert.deepEqual(await first.run(() => indexedDB.databases()), []);
  });
}

test('bundle computes the hashes of the whole library', async (t) => {
  const tab = await openTab(await device(t), { nodes: [office.url], keep: {} });
  for (const length of [0, 1, 64, 65, 1024, 1025, 2048, 3073, 1 << 20, (2 << 20) + 1]) {
    const file = await tab.run(({ mesh, length }) => mesh.collection('files').attach(new Blob([new Uint8Array(length).map((_, at) => at % 251)])), { length });
    assert.equal(file.$blob, Buffer.from(blake3(new Uint8Array(length).map((_, at) => at % 251))).toString('hex'));
  }
});

test('two phones and two nodes lose nothing in random outages', (t) =>
  chaos([vehicle, office], { isPatient: true, isInBrowser: true }, async (options, token) => openTab(await device(t), options, token)));
