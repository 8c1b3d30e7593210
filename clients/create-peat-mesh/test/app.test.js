// The template during development. The tests share one app and run in order, as a newcomer would try things.

import assert from 'node:assert/strict';
import { after } from 'node:test';
import { becomes, findChromium, reservePort, until } from '../../js/test/rig.js';
import { add, button, createApp, enter, field, hasStatus, look, photo, rejection, select, showsPhoto, startBrowser, step } from './app-rig.js';

const chromium = findChromium() || process.exit();
const app = await createApp();
// Something else on this machine may use Vite's default port.
const port = await reservePort();
app.edit('vite.config.ts', (text) => text.replace('plugins:', `server: { port: ${port} },\n  preview: { port: ${port} },\n  plugins:`));
let server = await app.serve('dev');
after(() => server.stop());
const { gateway, openTab } = await startBrowser(chromium);
let [anna, ben] = [await openTab(server.links.anna), await openTab(server.links.ben)];

const PUMP = 'Fire pump, hall 2';
const valueOf = (page, label) => () => field(page, label).inputValue();
const bothShow = (label, value) => Promise.all([anna, ben].map((page) => becomes(valueOf(page, label), value)));
/** Cuts a user off from the node. Vite remains reachable, because only the build has a service worker. */
async function goOffline(name, page) {
  gateway.cut(name, '/api/');
  await hasStatus(page, 'Offline');
}

step("the app's own test passes", async () => {
  assert.match(await app.npm('test'), /pass 1\n/);
});

step('the printed links log two users in, side by side in one profile', async () => {
  for (const [page, user] of [[anna, 'anna inspector'], [ben, 'ben supervisor']]) {
    await hasStatus(page, 'Up to date');
    await page.getByRole('banner').getByText(user).waitFor();
    await page.getByText('No inspections yet').waitFor();
  }
  await look(anna, 'empty');
  for (const [title, score] of [['Loading dock gate', '96'], ['Emergency lights, stairwell B', '71'], ['Forklift 7', '88']]) {
    await add(ben, title);
    await enter(field(ben, 'Score'), score);
    if (score > 80) await field(ben, 'Approved').check();
  }
  await add(anna, PUMP);
  await select(ben, PUMP);
});

step('two users end with the same data after one has edited offline and reloaded', async () => {
  await goOffline('anna', anna);
  await enter(field(anna, 'Notes'), 'Pressure is steady at 8 bar. The seal on the inlet valve should be replaced by spring.');
  await field(anna, 'Add a photo').setInputFiles(await photo(anna));
  await showsPhoto(anna);
  await hasStatus(anna, 'Offline, 3 unsent');
  await enter(field(ben, 'Score'), '92');
  await anna.reload();
  await showsPhoto(anna);
  await look(anna, 'offline');
  const notes = await valueOf(anna, 'Notes')();
  assert.match(notes, /^Pressure/);

  gateway.reconnect('anna');
  await bothShow('Notes', notes);
  await bothShow('Score', '92');
  await showsPhoto(ben);
  await hasStatus(anna, 'Up to date');
  await look(anna, 'edit');
  await anna.evaluate(() => (location.hash = '/'));
  await look(anna, 'list');
  await select(anna, PUMP);
});

step('an edit that breaks the schema stays visible, and can be corrected', async () => {
  await field(anna, 'Score').selectText();
  await anna.keyboard.type('-85');
  await field(anna, 'Score').blur();
  await rejection(anna).waitFor();
  await anna.getByText('not sent yet').waitFor({ state: 'detached' });
  await rejection(anna).getByText('Score must be at least 0.').waitFor();
  await becomes(() => rejection(anna).getByLabel('Score').inputValue(), '-85');
  await bothShow('Score', '92');
  await look(anna, 'rejected');
  await rejection(anna).getByLabel('Score').fill('85');
  await button(anna, 'Send correction').click();
  await bothShow('Score', '85');
  await rejection(anna).waitFor({ state: 'detached' });
});

