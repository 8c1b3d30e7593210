// Several people on one device, and rights that end.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { Offline } from 'peat-mesh';
import { becomes, phone, radio, shareStorages, startNode, until } from './rig.js';

shareStorages();

const node = await startNode('office');
after(node.stop);
await node.call('PUT', '/rules/jobs', { read: 'doc.tech == auth.name', write: 'new.tech == auth.name && !has(new.price)' });

/** Returns a device on which a person has a job, a refused edit, and offline a waiting edit with a photo. */
async function usedBy(t, name) {
  await node.put(`jobs/${name}`, { tech: name });
  const device = await phone(t, [node], { keep: { jobs: 'true' } });
  await device.mesh.login(await node.token(name));
  await device.synced();
  await device.docs.update(name, { price: 1 });
  await becomes(async () => (await device.status()).refused.length, 1);
  await device.offline();
  const photo = await device.docs.attach(new Blob([name]));
  await device.docs.update(name, { photo });
  let shown;
  device.docs.watch({}, ({ total }) => (shown = total));
  await becomes(() => shown, 1);
  return {
    device,
    async isHidden() {
      await becomes(() => shown, 0);
      assert.equal(await device.read(name), undefined);
      await device.has({ waiting: 0, refused: [] });
      await assert.rejects(device.docs.open(photo));
    },
    async returns() {
      await device.mesh.login(await node.token(name));
      assert.deepEqual((await device.moveTo(0).then(device.synced)).refused.map(({ change }) => change), [{ price: 1 }]);
      assert.deepEqual(await node.get(`jobs/${name}`), { tech: name, photo });
      assert.equal((await device.docs.history(name))[0].by, name);
      assert.equal((await node.call('GET', `/blobs/${photo.$blob}/status`)).state, 'complete');
    },
  };
}

test('offline login of another person hides everything, until the first one returns', async (t) => {
  const { device, isHidden, returns } = await usedBy(t, 'anna');
  await device.mesh.login(await node.token('ben'));
  await isHidden();
  await device.moveTo(0);
  await device.has({ user: 'ben', waiting: 0, refused: [] });
  assert.deepEqual(await node.get('jobs/anna'), { tech: 'anna' });
  await returns();
});

test('logout works offline, and a forged token shows nothing', async (t) => {
  const { device, isHidden, returns } = await usedBy(t, 'cem');
  await device.mesh.logout();
  await isHidden();
  await assert.rejects(device.docs.search({ filter: 'true' }), Offline);
  await assert.rejects(device.mesh.close({ forget: true }), /logged out/);
  await device.mesh.login(`${await node.token('cem')}x`);
  device.radios[0].set('on');
  await device.has({ needsLogin: true, user: null });
  await isHidden();
  await device.reload();
  await returns();
});

test('expired link logs the person before out', async (t) => {
  const { device, isHidden } = await usedBy(t, 'dora');
  const expired = await node.token('emil', undefined, { expires_secs: 1 });
  await until(async () => (await fetch(`${node.url}/api/v1/login`, { headers: { authorization: `Bearer ${expired}` } })).status === 401);
  await device.mesh.login(expired);
  device.radios[0].set('on');
  await device.has({ needsLogin: true, user: null });
  await isHidden();
});

test('lost phone shows nothing once it hears of its revocation', async (t) => {
  const { device, isHidden, returns } = await usedBy(t, 'fay');
  await node.call('DELETE', '/tokens/fay?before=now');
  device.radios[0].set('on');
  await isHidden();
  await returns();
});

test('documents and refused edits leave with the right to read them', async (t) => {
  const { device } = await usedBy(t, 'gus');
  await device.mesh.login(await node.token('gus', 'write=notes'));
  device.radios[0].set('on');
  await becomes(() => device.read('gus'), undefined);
  await device.has({ refused: [] });
  await device.mesh.login(await node.token('gus'));
  await until(async () => (await device.synced()).refused.length > 0);
});

