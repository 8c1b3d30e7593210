// Tokens that end, other people on one device, and the login of a provider.

import assert from 'node:assert/strict';
import { generateKeyPairSync, randomBytes, sign } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { after, test } from 'node:test';
import WebSocket from 'ws';
import { listen, phone, shareStorages, startNode, until } from './rig.js';

shareStorages();

const { publicKey, privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
const provider = { isReachable: true, refreshes: 0, missed: [] };
const server = createServer(({ url }, response) => {
  if (!provider.isReachable) {
    provider.missed.push(url);
    return response.destroy();
  }
  const answers = {
    '/.well-known/openid-configuration': () => ({ issuer, jwks_uri: `${issuer}/keys`, token_endpoint: `${issuer}/token` }),
    '/keys': () => ({ keys: [{ ...publicKey.export({ format: 'jwk' }), kid: '1' }] }),
    '/token': () => ({ access_token: providerToken(), refresh_token: `${++provider.refreshes}` }),
  };
  response.setHeader('content-type', 'application/json').end(JSON.stringify(answers[url]()));
});
const issuer = `http://127.0.0.1:${await listen(server)}`;

function providerToken(name = 'anna') {
  if (!provider.isReachable) throw new Error('no internet');
  const claims = { iss: issuer, aud: 'app', sub: `id-${name}`, preferred_username: name, roles: ['field'], exp: Math.floor(Date.now() / 1000) + 300 };
  const text = [{ alg: 'ES256', kid: '1' }, claims].map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.');
  return `${text}.${sign('sha256', Buffer.from(text), { key: privateKey, dsaEncoding: 'ieee-p1363' }).toString('base64url')}`;
}

const node = await startNode('vehicle', { PEAT_JWT_ISSUERS: `corp: issuer=${issuer} audience=app`, PEAT_ROLES: 'field: read=* write=*' });
after(node.stop);
const keep = { tasks: 'true' };

test('edits wait while the app asks for a new login', async (t) => {
  let answer;
  const tokens = [node.token('anna', undefined, { expires_secs: 2 }), new Promise((resolve) => (answer = resolve))];
  const anna = await phone(t, [node], { keep, token: () => tokens.shift() });
  await anna.has({ needsLogin: true });
  const id = await anna.docs.create({ n: 1 });
  await anna.has({ waiting: 1 });
  answer(await node.token('anna'));
  await anna.has({ waiting: 0, needsLogin: false, user: 'anna' });
  assert.deepEqual(await node.get(`tasks/${id}`), { n: 1 });
});

test('wrong link keeps the login, and another person gets no foreign edits', async (t) => {
  const device = await phone(t, [node], { keep });
  await device.has({ needsLogin: true });
  await device.mesh.login(await node.token('carl'));
  await device.has({ user: 'carl' });
  await device.mesh.login('wrong');
  await device.reload();
  await device.synced();
  await node.call('DELETE', '/tokens/carl');
  await device.has({ needsLogin: true });
  const id = await device.docs.create({ n: 1 });
  await device.mesh.login(await node.token('dora'));
  assert.deepEqual((await device.synced()).refused, []);
  assert.equal(await node.get(`tasks/${id}`), undefined);
});

test('edits after an offline login belong to the new person', async (t) => {
  const device = await phone(t, [node], { keep });
  await device.mesh.login(await node.token('anna'));
  await device.synced();
  const editAs = async (token) => {
    await device.offline();
    await device.mesh.login(token);
    return device.docs.create({});
  };
  const annas = await editAs('wrong');
  const bens = await editAs(await node.token('ben'));
  await device.moveTo(0);
  assert.deepEqual([(await device.synced()).refused, await node.get(`tasks/${annas}`)], [[], undefined]);
  assert.equal((await device.docs.history(bens))[0].by, 'ben');

  const expired = await node.token('cem', undefined, { expires_secs: 1 });
  await until(async () => (await fetch(`${node.url}/api/v1/login`, { headers: { authorization: `Bearer ${expired}` } })).status === 401);
  const cems = await editAs(expired);
  device.radios[0].set('on');
  await device.has({ needsLogin: true, waiting: 1 });
  await device.mesh.login(await node.token('cem'));
  await device.synced();
  assert.equal((await device.docs.history(cems))[0].by, 'cem');
});

test('edits beyond the anonymous rights wait for a login', async (t) => {
  const other = await startNode('public', { PEAT_HTTP_ANONYMOUS: 'read=tasks write=notes,log*' });
  t.after(other.stop);
  const guest = await phone(t, [other], { keep });
  const photo = await guest.docs.attach(new Blob(['photo']));
  await guest.docs.put('a', { photo });
  await guest.mesh.collection('logs').put('a', {});
  await guest.has({ live: true, needsLogin: true, waiting: 2, refused: [] });
  await guest.mesh.login(await other.token('anna'));
  await guest.has({ needsLogin: false, waiting: 0, refused: [] });
  assert.deepEqual([await other.get('tasks/a'), await other.get('logs/a')], [{ photo }, {}]);
});

test('token of another signer does not replace the first one', async (t) => {
  const other = await startNode('other', { PEAT_FORMATION_SECRET: randomBytes(32).toString('base64') });
  t.after(other.stop);
  const anna = await phone(t, [node, other], { keep });
  for (const [at, signer] of [node, other].entries()) {
    await anna.mesh.login(await signer.token('anna'));
    await anna.moveTo(at);
  }
  assert.equal((await anna.moveTo(0)).user, 'anna');
});

for (const refreshToken of [undefined, '0']) {
  test(`exchanged login works without its provider, and the ${refreshToken ? 'node' : 'app'} renews it`, async (t) => {
    let logins = 0;
    const token = () => ({ token: providerToken(), refreshToken, number: ++logins });
    const anna = await phone(t, [node], { keep, token, exchange: true });
    await anna.has({ user: 'corp:anna', live: true });

    provider.isReachable = false;
    provider.missed = [];
    const [{ now }, warn] = [Date, t.mock.method(console, 'warn', () => {})];
    t.mock.method(Date, 'now', () => now() + 3_600_000);
    await anna.reload();
    await until(() => (refreshToken ? provider.missed.length > 0 : warn.mock.callCount() > 0));
    const id = await anna.docs.create({});
    await anna.synced();
    assert.equal((await anna.docs.history(id))[0].by, 'corp:anna');
    assert.equal(warn.mock.callCount(), refreshToken ? 0 : 1);

    provider.isReachable = true;
    anna.radios[0].requests = [];
    await anna.reload();
    await until(() => anna.radios[0].requests.filter((route) => route === 'node').length === 2);
    await anna.synced();
    assert.deepEqual([logins, provider.refreshes], refreshToken ? [1, 1] : [2, 0]);
  });
}

test('link that was renewed for months gives no warning', async (t) => {
  const secs = Math.floor(Date.now() / 1000);
  const claims = { iss: 'peat-mesh', sub: 'anna', iat: secs - 1e7, exp: secs + 1e6, renew: { secs: 1e6, until: secs + 1e7 } };
  const records = { 'login/accepted': { token: `x.${btoa(JSON.stringify(claims))}.x` } };
  assert.equal((await (await phone(t, [node], { records, keep })).status()).loginEnds, null);
});

test('login on a socket replaces that of a cookie', async () => {
  for (const rights of ['read=other', 'write=other']) {
    const headers = { cookie: `peat_token=${await node.token('guest', rights)}` };
    const socket = new WebSocket(`ws://127.0.0.1:${node.port}/api/v1/ws?changes=false`, { headers });
    await once(socket, 'open');
    socket.send(JSON.stringify({ type: 'login', token: await node.token('anna') }));
    socket.send(JSON.stringify({ type: 'subscribe', query: 'q', collection: 'empty' }));
    assert.equal(JSON.parse((await once(socket, 'message'))[0]).action, 'live');
    socket.close();
  }
});

test('token of a provider changes the person at an offline start', async (t) => {
  const device = await phone(t, [node], { keep, token: () => providerToken('anna') });
  await device.synced();
  await device.offline();
  for (const name of ['anna', 'ben', 'cem']) {
    await device.reload({ token: () => providerToken(name) });
    await device.docs.put(name, {});
    await device.has({ waiting: 1 });
  }
  for (const name of ['cem', 'anna', 'ben']) {
    await device.reload({ token: () => providerToken(name) });
    await device.moveTo(0).then(device.synced);
    assert.equal((await device.docs.history(name))[0].by, `corp:${name}`);
  }
});

for (const name of ['anna', 'ben']) {
  test(`edits and files keep their authors when the provider names ${name} for a copy with a stored login of anna`, async (t) => {
    const device = await phone(t, [node], { keep, exchange: true, token: () => providerToken('anna') });
    await device.synced();
    await device.offline();
    const earlier = await device.docs.create({});
    const files = await Promise.all(['used', 'loose'].map((text) => device.docs.attach(new Blob([text, name]))));
    const areUploaded = () => Promise.all(files.map(async ({ $blob }) => (await node.call('GET', `/blobs/${$blob}/status`))?.state === 'complete'));
    await device.docs.create({ photo: files[0] });
    await device.reload({ exchange: false, token: () => providerToken(name) });
    if (name === 'anna') assert.deepEqual(await device.read(earlier), {});
    const later = await device.docs.create({});
    await device.moveTo(0).then(device.synced);
    assert.equal((await device.docs.history(later))[0].by, `corp:${name}`);
    assert.deepEqual(await areUploaded(), files.map(() => name === 'anna'));
    await device.reload({ token: () => providerToken('anna') });
    await device.synced();
    assert.equal((await device.docs.history(earlier))[0].by, 'corp:anna');
    assert.deepEqual(await areUploaded(), [true, true]);
  });
}
