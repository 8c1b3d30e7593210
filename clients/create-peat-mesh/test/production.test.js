// The template's build, on a node with the settings of docs/guides/app-production.md. The tests run in order.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { cpSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { after } from 'node:test';
import { becomes, findChromium, folder, startNode, until } from '../../js/test/rig.js';
import { add, button, createApp, enter, field, hasStatus, look, photo, rejection, select, showsPhoto, startBrowser, step } from './app-rig.js';

const chromium = findChromium() || process.exit();
const app = await createApp();
const site = folder();
const release = () => cpSync(join(app.root, 'dist'), site, { recursive: true });
await app.npm('run', 'build');
release();

const guide = readFileSync(join(import.meta.dirname, '../../../docs/guides/app-production.md'), 'utf8');
const variables = {
  ...Object.fromEntries([...guide.matchAll(/^(PEAT_\w+)=(.*)$/gm)].map((match) => match.slice(1))),
  PEAT_STATIC_PEERS: undefined,
  PEAT_START_ALONE: undefined,
  PEAT_APPLY_FILE: join(app.root, 'mesh.yaml'),
  PEAT_HTTP_FILES: site,
  PEAT_HTTP_HOSTS: 'anna.localhost,ben.localhost',
  PEAT_DATA_DIR: folder(),
};
let node = await startNode('production', variables);
after(() => node.stop());
const { gateway, profile, openTab } = await startBrowser(chromium);

// `runIntervals` lets a test skip ahead to the next run of the page's timers with a given period, except for ignored ones.
await profile.addInitScript(() => {
  const [intervals, { setInterval, clearInterval }] = [new Map(), window];
  window.setInterval = (run, periodMs) => {
    const id = setInterval(run, periodMs);
    intervals.set(id, { run, periodMs });
    return id;
  };
  window.clearInterval = (id) => (intervals.delete(id), clearInterval(id));
  window.ignoreIntervals = (periodMs) => intervals.forEach((one, id) => one.periodMs === periodMs && intervals.delete(id));
  window.runIntervals = (periodMs) => [...intervals.values()].filter((one) => one.periodMs === periodMs).map(({ run }) => run()).length;
});

const originOf = (name) => `http://${name}.localhost:${node.port}`;
async function logIn(name, role) {
  const page = await openTab(`${originOf(name)}/#token=${await node.token(name, 'read=inspections write=inspections', { roles: [role] })}`);
  await hasStatus(page, 'Up to date');
  await page.waitForFunction(() => navigator.serviceWorker.controller?.state === 'activated');
  return page;
}
const [anna, ben] = [await logIn('anna', 'inspector'), await logIn('ben', 'supervisor')];
const PUMP = 'Fire pump, hall 2';

step('the node serves the build with types and cache headers that allow installing and updating', async () => {
  const types = { '': 'text/html', 'sw.js': 'text/javascript', 'manifest.webmanifest': 'application/manifest+json', 'icon-512.png': 'image/png' };
  for (const [file, type] of Object.entries(types)) {
    const { headers } = await fetch(`${node.url}/${file}`, { method: 'HEAD' });
    assert.deepEqual([headers.get('content-type').split(';')[0], headers.get('cache-control')], [type, 'no-cache'], file);
  }
});

step('the app starts offline, with a photo that its user has never opened, and syncs later', async () => {
  await add(ben, PUMP);
  await field(ben, 'Add a photo').setInputFiles(await photo(ben));
  await until(() => anna.evaluate(async () => {
    const result = (request) => new Promise((resolve) => (request.onsuccess = () => resolve(request.result)));
    const database = await result(indexedDB.open('peat-mesh'));
    const keys = await result(database.transaction('values').objectStore('values').getAllKeys()).finally(() => database.close());
    return keys.some((key) => key.startsWith('file/'));
  }));
  await hasStatus(anna, 'Up to date');

  gateway.cut('anna');
  await anna.reload();
  await select(anna, PUMP);
  await showsPhoto(anna);
  await enter(field(anna, 'Notes'), 'Written in the basement.');
  await hasStatus(anna, 'Offline, 1 unsent');
  await enter(field(ben, 'Score'), '92');
  await anna.reload();
  await becomes(() => field(anna, 'Notes').inputValue(), 'Written in the basement.');

  gateway.reconnect('anna');
  await becomes(() => field(ben, 'Notes').inputValue(), 'Written in the basement.');
  await becomes(() => field(anna, 'Score').inputValue(), '92');
});

step("the service worker answers for the app's pages, and leaves the node's paths alone", async () => {
  const page = await profile.newPage();
  assert.ok((await page.goto(`${originOf('anna')}/some/page`)).fromServiceWorker());
  for (const path of ['/api/v1/health', '/console', '/console?a=1', '/console/']) {
    const response = await page.goto(originOf('anna') + path);
    assert.deepEqual([response.status(), response.fromServiceWorker()], [200, false], path);
  }
  await page.close();
  const cached = await anna.evaluate(async () => {
    const requests = await Promise.all((await caches.keys()).map(async (name) => (await caches.open(name)).keys()));
    return requests.flat().map(({ url }) => new URL(url).pathname);
  });
  assert.ok(cached.includes('/index.html'));
  assert.deepEqual(cached.filter((path) => /^\/(api|console)/.test(path)), []);
});