test('revoked token does not fill the copy again at a node that is apart', async (t) => {
  const apart = await startNode('truck');
  t.after(apart.stop);
  await apart.put('jobs/ida', { tech: 'ida' });
  const device = await phone(t, [node, apart], { keep: { jobs: 'true' } });
  await device.mesh.login(await node.token('ida'));
  await device.moveTo(1);
  await device.offline();
  await node.call('DELETE', '/tokens/ida?before=now');
  device.radios[0].set('on');
  await device.has({ needsLogin: true, user: null });
  device.radios[1].set('on');
  await until(async () => {
    const { live, error } = await device.status();
    return live || (!!error && !error.includes(`cannot reach ${device.radios[1].url}`));
  });
  assert.equal(await device.read('ida'), undefined);
});

test('parked edits return at a node that needs no token', async (t) => {
  const open = await startNode('open', { PEAT_HTTP_ACCESS: 'open' });
  t.after(open.stop);
  const [device, token] = [await phone(t, [open], { keep: { jobs: 'true' } }), await node.token('jan')];
  await device.mesh.login(token);
  await device.synced();
  await device.offline();
  await device.docs.put('a', { n: 1 });
  await device.mesh.logout();
  await device.mesh.login(token);
  await device.moveTo(0).then(device.synced);
  assert.deepEqual(await open.get('jobs/a'), { n: 1 });
});

test('person who returns without the right to read sees nothing of their parked edits', async (t) => {
  const { device } = await usedBy(t, 'kim');
  await device.mesh.logout();
  const shown = [];
  device.docs.watchOne('kim', (job) => job && shown.push(job));
  await device.mesh.login(await node.token('kim', 'write=notes'));
  device.radios[0].set('on');
  const { refused } = await device.has({ node: device.radios[0].url });
  assert.deepEqual([refused, await device.read('kim'), shown], [[], undefined, []]);
  await device.mesh.login(await node.token('kim'));
  assert.deepEqual((await device.synced()).refused[0].change, { price: 1 });
});

test('copy with hidden refused edits cannot be forgotten', async (t) => {
  const { device } = await usedBy(t, 'lea');
  await device.moveTo(0).then(device.synced);
  await device.mesh.login(await node.token('lea', 'write=notes'));
  await device.has({ refused: [] });
  await assert.rejects(device.mesh.close({ forget: true }), /1 are refused/);
});

test('app with its own tokens changes the person offline with login', async (t) => {
  const [max, nia] = [await node.token('max'), await node.token('nia')];
  await node.put('jobs/max', { tech: 'max' });
  const device = await phone(t, [node], { keep: { jobs: 'true' }, token: () => max });
  await device.synced();
  await device.offline();
  await device.reload({ token: () => nia });
  await device.mesh.login(nia);
  assert.equal(await device.read('max'), undefined);
  const id = await device.docs.create({ tech: 'nia' });
  await device.moveTo(0).then(device.synced);
  assert.equal((await device.docs.history(id))[0].by, 'nia');
});

test('attach fails if its person leaves meanwhile, but not after keep or a new token', async (t) => {
  const device = await phone(t, [node], { keep: { jobs: 'true' } });
  await device.offline();
  await device.mesh.login(await node.token('ola'));
  const attachDuring = (change) => {
    const blob = new Blob(['photo']);
    blob.arrayBuffer = () => change().then(() => blob.slice().arrayBuffer());
    return device.docs.attach(blob);
  };
  await attachDuring(() => device.mesh.keep({ notes: 'true' }));
  await attachDuring(async () => device.mesh.login(await node.token('ola')));
  await assert.rejects(attachDuring(async () => device.mesh.login(await node.token('pia'))), /logged out/);
  await assert.rejects(attachDuring(device.mesh.logout), /logged out/);
  await device.has({ waiting: 0 });
});

test('token of a link renews up to its limit, and the status warns before it ends', async (t) => {
  const device = await phone(t, [node], { keep: { jobs: 'true' } });
  const first = await node.token('hal', undefined, { expires_secs: 14, renew_for_secs: 24 });
  await device.mesh.login(first);
  await device.has({ user: 'hal', loginEnds: null });
  await until(async () => (await fetch(`${node.url}/api/v1/login`, { headers: { authorization: `Bearer ${first}` } })).status === 401);
  await device.has({ live: true, needsLogin: false });
  await until(async () => (await device.status()).loginEnds !== null);
  await device.has({ needsLogin: true, user: 'hal' });
});

