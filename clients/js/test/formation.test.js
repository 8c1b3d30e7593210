// A copy that meets a node of another formation, and the changes within one formation that must not look like that.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { test } from 'node:test';
import { PROGRAMS, becomes, folder, phone, radio, startLeaf, startNode, until } from './rig.js';

const newSecret = () => randomBytes(32).toString('base64');

async function started(t, name, secret, variables) {
  const node = await startNode(name, { PEAT_FORMATION_SECRET: secret, ...variables });
  t.after(node.stop);
  return node;
}

/** Returns the hub of a new formation, and a phone that has its order 7. */
async function start(t, options) {
  const [secret, disk] = [newSecret(), folder()];
  const hub = await started(t, 'hub', secret, { PEAT_DATA_DIR: disk });
  await hub.put('orders/7', { price: 1 });
  const anna = await phone(t, [], { keep: { orders: 'true' }, nodes: [hub.url], ...options });
  await connect(anna, hub);
  await anna.has({ upToDate: true });
  return { hub, anna, secret, disk };
}

/** Starts the app again, with only this node. */
async function connect(device, node) {
  const token = await node.token('anna');
  await device.reload({ nodes: [node.url], token: () => token });
}

/** Checks that the phone syncs with the node as usual. The alarm would be set before the copy is live. */
async function assertNoAlarm(device, node) {
  await connect(device, node);
  assert.equal((await device.has({ live: true })).error, null);
}

/** Returns staging, production, and a phone with an unsent order from staging. Both hubs have the same name, as in Kubernetes. */
async function startTwo(t, options) {
  const [{ hub: staging, anna }, production] = await Promise.all([start(t, options), started(t, 'hub', newSecret())]);
  await production.put('orders/7', { price: 100 });
  const dead = await radio(staging);
  dead.set('off');
  await anna.reload({ nodes: [dead.url] });
  await anna.docs.put('test', { price: 0 });
  await connect(anna, production);
  return { staging, production, anna };
}

test('another formation raises an alarm that lasts until the copy is emptied, and gets the edits', async (t) => {
  const { staging, production, anna } = await startTwo(t);
  const alarm = { errorCode: 'formation', live: true, upToDate: false, waiting: 0 };
  assert.match((await anna.has(alarm)).error, /another formation.*logout\(\).*"name"/);
  assert.deepEqual(await production.get('orders/test'), { price: 0 });
  for (const node of [production, staging, production]) {
    await connect(anna, node);
    await anna.has(alarm);
  }
  await anna.mesh.logout();
  await anna.has({ upToDate: true, error: null });
  assert.deepEqual(await anna.read('7'), { price: 100 });
});

test('pinFormation holds the edits back, even across a logout, until the copy returns to its formation', async (t) => {
  const { staging, production, anna } = await startTwo(t, { pinFormation: true });
  const alarm = { errorCode: 'formation', node: null, upToDate: false, waiting: 1 };
  await anna.has(alarm);
  assert.deepEqual(await anna.read('7'), { price: 1 });
  await anna.mesh.logout();
  await connect(anna, production);
  await anna.has(alarm);
  await connect(anna, staging);
  await anna.has({ upToDate: true, error: null, waiting: 0 });
  assert.deepEqual([await staging.get('orders/test'), await production.get('orders/test')], [{ price: 0 }, undefined]);
});

test('a changed secret raises no alarm, although the hub has a new name and URL', async (t) => {
  const { hub, anna, disk } = await start(t);
  await hub.erase('orders/7');
  await hub.stop();
  await assertNoAlarm(anna, await started(t, 'renamed', newSecret(), { PEAT_DATA_DIR: disk }));
});

test('a hub with a new disk raises no alarm, even if its secret has changed too', async (t) => {
  const { hub, anna } = await start(t);
  await hub.stop();
  await assertNoAlarm(anna, await started(t, 'hub', newSecret(), { PEAT_BROKER_PORT: hub.port }));
});

test('a restore raises no alarm, even into a formation with a new secret', async (t) => {
  const [{ hub, anna }, rebuilt] = await Promise.all([start(t), started(t, 'rebuilt', newSecret())]);
  const file = `${folder()}/backup`;
  const run = async (node, ...words) => {
    const token = await node.token('root', 'admin');
    execFileSync(`${PROGRAMS}/peat-mesh-node`, [...words, '--node', node.url, '--token', token], { stdio: 'pipe', env: {} });
  };
  await run(hub, 'backup', file);
  await run(rebuilt, 'restore', file);
  await assertNoAlarm(anna, rebuilt);
});

test('a node that has not met the others raises no alarm', async (t) => {
  const { anna, secret } = await start(t);
  await assertNoAlarm(anna, await started(t, 'other', secret));
});

test('a leaf raises no alarm, even if it knows only a new secret and has none of the documents', async (t) => {
  const { hub, anna, disk } = await start(t);
  await hub.stop();
  const changed = await started(t, 'hub', newSecret(), { PEAT_DATA_DIR: disk });
  const leaf = await startLeaf(t, changed, 'truck', { own: ['orders'] });
  await until(async () => (await leaf.call('GET', '/collections/orders/sync')).complete);
  await assertNoAlarm(anna, leaf);
});

test('a node that has not caught up raises the alarm only when it has', async (t) => {
  const secret = newSecret();
  const [{ anna }, first] = await Promise.all([start(t), started(t, 'first', secret)]);
  const second = await started(t, 'second', secret, { peer: first });
  await first.put('orders/8', { price: 100 });
  await becomes(() => second.get('orders/8'), { price: 100 });
  await second.setOnline(false);
  await assertNoAlarm(anna, second);
  await anna.has({ upToDate: false });
  await second.setOnline(true);
  await until(async () => (await second.call('GET', '/collections/orders/sync')).complete);
  await anna.reload();
  await anna.has({ errorCode: 'formation', upToDate: false });
});
