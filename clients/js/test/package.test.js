// The package from outside: docs/guides/phones.md as printed, the sample app, and the types.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { cpSync, readFileSync, readdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { gzipSync } from 'node:zlib';
import openapiTS, { astToString } from 'openapi-typescript';
import { clientTypes } from './generate-types.js';
import { PACKAGE, PROGRAMS, WAIT_MS_MAX, becomes, findChromium, folder, installed, launch, reservePort, startChromium, startNode } from './rig.js';

const home = folder();
const app = `${home}/field-app`;
const port = await reservePort();
const env = {
  ...process.env,
  PATH: `${PROGRAMS}:${PACKAGE}/node_modules/.bin:${process.env.PATH}`,
  NO_COLOR: 1,
  PEAT_BROKER_PORT: port,
  PEAT_IROH_BIND_PORT: 0,
  PEAT_STATIC_PEERS: 'vehicle-7@127.0.0.1:1',
  npm_config_audit: false,
  npm_config_prefer_offline: true,
};

function shell(script, cwd = app) {
  const { status, stdout, stderr } = spawnSync('bash', ['-ec', script], { cwd, env, encoding: 'utf8' });
  assert.equal(status, 0, stdout + stderr);
  return stdout + stderr;
}

const blocks = (file, language) => readFileSync(`${PACKAGE}/${file}`, 'utf8').split(`\`\`\`${language}\n`).slice(1).map((rest) => rest.split('```')[0]);
// The test stays on loopback and in its folder, so it cannot run certbot. The dependencies are installed and the package is built.
const LOCAL = { '~': home, '192.168.8.10': '127.0.0.1', $REPO: `${PACKAGE}/../..`, 'npm ci && npm pack': 'npm pack --ignore-scripts' };
const [, names, , authority, , , , , pack] = blocks('../../docs/guides/phones.md', 'sh').map((block) =>
  Object.entries(LOCAL).reduce((text, pair) => text.replaceAll(...pair), block),
);
shell(pack, home);
shell(blocks('README.md', 'sh')[0]);

test('client is below 63 kB, and the sample without single sign-on below 100 lines', (t) => {
  const bytes = gzipSync(readFileSync(`${app}/public/peat-mesh.js`)).length;
  const lines = readdirSync(`${PACKAGE}/sample`).filter((file) => file !== 'sso.js').map((file) => readFileSync(`${PACKAGE}/sample/${file}`)).join('').split('\n').length - 1;
  t.diagnostic(`${bytes} bytes with gzip, ${lines} lines`);
  assert.ok(bytes < 63_000 && lines < 100);
});

test('README and a client of openapi-typescript compile and write', async (t) => {
  const node = await startNode('office');
  t.after(node.stop);
  const [api, token] = [await node.call('GET', '/openapi.json'), await node.token('anna')];
  const example = blocks('README.md', 'ts')[0]
    .replace(/nodes: .*/, `nodes: ['${node.url}'], token: async () => '${token}',`)
    .replace('await mesh.close', `await tasks.claim(id, 'status', 'open');\n$&`);
  writeFileSync(`${app}/readme.mts`, `${example}// @ts-expect-error\n() => tasks.update(id, { title: 1 });`);
  writeFileSync(`${app}/api.mts`, astToString(await openapiTS(structuredClone(api))));
  cpSync(`${import.meta.dirname}/generated-client.mts`, `${app}/generated.mts`);
  for (const name of ['openapi-fetch', '@types']) symlinkSync(`${PACKAGE}/node_modules/${name}`, `${app}/node_modules/${name}`);
  // The source must fit today's document. New routes and fields do not matter.
  cpSync(`${PACKAGE}/src`, `${app}/source`, { recursive: true });
  writeFileSync(`${app}/source/package.json`, '{"type":"module"}');
  writeFileSync(`${app}/source/openapi.ts`, await clientTypes(api));
  shell(`tsc --strict --skipLibCheck --module nodenext --types node readme.mts generated.mts source/browser.ts
    node readme.mjs
    node generated.mjs ${node.url} ${token}
    esbuild readme.mjs --bundle --format=esm --outfile=for-browsers.js`);
  assert.deepEqual((await node.call('GET', '/documents/tasks')).documents[0].document.tags, ['urgent']);
  assert.deepEqual(await node.get('airports/EDDF'), { name: 'Frankfurt', runways: 4 });
});

const chromium = findChromium();

