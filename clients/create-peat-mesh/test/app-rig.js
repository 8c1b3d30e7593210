// An app that is created from the built packages, and a browser whose users can each be taken offline.

import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, readdirSync, writeFileSync } from 'node:fs';
import { createServer, request } from 'node:http';
import { createRequire } from 'node:module';
import { connect } from 'node:net';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { promisify, stripVTControlCharacters } from 'node:util';
import { appendLog } from '../../js/test/node-logs.js';
import { PACKAGE, WAIT_MS_MAX, folder, listen, until } from '../../js/test/rig.js';

const { PACKAGES, SCREENSHOTS } = process.env;
/** The environment of a user's shell. With NODE_TEST_CONTEXT, the app's own `node --test` would run nothing. */
const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !/^(PEAT_|NODE_TEST_CONTEXT$)/.test(name)));
const SIZES = { desktop: { width: 1280, height: 800 }, phone: { width: 390, height: 844 } };

let hasFailed = false;

/** Declares a test that builds on the ones before it. After a failure, the remaining ones would only run into their timeouts. */
export function step(name, run) {
  test(name, async (t) => {
    if (hasFailed) return t.skip('an earlier test has failed');
    hasFailed = true;
    await run();
    hasFailed = false;
  });
}

/** Creates an app outside the checkout, and installs its dependencies. */
export async function createApp() {
  assert.ok(PACKAGES, 'PACKAGES is not set; start the tests with clients/create-peat-mesh/test/run');
  const parent = folder();
  const root = join(parent, 'my-app');
  const run = (cwd, program, ...parameters) =>
    promisify(execFile)(program, parameters, { cwd, env }).then(
      ({ stdout }) => stdout,
      (error) => assert.fail(`${error.message}\n${error.stdout}`),
    );
  const app = {
    root,
    npm: (...parameters) => run(root, 'npm', ...parameters),
    read: (file) => readFileSync(join(root, file), 'utf8'),
    edit(file, change) {
      const text = change(app.read(file));
      assert.notEqual(text, app.read(file), `the edit has not changed ${file}`);
      writeFileSync(join(root, file), text);
    },
    serve: (script) => serve(root, script),
  };
  const creator = readdirSync(PACKAGES).find((name) => name.startsWith('create-peat-mesh-'));
  await run(parent, 'npx', '--yes', `file:${join(PACKAGES, creator)}`, 'my-app');
  await app.npm('install', '--no-audit', '--no-fund', '--prefer-offline');
  return app;
}

/** Runs a script that starts Vite, and returns the login links that it prints. */
async function serve(cwd, script) {
  // In a process group of its own, so that `stop` can act like Ctrl-C in a terminal.
  const child = spawn('npm', ['run', script], { cwd, env, detached: true });
  const closed = once(child, 'close');
  const interrupt = () => process.kill(-child.pid, 'SIGINT');
  process.once('exit', interrupt);
  void closed.then(() => process.off('exit', interrupt));
  const server = { output: '', stop: () => (child.exitCode === null && child.signalCode === null && interrupt(), closed) };
  for (const stream of [child.stdout, child.stderr]) {
    stream.on('data', (bytes) => {
      appendLog(`npm-run-${script}`, bytes);
      server.output += stripVTControlCharacters(`${bytes}`);
    });
  }
  const linkOf = (name) => server.output.match(new RegExp(`(http://${name}\\S*\\.localhost:\\d+/#token=\\S+)\\n`))?.[1] ?? assert.fail(server.output);
  server.links = await until(() => ({ anna: linkOf('anna'), ben: linkOf('ben') }));
  return server;
}

