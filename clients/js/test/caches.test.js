// Service workers and proxies that cache responses in spite of all headers.

import assert from 'node:assert/strict';
import { copyFileSync, writeFileSync } from 'node:fs';
import { after, describe, test } from 'node:test';
import { Offline } from 'peat-mesh';
import { Api } from '../dist/api.js';
import { infoOf, whoIs } from '../dist/http/identity.js';
import { PACKAGE, becomes, findChromium, folder, phone, radio, startChromium, startNode, until } from './rig.js';

const files = folder();
const node = await startNode('office', { PEAT_HTTP_FILES: files });
const tokens = { anna: await node.token('anna'), ben: await node.token('ben') };
after(node.stop);
const { fetch } = globalThis;

/** Fetches through a proxy that rewrites `Content-Type`, and so removes the id of the request. */
async function fetchRewritten(url, request) {
  const response = await fetch(url, request);
  const headers = new Headers(response.headers);
  if (headers.get('content-type')?.includes('json')) headers.set('content-type', 'application/json; charset=utf-8');
  return new Response(response.body, { status: response.status, headers });
}

/** Puts a cache between the client and the node, which stores each response to a GET under `keyOf` its URL. */
function useCache(t, { isRewritten, keyOf = (url) => url, isNetworkFirst = false, cookie }) {
  const stored = new Map();
  t.mock.method(globalThis, 'fetch', async (url, request) => {
    if (cookie && request.credentials !== 'omit') request = { ...request, headers: { ...request.headers, authorization: `Bearer ${cookie()}` } };
    const ask = () => (isRewritten ? fetchRewritten(url, request) : fetch(url, request));
    // The test's own requests go directly to the node.
    if (request.method !== 'GET' || url.startsWith(node.url)) return ask();
    const key = keyOf(url);
    if (isNetworkFirst || !stored.has(key)) {
      try {
        const response = await ask();
        stored.set(key, [await response.arrayBuffer(), { status: response.status, headers: response.headers }]);
      } catch (error) {
        if (!stored.has(key)) throw error;
      }
    }
    return new Response(...stored.get(key));
  });
  return stored;
}

const withoutQuery = (url) => url.split('?')[0];
const authorOf = async (id) => (await node.call('GET', `/documents/jobs/${id}/history`)).changes[0].by;

async function annasPhone(t) {
  const device = await phone(t, [node], { keep: { jobs: 'true' } });
  await device.mesh.login(tokens.anna);
  await device.has({ live: true, user: 'anna' });
  return device;
}

for (const isRewritten of [false, true]) {
  describe(isRewritten ? 'behind a proxy that rewrites Content-Type' : 'with request ids', () => {
    test('a cache-first proxy changes neither the user nor the answers', async (t) => {
      useCache(t, { isRewritten });
      const [device, id] = [await annasPhone(t), `first-${isRewritten}`];
      await device.mesh.login(tokens.ben);
      for (const count of [1, 2]) {
        await device.docs.put(id, { count });
        await device.has({ live: true, waiting: 0, user: 'ben' });
        assert.equal((await device.docs.history(id)).length, count);
      }
      assert.equal(await authorOf(id), 'ben');
    });

    test('a network-first cache that ignores queries does not bring back the last user in a dead zone', async (t) => {
      useCache(t, { isRewritten, keyOf: withoutQuery, isNetworkFirst: true });
      const [device, id] = [await annasPhone(t), `zone-${isRewritten}`];
      await device.offline();
      await device.mesh.login(tokens.ben);
      await device.docs.put(id, { note: 'pump replaced' });
      assert.equal((await device.has({ errorCode: 'offline' })).user, null);
      await device.moveTo(0);
      await device.has({ waiting: 0, user: 'ben' });
      assert.equal(await authorOf(id), 'ben');
    });

    test('a cached revocation does not log out the next person', async (t) => {
      const name = `carl-${isRewritten}`;
      const revoked = await node.token(name);
      await node.call('DELETE', `/tokens/${name}`);
      const device = await annasPhone(t);
      const response = await fetch(`${node.url}/api/v1/login`, { headers: { authorization: `Bearer ${revoked}`, accept: isRewritten ? '*/*' : '*/*; peat-request=1' } });
      const cached = [await response.text(), { status: response.status, headers: response.headers }];
      assert.match(cached[0], /"revoked":true/);
      t.mock.method(globalThis, 'fetch', (url, request) => (url.includes('/login') ? new Response(...cached) : fetch(url, request)));
      await device.reload();
      await until(async () => !!(await device.status()).error);
      assert.equal((await device.status()).user, 'anna');
    });

    test('the holder of a cookie is never taken from a cache', async (t) => {
      const api = new Api((await radio(node)).url, undefined, t.signal);
      let [cookie, keyOf] = [tokens.anna, (url) => url];
      useCache(t, { isRewritten, keyOf: (url) => keyOf(url), cookie: () => cookie });
      assert.equal((await whoIs(api)).name, 'anna');
      cookie = tokens.ben;
      assert.equal((await whoIs(api)).name, 'ben');
      keyOf = withoutQuery;
      await assert.rejects(whoIs(api), (error) => error instanceof Offline && /a cache answers in place of/.test(error.message));
    });

    test('a cached description of the node is noticed', async (t) => {
      const api = new Api((await radio(node)).url, undefined, t.signal);
      const stored = useCache(t, { isRewritten });
      await infoOf(api);
      await infoOf(api);
      assert.match([...stored.keys()].at(-1), /\/node\?_=\d+$/);
    });
  });
}

