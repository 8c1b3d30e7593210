// Service workers and proxies that cache responses in spite of all headers.

import assert from 'node:assert/strict';
import { copyFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { after, describe, test } from 'node:test';
import { Offline } from 'peat-mesh';
import { Api } from '../dist/api.js';
import { infoOf, whoIs } from '../dist/http/identity.js';
import { PACKAGE, becomes, findChromium, folder, listen, phone, radio, startChromium, startNode, until } from './rig.js';

const files = folder();
const node = await startNode('office', { PEAT_HTTP_FILES: files });
const tokens = { anna: await node.token('anna'), ben: await node.token('ben') };
after(node.stop);
const { fetch } = globalThis;

/** Returns the request as a node of 0.6 treats it: that node repeats no request id, and rejects the parameter `_`. */
const asOld = (url, request) => [url.replace(/([?&])_=/, '$1unknown='), { ...request, headers: { ...request.headers, accept: '*/*' } }];

/** Puts a cache between the client and the node, which stores each response to a GET under `keyOf` its URL. */
function useCache(t, { isOld, keyOf = (url) => url, isNetworkFirst = false, cookie }) {
  const stored = new Map();
  t.mock.method(globalThis, 'fetch', async (url, request) => {
    if (cookie && request.credentials !== 'omit') request = { ...request, headers: { ...request.headers, authorization: `Bearer ${cookie()}` } };
    const ask = () => (isOld ? fetch(...asOld(url, request)) : fetch(url, request));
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

for (const isOld of [false, true]) {
  describe(isOld ? 'with a node that repeats no request id' : 'with a node that repeats request ids', () => {
    test('a cache-first proxy changes neither the user nor the answers', async (t) => {
      useCache(t, { isOld });
      const [device, id] = [await annasPhone(t), `first-${isOld}`];
      await device.mesh.login(tokens.ben);
      for (const count of [1, 2]) {
        await device.docs.put(id, { count });
        await device.has({ live: true, waiting: 0, user: 'ben' });
        assert.equal((await device.docs.history(id)).length, count);
      }
      assert.equal(await authorOf(id), 'ben');
    });

    test('a network-first cache that ignores queries does not bring back the last user in a dead zone', async (t) => {
      useCache(t, { isOld, keyOf: withoutQuery, isNetworkFirst: true });
      const [device, id] = [await annasPhone(t), `zone-${isOld}`];
      await device.offline();
      await device.mesh.login(tokens.ben);
      await device.docs.put(id, { note: 'pump replaced' });
      assert.equal((await device.has({ errorCode: 'offline' })).user, null);
      await device.moveTo(0);
      await device.has({ waiting: 0, user: 'ben' });
      assert.equal(await authorOf(id), 'ben');
    });

    test('a cached revocation does not log out the next person', async (t) => {
      const name = `carl-${isOld}`;
      const revoked = await node.token(name);
      await node.call('DELETE', `/tokens/${name}`);
      const device = await annasPhone(t);
      const response = await fetch(`${node.url}/api/v1/login`, { headers: { authorization: `Bearer ${revoked}`, accept: isOld ? '*/*' : '*/*; peat-request=1' } });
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
      useCache(t, { isOld, keyOf: (url) => keyOf(url), cookie: () => cookie });
      assert.equal((await whoIs(api, {})).name, 'anna');
      cookie = tokens.ben;
      assert.equal((await whoIs(api, {})).name, 'ben');
      keyOf = withoutQuery;
      await assert.rejects(whoIs(api, {}), (error) => error instanceof Offline && /a cache answers in place of/.test(error.message));
    });

    test('a cached description of the node is noticed', async (t) => {
      const api = new Api((await radio(node)).url, undefined, t.signal);
      const stored = useCache(t, { isOld });
      await infoOf(api);
      const now = performance.now();
      t.mock.method(performance, 'now', () => now + 5_000);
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

test('an old node is reached through a firewall that rejects empty parameters', async (t) => {
  const server = createServer(({ url }, response) => (url.includes('&') ? response.writeHead(403).end() : response.setHeader('content-type', 'application/json').end('{"n":1}')));
  const api = new Api(`http://127.0.0.1:${await listen(server)}`, undefined, t.signal);
  for (let count = 0; count < 2; count++) assert.deepEqual(await api.json('/rights/jobs'), { n: 1 });
});

const chromium = findChromium();

test('a service worker that ignores queries and Vary neither blocks a login nor piles up responses', { skip: !chromium }, async (t) => {
  writeFileSync(`${files}/index.html`, '<!doctype html><title>app</title>');
  copyFileSync(`${PACKAGE}/dist/peat-mesh.js`, `${files}/client.js`);
  // Stale-while-revalidate. With `?old`, the worker makes the node look like one of 0.6.
  writeFileSync(`${files}/worker.js`, `
    const ask = (request) => location.search ? fetch(request.url.replace(/([?&])_=/, '$1unknown='), { headers: { ...Object.fromEntries(request.headers), accept: '*/*' } }) : fetch(request);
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
  for (const query of ['', '?old']) {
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
