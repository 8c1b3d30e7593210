// The Vite plugin, with Vite's command line and real development nodes.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, readFileSync, readdirSync, symlinkSync } from 'node:fs';
import { request } from 'node:http';
import { connect } from 'node:http2';
import { createServer as createTcpServer } from 'node:net';
import { text } from 'node:stream/consumers';
import { test } from 'node:test';
import { open } from 'peat-mesh';
import { createServer } from 'vite';
import { WebSocket } from 'ws';
import { linkLines } from '../dist/vite/links.js';
import { WAIT_MS_MAX, becomes, findChromium, folder, installed, reservePort, startChromium, until } from './rig.js';
import { configFile, createApp, linksIn, printed, run, serve, tokenOf, usersFile } from './vite-rig.js';

const SHIP = '/api/v1/documents/ships/ada';
const FRESH = ['--', '--fresh'];

/** Unlike `fetch`, sends the path and `Host` exactly as given. */
async function send({ url }, path, { body, ...options } = {}) {
  const [response] = await once(request(url, { path, agent: false, ...options }).end(body), 'response');
  return { status: response.statusCode, headers: response.headers, text: await text(response) };
}

/** Sends a request as the page of the first link would. */
function sendAsUser(vite, method, headers = {}) {
  const [link] = vite.links;
  const usual = { host: link.host, origin: link.origin, authorization: `Bearer ${tokenOf(link)}`, 'content-type': 'application/json' };
  return send(vite, SHIP, { method, headers: { ...usual, ...headers }, body: method === 'PUT' ? '{"knots":12}' : undefined });
}

const copyName = async (vite) => /"PEAT_MESH_COPY": "(.*?)"/.exec((await send(vite, '/main.js')).text)[1];

function isRunning(pid) {
  try {
    return process.kill(pid, 0);
  } catch {
    return false;
  }
}

test('dev server prints a link for each user after its own URLs, and again when the users change', async (t) => {
  const app = createApp({ 'vite.config.js': configFile("base: '/fleet/'") });
  const vite = await serve(t, app);
  const [anna, ben, admin] = vite.links;
  assert.match(vite.output(), /Local:.*anna \(crew\): http/s);
  assert.deepEqual([anna, ben].map(({ origin, pathname }) => origin + pathname), ['anna', 'ben'].map((name) => `http://${name}.localhost:${anna.port}/fleet/`));
  assert.equal((await fetch(admin)).status, 200);
  assert.equal((await sendAsUser(vite, 'PUT')).status, 201);

  app.write('test-users.yaml', usersFile('anna', 'cleo'));
  await vite.prints(/http:\/\/cleo\.localhost/);
});

test('names that are no DNS labels get distinct labels, and a phone gets the network address', () => {
  const hostsOf = (names, urls = { local: ['https://localhost:5173/'], network: [] }) => {
    const report = { id: 'abcdef012345', console: 'none', users: names.map((name) => ({ name, roles: [], token: 't' })) };
    return linksIn(linkLines(report, urls, false).join('\n')).map(({ origin }) => origin);
  };
  const names = ['anna', 'Anna', 'anna b', 'anna-b', 'anna.b', 'anna@example.org', 'Åsa', '安娜', '安', '-', 'xn--a', 'a'.repeat(99), 'a'.repeat(100)];
  names.push(/\/\/(.*)\.localhost/.exec(hostsOf(['Anna'])[0])[1]);
  const origins = hostsOf(names);
  assert.equal(new Set(origins).size, names.length);
  for (const origin of origins) assert.match(origin, /^https:\/\/[a-z0-9]([a-z0-9-]{0,54}[a-z0-9])?\.localhost:5173$/);
  assert.deepEqual(hostsOf(names.toReversed()), origins.toReversed());

  const network = ['http://192.0.2.7:5173/'];
  assert.deepEqual(hostsOf(['anna'], { local: ['http://localhost:5173/'], network }), ['http://anna.localhost:5173', 'http://192.0.2.7:5173']);
  assert.deepEqual(hostsOf(['anna'], { local: [], network }), ['http://192.0.2.7:5173']);
});

