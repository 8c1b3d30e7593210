// However a token reaches the package, it logs its person in, or the app learns of the failure.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { linkIn } from '../dist/links/address.js';
import { phone, startNode, until } from './rig.js';

const node = await startNode('office');
after(node.stop);
const [anna, ben] = [await node.token('anna'), await node.token('ben')];
const APP = 'https://app.example/';

async function annasPhone(t) {
  const device = await phone(t, [node], { keep: { jobs: 'true' } });
  await device.mesh.login(anna);
  await device.has({ user: 'anna', live: true });
  return device;
}

test('token is found in a link that a router or a mail program has changed', () => {
  const rests = {
    '#token=$': '',
    '#?token=$': '',
    '#view=/a?b&token=$&c=1': '#view=/a?b&c=1',
    '#/token=$': '#/',
    '#!/#token=$': '#!/',
    '#%2Ftoken%3D$': '',
    '#/orders#token=$': '#/orders',
    '#/orders?open#token=$': '#/orders?open',
    'login?next=%2F%23token%3D$': 'login?next=%2F',
    '%23token=$': '',
    '#token=$.': '',
    '#token=$%3E': '',
    '#token=3D$': '',
    '#token=$?utm_source=mail': '',
    [`#token=${ben.slice(0, 70)}%0D%0A${ben.slice(70)}`]: '',
  };
  for (const [link, rest] of Object.entries(rests)) assert.deepEqual(linkIn(APP + link.replace('$', ben)), { token: ben, rest: APP + rest }, link);
});

test('token that belongs to the app is no link', () => {
  for (const own of ['?token=$', '#/?token=$', '#/reset?token=$', '#reset?a=1&token=$', '#access_token=$', '#/reset/token=abc', '#a=1&token=']) {
    assert.equal(linkIn(APP + own.replace('$', ben)), undefined, own);
  }
});

test('login takes a whole link, and rejects a value without a token', async (t) => {
  const device = await annasPhone(t);
  for (const wrong of [undefined, null, {}, '', APP, `${APP}#/reset?token=abc`]) await assert.rejects(device.mesh.login(wrong), TypeError);
  await device.mesh.login(`${APP}#token=${ben}\n`);
  await device.has({ user: 'ben', error: null });
});

test('status reports a link that is cut off, even offline and after a reload, until the next login', async (t) => {
  const device = await annasPhone(t);
  await device.offline();
  await device.mesh.login(`${APP}#token=${ben.slice(0, 100)}`);
  await device.has({ user: 'anna', errorCode: 'login' });
  await device.reload();
  const { error, errorCode } = await device.moveTo(0);
  assert.equal(errorCode, 'login');
  assert.match(error, /edits still belong to anna/);
  await device.mesh.login(ben);
  await device.has({ user: 'ben', live: true, error: null });
});

test('rejected link of the person who is logged in is no error', async (t) => {
  const device = await annasPhone(t);
  await device.mesh.login(anna.slice(0, -10));
  assert.equal((await device.synced()).error, null);
});

test('status reports a rejected link if the option token brings the previous person back', async (t) => {
  const device = await phone(t, [node], { keep: { jobs: 'true' }, token: () => anna });
  await device.synced();
  await device.mesh.login(ben.slice(0, -10));
  assert.equal((await device.has({ user: 'anna', live: true })).errorCode, 'login');
  await device.mesh.logout();
  await device.has({ user: 'anna', live: true, error: null });
});

test('status reports an option token that fails while an older login is stored', async (t) => {
  t.mock.method(console, 'warn', () => {});
  const device = await annasPhone(t);
  const throwing = () => Promise.reject(new Error('no session'));
  for (const token of [throwing, () => ({ access_token: ben }), () => 42, () => 'not found']) {
    await device.reload({ token });
    const { error, errorCode } = await device.synced();
    assert.deepEqual([errorCode, error?.startsWith('the option token has failed')], ['login', true], `${token}`);
  }

  // In a dead zone, a function that throws is no news.
  await device.offline();
  await device.reload({ token: throwing });
  assert.equal(await until(async () => (await device.status()).errorCode ?? false), 'offline');
  assert.equal((await device.moveTo(0)).error, null);

  await device.reload({ token: () => `${APP}#token=${ben}` });
  await device.has({ user: 'ben', error: null });
});

test('status reports that edits belong to the previous person until a node has checked the token of a provider', async (t) => {
  const device = await annasPhone(t);
  await device.offline();
  const parts = [{ alg: 'ES256' }, { iss: 'https://id.example', sub: 'ben' }, 'signature'];
  await device.mesh.login(parts.map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.'));
  await device.has({ user: 'anna', errorCode: 'login' });
});