test('requests use their plain URLs unless a cache has answered', async (t) => {
  const stored = useCache(t, { isNetworkFirst: true });
  const device = await annasPhone(t);
  await device.reload();
  await device.synced();
  assert.deepEqual([...stored.keys()].filter((url) => url.includes('?')), []);
});

test('files and errors pass a proxy that rewrites Content-Type', async (t) => {
  t.mock.method(globalThis, 'fetch', fetchRewritten);
  const device = await annasPhone(t);
  const file = await device.docs.attach(new Blob([new Uint8Array(100_000)]));
  await device.docs.put('photo', { file });
  await device.has({ live: true, waiting: 0, refused: [], error: null });
  assert.equal((await node.call('GET', `/blobs/${file.$blob}/status`)).state, 'complete');
  await assert.rejects(device.docs.history('missing'), { status: 404 });
  await assert.rejects(whoIs(new Api(device.radios[0].url, 'wrong', t.signal)), { status: 401 });
});

test('a response without an id that a cache keeps for one route is never used', async (t) => {
  const api = new Api((await radio(node)).url, tokens.anna, t.signal);
  t.mock.method(globalThis, 'fetch', (url, request) => (url.includes('/history') ? Response.json({ changes: [] }) : fetch(url, request)));
  await assert.rejects(api.json('/documents/jobs/a/history'), /a cache answers in place of/);
});

const chromium = findChromium();

test('a service worker that ignores queries and Vary neither blocks a login nor piles up responses', { skip: !chromium }, async (t) => {
  writeFileSync(`${files}/index.html`, '<!doctype html><title>app</title>');
  copyFileSync(`${PACKAGE}/dist/peat-mesh.js`, `${files}/client.js`);
  // Stale-while-revalidate. With `?rewriting`, the worker removes the id of each request.
  writeFileSync(`${files}/worker.js`, `
    const ask = (request) => location.search ? fetch(request.url, { headers: { ...Object.fromEntries(request.headers), accept: '*/*' } }) : fetch(request);
    async function answer({ request }) {
      const cache = await caches.open('app');
      const stale = await cache.match(request, { ignoreSearch: true, ignoreVary: true });
      const fresh = ask(request).then(async (response) => (await cache.put(request, response.clone()), response));
      return stale ?? fresh;
    }
    onactivate = (event) => event.waitUntil(clients.claim());
    addEventListener('fetch', (event) => event.request.method === 'GET' && event.respondWith(answer(event)));`);
  const browser = await startChromium(chromium);
  t.after(() => browser.close());
  for (const query of ['', '?rewriting']) {
    const [page, id] = [await browser.newPage(), `worker${query.length}`];
    await page.goto(node.url);
    await page.evaluate(async (url) => {
      const { navigator, location } = globalThis;
      await new Promise((done) => ((navigator.serviceWorker.oncontrollerchange = done), navigator.serviceWorker.register(url)));
      globalThis.mesh = await (await import('/client.js')).open({ nodes: [location.origin], keep: { jobs: 'true' } });
      globalThis.mesh.status((status) => (globalThis.now = status));
    }, `/worker.js${query}`);
    for (const [count, name] of ['anna', 'ben', 'anna'].entries()) {
      await page.evaluate((given) => globalThis.mesh.login(given.token).then(() => globalThis.mesh.collection('jobs').put(given.id, { [given.count]: 1 })), { token: tokens[name], id, count });
      await becomes(async () => (await node.get(`jobs/${id}`))?.[count], 1);
      assert.equal(await authorOf(id), name);
      await becomes(() => page.evaluate((id) => globalThis.mesh.collection('jobs').history(id).then(({ length }) => length), id), count + 1);
    }
    const urls = await page.evaluate(async () => (await (await globalThis.caches.open('app')).keys()).map(({ url }) => url));
    assert.ok(urls.filter((url) => url.includes('/history')).length <= 2, `${urls}`);
  }
});
