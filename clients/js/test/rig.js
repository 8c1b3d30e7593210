// Real nodes on loopback, and links to them that a test can cut.

import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { randomBytes, randomInt } from 'node:crypto';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { cpSync, mkdtempSync, rmSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { appendLog, finishLogs } from './node-logs.js';
import { COMMITS, releasedPackage } from './releases.js';
import { drivers, storageOf } from './storages.js';

export { releasedPackage } from './releases.js';
export { shareStorages, storageOf, testOnEachStorage, useStorage } from './storages.js';

export const PACKAGE = join(import.meta.dirname, '..');
export const PROGRAMS = process.env.PROGRAMS ?? join(PACKAGE, '../../target/debug');
/** The built package that phones use. CLIENT names another one, either by its folder or by a released version such as 0.7. */
export const CLIENT = COMMITS[process.env.CLIENT] ? await releasedPackage(process.env.CLIENT) : process.env.CLIENT || PACKAGE;
assert.ok(CLIENT, `cannot build the package of ${process.env.CLIENT}`);
const NODE = join(PROGRAMS, 'peat-mesh-node');
const SECRET = { PEAT_FORMATION_SECRET: randomBytes(32).toString('base64') };
/** Longest wait for a condition, in milliseconds. */
export const WAIT_MS_MAX = 60_000;

const root = mkdtempSync(join(tmpdir(), 'peat-js-'));
const children = [];
process.on('exit', (status) => {
  for (const child of children) child.kill('SIGKILL');
  finishLogs(process.exitCode ?? status, root);
  rmSync(root, { recursive: true, force: true, maxRetries: 5 });
});
process.on('SIGTERM', () => process.exit(1));

export const folder = () => mkdtempSync(join(root, 'x'));

/** Repeats a check until it neither throws nor returns `false`. */
export async function until(check) {
  for (const end = performance.now() + WAIT_MS_MAX; ; await pause(50)) {
    try {
      const result = await check();
      assert.notEqual(result, false, `${check}`);
      return result;
    } catch (error) {
      if (performance.now() > end) throw error;
    }
  }
}

export const becomes = (read, expected) => until(async () => assert.deepEqual(await read(), expected));

/** Waits for a status with the `wanted` fields. The time limit starts again whenever the sync gets somewhere new, so it only catches a stall. */
export async function reaches(readStatus, wanted) {
  const stageOf = ({ syncing, waiting, uploads }) => JSON.stringify([syncing?.map(({ done }) => done), waiting, uploads?.map(({ sent }) => sent)]);
  for (const passed = new Set(); ; ) {
    const found = await until(async () => {
      const status = await readStatus();
      if (passed.has(stageOf(status))) assert.deepEqual(status, { ...status, ...wanted });
      return status;
    });
    if (isDeepStrictEqual(found, { ...found, ...wanted })) return found;
    passed.add(stageOf(found));
  }
}

export const content = (document) => document && Object.fromEntries(Object.entries(document).filter(([name]) => name[0] !== '$'));

/** Starts a program that runs a node, and waits for its port. */
export async function launch(program, parameters, options) {
  const child = spawn(program, parameters, options);
  children.push(child);
  let log = '';
  const exit = once(child, 'exit');
  const port = await new Promise((resolve, reject) => {
    for (const stream of [child.stdout, child.stderr]) {
      stream.on('data', (text) => {
        appendLog(options.env?.HOSTNAME ?? 'node', text);
        const found = (log += text).match(/Broker listening on https?:\S*:(\d+)/);
        if (found) resolve(Number(found[1]));
      });
    }
    exit.then(() => reject(new Error(log)));
  });
  return { port, stop: () => (child.kill('SIGKILL'), exit) };
}

/** Returns a port that is free for TCP and UDP, and that no other test gets while this process runs. As `reserve_port` in peat-mesh-testing. */
export async function reservePort() {
  const isBound = (socket) => once(socket.unref(), 'listening').then(() => true, (error) => assert.equal(error.code, 'EADDRINUSE'));
  const isFree = async (socket) => isBound(socket).finally(() => once(socket.close(), 'close'));
  for (;;) {
    const port = randomInt(12_000, 22_000);
    if (!(await isBound(createServer().listen(port + 10_000, '127.0.0.1')))) continue;
    if ((await isFree(createServer().listen(port, '127.0.0.1'))) && (await isFree(createSocket('udp4').bind(port, '127.0.0.1')))) return port;
  }
}

/** Starts a node that needs tokens. */
export async function startNode(name, { peer, ...variables } = {}) {
  const port = await reservePort();
  const env = {
    ...SECRET,
    HOSTNAME: name,
    NO_COLOR: '1',
    RUST_LOG: 'info',
    PEAT_DATA_DIR: folder(),
    PEAT_DISCOVERY: 'static',
    PEAT_STATIC_PEERS: peer ? `${peer.name}@127.0.0.1:${peer.quic}` : `${name}@127.0.0.1:1`,
    PEAT_BROKER_PORT: port,
    PEAT_IROH_BIND_PORT: port,
    PEAT_HTTP_ACCESS: 'token',
    PEAT_START_ALONE: true,
    ...variables,
  };
  let running = await launch(NODE, [], { env });
  const admin = `${execFileSync(NODE, ['token', 'create', '--name', 'admin', '--admin'], { env, stdio: 'pipe' })}`.trim();
  const node = {
    name,
    port: running.port,
    quic: env.PEAT_IROH_BIND_PORT,
    url: `http://127.0.0.1:${running.port}`,
    /** Sends a request as an admin. Returns `undefined` for a GET with 404. */
    async call(method, path, body) {
      const headers = { connection: 'close', authorization: `Bearer ${admin}`, 'content-type': `application/${method === 'PATCH' ? 'merge-patch+' : ''}json` };
      const response = await fetch(`${node.url}/api/v1${path}`, { method, headers, body: JSON.stringify(body) });
      const text = await response.text();
      if (method === 'GET' && response.status === 404) return;
      assert.ok(response.ok, text);
      return text && JSON.parse(text);
    },
    get: async (address) => (await node.call('GET', `/documents/${address}`))?.document,
    put: (address, document) => node.call('PUT', `/documents/${address}`, document),
    patch: (address, change) => node.call('PATCH', `/documents/${address}`, change),
    /** Writes `count` documents with the ids `p0` and on. */
    async fill(collection, count, documentOf) {
      const { imported } = await node.call('POST', '/import', Array.from({ length: count }, (_, n) => ({ collection, id: `p${n}`, document: documentOf(n) })));
      assert.equal(imported, count);
    },
    erase: (address) => node.call('POST', `/documents/${address}/erase`),
    token: async (name, rights = 'read=* write=*', more = {}) => (await node.call('POST', '/tokens', { name, rights, ...more })).token,
    /** Connects the node to its peers, or cuts it off. */
    async setOnline(online) {
      await node.call('PUT', '/network', { online });
      if (!online) await until(async () => (await node.call('GET', '/peers')).peers.every((peer) => !peer.connected));
    },
    stop: () => running.stop(),
    /** Returns a copy of the data folder, for `replaceDisk`. */
    async backUp() {
      const copy = folder();
      await running.stop();
      cpSync(env.PEAT_DATA_DIR, copy, { recursive: true });
      await node.crash();
      return copy;
    },
    replaceDisk(disk = folder()) {
      env.PEAT_DATA_DIR = disk;
      return node.crash();
    },
    async crash() {
      await running.stop();
      running = await launch(NODE, [], { env });
    },
  };
  await until(() => node.call('GET', '/ready'));
  return node;
}

/** Starts an invited node for one test. */
export async function startLeaf(test, hub, name, rights, variables = {}) {
  const { invitation } = await hub.call('POST', '/members/invite', { name, ...rights });
  const leaf = await startNode(name, { peer: hub, PEAT_FORMATION_SECRET: invitation, ...variables });
  test.after(leaf.stop);
  return leaf;
}

/** Returns a function that puts the clock of the phones ahead by some minutes, until the test ends. */
export function fastClock(test) {
  const { now } = Date;
  let aheadMs = 0;
  Date.now = () => now() + aheadMs;
  test.after(() => (Date.now = now));
  return (minutes) => (aheadMs += minutes * 60_000);
}

export async function listen(server) {
  await once(server.listen(0, '127.0.0.1').unref(), 'listening');
  return server.address().port;
}

/** The radio between a phone and a node. It is `on`, `off`, `silent`, or `losing`: it goes off instead of confirming edits. */
export async function radio(node) {
  const sockets = new Set();
  /** The bytes since the last break. */
  const passed = { up: 0, down: 0 };
  const link = {
    state: 'on',
    nodePort: node.port,
    sentBytes: 0,
    receivedBytes: 0,
    /** Each time that this many bytes have passed in one direction, their connection breaks. If the break `isTotal`, all others break with it. */
    breakEvery: undefined,
    isTotal: false,
    breaks: 0,
    onBreak: undefined,
    requests: [],
    openSockets: 0,
    /** While this is a list, it collects the answers of the node until `release`. */
    held: undefined,
    release() {
      for (const [socket, bytes] of link.held) socket.write(bytes);
      link.held = undefined;
    },
    set(state) {
      link.state = state;
      if (state === 'off') sockets.forEach((socket) => socket.destroy());
    },
  };
  const server = createServer({ noDelay: true }, (phone) => {
    if (link.state === 'off') return phone.resetAndDestroy();
    const far = connect({ port: node.port, host: '127.0.0.1', noDelay: true });
    let route;
    for (const [one, other] of [[phone, far], [far, phone]]) {
      sockets.add(one.unref());
      one.on('error', () => {}).on('close', () => (sockets.delete(one), other.end()));
    }
    /** Sends the bytes before the next break. */
    function forward(bytes, to) {
      if (phone.destroyed || to.writableEnded) return;
      const direction = to === far ? 'up' : 'down';
      const room = Math.max((link.breakEvery ?? Infinity) - passed[direction], 0);
      passed[direction] = link.breakEvery && bytes.length <= room ? passed[direction] + bytes.length : 0;
      to.write(bytes.subarray(0, room));
      if (bytes.length <= room) return;
      link.breaks++;
      for (const socket of link.isTotal ? sockets : [phone, far]) if (socket !== to) socket.destroy();
      // These bytes count as passed, so they arrive even if the radio goes off now.
      sockets.delete(to.end());
      link.onBreak?.();
    }
    phone.on('close', () => route === 'ws' && link.openSockets--);
    phone.on('data', (bytes) => {
      const found = bytes.toString('latin1', 0, 40).match(/^(?:GET|POST) \/api\/v1\/(\w+)/);
      if (found) link.requests.push((route = found[1]));
      if (found && route === 'ws') link.openSockets++;
      link.sentBytes += bytes.length;
      if (link.state !== 'silent') forward(bytes, far);
    });
    far.on('data', (bytes) => {
      link.receivedBytes += bytes.length;
      if (link.state === 'losing' && route === 'edits') link.set('off');
      else if (link.held) link.held.push([phone, bytes]);
      else if (link.state !== 'silent') forward(bytes, phone);
    });
  });
  link.url = `http://127.0.0.1:${await listen(server)}`;
  return link;
}

/**
 * Opens the client in this process, with a radio to each node. `docs` is the first kept collection. Besides the options of `open`, it takes:
 * - `storage`: 'journal' or 'indexeddb'. See storages.js for the default.
 * - `client`: the folder of a built package, such as `await releasedPackage('0.7')`. `reload({ client: CLIENT })` then upgrades the phone.
 * - `records`: the values by key that the copy contains before it is first opened.
 * - `isOffline`: whether the radios are off at first.
 */
export async function phone(test, nodes, { storage = storageOf(test), client = CLIENT, records, isOffline, ...options } = {}) {
  const driver = drivers[storage];
  const radios = await Promise.all(nodes.map(radio));
  if (isOffline) for (const link of radios) link.set('off');
  const settings = { name: folder(), nodes: radios.map(({ url }) => url), ...options };
  if (records) await driver.prepare(settings.name, records);
  const self = {
    radios,
    storage,
    async reload({ client: next = client, ...changes } = {}) {
      await self.mesh?.close();
      const { open } = await driver.load((client = next));
      self.mesh = await open(Object.assign(settings, changes));
      self.docs = self.mesh.collection(Object.keys(settings.keep)[0] ?? 'none');
    },
    status: () => new Promise((resolve) => {
      const stop = self.mesh.status((status) => (stop(), resolve(status)));
    }),
    has: (wanted) => reaches(self.status, wanted),
    synced: () => self.has({ live: true, waiting: 0 }),
    /** Leaves only the radio with this index on. */
    moveTo(index) {
      radios.forEach((link, at) => link.set(at === index ? 'on' : 'off'));
      return self.has(radios[index] ? { node: radios[index].url, live: true } : { node: null });
    },
    /** Returns whether the stored copy has this text. */
    stores: (text) => driver.stores(settings.name, text),
    /** Returns the stored values by key. */
    records: () => driver.records(settings.name),
    /** Returns the first report of a watch. */
    list: (query = {}) => new Promise((resolve) => {
      const stop = self.docs.watch(query, (page) => (stop(), resolve(page)));
    }),
    offline: () => self.moveTo(-1),
    read: async (id) => content(await self.docs.get(id)),
  };
  await self.reload();
  test.after(() => self.mesh.close());
  return self;
}

/** Returns how many rows and tasks the phones read from their storage during some work, outside of transactions. */
export async function readsOf(test, work) {
  const { mock } = test.mock.method((await import(`${CLIENT}/dist/copy.js`)).Copy.prototype, 'read');
  await work();
  const results = mock.calls.map(({ result }) => result);
  mock.restore();
  return (await Promise.all(results)).flat(3).filter((value) => value?.edits).length;
}

/** Returns the path of the first of these programs that is installed. */
export function installed(...names) {
  const path = `${execFileSync('sh', ['-c', `${names.map((name) => `command -v ${name}`).join(' || ')} || true`])}`.trim();
  if (!path) console.log(`skipped: tests of the npm package that need ${names[0]}`);
  return path;
}

export const findChromium = () => process.env.CHROMIUM || installed('chromium', 'chromium-browser', 'google-chrome');

export async function startChromium(executablePath, env) {
  const { chromium } = await import('playwright-core');
  return chromium.launch({ executablePath, env, args: ['--disable-gpu', '--no-proxy-server', '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1'] });
}