test('writes reject after a logout, until a user is known', async (t) => {
  const { device } = await usedBy(t, 'quin');
  await device.mesh.logout();
  await device.reload();
  await assert.rejects(device.docs.update('quin', { note: 1 }), /logged out/);
  await assert.rejects(device.docs.create({}), /logged out/);
  await assert.rejects(device.docs.attach(new Blob([])), /logged out/);
  await device.mesh.login(await node.token('rae'));
  await device.docs.create({ tech: 'rae' });
  await device.has({ waiting: 1 });
});

test('visitors write after a logout, also offline, but only what the node allows them', async (t) => {
  const kiosk = await startNode('kiosk', { PEAT_HTTP_ANONYMOUS: 'read=orders write=orders' });
  t.after(kiosk.stop);
  const device = await phone(t, [kiosk], { keep: { orders: 'true' } });
  await device.synced();
  await device.mesh.login(await kiosk.token('una'));
  await device.has({ user: 'una' });
  await device.offline();
  await device.mesh.logout();
  await device.docs.put('soup', { photo: await device.docs.attach(new Blob(['soup'])) });
  await assert.rejects(device.mesh.collection('jobs').create({}), /logged out/);
  await device.moveTo(0).then(device.synced);
  assert.equal((await device.docs.history('soup'))[0].by, null);
  await assert.rejects(device.mesh.collection('jobs').create({}), /logged out/);

  // The same address now needs a login.
  kiosk.port = node.port;
  await device.offline();
  device.radios[0].set('on');
  await device.has({ needsLogin: true });
  await assert.rejects(device.docs.create({}), /logged out/);
});

test('visitors write right after the logout on a device that began with a login, which has asked only once', async (t) => {
  const kiosk = await startNode('kiosk', { PEAT_HTTP_ANONYMOUS: 'read=orders write=orders' });
  t.after(kiosk.stop);
  const link = await radio(kiosk);
  link.set('off');
  const device = await phone(t, [kiosk], { nodes: [link.url], keep: { orders: 'true' } });
  await device.mesh.login(await kiosk.token('una'));
  const { mock } = t.mock.method(globalThis, 'fetch');
  await device.reload({ nodes: [device.radios[0].url] });
  await device.synced();
  await device.offline();
  await device.moveTo(0);
  const asked = mock.calls.filter(({ arguments: [url, { headers }] }) => url.endsWith('/login') && !headers.authorization);
  await device.offline();
  await device.mesh.logout();
  await device.docs.put('soup', {});
  assert.equal(asked.length, 1);
  await assert.rejects(device.mesh.collection('jobs').create({}), /logged out/);
  await device.moveTo(0).then(device.synced);
  assert.equal((await device.docs.history('soup'))[0].by, null);
});

test('open follows the token of the app offline, unless that fails or is late', async (t) => {
  const { device } = await usedBy(t, 'sam');
  const tom = await node.token('tom');
  t.mock.method(console, 'warn', () => {});
  for (const token of [() => Promise.reject(new Error('offline')), () => new Promise(() => {})]) {
    await device.reload({ token });
    assert.equal((await device.read('sam')).tech, 'sam');
  }
  const token = t.mock.fn(() => tom);
  await device.reload({ token });
  assert.equal(await device.read('sam'), undefined);
  const id = await device.docs.create({ tech: 'tom' });
  await device.moveTo(0).then(device.synced);
  assert.deepEqual([(await device.docs.history(id))[0].by, token.mock.callCount()], ['tom', 1]);

  // The token from the start must not outlive a logout.
  await device.offline();
  await device.reload();
  token.mock.mockImplementation(() => undefined);
  await device.mesh.logout();
  device.radios[0].set('on');
  await device.has({ needsLogin: true, user: null });
});
