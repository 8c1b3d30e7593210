// Tests the rule and the schema of mesh.yaml against a real node.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { open } from 'peat-mesh';
import { startNode } from 'peat-mesh/local-node';

/** Opens a copy as a user with this role, as the app does on a phone. */
async function logIn(node, name, role) {
  const response = await fetch(`${node.url}/api/v1/tokens`, {
    method: 'POST',
    headers: { authorization: `Bearer ${node.token}`, 'content-type': 'application/json' },
    body: JSON.stringify({ name, roles: [role], rights: 'read=inspections write=inspections' }),
  });
  const { token } = await response.json();
  return open({
    name: `${node.folder}/${name}`,
    nodes: [node.url],
    token: () => token,
    keep: { inspections: 'true' },
  });
}

/** Waits until the node has answered all edits. Returns the codes of those that it has rejected. */
async function sync(mesh) {
  const { refused } = await new Promise((resolve) => {
    const stop = mesh.status((status) => {
      if (!status.live || status.waiting > 0) return;
      stop();
      resolve(status);
    });
  });
  await Promise.all(refused.map((edit) => edit.discard()));
  return refused.map((edit) => edit.code);
}

test('only a supervisor may approve, and a score is at most 100', { timeout: 60_000 }, async (t) => {
  const node = await startNode({ variables: { PEAT_APPLY_FILE: 'mesh.yaml' } });
  const anna = await logIn(node, 'anna', 'inspector');
  const ben = await logIn(node, 'ben', 'supervisor');
  t.after(() => Promise.all([anna.close(), ben.close()]).then(node.close));

  await anna.collection('inspections').put('pump', { title: 'Pump 3', score: 90 });
  assert.deepEqual(await sync(anna), []);

  await anna.collection('inspections').update('pump', { score: 101 });
  assert.deepEqual(await sync(anna), ['invalid']);

  await anna.collection('inspections').update('pump', { approved: true });
  assert.deepEqual(await sync(anna), ['forbidden']);

  await ben.collection('inspections').update('pump', { approved: true });
  assert.deepEqual(await sync(ben), []);
});
