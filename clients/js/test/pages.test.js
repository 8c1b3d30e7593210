// The client in Chromium: cleared site data, a full quota, tabs of two versions of an app, React, and shifts.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { after, test } from 'node:test';
import { buildSync } from 'esbuild';
import { Api } from '../dist/api.js';
import { status } from './chaos.js';
import { PACKAGE, becomes, findChromium, folder, listen, radio, startNode, until } from './rig.js';
import { shifts } from './shifts.js';

const executablePath = findChromium() || process.exit();
const { chromium } = await import('playwright-core');
const APP = `
  import { useState } from 'react';
  import { createRoot } from 'react-dom/client';
  import { useDocument, useList, useStatus } from 'peat-mesh/react';
  function App() {
    const [state, setState] = useState('open');
    const list = useList(mesh.collection('hooks'), { where: (job) => job.state === state, sort: 'n' }, [state]);
    const job = useDocument(mesh.collection('hooks'), 'a');
    const text = [useStatus(mesh)?.user, job === null ? 'none' : job?.state, list?.documents.map(({ $id }) => $id).join('')];
    return <button onClick={() => setState('done')}>{text.join(' ')}</button>;
  }
  function Form() {
    const forms = mesh.collection('forms');
    const [limit, setLimit] = useState(1);
    const form = useDocument(forms, 'a');
    (globalThis.rows ??= []).push(useList(forms, { limit })?.documents.length);
    return form && <>
      <input id="text" value={form.text} onChange={({ target }) => forms.update('a', { text: target.value })} />
      <input id="item" value={form.items[0]} onChange={({ target }) => forms.update('a', ({ items }) => ({ items: items.with(0, target.value) }))} />
      <a onClick={() => setLimit(2)}>more</a>
    </>;
  }
  function Search() {
    const [{ name = 'found', least = 0, order, id }, setProps] = useState({});
    const query = { where: ({ n }) => n >= least, order };
    const idsOf = (page) => page?.documents.map(({ $id }) => $id).join('');
    const collection = mesh.collection(name);
    const one = useDocument(collection, id);
    globalThis.setProps = setProps;
    (globalThis.renders ??= []).push([idsOf(useList(collection, query, [least])), idsOf(useList(collection, query, [least], { keepPrevious: true })), one && one.n]);
  }
  createRoot(document.body.appendChild(document.createElement('div'))).render(<><App /><Form /><Search /></>);`;
const scripts = {
  '/client.js': readFileSync(`${PACKAGE}/dist/peat-mesh.js`),
  '/app.js': buildSync({ stdin: { contents: APP, loader: 'jsx', resolveDir: PACKAGE }, jsx: 'automatic', bundle: true, write: false }).outputFiles[0].text,
};
const site = createServer(({ url }, response) => response.setHeader('content-type', scripts[url] ? 'text/javascript' : 'text/html').end(scripts[url] ?? '<!doctype html>'));
const origin = `http://127.0.0.1:${await listen(site)}`;
const office = await startNode('office', { PEAT_HTTP_ORIGINS: origin });
const vehicle = await startNode('vehicle', { PEAT_HTTP_ORIGINS: origin, peer: office });
const token = await office.token('anna');
after(() => Promise.all([office.stop(), vehicle.stop()]));

/** Starts a browser with a profile on disk, which has a quota as on a phone. */
async function device(t) {
  const args = ['--disable-gpu', '--no-proxy-server', '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1'];
  const [context, errors] = [await chromium.launchPersistentContext(folder(), { executablePath, args }), []];
  context.on('weberror', (thrown) => errors.push(thrown.error()));
  t.after(() => context.close().then(() => assert.deepEqual(errors, [])));
  return context;
}

async function openTab(context, options, link) {
  const page = await context.newPage();
  const open = () => page.evaluate(async (options) => void (globalThis.mesh = await (await import('/client.js')).open(options)), { nodes: [office.url], ...options });
  await page.goto(link ? `${origin}/#token=${link}` : origin).then(open);
  const run = (work, input = {}) => page.evaluate(`(${work})({ ...${JSON.stringify(input)}, mesh })`);
  const has = (wanted) => until(async () => {
    const now = await run(status);
    assert.deepEqual(now, { ...now, ...wanted });
  });
  return { page, run, has, reload: () => page.reload().then(open) };
}