/** Passes the browser's requests on to the port in their Host header. Playwright could only take a whole profile offline. */
async function startGateway() {
  /** By user, the start of the paths that they cannot reach. */
  const cuts = new Map();
  const open = new Set();
  const isCut = ({ user, path }) => cuts.has(user) && path.startsWith(cuts.get(user));
  function admit({ headers, url, socket }, ending) {
    const { hostname, port } = new URL(`http://${headers.host}`);
    const entry = { user: hostname.match(/^\w+/)[0], path: url, socket, isWebSocket: !!headers.upgrade };
    if (isCut(entry)) return void socket.destroy();
    open.add(entry);
    ending.on('close', () => open.delete(entry));
    return { host: 'localhost', port };
  }
  const server = createServer((incoming, response) => {
    const target = admit(incoming, response);
    if (!target) return;
    const { method, url: path, headers } = incoming;
    const outgoing = request({ ...target, method, path, headers, agent: false }, (answer) => {
      answer.on('error', () => response.destroy()).pipe(response.writeHead(answer.statusCode, answer.headers));
    });
    response.on('close', () => outgoing.destroy());
    incoming.pipe(outgoing.on('error', () => response.destroy()));
  });
  server.on('upgrade', (incoming, near) => {
    const target = admit(incoming, near);
    if (!target) return;
    const far = connect(target);
    const headers = Object.entries(incoming.headers).map(([name, value]) => `${name}: ${value}\r\n`);
    far.write(`GET ${incoming.url} HTTP/1.1\r\n${headers.join('')}\r\n`);
    for (const [one, other] of [[near, far], [far, near]]) one.on('error', () => {}).on('close', () => other.destroy()).pipe(other);
  });
  return {
    port: await listen(server),
    cut(user, paths = '/') {
      cuts.set(user, paths);
      for (const entry of open) if (isCut(entry)) entry.socket.destroy();
    },
    reconnect: (user) => cuts.delete(user),
    syncSockets: (user) => [...open].filter((entry) => entry.user === user && entry.isWebSocket && entry.path.startsWith('/api/')).length,
  };
}

/** Starts Chromium with one profile for all users. The tests of the file fail if a page throws. */
export async function startBrowser(executablePath) {
  const { chromium } = createRequire(`${PACKAGE}/`)('playwright-core');
  const gateway = await startGateway();
  const rules = `MAP *.localhost 127.0.0.1:${gateway.port}, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1`;
  const browser = await chromium.launch({ executablePath, args: ['--disable-gpu', '--no-proxy-server', `--host-resolver-rules=${rules}`] });
  const profile = await browser.newContext({ viewport: SIZES.desktop });
  profile.setDefaultTimeout(WAIT_MS_MAX);
  const errors = [];
  profile.on('weberror', (thrown) => errors.push(thrown.error()));
  profile.on('console', (message) => appendLog('browser', `${message.page()?.url()}: ${message.text()}\n`));
  after(() => browser.close().then(() => assert.deepEqual(errors, [])));
  async function openTab(address) {
    const page = await profile.newPage();
    await page.goto(address);
    return page;
  }
  return { gateway, profile, openTab };
}

export const field = (page, label) => page.getByRole('region', { name: 'Inspection', exact: true }).getByLabel(label);
export const button = (page, name) => page.getByRole('button', { name });
export const rejection = (page) => page.getByRole('form', { name: 'Rejected edit' });
export const hasStatus = (page, text) => page.getByRole('status').filter({ hasText: text }).waitFor();

export async function add(page, title) {
  await page.getByLabel('New inspection').fill(title);
  await button(page, /^Add$/).click();
  await page.getByRole('heading', { name: title, exact: true }).waitFor();
}

export async function select(page, title) {
  await page.getByRole('link', { name: title }).click();
  await page.getByRole('heading', { name: title, exact: true }).waitFor();
}

/** Enters a value and leaves the input, which then shows the document again. */
export async function enter(input, value) {
  await input.fill(value);
  await input.blur();
}

/** Returns a picture of a pressure gauge, as a file for an input. */
export async function photo(page) {
  const address = await page.evaluate(() => {
    const canvas = Object.assign(document.createElement('canvas'), { width: 400, height: 300 });
    const pen = canvas.getContext('2d');
    const fill = (color, path) => Object.assign(pen, { fillStyle: color }).fill(new Path2D(path));
    const disk = (radius) => `M200 ${130 - radius} a${radius} ${radius} 0 1 0 0.1 0z`;
    fill('#9fb2bd', 'M0 0h400v300H0z');
    fill('#b3372c', 'M0 250h400v50H0z M185 200h30v60h-30z');
    fill('#39444b', disk(102));
    fill('#fafaf5', disk(90));
    fill('#b3372c', 'M194 124 255 72 206 136z');
    fill('#39444b', `${disk(11)} M198 46h4v16h-4z M116 128h16v4h-16z M268 128h16v4h-16z`);
    return canvas.toDataURL();
  });
  return { name: 'gauge.png', mimeType: 'image/png', buffer: Buffer.from(address.split(',')[1], 'base64') };
}

export const showsPhoto = (page) => page.waitForFunction(() => document.querySelector('img[alt="gauge.png"]')?.naturalWidth === 400);

/** Checks that this state fits the width of a phone and a desktop, and takes pictures of it if SCREENSHOTS is set. */
export async function look(page, state) {
  for (const size of ['phone', 'desktop']) {
    await page.setViewportSize(SIZES[size]);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${state} is too wide for a ${size}`);
    if (SCREENSHOTS) await page.screenshot({ path: join(SCREENSHOTS, `${state}-${size}.png`) });
  }
}
