// A collection that is only missing from the `keep` of `open` remains on the phone for a while.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { becomes, fastClock, phone, startNode } from './rig.js';

const node = await startNode('office');
after(node.stop);
const DAY_MINUTES = 24 * 60;

/** Returns a phone that has chosen a collection of 4 documents with `keep`, and has then started again and connected. */
async function restarted(t, name, text = '') {
  await node.fill(name, 4, () => ({ text }));
  const anna = await phone(t, [node], { keep: { jobs: 'true' } });
  const choose = () => anna.mesh.keep({ jobs: 'true', [name]: 'true' });
  const parts = () => anna.mesh.collection(name);
  const ids = async () => (await Promise.all(['p0', 'p1', 'p2', 'p3'].map(parts().get))).flatMap((part) => part?.$id ?? []).join(' ');
  await anna.mesh.login(await node.token('anna'));
  await choose().then(anna.synced);
  await anna.reload().then(anna.synced);
  assert.equal(await ids(), 'p0 p1 p2 p3');
  return { anna, choose, parts, ids };
}

test('collection does not sync until keep adds it again, and then continues from its cursor', async (t) => {
  const { anna, choose, parts, ids } = await restarted(t, 'chosen', 'x'.repeat(1000));
  await node.patch('chosen/p0', { text: 'new' });
  await anna.reload().then(anna.synced);
  assert.notEqual((await parts().get('p0')).text, 'new');
  await anna.offline();
  await choose();
  await anna.reload();
  await anna.moveTo(0);
  const { at } = (await anna.records())['cursor/chosen'];
  await choose().then(anna.synced);
  assert.deepEqual([(await parts().get('p0')).text, await ids(), (await anna.records())['cursor/chosen'].at], ['new', 'p0 p1 p2 p3', at]);
});

test('edits of a resting collection are sent, and a rejected one leaves no gap', async (t) => {
  await node.call('PUT', '/rules/edited', { read: 'true', write: '!has(new.price)' });
  const { anna, choose, parts, ids } = await restarted(t, 'edited');
  await parts().update('p0', { text: 'mine' });
  await parts().update('p1', { price: 1 });
  assert.equal((await anna.synced()).refused.length, 1);
  await parts().update('p0', { text: 'mine again' });
  await anna.synced();
  assert.deepEqual([await node.get('edited/p0'), await ids()], [{ text: 'mine again' }, 'p0 p1 p2 p3']);
  await choose().then(anna.synced);
  assert.equal(await ids(), 'p0 p1 p2 p3');
});

const removals = {
  omitted: async (anna) => {
    await anna.offline();
    await anna.mesh.keep({ jobs: 'true' });
    await anna.reload();
    await anna.moveTo(0);
  },
  denied: async (anna) => anna.mesh.login(await node.token('anna', 'read=jobs')),
  'logged-out': (anna) => anna.mesh.logout(),
};
for (const [name, remove] of Object.entries(removals)) {
  test(`resting collection is removed without a grace period: ${name}`, async (t) => {
    const { anna, ids } = await restarted(t, name);
    await remove(anna);
    await becomes(ids, '');
  });
}

test('collection is removed after 7 days of rest, but never right after a start', async (t) => {
  const { anna, ids } = await restarted(t, 'overdue');
  const skip = fastClock(t);
  const { mock } = t.mock.method(globalThis, 'setTimeout');
  /** Starts again after some days, and returns a function that ends the first 10 s. */
  async function startAfter(days) {
    skip(days * DAY_MINUTES);
    await anna.reload();
    const [endStart] = mock.calls.findLast(({ arguments: [, ms] }) => ms === 10_000).arguments;
    await anna.synced();
    return endStart;
  }
  await (await startAfter(6))();
  const endStart = await startAfter(2);
  assert.equal(await ids(), 'p0 p1 p2 p3');
  await endStart();
  await becomes(ids, '');
});

test('erased and denied documents leave a resting collection within a day', async (t) => {
  await node.call('PUT', '/rules/swept', { read: '!has(doc.secret) || auth.name == "admin"', write: 'true' });
  const { anna, choose, ids } = await restarted(t, 'swept', 'private');
  await node.erase('swept/p0');
  await node.patch('swept/p1', { secret: true });
  await node.patch('swept/p2', { text: 'public' });
  await node.call('POST', '/documents/swept/p2/erase?keep=current');
  fastClock(t)(DAY_MINUTES + 1);
  await anna.reload();
  await becomes(ids, 'p3');
  await choose();
  await becomes(ids, 'p2 p3');
});