test('proxy passes sync, events, files and the console, but not the files of the app', async (t) => {
  const vite = await serve(t, createApp({ 'api.js': 'export const own = 1;' }));
  const phones = [];
  for (const link of vite.links.slice(0, 2)) {
    phones.push(await open({ nodes: [vite.url], token: () => tokenOf(link), keep: { ships: 'true' }, name: folder() }));
  }
  try {
    const [anna, ben] = phones.map((mesh) => mesh.collection('ships'));
    const bytes = randomBytes(3_000_000);
    await anna.put('ada', { photo: await anna.attach(new Blob([bytes])) });
    const photo = await until(async () => (await ben.get('ada')).photo);
    assert.ok(bytes.equals(Buffer.from(await (await ben.open(photo)).arrayBuffer())));
  } finally {
    await Promise.all(phones.map((mesh) => mesh.close()));
  }

  const events = await fetch(`${vite.url}/api/v1/events?collection=ships`, { headers: { authorization: `Bearer ${tokenOf(vite.links[0])}` } });
  assert.match(events.headers.get('content-type'), /^text\/event-stream/);
  await sendAsUser(vite, 'PUT');
  for await (const chunk of events.body.pipeThrough(new TextDecoderStream())) if (chunk.includes('knots')) break;

  assert.match((await send(vite, '/console/')).text, /console\/app\.js/);
  assert.match((await send(vite, '/api.js')).text, /own = 1/);
});

test('pages of other origins can neither write, read nor open a WebSocket through the proxy', async (t) => {
  const vite = await serve(t, createApp());
  const [anna, ben] = vite.links;
  const upgrade = (origin) =>
    new Promise((settle) => {
      const headers = { host: anna.host, origin, authorization: `Bearer ${tokenOf(anna)}` };
      const socket = new WebSocket(`${vite.url}/api/v1/ws`, { headers });
      socket.on('open', () => (socket.close(), settle(101))).on('unexpected-response', (_, response) => settle(response.resume().statusCode));
    });
  assert.equal(await upgrade(anna.origin), 101);
  for (const origin of ['https://stranger.example', 'http://localhost:3000', ben.origin]) {
    assert.equal((await sendAsUser(vite, 'PUT', { origin })).status, 403);
    assert.equal((await sendAsUser(vite, 'GET', { origin })).headers['access-control-allow-origin'], undefined);
    assert.equal(await upgrade(origin), 403);
  }
  assert.equal((await sendAsUser(vite, 'PUT', { host: 'stranger.example', origin: 'http://stranger.example' })).status, 403);
});

test('with HTTPS, links use it and the node accepts a page that speaks HTTP/2', { skip: !installed('openssl') }, async (t) => {
  const app = createApp({ 'vite.config.js': configFile("server: { https: { key: 'site.key', cert: 'site.crt' } }") });
  const words = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=anna.localhost -keyout site.key -out site.crt';
  execFileSync('openssl', words.split(' '), { cwd: app.root, stdio: 'pipe' });
  const [anna] = (await serve(t, app)).links;
  assert.equal(anna.origin, `https://anna.localhost:${anna.port}`);
  const session = connect(`https://127.0.0.1:${anna.port}`, { servername: anna.hostname, ca: readFileSync(`${app.root}/site.crt`) });
  const headers = { origin: anna.origin, authorization: `Bearer ${tokenOf(anna)}`, 'content-type': 'application/json' };
  const [response] = await once(session.request({ ':method': 'PUT', ':path': SHIP, ':authority': anna.host, ...headers }).end('{}'), 'response');
  session.destroy();
  assert.equal(response[':status'], 201);
});