const checkForUpdate = (page) => until(() => page.evaluate(() => window.runIntervals(60 * 60 * 1000) > 0));
const isUpdated = (page) => page.waitForFunction(() => document.title === 'Version 2');
const leaveInput = (page) => page.evaluate(() => document.activeElement.blur());

/** The client has a timer with the same period as the one that the app starts when it hears of an update. */
const ignoreClientTimer = (page) => page.evaluate(() => window.ignoreIntervals(1000));

/** Waits until the page knows of the update, lets it check whether it may reload, and asserts that it has decided to wait. */
async function staysOpen(page) {
  const devTools = await profile.newCDPSession(page);
  await devTools.send('ServiceWorker.enable');
  await until(async () => {
    // If a request reaches the old worker just as it should make way, Chromium postpones the switch until that worker stops.
    const isPostponed = await page.evaluate(async () => !!(await navigator.serviceWorker.getRegistration()).waiting);
    if (isPostponed) await devTools.send('ServiceWorker.stopAllWorkers');
    return page.evaluate(() => window.runIntervals(1000) > 0 || document.title === 'Version 2');
  });
  assert.deepEqual(await page.evaluate(() => [document.title, document.body.inert]), ['Inspections', false]);
}

step('an update that one tab finds waits for the unsaved input of each other tab', async () => {
  app.edit('index.html', (text) => text.replace('<title>Inspections', '<title>Version 2'));
  await app.npm('run', 'build');
  const [adding, typing, correcting, picking] = await Promise.all([1, 2, 3, 4].map(() => openTab(anna.url())));
  await adding.getByLabel('New inspection').fill('Half a tit');
  await leaveInput(adding);
  await enter(field(correcting, 'Score'), '850');
  await rejection(correcting).getByLabel('Score').fill('85');
  await leaveInput(correcting);
  await field(typing, 'Notes').fill('In the middle of a sent');
  const [chooser] = await Promise.all([picking.waitForEvent('filechooser'), field(picking, 'Add a photo').click()]);

  await Promise.all([adding, typing, correcting, picking, ben].map(ignoreClientTimer));
  release();
  await checkForUpdate(anna);
  for (const page of [adding, typing, correcting, picking]) await staysOpen(page);
  await isUpdated(anna);

  await button(adding, /^Add$/).click();
  await leaveInput(typing);
  await button(correcting, 'Send correction').click();
  await chooser.setFiles({ ...(await photo(picking)), name: 'second.png' });
  for (const page of [adding, typing, correcting, picking]) await isUpdated(page).then(() => page.close());
  await ben.getByRole('link', { name: 'Half a tit' }).waitFor();
  await ben.getByAltText('second.png').waitFor();
  await becomes(() => Promise.all(['Score', 'Notes'].map((label) => field(ben, label).inputValue())), ['85', 'In the middle of a sent']);
});

step('an update waits for an edit that is on its way into IndexedDB, in a tab that has never been reloaded', async () => {
  // A transaction that keeps itself busy makes the app's writes queue up behind it.
  await ben.evaluate(async () => {
    const opening = indexedDB.open('peat-mesh');
    await new Promise((resolve) => (opening.onsuccess = resolve));
    const names = [...opening.result.objectStoreNames];
    const store = opening.result.transaction(names, 'readwrite').objectStore(names[0]);
    const spin = () => window.isReleased || (store.get('none').onsuccess = spin);
    spin();
  });
  await enter(field(ben, 'Notes'), 'Not stored yet.');
  await checkForUpdate(ben);
  await staysOpen(ben);
  await ben.evaluate(() => (window.isReleased = true));
  await isUpdated(ben);
  await becomes(() => field(anna, 'Notes').inputValue(), 'Not stored yet.');
});

step('a user whose login has ended is asked for a new link, and keeps their unsent edits', async () => {
  gateway.cut('anna');
  await hasStatus(anna, 'Offline');
  await enter(field(anna, 'Notes'), 'Sent with the next login.');
  await hasStatus(anna, 'Offline, 1 unsent');
  // A new secret ends all logins, and unlike an expiry it needs no clock.
  await node.stop();
  const secret = randomBytes(32).toString('base64');
  node = await startNode('production', { ...variables, PEAT_BROKER_PORT: node.port, PEAT_FORMATION_SECRET: secret });
  gateway.reconnect('anna');
  await anna.getByRole('heading', { name: 'Your login has ended' }).waitFor();
  await look(anna, 'login-ended');
  const id = new URL(anna.url()).hash.slice('#/'.length);
  await anna.goto(`${originOf('anna')}/#token=${await node.token('anna', 'read=inspections write=inspections')}`);
  await becomes(async () => (await node.get(`inspections/${id}`)).notes, 'Sent with the next login.');
});
