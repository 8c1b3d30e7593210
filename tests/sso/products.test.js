// The settings of docs/reference/security.md, with mocks of Entra, Keycloak, Google and Auth0.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { rmSync, writeFileSync } from 'node:fs';
import { after, test } from 'node:test';
import { WAIT_MS_MAX, findChromium, folder, startChromium, startNode } from '../../clients/js/test/rig.js';
import { serveMock } from './mock.js';

const chromium = findChromium();
if (!chromium) process.exit();
const browser = await startChromium(chromium);
after(() => browser.close());

/**
 * Starts a mock and a node, and returns what an app and a person can do there.
 * @param {import('node:test').TestContext} t
 * @param {string} settings
 * @param {import('./mock.js').Behavior} behavior
 */
async function company(t, settings, behavior) {
  const issuers = `corp: issuer=${await serveMock(behavior)} client=app ${settings}`;
  const node = await startNode('office', { PEAT_JWT_ISSUERS: issuers, PEAT_ROLES: 'ops: admin; example.org: read=*' });
  t.after(() => node.stop());
  /** @type {(route: string, body?: object, token?: string) => Promise<Record<string, string>>} */
  const call = async (route, body, token) => {
    const headers = { 'content-type': 'application/json', ...(token && { authorization: `Bearer ${token}` }) };
    return (await fetch(`${node.url}/api/v1/login${route}`, { method: body ? 'POST' : 'GET', headers, body: JSON.stringify(body) })).json();
  };
  const logIn = async () => {
    const { url, attempt } = await call('/start', { provider: 'corp', redirect_uri: `${node.url}/`, renewable: true });
    return call('/finish', { attempt, url: (await fetch(url, { redirect: 'manual' })).headers.get('location') });
  };
  return {
    call,
    logIn,
    /** Logs in and renews that login. Returns name and rights. */
    async renewed() {
      const { token, refresh_token, ...rest } = await logIn();
      assert.deepEqual(rest, {});
      const { renewal } = await call('/exchange', { refresh_token }, token);
      const { name, rights } = await call('', undefined, (await call('/renew', { renewal })).token);
      return `${name} ${rights}`;
    },
    async openConsole() {
      const page = await browser.newPage();
      t.after(() => page.context().close());
      page.setDefaultTimeout(WAIT_MS_MAX);
      await page.goto(`${node.url}/console/`);
      await page.getByRole('button', { name: 'Log in with corp' }).click();
      await page.getByRole('button', { name: 'Log out' }).waitFor();
      return page;
    },
  };
}

test('Entra, where only admins may consent, gives a renewable login with consent=false', async (t) => {
  const entra = {
    claims: { preferred_username: 'anna', roles: ['ops'] },
    allows: ({ prompt }) => prompt !== 'consent',
    renews: ({ scope }) => scope.includes('offline_access'),
  };
  assert.match((await (await company(t, 'audience=app', entra)).logIn()).error, /access_denied/);
  assert.equal(await (await company(t, 'audience=app consent=false', entra)).renewed(), 'corp:anna admin');
});

for (const [count, settings] of [[100, ''], [200, ''], [100, 'offline=0']]) {
  test(`person in ${count} groups uses the console, and leaves no cookie ${settings}`, async (t) => {
    const groups = Array.from({ length: count }, () => randomUUID());
    const claims = { preferred_username: 'anna@example.org', roles: ['ops'], groups, oid: randomUUID(), tid: randomUUID() };
    const page = await (await company(t, `audience=app ${settings}`, { claims })).openConsole();
    await page.reload();
    await page.getByRole('link', { name: 'Members' }).waitFor();
    const who = await page.evaluate(async () => (await fetch('/api/v1/login')).json());
    assert.deepEqual(who.roles, [...groups, 'ops'].sort());
    const header = (await page.context().cookies()).map(({ name, value }) => `${name}=${value}`).join('; ');
    assert.ok(header.length < 8_100, `nginx refuses ${header.length} bytes by default`);
    await page.getByRole('button', { name: 'Log out' }).click();
    await page.getByRole('heading', { name: 'Log in' }).waitFor();
    assert.deepEqual(await page.context().cookies(), []);
  });
}

test('Keycloak needs an audience mapper and a known role, and a login without rights says which is missing', async (t) => {
  const access = { aud: ['account'], preferred_username: 'anna', realm_access: { roles: ['guest'] } };
  const { openConsole, logIn, renewed } = await company(t, 'audience=app', { access: () => access });
  assert.match(await (await openConsole()).getByRole('alert').first().textContent(), /no roles.*but "account".*audience mapper/);
  access.aud.push('app');
  assert.equal((await logIn()).warning, 'this login has no rights: PEAT_ROLES has none of its roles ["guest"]');
  access.realm_access.roles.push('ops');
  assert.equal(await renewed(), 'corp:anna admin');
});

test('Google gets the secret of its client, and its own parameters for a refresh token', async (t) => {
  const file = `${folder()}/secret`;
  writeFileSync(file, 'old');
  const settings = `audience=app secret_file=${file} scope=email name=email roles=hd,sub consent=true param.access_type=offline param.prompt=select_account`;
  const { call, logIn, renewed } = await company(t, settings, {
    configuration: { scopes_supported: ['openid', 'email', 'profile'], token_endpoint_auth_methods_supported: ['client_secret_post', 'client_secret_basic'] },
    claims: { email: 'anna@example.org', hd: 'example.org' },
    allows: ({ scope }) => scope === 'email openid',
    renews: ({ access_type, prompt }) => access_type === 'offline' && prompt === 'select_account consent',
    knows: (form, authorization) => authorization === `Basic ${btoa('app:new-one')}` && !form.client_secret,
  });
  assert.match((await logIn()).error, /check secret_file=/);
  writeFileSync(file, '\ufeffnew-one\r\n', 'utf16le');
  assert.equal(await renewed(), 'corp:anna@example.org read=*');
  const { token, refresh_token } = await logIn();
  const { renewal } = await call('/exchange', { refresh_token }, token);
  writeFileSync(file, 'expired');
  assert.equal((await call('/renew', { renewal })).status, 502, 'an app keeps its login');
  writeFileSync(file, '{"web":{"client_secret":"new-one"}}');
  assert.match((await logIn()).error, /only the secret/);
  rmSync(file);
  assert.match((await logIn()).error, /cannot read secret_file=/);
});

test('secret goes into the form if the provider needs that, and only with its own client', async (t) => {
  const file = `${folder()}/secret`;
  writeFileSync(file, 'a+b&c\n');
  const access = { azp: 'app', roles: ['ops'] };
  const seen = [];
  const { renewed } = await company(t, `audience=app secret_file=${file}`, {
    configuration: { token_endpoint_auth_methods_supported: ['client_secret_post'] },
    access: () => access,
    knows: (form, authorization) => seen.push([form.client_id, form.client_secret, authorization]) > 0,
  });
  await renewed();
  access.azp = 'phone';
  await renewed();
  const own = ['app', 'a+b&c', undefined];
  assert.deepEqual(seen, [own, own, own, ['phone', undefined, undefined]]);
});

test('Auth0 sends a JWT with permissions only for the parameter audience', async (t) => {
  const api = 'https://mesh.example/';
  const auth0 = { access: ({ audience }) => audience && { aud: [audience], permissions: ['ops'] } };
  assert.match((await (await company(t, 'audience=app', auth0)).logIn()).warning, /not a JWT.*param\.audience=/);
  const { renewed } = await company(t, `audience=${api} param.audience=${api} resource=none name=sub roles=permissions`, auth0);
  assert.equal(await renewed(), 'corp:anna admin');
});