step("an inspector's approval is rejected, even when retried, and can be discarded", async () => {
  const rejectionsCount = () => server.output.split('\n').filter((line) => /anna.*rule/.test(line)).length;
  await anna.setViewportSize({ width: 390, height: 600 });
  await field(anna, 'Approved').click();
  const { y, height } = await rejection(anna).getByText('You don’t have permission').boundingBox();
  assert.ok(y > 0 && y + height < 600, 'the rejection is on the screen');
  await until(() => rejectionsCount() > 0);
  await look(anna, 'forbidden');
  await goOffline('anna', anna);
  await button(anna, 'Try again').click();
  await hasStatus(anna, 'Offline, 1 unsent');
  gateway.reconnect('anna');
  await hasStatus(anna, '1 not saved');
  await button(anna, 'Discard').click();
  await hasStatus(anna, 'Up to date');
  assert.equal(await field(anna, 'Approved').isChecked(), false);
});

for (const [choice, name, scores] of [['used', /^Use /, ['60', '75']], ['discarded', /^Keep /, ['80', '90']]]) {
  step(`the losing value of a conflict can be ${choice}`, async () => {
    await goOffline('anna', anna);
    await enter(field(anna, 'Score'), scores[0]);
    await enter(field(ben, 'Score'), scores[1]);
    await ben.getByText(`Score ${scores[1]}`, { exact: true }).waitFor();
    gateway.reconnect('anna');
    for (const page of [anna, ben]) await button(page, name).waitFor();
    const [winner, loser] = await ben.getByRole('definition').allTextContents();
    assert.deepEqual([winner, loser].sort(), scores);
    await look(ben, 'conflict');
    await button(ben, name).click();
    for (const page of [anna, ben]) await page.getByText('Conflict').waitFor({ state: 'detached' });
    await bothShow('Score', choice === 'used' ? loser : winner);
  });
}

step('a rejected new inspection can be corrected, and its title remains text', async () => {
  await anna.getByLabel('New inspection').fill('x'.repeat(101));
  await button(anna, /^Add$/).click();
  await rejection(anna).getByLabel('Title').fill('<b>Boiler</b>');
  await button(anna, 'Send correction').click();
  await select(ben, '<b>Boiler</b>');
  for (const page of [anna, ben]) await select(page, PUMP);
});

/** Runs in a page. A test can type faster than a slow disk stores the letters, and `open` would then never get its turn. */
async function waitForStorage() {
  const resultOf = (request) => new Promise((resolve) => (request.onsuccess = () => resolve(request.result)));
  const database = await resultOf(indexedDB.open((await indexedDB.databases())[0].name));
  const [name] = database.objectStoreNames;
  await resultOf(database.transaction(name).objectStore(name).get('none'));
  database.close();
}

step('hot reloading loses no input and leaks no connection', async () => {
  const copiesCount = () => anna.evaluate(async () => Object.values(await navigator.locks.query()).flat().length);
  await anna.getByLabel('New inspection').fill('Half a tit');
  await field(anna, 'Notes').fill('');
  let typed = '';
  for (const file of ['mesh.ts', 'App.tsx', 'Editor.tsx', 'mesh.ts']) {
    const mark = `edited after ${typed.length} letters`;
    let hasRun = false;
    void anna.waitForEvent('console', (message) => message.text() === mark).then(() => (hasRun = true));
    app.edit(`src/${file}`, (text) => `${text.replace(/^console\.log.*\n/m, '')}console.log('${mark}');\n`);
    // Type all the while, until the previous copy is closed.
    await until(async () => {
      await anna.keyboard.type('ab');
      typed += 'ab';
      await anna.evaluate(waitForStorage);
      return hasRun && (await copiesCount()) === 1;
    });
  }
  await field(anna, 'Notes').blur();
  await bothShow('Notes', typed);
  assert.equal(await anna.getByLabel('New inspection').inputValue(), 'Half a tit');
  await becomes(() => [gateway.syncSockets('anna'), gateway.syncSockets('ben')], [1, 1]);
  await becomes(copiesCount, 1);
});

