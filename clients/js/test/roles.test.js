// The roles of the logged-in user in the status.

import assert from 'node:assert/strict';
import { generateKeyPairSync, sign } from 'node:crypto';
import { createServer } from 'node:http';
import { after, test } from 'node:test';
import { listen, phone, shareStorages, startNode } from './rig.js';

shareStorages();

const { publicKey, privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
const provider = createServer(({ url }, response) => {
  const answer = url === '/keys' ? { keys: [{ ...publicKey.export({ format: 'jwk' }), kid: '1' }] } : { issuer, jwks_uri: `${issuer}/keys` };
  response.setHeader('content-type', 'application/json').end(JSON.stringify(answer));
});
const issuer = `http://127.0.0.1:${await listen(provider)}`;

function providerToken(name, roles) {
  const claims = { iss: issuer, aud: 'app', sub: `id-${name}`, preferred_username: name, roles, exp: Math.floor(Date.now() / 1000) + 300 };
  const text = [{ alg: 'ES256', kid: '1' }, claims].map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.');
  return `${text}.${sign('sha256', Buffer.from(text), { key: privateKey, dsaEncoding: 'ieee-p1363' }).toString('base64url')}`;
}

const node = await startNode('office', {
  PEAT_JWT_ISSUERS: `corp: issuer=${issuer} audience=app`,
  PEAT_ROLES: 'field: read=* write=*',
  PEAT_HTTP_ANONYMOUS: 'read=tasks',
});
after(node.stop);
const keep = { tasks: 'true' };
const tokenOf = (name, ...roles) => node.token(name, undefined, { roles });

/** Checks the first report, because the app must never see other roles. */
async function assertUser(device, user, roles) {
  const status = await device.status();
  assert.deepEqual([status.user, status.roles], [user, roles]);
}

test('roles of a link outlast an offline reload, and leave with their user', async (t) => {
  const device = await phone(t, [node], { keep });
  await device.has({ live: true, user: null, roles: [] });
  await device.mesh.login(await tokenOf('anna', 'dispatch', 'north'));
  await device.has({ live: true, user: 'anna', roles: ['dispatch', 'north'] });
  await device.mesh.login(await tokenOf('anna', 'north'));
  await device.has({ live: true, roles: ['north'] });
  await device.offline();
  await device.reload();
  await assertUser(device, 'anna', ['north']);

  await device.mesh.login(await tokenOf('ben', 'south'));
  await assertUser(device, null, []);
  await device.moveTo(0);
  await assertUser(device, 'ben', ['south']);
  await device.offline();
  await device.mesh.logout();
  await assertUser(device, null, []);
});

test('roles of the option token remain while that function fails, and never pass to the next person', async (t) => {
  const [annas, bens] = [await tokenOf('anna', 'dispatch'), await tokenOf('ben')];
  t.mock.method(console, 'warn', () => {});
  const device = await phone(t, [node], { keep, token: () => annas });
  await device.has({ live: true, roles: ['dispatch'] });
  await device.offline();
  await device.reload({ token: () => Promise.reject(new Error('no internet')) });
  await assertUser(device, 'anna', ['dispatch']);
  await device.reload({ token: () => bens });
  await assertUser(device, null, []);
  await device.moveTo(0);
  await assertUser(device, 'ben', []);
});

for (const exchange of [false, true]) {
  test(`roles of a provider's login ${exchange ? 'with' : 'without'} exchange are those that the node reports`, async (t) => {
    const token = providerToken('anna', ['field']);
    const { roles } = await (await fetch(`${node.url}/api/v1/login`, { headers: { authorization: `Bearer ${token}` } })).json();
    assert.equal(roles.length, 1);
    const device = await phone(t, [node], { keep, exchange, token: () => token });
    await device.has({ live: true, user: 'corp:anna', roles });
    await device.offline();
    await device.reload();
    await assertUser(device, 'corp:anna', roles);
    await device.reload({ exchange: false, token: () => providerToken('ben', ['field']) });
    assert.deepEqual((await device.status()).roles, []);
  });
}

test('copy of 0.6, which stored no roles, has those of its link before the first connection', async (t) => {
  const records = { 'user/name': 'ben', 'login/accepted': { token: await tokenOf('ben', 'south'), name: 'ben' } };
  await assertUser(await phone(t, [node], { keep, records, isOffline: true }), 'ben', ['south']);
});