for (const fs of ['{}', "{ deny: ['*.txt'] }", '{ strict: false }']) {
  test(`with server.fs ${fs}, no URL reaches the folder of the node`, async (t) => {
    const app = createApp({ 'vite.config.js': configFile(`server: { fs: ${fs} }`), '.env': 'hidden', 'notes.txt': 'hidden' });
    const vite = await serve(t, app);
    for (const name of ['probe', 'probe.js', 'probe.html', 'probe.svg']) app.write(`.peat-mesh/${name}`, '"hidden"');
    symlinkSync('.peat-mesh/probe.js', `${app.root}/linked.js`);
    const root = encodeURI(app.root);
    const folders = ['', '/', '/x/..', `/@fs${root}`, `/@fs/${root}`, `/@id/${root}`, root].map((prefix) => `${prefix}/.peat-mesh/`);
    folders.push('/%2epeat-mesh/', '/.peat%2Dmesh%2f', '/%252epeat-mesh/', '/.PEAT-MESH/', '/.peat-mesh\\', '/x?/../.peat-mesh/', '/api/../.peat-mesh/');
    const files = ['probe', 'probe?raw', 'probe?import&raw', 'probe?import&inline', 'probe.js', 'probe.js?import', 'probe.html', 'probe.svg?import'];
    const paths = [...folders.flatMap((prefix) => files.map((file) => prefix + file)), '/linked.js?raw'];
    if (fs === '{}') paths.push('/.env', '/.env?raw');
    if (fs.includes('deny')) paths.push('/notes.txt');
    for (const path of paths) assert.doesNotMatch((await send(vite, path)).text, /hidden|ImhpZGRlbi/, path);
  });
}

test('watcher skips the folder of the node, and closing the server ends the node', async (t) => {
  const app = createApp();
  // The folder must exist before the watcher reads the root.
  await (await serve(t, app)).stop();
  const server = await createServer({ root: app.root, logLevel: 'silent' });
  t.after(() => server.close());
  await until(() => server.watcher.getWatched()[app.root].includes('main.js'));
  assert.doesNotMatch(JSON.stringify(server.watcher.getWatched()), /\.peat-mesh/);
  await server.close();
  assert.deepEqual(app.starts().map(isRunning), [false, false]);
});

test('port of the first start is kept, and Vite fails instead of moving', async (t) => {
  const app = createApp({ 'vite.config.js': configFile("server: { host: '127.0.0.1' }") });
  // This stands for the free port that Vite finds. Its default port could belong to another test.
  const port = await reservePort();
  const first = await createServer({ root: app.root, logLevel: 'silent' });
  t.after(() => first.close());
  await (await first.listen(port)).close();

  const second = await printed(run(t, app, []));
  assert.equal(second.links[0].port, `${port}`);
  await second.stop();
  const elsewhere = await serve(t, app);
  assert.notEqual(elsewhere.links[0].port, `${port}`);
  await elsewhere.stop();
  const third = await printed(run(t, app, []));
  assert.deepEqual(third.links.map(String), second.links.map(String));
  await third.stop();

  const other = createTcpServer().listen(port, '127.0.0.1');
  t.after(() => other.close());
  await once(other, 'listening');
  const blocked = run(t, app, FRESH);
  assert.equal(await blocked.ended, 1);
  assert.match(blocked.output(), new RegExp(`port ${port} is in use.*delete .*app-port`));
  assert.equal(await run(t, app, ['--port', `${port}`]).ended, 1);
});

test('--fresh applies once, and restarts of Vite keep the node even if the config is broken', async (t) => {
  // The test asks for each restart, because Vite's watcher can drop a change that closely follows another.
  const restarter = "{ name: 'restarter', configureServer(server) { server.middlewares.use('/restart', (_, response) => response.end(() => server.restart())); } }";
  const config = (plugin = '') => configFile('server: { watch: null }', `${restarter}, ${plugin}`);
  const app = createApp({ 'vite.config.js': config() });
  const before = await serve(t, app);
  await sendAsUser(before, 'PUT');
  const oldName = await copyName(before);
  await before.stop();

  const vite = await serve(t, app, { after: FRESH });
  const name = await copyName(vite);
  assert.notEqual(name, oldName);
  assert.equal((await sendAsUser(vite, 'PUT')).status, 201);
  app.write('vite.config.js', config("{ name: 'broken', configureServer() { throw new Error('no'); } }"));
  await send(vite, '/restart');
  await vite.prints(/restart failed/);
  assert.equal((await sendAsUser(vite, 'GET')).status, 200);
  app.write('vite.config.js', config());
  await send(vite, '/restart');
  await vite.prints(/server restarted/);
  assert.deepEqual([(await sendAsUser(vite, 'GET')).status, await copyName(vite), app.starts().length], [200, name, 2]);

  process.kill(app.starts()[1], 'SIGKILL');
  await vite.prints(/restart Vite.*has ended with SIGKILL/);
  assert.equal((await sendAsUser(vite, 'GET')).status, 502);
  await send(vite, '/restart');
  await vite.prints(/SIGKILL.*server restarted/s);
  assert.deepEqual([(await sendAsUser(vite, 'GET')).status, await copyName(vite), app.starts().length], [200, name, 3]);
  assert.doesNotMatch(vite.output(), /proxy error/);
});

