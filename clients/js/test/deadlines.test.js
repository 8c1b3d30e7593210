// The deadline of a document on a phone.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { becomes, fastClock, phone, startNode } from './rig.js';

const node = await startNode('office');
after(node.stop);

test('document has its present deadline, also offline, and a wrong clock deletes nothing', async (t) => {
  await node.call('PUT', '/collections/permits', { history: 'latest' });
  const first = await node.put('permits/a?ttl=1h', { n: 1 });
  const anna = await phone(t, [node], { keep: { permits: 'true' }, token: () => node.token('anna') });
  const deadline = async () => (await anna.list()).documents[0].$expiresAt;
  await becomes(deadline, first.expires_at);
  await node.put('permits/a', { n: 1 });
  await becomes(deadline, undefined);
  const last = await node.put('permits/a?ttl=2h', { n: 1 });
  await becomes(deadline, last.expires_at);
  await anna.docs.update('a', (permit) => ({ ...permit, n: 2 }));
  await anna.synced();
  assert.deepEqual(await node.get('permits/a'), { n: 2 });

  await anna.offline();
  fastClock(t)(1000);
  await anna.reload();
  assert.equal(await deadline(), last.expires_at);
});
