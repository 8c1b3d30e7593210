// Login links in Chromium: with a hash router, in a running tab, after a logout, and with a full storage.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { becomes } from './rig.js';
import { startSite } from './tabs.js';

const { node, device, visit } = await startSite();
const [anna, ben] = [await node.token('anna'), await node.token('ben')];

// These run in a tab.
const replace = ({ address }) => history.replaceState(null, '', address);
const write = ({ mesh }) => mesh.collection('jobs').create({});

/** Returns a tab in which Anna is logged in. */
async function annasTab(t) {
  const tab = await visit(await device(t), `#token=${anna}`);
  await tab.open();
  await tab.has({ user: 'anna', live: true });
  return tab;
}

async function nextAuthor(tab) {
  const id = await tab.run(write);
  await tab.has({ live: true, waiting: 0 });
  return (await tab.run(({ mesh, id }) => mesh.collection('jobs').history(id), { id }))[0].by;
}

test('link logs its person in whatever a router has made of the address before open', async (t) => {
  const context = await device(t);
  const cases = [['#/token=$', '#/'], ['#!/token%3D$', '#!/'], ['#/login?next=%2Ftoken%3D$', '#/login?next=%2F'], ['#/home', '#/home']];
  for (const [at, [address, rest]] of cases.entries()) {
    const token = await node.token(`driver${at}`);
    const tab = await visit(context, `#token=${token}`);
    await tab.run(replace, { address: address.replace('$', token) });
    await tab.open();
    assert.deepEqual([await nextAuthor(tab), tab.page.url()], [`driver${at}`, `${node.url}/${rest}`]);
    await tab.page.close();
  }
});

test('link logs its person in in a running tab, and the router learns the new address', async (t) => {
  const tab = await annasTab(t);
  await tab.run(() => addEventListener('popstate', () => (window.route = location.hash)));
  await tab.run(replace, { address: `#/token=${ben}` });
  assert.deepEqual([await nextAuthor(tab), await tab.run(() => window.route)], ['ben', '#/']);

  await tab.run(() => addEventListener('popstate', () => history.replaceState(null, '', '#/home')));
  await tab.page.goto(`${node.url}/#token=${anna}`);
  await tab.has({ user: 'anna' });
});

test('link that a router redirects logs its person in in a browser without the Navigation API', async (t) => {
  const tab = await visit(await device(t));
  await tab.run(() => {
    window.navigation = undefined;
    addEventListener('popstate', () => history.replaceState(null, '', '#/home'));
  });
  await tab.open();
  await tab.page.goto(`${node.url}/#token=${ben}`);
  await tab.has({ user: 'ben' });
});

test('used link undoes a logout only if it is opened again', async (t) => {
  const tab = await visit(await device(t), `#token=${ben}`);
  // The router leaves the link in the history.
  await tab.run(() => history.pushState(null, '', '#/home'));
  await tab.open();
  await tab.has({ user: 'ben' });
  await tab.run(({ mesh }) => mesh.logout());
  const returns = [
    () => tab.run(({ mesh }) => mesh.close()).then(() => tab.open()),
    () => tab.page.goBack(),
    tab.reload,
    () => tab.page.reload().then(() => tab.run(replace, { address: `#/token=${ben}` })).then(tab.reload),
  ];
  for (const comeBack of returns) {
    await comeBack();
    await becomes(() => tab.run(() => location.href.includes('token')), false);
    await assert.rejects(tab.run(write), /logged out/);
  }
  await tab.page.goto(`${node.url}/#token=${ben}`);
  await tab.has({ user: 'ben' });
  await tab.run(({ mesh }) => mesh.logout());
  await tab.page.goto(`${node.url}/?again#token=${ben}`).then(() => tab.open());
  await tab.has({ user: 'ben' });
});

test('token parameter of the app remains untouched', async (t) => {
  const tab = await annasTab(t);
  for (const route of ['#/reset?token=abc', `#/reset?step=2&token=${ben}`]) {
    await tab.page.goto(`${node.url}/${route}`);
    assert.deepEqual([await nextAuthor(tab), tab.page.url()], ['anna', `${node.url}/${route}`]);
  }
  // This app takes its own token out of the address before it calls `open`.
  await tab.page.goto(`${node.url}/?own#token=abc`);
  await tab.run(replace, { address: '/' }).then(() => tab.open());
  await tab.has({ user: 'anna', live: true, error: null });
});

test('link that cannot be stored is reported and rejects writes, until a reload stores it', async (t) => {
  const tab = await annasTab(t);
  await tab.run(() => {
    const { put } = IDBObjectStore.prototype;
    IDBObjectStore.prototype.put = function (value, key) {
      if (key === 'login/offered') throw new DOMException('no space', 'QuotaExceededError');
      return put.call(this, value, key);
    };
  });
  await tab.page.goto(`${node.url}/#token=${ben}`);
  await assert.rejects(tab.run(write), /cannot store the login of a link/);
  await tab.has({ errorCode: 'login' });
  await tab.reload();
  assert.equal(await nextAuthor(tab), 'ben');
});
