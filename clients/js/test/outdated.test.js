// A node before 0.7 gets no edits, and the status says why. A real node plays its part, behind a mock that changes its responses.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { Offline } from 'peat-mesh';
import { becomes, phone, shareStorages, startNode, until } from './rig.js';

shareStorages();

const office = await startNode('office');
const depot = await startNode('depot', { peer: office });
const token = await office.token('anna');
after(() => Promise.all([office.stop(), depot.stop()]));
const { fetch } = globalThis;

const start = (t, nodes, options) => phone(t, nodes, { keep: { jobs: 'true' }, token: () => token, isOffline: true, ...options });

/** Makes the node behind a radio repeat no request id, report this version, and reject the edits of today's package. */
function actAs(t, version, link) {
  const { mock } = t.mock.method(globalThis, 'fetch', async (url, request) => {
    if (!url.startsWith(`${link.url}/`)) return fetch(url, request);
    if (url.endsWith('/edits')) return Response.json({ status: 400, error: 'unknown field' }, { status: 400 });
    const response = await fetch(url, { ...request, headers: { ...request.headers, accept: '*/*' } });
    return url.includes('/node') ? Response.json({ ...(await response.json()), version }) : response;
  });
  return () => mock.restore();
}

test('edits and files wait at an outdated node, and arrive after its upgrade', async (t) => {
  const anna = await start(t, [office]);
  const upgrade = actAs(t, '0.6.0', anna.radios[0]);
  const file = await anna.docs.attach(new Blob(['photo']));
  await anna.docs.put('waiting', { file });
  anna.radios[0].set('on');
  const { error } = await anna.has({ errorCode: 'upgrade', node: null, waiting: 2, refused: [], needsLogin: false });
  assert.match(error, /runs version 0\.6\.0; upgrade it to 0\.7 or later/);
  await assert.rejects(anna.docs.history('waiting'), (cause) => cause instanceof Offline && cause.message === error);
  assert.deepEqual([...new Set(anna.radios[0].requests)], ['node']);
  upgrade();
  await anna.has({ live: true, waiting: 0, refused: [], error: null });
  assert.deepEqual(await office.get('jobs/waiting'), { file });
});

test('phone passes over an outdated node, and returns to it after its upgrade', async (t) => {
  const anna = await start(t, [office, depot]);
  const upgrade = actAs(t, '0.2.0', anna.radios[0]);
  await anna.docs.put('passed', { n: 1 });
  for (const link of anna.radios) link.set('on');
  await anna.has({ node: anna.radios[1].url, live: true, waiting: 0, error: null });
  assert.deepEqual(await depot.get('jobs/passed'), { n: 1 });
  upgrade();
  const { now } = Date;
  t.mock.method(Date, 'now', () => now() + 61_000);
  await anna.has({ node: anna.radios[0].url, live: true });
});

test('edit waits if an outdated node takes the place of the connected one', async (t) => {
  const anna = await start(t, [office]);
  await anna.moveTo(0);
  const upgrade = actAs(t, '0.6.0', anna.radios[0]);
  await anna.docs.put('replaced', { n: 1 });
  await anna.has({ errorCode: 'upgrade', waiting: 1, refused: [] });
  upgrade();
  await becomes(() => office.get('jobs/replaced'), { n: 1 });
});

test('version 0.10 is not outdated', async (t) => {
  const anna = await start(t, [office]);
  actAs(t, '0.10.0', anna.radios[0]);
  assert.equal((await anna.moveTo(0)).error, null);
});

test('cached description of an outdated node never passes for the node', async (t) => {
  const info = { ...(await office.call('GET', '/node')), version: '0.6.0' };
  let isCached = (url) => url.includes('/node');
  t.mock.method(globalThis, 'fetch', async (url, request) => (isCached(url) ? Response.json(info) : fetch(url, request)));
  const anna = await start(t, [office], { isOffline: false });
  const codes = new Set();
  anna.mesh.status(({ errorCode }) => errorCode && codes.add(errorCode));
  await until(async () => assert.match((await anna.status()).error, /a cache answers in place of/));
  // The client gets past a cache that heeds the query.
  isCached = (url) => url.endsWith('/node');
  await anna.synced();
  assert.deepEqual([...codes], ['offline']);
});