step("the README's edits add a field that only a supervisor may set", async () => {
  const [type, input, property, rule] = [...app.read('README.md').matchAll(/^ +```(?:ts|tsx|yaml)\n +(.*)\n/gm)].map((match) => match[1]);
  const printed = server.output.length;
  app.edit('mesh.yaml', (text) => `${text.replace('notes: { type: string }', `$&\n        ${property}`)}        ${rule}\n`);
  await until(() => /rule of inspections/.test(server.output.slice(printed)));
  assert.doesNotMatch(server.output.slice(printed), /warning/);
  app.edit('src/mesh.ts', (text) => text.replace('notes?: string;', `$&\n${type}`));
  app.edit('src/Editor.tsx', (text) => text.replace('<Photos ', `${input}\n$&`));

  await enter(field(ben, 'Deadline'), 'May');
  await bothShow('Deadline', 'May');
  await field(anna, 'Deadline').pressSequentially('be never');
  await becomes(() => rejection(anna).getByLabel('Deadline').inputValue(), await valueOf(anna, 'Deadline')());
  await hasStatus(anna, '1 not saved');
  await anna.getByText('not sent yet').waitFor({ state: 'detached' });
  await button(anna, 'Discard').click();
  await bothShow('Deadline', 'May');

  // Inspectors can still create and edit inspections, with and without a deadline.
  await enter(field(anna, 'Notes'), 'Checked again.');
  await bothShow('Notes', 'Checked again.');
  await add(anna, 'Roof ladder');
  await select(ben, 'Roof ladder');
});

step('a user can log out, sees why a damaged link fails, and can paste a good one', async () => {
  anna.once('dialog', (dialog) => dialog.accept());
  await button(anna, 'Log out').click();
  await anna.getByRole('heading', { name: 'Log in to Inspections' }).waitFor();
  // The node's answer to a request without a token must not show as a failed login.
  await anna.evaluate(async () => {
    const { mesh } = await import(performance.getEntriesByType('resource').findLast(({ name }) => name.includes('/src/mesh.ts')).name);
    await new Promise((resolve) => mesh.status(({ needsLogin }) => needsLogin && requestAnimationFrame(resolve)));
  });
  assert.equal(await anna.getByRole('alert').count(), 0);
  await look(anna, 'login');
  await anna.getByLabel('Login link').fill(server.links.anna.slice(0, -10));
  await button(anna, 'Log in').click();
  await anna.getByRole('alert').getByText('Your login link doesn’t work').waitFor();
  await look(anna, 'login-failed');
  await anna.getByLabel('Login link').fill(server.links.anna);
  await button(anna, 'Log in').click();
  await select(anna, PUMP);
});

step('links, data and edits that were made in between survive a restart', async () => {
  const { links } = server;
  await select(ben, PUMP);
  await server.stop();
  for (const [page, label, value] of [[anna, 'Notes', 'Written while stopped.'], [ben, 'Score', '99']]) {
    await hasStatus(page, 'Offline');
    await enter(field(page, label), value);
    await hasStatus(page, 'Offline, 1 unsent');
  }
  server = await app.serve('dev');
  assert.deepEqual(server.links, links);
  await bothShow('Notes', 'Written while stopped.');
  await bothShow('Score', '99');
  await anna.close();
  // This origin has no copy and no login yet, so both must come from the restarted node.
  anna = await openTab(links.anna.replace('//anna.', '//other.'));
  await select(anna, PUMP);
});

step('the app is empty after a fresh start, although the browser had unsent work', async () => {
  await ben.close();
  ben = await openTab(server.links.ben);
  await select(ben, PUMP);
  await goOffline('ben', ben);
  await add(ben, 'Unsent');
  await hasStatus(ben, 'Offline, 1 unsent');
  await Promise.all([anna.close(), ben.close(), server.stop()]);
  server = await app.serve('fresh');
  gateway.reconnect('ben');
  ben = await openTab(server.links.ben);
  await hasStatus(ben, 'Up to date');
  await ben.getByText('No inspections yet').waitFor();
  assert.equal((await ben.evaluate(() => indexedDB.databases())).length, 2, 'the earlier copy is kept');
});

step('the app with the new field builds, and its preview starts after Vite has stopped', async () => {
  await Promise.all([ben.close(), server.stop()]);
  await app.npm('run', 'build');
  server = await app.serve('preview');
  anna = await openTab(server.links.anna);
  await add(anna, PUMP);
  await anna.waitForFunction(() => navigator.serviceWorker.controller?.state === 'activated');
  await server.stop();
  await anna.reload();
  await hasStatus(anna, 'Offline');
  await field(anna, 'Deadline').waitFor();
});
