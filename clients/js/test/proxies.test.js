// The client behind a reverse proxy that serves the node under a path.

import assert from 'node:assert/strict';
import { createServer, request as forward } from 'node:http';
import { connect } from 'node:net';
import { after, test } from 'node:test';
import { Offline } from 'peat-mesh';
import { listen, phone, shareStorages, startNode, until } from './rig.js';

shareStorages();

const node = await startNode('office', { PEAT_BLOB_MAX_BYTES: '100KB' });
const token = await node.token('anna');
after(node.stop);

/** Returns a phone, and its proxy. If `proxy.intercept` returns something, it has answered. */
async function start(t, proxy = {}, options = {}) {
  const inner = (url) => url.match(/^\/mesh(\/api.*)/)[1];
  const server = createServer((request, response) => {
    if (proxy.intercept?.(request, response)) return;
    const { method, headers, url } = request;
    const far = forward(node.url + inner(url), { method, headers }, (answer) => answer.pipe(response.writeHead(answer.statusCode, answer.headers)));
    request.pipe(far.on('error', () => response.destroy()));
  }).on('upgrade', ({ url, headers }, near) => {
    const far = connect(node.port, '127.0.0.1').on('error', () => {});
    const lines = Object.entries(headers).filter(([name]) => name !== proxy.dropped).map((pair) => `${pair.join(': ')}\r\n`);
    far.write(`GET ${inner(url)} HTTP/1.1\r\n${lines.join('')}\r\n`);
    near.on('error', () => {}).pipe(far).pipe(near);
  });
  const nodes = [`http://127.0.0.1:${await listen(server)}/mesh/`];
  return { proxy, anna: await phone(t, [], { nodes, keep: { jobs: 'true' }, token: () => token, ...options }) };
}

const says = (client, pattern) => until(async () => assert.match((await client.status()).error, pattern));

test('answers of a proxy refuse no edit, and end no login', async (t) => {
  const { proxy, anna } = await start(t);
  await anna.synced();
  for (const status of [400, 200, 401, 403, 404]) {
    proxy.intercept = (_, response) => response.writeHead(status).end(JSON.stringify({ status, error: 'no', path: '/' }));
    await assert.rejects(anna.docs.history('a'), Offline);
    await anna.docs.put('a', { status });
    await says(anna, new RegExp(`another server answered ${status}`));
    await anna.has({ waiting: 1, needsLogin: false, refused: [] });
    proxy.intercept = undefined;
    await anna.synced();
  }
  assert.deepEqual(await node.get('jobs/a'), { status: 404 });
});

test('401 of a gateway asks the app for a new token, and the login and the copy stay', async (t) => {
  await node.put('jobs/kept', { n: 1 });
  let given = token;
  const { proxy, anna } = await start(t, {}, { token: () => given });
  await anna.synced();
  proxy.intercept = ({ headers }, response) => headers.authorization === `Bearer ${token}` && response.writeHead(401).end('Jwt is expired');
  await anna.docs.put('late', { n: 2 });
  await anna.has({ needsLogin: true, user: 'anna', waiting: 1, refused: [] });
  assert.deepEqual(await anna.read('kept'), { n: 1 });
  given = await node.token('anna', 'read=jobs write=jobs');
  await anna.synced();
  assert.deepEqual(await node.get('jobs/late'), { n: 2 });
});

/** Returns a page on the hostname of its node. It has logged out behind a gateway that answers 401 to what `refuses` selects. */
async function loggedOut(t, refuses, options) {
  globalThis.location = { hostname: '127.0.0.1' };
  t.after(() => delete globalThis.location);
  const { proxy, anna } = await start(t, {}, options);
  await anna.mesh.login(token);
  await anna.synced();
  const passed = [];
  proxy.intercept = (request, response) => {
    if (refuses(request)) return response.writeHead(401).end('Jwt is missing');
    if (request.url.endsWith('/login')) passed.push(request.method);
  };
  await anna.mesh.logout();
  return { anna, passed };
}

test('after a logout behind a gateway, the app is asked for a token, which then deletes the cookie', async (t) => {
  let given;
  const { anna, passed } = await loggedOut(t, ({ url, headers }) => !url.endsWith('/node') && !headers.authorization, { token: () => given });
  await anna.has({ needsLogin: true, user: null });
  given = await node.token('ben');
  await anna.has({ live: true, user: 'ben' });
  assert.ok(passed.includes('DELETE'));
});