/** Returns a function that reads the size of a live list. */
async function watching(tab, collection) {
  await tab.run(({ mesh, collection }) => void mesh.collection(collection).watch({}, ({ total }) => (globalThis.total = total)), { collection });
  return () => tab.run(() => globalThis.total);
}

test('copy is complete again after the browser has cleared it', async (t) => {
  for (const id of 'abc') await office.put(`cleared/${id}`, {});
  const context = await device(t);
  const tab = await openTab(context, { keep: { cleared: 'true' } }, token);
  const total = await watching(tab, 'cleared');
  await becomes(total, 3);
  await (await context.newCDPSession(tab.page)).send('Storage.clearDataForOrigin', { origin, storageTypes: 'indexeddb' });
  await office.patch('cleared/a', { n: 1 });
  await tab.has({ needsLogin: true });
  await becomes(total, 0);
  await tab.run(({ mesh, token }) => mesh.login(token), { token });
  await becomes(total, 3);
});

test('read that the browser aborts is rejected, and nothing else is thrown', async (t) => {
  await office.put('aborted/a', { n: 1 });
  const tab = await openTab(await device(t), { keep: { aborted: 'true' } }, token);
  await becomes(await watching(tab, 'aborted'), 1);
  const failure = await tab.run(({ mesh }) => {
    // As when the browser clears the site's data: the request fails, and its transaction has ended without an error.
    const { get } = IDBObjectStore.prototype;
    IDBObjectStore.prototype.get = function (key) {
      const request = get.call(this, key);
      if (key.endsWith('aborted/a')) queueMicrotask(() => this.transaction.abort());
      return request;
    };
    return mesh.collection('aborted').get('a').catch(({ name }) => name).finally(() => (IDBObjectStore.prototype.get = get));
  });
  assert.equal(failure, 'AbortError');
  assert.equal(await tab.run(async ({ mesh }) => (await mesh.collection('aborted').get('a')).n), 1);
});

test('opened photos make room for a new one', async (t) => {
  const photos = [];
  for (let at = 0; at < 12; at++) {
    const request = { method: 'POST', headers: { authorization: `Bearer ${token}` }, body: randomBytes(1e6) };
    photos.push({ $blob: (await (await fetch(`${office.url}/api/v1/blobs`, request)).json()).hash, size: 1e6 });
  }
  await office.put('quota/a', { photos });
  const context = await device(t);
  await (await context.newCDPSession(await context.newPage())).send('Storage.overrideQuotaForOrigin', { origin, quotaSize: 8e6 });
  const tab = await openTab(context, { keep: { quota: 'true' } }, token);
  await tab.has({ live: true });
  const photo = await tab.run(async ({ mesh, photos }) => {
    const jobs = mesh.collection('quota');
    for (const old of photos) await jobs.open(old);
    const photo = await jobs.attach(new Blob(Array.from({ length: 60 }, () => crypto.getRandomValues(new Uint8Array(50_000)))));
    return jobs.update('a', { photo }).then(() => photo);
  }, { photos });
  await becomes(async () => (await office.get('quota/a')).photo, photo);
  assert.equal((await office.call('GET', `/blobs/${photo.$blob}/status`)).state, 'complete');
});

test('tabs of two versions keep all their collections, and a logout empties all tabs', async (t) => {
  await office.put('parts/a', { used: ['seal'] });
  const [context, link] = [await device(t), await radio(office)];
  const upgraded = await openTab(context, { nodes: [link.url], keep: { jobs: 'true', parts: 'true' } }, token);
  await upgraded.has({ live: true });
  const old = await openTab(context, { nodes: [link.url], keep: { jobs: 'true' } });
  const total = await watching(old, 'parts');
  await office.put('parts/b', {});
  await becomes(total, 2);
  link.set('off');
  await upgraded.run(({ mesh }) => mesh.logout());
  await becomes(total, 0);
  await old.has({ user: null, node: null });
});