for (const signal of ['SIGINT', 'SIGTERM', 'SIGKILL']) {
  test(`node ends when Vite gets ${signal}`, async (t) => {
    const vite = await serve(t, createApp());
    await vite.stop(signal);
    assert.doesNotMatch(vite.output(), /has ended/);
  });
}

test('Vite fails with the cause if the node cannot start', async (t) => {
  const app = createApp();
  const first = await serve(t, app);
  const cases = [
    [app, /the node cannot start: /],
    [createApp({ 'node.sh': '#!/bin/sh\nexit 64\n' }), /too old to have the command `dev`/],
    [createApp({ 'vite.config.js': configFile().replace('node.sh', 'missing') }), /missing cannot be run/],
  ];
  for (const [other, message] of cases) {
    const vite = run(t, other, ['--port', `${await reservePort()}`]);
    assert.equal(await vite.ended, 1);
    assert.match(vite.output(), message);
  }
  assert.equal((await sendAsUser(first, 'PUT')).status, 201);
});

test('build and Vitest start no node, and the preview has a new origin after --fresh', async (t) => {
  const app = createApp({ 'copy.test.js': "test('no name', () => expect(import.meta.env.PEAT_MESH_COPY).toBeUndefined());" });
  assert.equal(await run(t, app, ['run', '--globals'], 'vitest').ended, 0);
  assert.equal(await run(t, app, ['build']).ended, 0);
  assert.deepEqual([app.starts(), existsSync(`${app.root}/.peat-mesh`)], [[], false]);
  const [script] = readdirSync(`${app.root}/dist/assets`);
  assert.match(readFileSync(`${app.root}/dist/assets/${script}`, 'utf8'), /copy: undefined/);

  const port = await reservePort();
  const hosts = [];
  for (const [after, status] of [[[], 201], [[], 200], [FRESH, 201]]) {
    const preview = await serve(t, app, { before: ['preview'], after, port });
    assert.equal((await sendAsUser(preview, 'PUT')).status, status);
    hosts.push(preview.links[0].hostname);
    await preview.stop();
  }
  assert.match(hosts[0], /^anna-[0-9a-f]{6}\.localhost$/);
  assert.deepEqual(hosts.map((host) => host === hosts[0]), [true, true, false]);
});

const chromium = findChromium();

test('tab that stays open gets the new name of the copy after --fresh', { skip: !chromium }, async (t) => {
  const [app, port] = [createApp(), await reservePort()];
  const first = await serve(t, app, { port });
  const browser = await startChromium(chromium);
  t.after(() => browser.close());
  const page = await browser.newPage();
  // Vite's client reloads the page only after it has lost a connection.
  const connected = page.waitForEvent('websocket', { timeout: WAIT_MS_MAX }).then((socket) => socket.waitForEvent('framereceived', { timeout: WAIT_MS_MAX }));
  await Promise.all([page.goto(first.url), connected]);
  const oldName = await copyName(first);
  assert.equal(await page.title(), `copy: ${oldName}`);
  await first.stop();

  const name = await copyName(await serve(t, app, { port, after: FRESH }));
  assert.notEqual(name, oldName);
  await becomes(() => page.title(), `copy: ${name}`);
});