test('cookie that a gateway has kept from being deleted logs nobody in', async (t) => {
  const { anna, passed } = await loggedOut(t, ({ method }) => method === 'DELETE', { token: undefined });
  await anna.has({ needsLogin: true, user: null });
  assert.deepEqual(passed, []);
  await anna.mesh.login(await node.token('ben'));
  await anna.has({ live: true, user: 'ben' });
});

test('answer or file that is cut off is not taken for whole', async (t) => {
  const writer = (await start(t)).anna;
  const photo = await writer.docs.attach(new Blob(['a whole photo']));
  await writer.docs.put('photo', { photo });
  await writer.synced();
  const { proxy, anna } = await start(t);
  proxy.intercept = ({ url }, response) =>
    /blobs|query/.test(url) && response.setHeader('content-type', `application/${url.includes('blobs') ? 'octet-stream' : 'json'}`).end('{"a');
  await assert.rejects(anna.docs.open(photo), /cut off/);
  await assert.rejects(anna.docs.search({ filter: 'true' }), /cut off/);
  proxy.intercept = undefined;
  assert.equal(await (await anna.docs.open({ $blob: photo.$blob })).text(), 'a whole photo');
});

test('download continues after a reload, although the link broke the first request for its documents', async (t) => {
  const writer = (await start(t)).anna;
  const photo = await writer.docs.attach(new Blob(['first half, second half']));
  await writer.docs.put('halves', { photo });
  await writer.synced();
  const { proxy, anna } = await start(t);
  await anna.synced();
  const [ranges, asked] = [[], []];
  let broken;
  // A failed stream drops what was not read, so the break comes when the client has the half.
  const { read } = ReadableStreamDefaultReader.prototype;
  t.mock.method(ReadableStreamDefaultReader.prototype, 'read', async function () {
    const piece = await read.call(this);
    if (broken && piece.value?.length === 11) setImmediate(() => broken.destroy());
    return piece;
  });
  const answers = [
    (response) => ((broken = response).writeHead(200, { 'content-type': 'application/octet-stream' }).write('first half,'), true),
    (response) => response.writeHead(500).end('{"status":500,"error":"stop"}'),
  ];
  proxy.intercept = ({ url, headers }, response) => {
    if (url.includes('/attachments')) return asked.push(url) === 1 && response.destroy();
    return url.includes('/blobs/') && ranges.push(headers.range) && answers.shift()?.(response);
  };
  await until(() => assert.rejects(anna.docs.open(photo), /stop/));
  await anna.reload();
  await anna.synced();
  assert.equal(await (await anna.docs.open(photo)).text(), 'first half, second half');
  assert.deepEqual(ranges, [undefined, 'bytes=11-', 'bytes=11-']);
});

for (const [reason, refuse] of [[/client_max_body_size/, (response) => response.writeHead(413).end()], [/size limits/, (response) => response.destroy()]]) {
  test(`refused upload names ${reason.source}`, async (t) => {
    const { anna } = await start(t, { intercept: ({ headers }, response) => headers['content-length'] > 10_000 && refuse(response) });
    await anna.docs.attach(new Blob([new Uint8Array(20_000)]));
    assert.match((await anna.synced()).refused[0].reason, reason);
  });
}

for (const [cause, intercept] of Object.entries({
  'a server without the routes for uploads': ({ url }, response) => url.includes('/uploads') && response.writeHead(404).end('{"status":404,"error":"no route"}'),
  'a proxy that forbids PATCH': ({ method }, response) => method === 'PATCH' && response.writeHead(405).end(),
  'a proxy that limits requests to 35 kB': ({ headers }, response) => headers['content-length'] > 35_000 && response.writeHead(413).end(),
})) {
  test(`file passes ${cause}`, async (t) => {
    const { anna } = await start(t, { intercept });
    const photo = await anna.docs.attach(new Blob([cause.padEnd(40_000)]));
    assert.deepEqual((await anna.synced()).refused, []);
    await node.call('DELETE', `/blobs/${photo.$blob}`);
  });
}

test('missing WebSocket is named', async (t) => says((await start(t, { dropped: 'upgrade' })).anna, /answers HTTP, but no WebSocket/));

test('login works after a logout although the proxy forbids DELETE', async (t) => {
  globalThis.location = { hostname: '127.0.0.1' };
  t.after(() => delete globalThis.location);
  const { anna } = await start(t, { intercept: ({ method }, response) => method === 'DELETE' && response.writeHead(405).end() });
  await anna.mesh.logout();
  await anna.mesh.login(token);
  await anna.has({ live: true, user: 'anna' });
});