test('hooks of React follow a list, a document and the status', async (t) => {
  for (const [id, n] of Object.entries({ a: 2, b: 1 })) await office.put(`hooks/${id}`, { n, state: 'open' });
  const tab = await openTab(await device(t), { keep: { hooks: 'true' } }, token);
  await tab.page.addScriptTag({ url: '/app.js' });
  const shows = (text) => becomes(() => tab.page.textContent('button'), text);
  await shows('anna open ba');
  await office.patch('hooks/a', { state: 'done' });
  await shows('anna done b');
  await tab.page.click('button');
  await shows('anna done a');
  await tab.run(({ mesh }) => mesh.logout());
  await shows(' none ');
});

test('bound input keeps its text and its caret, and a list its rows', async (t) => {
  for (const id of 'ab') await office.put(`forms/${id}`, { text: '()', items: ['()'] });
  const { page, has } = await openTab(await device(t), { keep: { forms: 'true' } }, token);
  await has({ live: true });
  await page.addScriptTag({ url: '/app.js' });
  for (const input of ['#text', '#item']) {
    for (const key of ['End', 'ArrowLeft']) await page.press(input, key);
    await page.keyboard.type('valve replaced');
    assert.equal(await page.inputValue(input), '(valve replaced)');
  }
  await becomes(() => office.get('forms/a'), { text: '(valve replaced)', items: ['(valve replaced)'] });
  await page.evaluate(() => (globalThis.rows = []));
  await page.click('a');
  await becomes(() => page.evaluate(() => [...new Set(globalThis.rows)]), [1, 2]);
});

test('hooks follow a changed query or id, and keepPrevious keeps the rows of the same collection', async (t) => {
  for (const [id, n] of Object.entries({ a: 1, b: 2, c: 3 })) await office.put(`found/${id}`, { n });
  const { page, has } = await openTab(await device(t), { keep: { found: 'true' } }, token);
  await has({ live: true });
  await page.addScriptTag({ url: '/app.js' });
  const renders = (first, last) => becomes(() => page.evaluate(() => [globalThis.renders[0], globalThis.renders.at(-1)]), [first, last]);
  const change = (props) => page.evaluate((props) => ((globalThis.renders = []), globalThis.setProps(props)), props);
  await renders([undefined, undefined, null], ['abc', 'abc', null]);
  await change({ least: 2, id: 'a' });
  await renders([undefined, 'abc', undefined], ['bc', 'bc', 1]);
  await change({ least: 2, order: '-doc.n' });
  await renders([undefined, 'bc', null], ['cb', 'cb', null]);
  await change({ name: 'other' });
  await renders([undefined, undefined, null], ['', '', null]);
});

test('error names the origin of the page only if the node may lack it', async (t) => {
  const strict = await startNode('strict');
  t.after(strict.stop);
  const [context, silent] = [await device(t), await radio(office)];
  silent.set('silent');
  await context.route(`${origin}/api/**`, (route) => route.abort());
  const hint = (page) => `; if the node is running, check that its PEAT_HTTP_ORIGINS has ${page}`;
  for (const [url, remedy] of [[strict.url, hint(origin)], [silent.url, ''], [origin, '']]) {
    const tab = await openTab(context, { name: url, nodes: [url], keep: {} });
    await tab.has({ errorCode: 'offline', error: `cannot reach ${url}${remedy}` });
  }

  // Chromium cannot load a page with the scheme of an installed app.
  globalThis.location = new URL('capacitor://localhost/');
  t.after(() => delete globalThis.location);
  silent.set('off');
  await assert.rejects(new Api(silent.url, undefined, t.signal).json('/node'), { message: `cannot reach ${silent.url}${hint('capacitor://localhost')}` });
});

test('people who share phones at nodes that are apart lose no edit, and see no job of others', (t) =>
  shifts([vehicle, office], async (options) => openTab(await device(t), options)));
