// Copies of an older version of the package, which left the edits of several people side by side.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { phone, shareStorages, startNode } from './rig.js';

shareStorages();

const node = await startNode('office');
after(node.stop);
const [anna, ben] = [await node.token('anna'), await node.token('ben')];

const patch = (number, change, by) => ({ key: `${Date.now()}${number}`.padStart(32, '0'), op: 'patch', change, by });

/** Returns the records of a job with waiting edits. */
async function jobWith(id, base, edits) {
  await node.put(`jobs/${id}`, base);
  const { version } = await node.call('GET', `/documents/jobs/${id}`);
  return {
    [`row/jobs/${id}`]: { base, version, seen: { office: version }, edits },
    [`task/jobs/${id}`]: { edits: edits.length, first: edits[0].key },
  };
}

/** Opens a copy whose last accepted login is that of Anna. */
function openOld(t, records) {
  const all = { 'user/name': 'anna', 'login/accepted': { token: anna, name: 'anna' }, ...records };
  return phone(t, [node], { records: all, keep: { jobs: 'true' } });
}

test('edits of two people to one document count once each', async (t) => {
  const edits = [patch(1, { list: ['a', 'anna'], n: { $counter: 1 } }, 'anna'), patch(2, { list: ['a', 'anna', 'ben'], n: { $counter: 2 } })];
  const job = await jobWith('both', { list: ['a'], n: { $counter: 0 } }, edits);
  const device = await openOld(t, { ...job, 'user/offered': 'ben', 'login/offered': { token: ben } });
  await device.has({ user: 'ben', live: true, waiting: 0 });
  assert.deepEqual(await node.get('jobs/both'), { list: ['a', 'ben'], n: { $counter: 1 } });
  await device.mesh.login(anna);
  await device.synced();
  const { list, n } = await node.get('jobs/both');
  assert.deepEqual([list.sort(), n], [['a', 'anna', 'ben'], { $counter: 2 }]);
});

test('edit of a person between two logins of another one waits for its author', async (t) => {
  const job = await jobWith('between', {}, [patch(3, { n: 1 }, 'ben')]);
  const device = await openOld(t, { ...job, 'user/offered': 'anna', 'login/offered': { token: anna } });
  await device.synced();
  assert.deepEqual(await node.get('jobs/between'), {});
  await device.mesh.login(ben);
  await device.synced();
  assert.equal((await device.docs.history('between'))[0].by, 'ben');
});

test('refused edit shows only to its author', async (t) => {
  const edits = [patch(4, { of: 'ben' }, 'ben'), patch(5, { of: 'anna' })];
  const device = await openOld(t, Object.fromEntries(edits.map((edit) => [`refused/${edit.key}`, { address: 'jobs/a', edit, reason: 'no' }])));
  for (const [name, token] of Object.entries({ anna, ben })) {
    await device.mesh.login(token);
    assert.deepEqual((await device.synced()).refused.map(({ change }) => change), [{ of: name }]);
  }
});
