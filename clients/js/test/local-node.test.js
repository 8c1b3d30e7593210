// Nodes that the package starts.

import assert from 'node:assert/strict';
import { execFileSync, spawn, spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdirSync, readFileSync, readdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { Worker } from 'node:worker_threads';
import { build } from 'esbuild';
import { open } from 'peat-mesh';
import { StartFailed, startNode } from 'peat-mesh/local-node';
import { PACKAGE, PROGRAMS, becomes, folder, reservePort, until } from './rig.js';

const temporary = folder();
Object.assign(process.env, { PATH: PROGRAMS, TMPDIR: temporary });
const ENTRY = JSON.stringify(import.meta.resolve('peat-mesh/local-node'));

const listens = (url) => fetch(`${url}/api/v1/health`).then(() => true, () => false);
const isGone = async (url) => !(await listens(url)) && readdirSync(temporary).length === 0;
/** Options for a node whose port must stay closed after its end. */
const onReservedPort = async () => ({ variables: { PEAT_BROKER_PORT: `${await reservePort()}` } });

function request({ url, token }, method, body) {
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' };
  return fetch(`${url}/api/v1/documents/ships/ada`, { method, headers, body: JSON.stringify(body) });
}

async function started(t, options) {
  const node = await startNode(options);
  t.after(node.close);
  return node;
}

test('nodes are apart, need their token, inherit no settings and leave nothing', async (t) => {
  const real = folder();
  Object.assign(process.env, { PEAT_DATA_DIR: real, HOSTNAME: 'real' });
  t.after(() => delete process.env.PEAT_DATA_DIR);
  const [one, two] = await Promise.all([started(t, await onReservedPort()), started(t)]);
  assert.match(one.url, /^http:\/\/127\.0\.0\.1:\d+$/);
  assert.equal((await request(one, 'PUT', { knots: 12 })).status, 201);
  assert.equal((await request(two, 'GET')).status, 404);
  assert.equal((await request({ ...one, token: two.token }, 'GET')).status, 401);
  assert.notEqual(one.name, 'real');
  assert.deepEqual(readdirSync(real), []);
  await Promise.all([one.close(), two.close()]);
  assert.ok(await isGone(one.url));
});

test('given folder keeps documents and name', async (t) => {
  const data = `${folder()}/data`;
  const first = await started(t, { folder: data, name: 'ada' });
  await request(first, 'PUT', { knots: 12 });
  await assert.rejects(startNode({ folder: data }), /is in use/);
  await first.close();
  const second = await started(t, { folder: data });
  assert.deepEqual([second.name, second.folder, (await request(second, 'GET')).status], ['ada', data, 200]);
});

test('phone gets from an invited device what its hub has', async (t) => {
  const hub = await started(t, { name: 'hub', secret: randomBytes(32).toString('base64') });
  const words = ['invite', 'ada', '--own', 'ships', '--peer', hub.peer, '--node', hub.url, '--token', hub.token];
  const device = await started(t, { secret: execFileSync('peat-mesh-node', words, { encoding: 'utf8' }) });
  await request(hub, 'PUT', { knots: 12 });
  const mesh = await open({ nodes: [device.url], token: () => device.token, keep: { ships: 'true' }, name: folder() });
  t.after(() => mesh.close());
  await becomes(async () => (await mesh.collection('ships').get('ada'))?.knots, 12);
});

for (const end of ['is killed', 'has nothing left to do']) {
  test(`node ends when its parent ${end}`, async (t) => {
    const code = `import { startNode } from ${ENTRY}; console.log((await startNode(${JSON.stringify(await onReservedPort())})).url); process.stdin.resume();`;
    const parent = spawn(process.execPath, ['--input-type=module', '-e', code], { stdio: ['pipe', 'pipe', 'inherit'] });
    t.after(() => parent.kill('SIGKILL'));
    const url = String(await once(parent.stdout, 'data')).trim();
    assert.ok(await listens(url));
    if (end === 'is killed') parent.kill('SIGKILL');
    else parent.stdin.end();
    await until(() => isGone(url));
  });
}

test('node ends with the worker that has started it', async () => {
  const code = `import(${ENTRY}).then(({ startNode }) => startNode(${JSON.stringify(await onReservedPort())})).then(({ url }) => require('node:worker_threads').parentPort.postMessage(url))`;
  const [url] = await once(new Worker(code, { eval: true }), 'message');
  await until(() => isGone(url));
});

test('errors name cause and remedy', async (t) => {
  const fails = (options, message) => assert.rejects(startNode(options), (error) => error instanceof StartFailed && message.test(error.message));
  await fails({ variables: { PEAT_STORE_MAX_BYTES: 'much' } }, /PEAT_STORE_MAX_BYTES.*Example/);
  await fails({ secret: '\n' }, /the secret is empty/);
  for (const [text, message] of [['exit 64', /older than version/], ['exit 3', /status 3/], ['echo hello', /does not answer/]]) {
    const program = `${folder()}/other`;
    writeFileSync(program, `#!/bin/sh\n${text}\n`, { mode: 0o755 });
    await fails({ program }, message);
  }
  process.env.PATH = folder();
  t.after(() => (process.env.PATH = PROGRAMS));
  await fails({}, /install the npm package peat-mesh-node-linux-.*cargo install/);
  assert.deepEqual(readdirSync(temporary), []);
});

test('browsers get nothing of it', async () => {
  assert.doesNotMatch(readFileSync(`${PACKAGE}/dist/peat-mesh.js`, 'utf8'), /--child/);
  const stdin = { contents: "import 'peat-mesh/local-node'", resolveDir: PACKAGE };
  await assert.rejects(build({ stdin, bundle: true, write: false, logLevel: 'silent' }), /Could not resolve "peat-mesh\/local-node"/);
});

test('test of the README passes', () => {
  const app = folder();
  mkdirSync(`${app}/node_modules`);
  symlinkSync(PACKAGE, `${app}/node_modules/peat-mesh`);
  const [, example] = readFileSync(`${PACKAGE}/README.md`, 'utf8').match(/## Test with a real node\n.*?```js\n(.*?)```/s);
  writeFileSync(`${app}/tasks.test.mjs`, example);
  const { status, stdout, stderr } = spawnSync(process.execPath, ['--test', '--test-reporter=tap'], { cwd: app, env: { PATH: PROGRAMS }, encoding: 'utf8' });
  assert.equal(status, 0, stdout + stderr);
  assert.match(stdout, /# pass 1\n/);
});