test('sample app keeps the offline edits of two phones, with their authors', { skip: !chromium || !installed('certutil') }, async (t) => {
  const secret = 'export PEAT_FORMATION_SECRET_FILE=$PWD/secret\n';
  const login = `(umask 077 && peat-mesh-node secret > secret)
    ${secret}for name in anna ben; do peat-mesh-node token create --name $name --read tasks --write tasks --link https://127.0.0.1:${port}/; done`;
  const serve = 'HOSTNAME=vehicle-7 PEAT_DISCOVERY=static PEAT_DATA_DIR=data PEAT_HTTP_ACCESS=token PEAT_HTTP_FILES=public PEAT_TLS_CERT=node.crt PEAT_TLS_KEY=node.key';
  const links = new Set(shell(names + authority + login).match(/https:\S+#token=\S+/g));
  const foreign = authority.slice(authority.lastIndexOf('openssl')).replaceAll('node.', 'foreign.');
  assert.match(shell(`${names}NAME=bank.example\n${foreign}! openssl verify -CAfile authority.crt foreign.crt`), /permitted subtree violation/);
  // The phones trust the authority.
  shell(`mkdir -p ${home}/.pki/nssdb; certutil -d sql:${home}/.pki/nssdb -A -t C,, -n fleet -i authority.crt`);
  const startVehicle = () => launch('bash', ['-c', `${secret}exec env ${serve} peat-mesh-node`], { cwd: app, env });
  let vehicle = await startVehicle();
  t.after(() => vehicle.stop());
  const browser = await startChromium(chromium, { ...process.env, HOME: home });
  t.after(() => browser.close());

  const [phones, errors] = [[], []];
  for (const link of links) {
    const geolocation = { latitude: 50 + 4 * phones.length, longitude: 8 };
    const page = await browser.newPage({ viewport: { width: 390, height: 800 }, geolocation, permissions: ['geolocation'] });
    page.on('pageerror', (error) => errors.push(error)).setDefaultTimeout(WAIT_MS_MAX);
    await page.goto(link);
    await page.evaluate(() => navigator.serviceWorker.ready);
    phones.push(page);
  }
  const [anna, ben] = phones;
  const task = (page, title) => page.locator('#list li', { hasText: title });
  const statuses = (...expected) => becomes(() => Promise.all(phones.map((page) => page.textContent('#status'))), expected);
  const lists = (page, ...expected) => becomes(() => page.locator('#list label').allTextContents(), expected);
  const showsPhoto = (page) => becomes(() => task(page, 'Fence').locator('img').evaluate((image) => image.naturalWidth), 40);
  async function add(page, title) {
    await page.getByLabel('New task').fill(title);
    await page.getByText('Add').click();
    await task(page, title).waitFor();
  }
  await statuses('anna, 0 waiting', 'ben, 0 waiting');
  await add(anna, 'Pump');
  for (const page of phones) await lists(page, 'Pump');

  // The node stops, too, so that not even a service worker reaches it.
  for (const page of phones) await page.context().setOffline(true);
  await vehicle.stop();
  await task(anna, 'Pump').getByRole('checkbox').click();
  const buffer = await anna.screenshot({ clip: { x: 0, y: 40, width: 40, height: 40 } });
  await anna.getByLabel('Photo').setInputFiles({ name: 'fence.png', mimeType: 'image/png', buffer });
  await add(anna, 'Fence');
  ben.once('dialog', (dialog) => dialog.accept('Pump 2'));
  await task(ben, 'Pump').getByText('Rename').click();
  await add(ben, 'Gate');
  for (const page of phones) await page.reload();
  await statuses('Offline, 3 waiting', 'Offline, 2 waiting');
  await lists(ben, 'Gate (waiting)', 'Pump 2 (waiting)');
  await showsPhoto(anna);

  vehicle = await startVehicle();
  for (const page of phones) await page.context().setOffline(false);
  await statuses('anna, 0 waiting', 'ben, 0 waiting');
  const authors = {
    Gate: ['ben: doc.done, doc.position, doc.title'],
    Fence: ['anna: doc.done, doc.photo, doc.position, doc.title'],
    Pump: ['anna: doc.done', 'anna: doc.done, doc.position, doc.title', 'ben: doc.title'],
  };
  for (const page of phones) {
    await lists(page, 'Gate', 'Fence', 'Pump 2');
    await becomes(() => task(page, 'Pump').getByRole('checkbox').isChecked(), true);
    await showsPhoto(page);
    assert.equal(await page.locator('#map circle').count(), 3);
    for (const [title, expected] of Object.entries(authors)) {
      const history = task(page, title).locator('button').last();
      await history.click();
      await becomes(async () => (await history.innerText()).split('\n').sort(), expected);
    }
  }
  if (process.env.PICTURE) await ben.screenshot({ path: process.env.PICTURE, fullPage: true });
  assert.deepEqual(errors, []);
});
