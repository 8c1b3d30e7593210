// Plain numbers that an app wants to count.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { becomes, phone, startNode } from './rig.js';

test('remedy for an increment of a plain number keeps the value', async (t) => {
  const node = await startNode('office');
  t.after(node.stop);
  await node.put('parts/a', { van: { stock: 12, weight: 0.5 } });
  const phones = await Promise.all(['anna', 'ben'].map((name) => phone(t, [node], { keep: { parts: 'true' }, token: () => node.token(name) })));
  const { docs, synced } = phones[0];
  await synced();
  const change = { van: { stock: { $counter: 12 } } };
  await assert.rejects(docs.increment('a', ['van', 'stock']), (error) => error instanceof TypeError && error.message.includes(`update(id, ${JSON.stringify(change)})`));
  await assert.rejects(docs.increment('a', ['van', 'weight']), /is no counter$/);
  await docs.update('a', change).then(synced);
  for (const [at, one] of phones.entries()) {
    await becomes(async () => (await one.read('a')).van.stock, { $counter: 12 });
    await one.offline();
    await one.docs.increment('a', ['van', 'stock'], -1 - at);
  }
  for (const one of phones) await one.moveTo(0).then(one.synced);
  assert.deepEqual(await node.get('parts/a'), { van: { stock: { $counter: 9 }, weight: 0.5 } });
});
