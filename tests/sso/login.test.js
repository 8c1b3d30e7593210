// The logins of the console and of the sample app, in Chromium and with a real provider.

import assert from 'node:assert/strict';
import { cpSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { after, test } from 'node:test';
import { PACKAGE, WAIT_MS_MAX, becomes, findChromium, folder, listen, startChromium, startNode, until } from '../../clients/js/test/rig.js';
import { CLIENT_SECRET, RESOURCE, serveProvider } from './provider.js';

const chromium = findChromium();
if (!chromium) process.exit();

const app = folder();
cpSync(`${PACKAGE}/sample`, app, { recursive: true });
cpSync(`${PACKAGE}/dist/peat-mesh.js`, `${app}/peat-mesh.js`);
const secretFile = `${folder()}/secret`;
writeFileSync(secretFile, CLIENT_SECRET);

// The nodes need the address of the provider, and the provider needs theirs. Until then, requests wait.
const [server, early] = [createServer(), []];
const issuer = `http://127.0.0.1:${await listen(server)}`;
server.on('request', (...request) => early.push(request));
const nodeWith = (name, settings, more) =>
  startNode(name, { PEAT_JWT_ISSUERS: `corp: issuer=${issuer} ${settings}`, PEAT_ROLES: 'field: read=* write=*', ...more });
const [office, plain] = await Promise.all([
  nodeWith('office', `client=app audience=${RESOURCE} scope=profile,mesh`, { PEAT_HTTP_FILES: app }),
  nodeWith('plain', `client=web audience=web secret_file=${secretFile}`),
]);
server.removeAllListeners('request');
const provider = serveProvider(server, issuer, [`${office.url}/`, `${office.url}/console/`, `${plain.url}/console/`]);
for (const request of early) server.emit('request', ...request);

const browser = await startChromium(chromium);
after(() => Promise.all([browser.close(), office.stop(), plain.stop()]));

/** Opens a page, and presses its button. The test fails on an error of a script, and on what a Content-Security-Policy blocks. */
async function begin(t, url) {
  const [page, problems] = [await browser.newPage(), []];
  page.on('pageerror', (error) => problems.push(error)).setDefaultTimeout(WAIT_MS_MAX);
  page.on('console', (message) => /Content.Security.Policy/.test(message.text()) && problems.push(message.text()));
  t.after(async () => {
    await page.context().close();
    assert.deepEqual(problems, []);
  });
  await page.goto(url);
  await page.getByRole('button', { name: 'Log in with corp' }).click();
  await page.locator('[name=login]').waitFor();
  return page;
}

async function signIn(page, name) {
  await page.locator('[name=login]').fill(name);
  await page.locator('[name=password]').fill('any');
  await page.getByRole('button', { name: 'Sign-in' }).click();
  await page.getByRole('button', { name: 'Continue' }).click();
}

for (const [node, path, kind] of [[office, '/console', 'an access token for a resource'], [plain, '/', 'an ID token and a client secret']]) {
  test(`console logs in with ${kind}, and returns to its view`, async (t) => {
    const page = await begin(t, `${node.url}${path}#/files`);
    await signIn(page, 'anna');
    await page.getByRole('button', { name: 'Log out corp:anna' }).waitFor();
    assert.equal(page.url(), `${node.url}/console/#/files`);
    const who = await page.evaluate(async () => (await fetch('/api/v1/login')).json());
    assert.equal(who.rights, 'read=* write=*');
    assert.ok(who.expires > Date.now() / 1000 + 6 * 86_400, 'the token is exchanged');
    assert.equal(await page.evaluate('sessionStorage.length'), 0);
  });
}

test('console explains a canceled login, and refuses the answer to another one', async (t) => {
  const page = await begin(t, `${office.url}/console/`);
  const button = page.getByRole('button', { name: 'Log in with corp' });
  const shows = (text) => page.getByRole('alert').filter({ hasText: text }).waitFor();
  await page.getByText('Cancel').click();
  await shows('access_denied');
  await button.click();
  await page.locator('[name=login]').waitFor();
  for (const cause of ['different state', 'did not begin in this tab']) {
    await page.goto(`${office.url}/console/?code=a&state=b`);
    await shows(cause);
  }
  await button.click();
  await signIn(page, 'ben');
  await page.getByRole('button', { name: 'Log out corp:ben' }).waitFor();
});

test('sample app logs in, and renews its login, also after a lost response', async (t) => {
  const page = await begin(t, office.url);
  await signIn(page, 'carl');
  const isLoggedIn = () => becomes(() => page.textContent('#status'), 'corp:carl, 0 waiting');
  await isLoggedIn();
  assert.equal(page.url(), `${office.url}/`);

  const [refusals, statuses] = [[], []];
  provider.on('grant.error', (_, error) => refusals.push(error));
  await page.context().route('**/login/renew', async (route) => {
    const response = await route.fetch();
    await (statuses.length ? route.fulfill({ response }) : route.abort());
    statuses.push(response.status());
  });
  // The client checks each new token, after it has stored it.
  const tokens = new Set();
  page.on('request', (request) => request.url().endsWith('/api/v1/login') && tokens.add(request.headers().authorization));
  // An hour later, each start of the app renews the login.
  await page.addInitScript('{ const { now } = Date; Date.now = () => now() + 3_600_000; }');
  await page.reload();
  await until(() => statuses.length > 0);
  await page.reload();
  await until(() => statuses.length > 1 && tokens.size > 1);
  await page.reload();
  await until(() => statuses.length > 2);
  assert.deepEqual([statuses.slice(0, 3), refusals], [[200, 200, 200], []]);

  await page.getByLabel('New task').fill('Pump');
  await page.getByText('Add').click();
  const { id } = await until(async () => (await office.call('GET', '/documents/tasks')).documents[0] ?? false);
  assert.match(JSON.stringify(await office.call('GET', `/documents/tasks/${id}/history`)), /"by":"corp:carl"/);
  await isLoggedIn();
  assert.ok(await page.locator('#providers').isHidden());
});
