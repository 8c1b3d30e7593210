// The deadline of a document on a phone.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { useList } from 'peat-mesh/react';
import { renderHook } from './hooks.js';
import { becomes, fastClock, phone, startNode, until } from './rig.js';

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

/** Returns an offline phone with a document for each lifetime. Their ids are `a`, `b` and so on. */
async function withPermits(t, collection, lifetimes) {
  await node.call('PUT', `/collections/${collection}`, { history: 'latest' });
  for (const [n, ttl] of lifetimes.entries()) await node.put(`${collection}/${'abcdef'[n]}${ttl ? `?ttl=${ttl}` : ''}`, { n });
  const token = await node.token('anna');
  const anna = await phone(t, [node], { keep: { [collection]: 'true' }, token: () => token });
  await anna.synced();
  await anna.offline();
  return anna;
}

const summaryOf = (page) => page && `${page.documents.map(({ $id }) => $id).join('')} of ${page.total}`;

function watching(t, { docs }, query) {
  const pages = [];
  t.after(docs.watch(query, (page) => pages.push(summaryOf(page))));
  return Object.assign(() => pages.at(-1), { pages });
}

test('list with hideExpired follows a clock that jumps, also with an index and a distant deadline', async (t) => {
  const { mock } = t.mock.method(process, 'emitWarning');
  const anna = await withPermits(t, 'paged', ['1h', '', '2h', '100d', '']);
  // An index that is built before the documents arrive would remain empty, and have them in its log.
  await anna.reload({ indexes: { paged: [{ sort: 'n' }] } });
  await until(() => Object.entries(anna.records()).some(([key, value]) => key.startsWith('row/~/paged') && value.ids));
  await anna.reload();
  const query = { sort: 'n', skip: 1, limit: 2 };
  const [valid, jump] = [watching(t, anna, { ...query, hideExpired: true }), fastClock(t)];
  await becomes(valid, 'bc of 5');
  for (const [minutes, expected] of [[61, 'cd of 4'], [60, 'de of 3'], [100 * 24 * 60, 'e of 2'], [-100 * 24 * 60 - 60, 'cd of 4']]) {
    jump(minutes);
    await becomes(valid, expected);
  }
  assert.equal(valid.pages.length, 5);
  assert.equal(summaryOf(await anna.list(query)), 'bc of 5');
  assert.equal(mock.callCount(), 0);
});

test('useList hides a document when its deadline passes, and shows it again without the option', async (t) => {
  const anna = await withPermits(t, 'hooked', ['1h', '']);
  const { last, render } = renderHook(t, (query) => summaryOf(useList(anna.docs, query)), { hideExpired: true });
  await becomes(last, 'ab of 2');
  // The last second passes by itself.
  fastClock(t)((Date.parse((await anna.docs.get('a')).$expiresAt) - Date.now() - 1000) / 60_000);
  await becomes(last, 'b of 1');
  render({});
  await becomes(last, 'ab of 2');
});

test('expired document stays in the list while its edit waits, and the edit arrives', async (t) => {
  const anna = await withPermits(t, 'edited', ['1h', '1h']);
  await anna.docs.update('a', { note: 'checked' });
  const valid = watching(t, anna, { hideExpired: true });
  await becomes(valid, 'ab of 2');
  fastClock(t)(61);
  await becomes(valid, 'a of 1');
  await anna.moveTo(0).then(anna.synced);
  assert.deepEqual(await node.get('edited/a'), { n: 0, note: 'checked' });
  await becomes(valid, ' of 0');
});
