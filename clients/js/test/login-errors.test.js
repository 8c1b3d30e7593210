// What a login screen learns from the status.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { phone, shareStorages, startNode, until } from './rig.js';

shareStorages();

const node = await startNode('office');
after(node.stop);
const keep = { tasks: 'true' };

/** Waits until the phone has completed another attempt to connect. Each attempt begins by asking for the node. */
async function nextAttempt({ radios: [{ requests }] }) {
  const count = () => requests.filter((route) => route === 'node').length;
  const before = count();
  await until(() => count() > before + 1);
}

test('login error is set for a rejected token, but not before a login or after a logout', async (t) => {
  const device = await phone(t, [node], { keep });
  assert.equal((await device.has({ needsLogin: true })).loginError, undefined);

  const token = await node.token('ada');
  await device.mesh.login(token.slice(0, -10));
  await until(async () => assert.match((await device.status()).loginError, /token/));

  await device.mesh.logout();
  await until(async () => !(await device.status()).loginError);
  await device.has({ needsLogin: true });

  await device.mesh.login(token);
  assert.equal((await device.has({ live: true, user: 'ada' })).loginError, undefined);
});

test('revocation remains the login error after the phone has dropped the token', async (t) => {
  const device = await phone(t, [node], { keep });
  const revoked = await node.token('ben');
  await node.call('DELETE', '/tokens/ben?before=now');
  await device.mesh.login(revoked);
  await device.has({ needsLogin: true, user: null });
  await nextAttempt(device);
  const { error, loginError } = await device.status();
  assert.match(error, /revoked/);
  assert.match(loginError, /revoked/);

  await device.mesh.login(await node.token('cem'));
  await device.has({ live: true, user: 'cem' });
  await device.mesh.logout();
  assert.equal((await device.has({ needsLogin: true })).loginError, undefined);
});

test('damaged link on the phone of another user is a login error, although the phone syncs', async (t) => {
  const device = await phone(t, [node], { keep });
  await device.mesh.login(await node.token('dora'));
  await device.synced();
  await device.mesh.login('damaged');
  const { loginError } = await device.has({ live: true, errorCode: 'login' });
  assert.match(loginError, /still belong to dora/);
});

test('status that names the new user no longer asks for a login', async (t) => {
  const device = await phone(t, [node], { keep });
  await device.has({ needsLogin: true });
  const reports = [];
  t.after(device.mesh.status((status) => reports.push(status)));
  await device.mesh.login(await node.token('eva'));
  await until(() => !!reports.at(-1)?.live);
  assert.deepEqual(reports.filter(({ user, needsLogin, error }) => user && (needsLogin || error)), []);
});
