// The live conflicts of a document.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { useConflicts, useDocument } from 'peat-mesh/react';
import { renderHook } from './hooks.js';
import { becomes, phone, shareStorages, startNode, until } from './rig.js';

shareStorages();

const node = await startNode('office');
after(node.stop);

async function start(t, collection, options) {
  const anna = await phone(t, [node], { keep: { [collection]: '!has(doc.moved_to)' }, ...options });
  await anna.mesh.login(await node.token('anna'));
  await anna.synced();
  return anna;
}

/** Writes two values for each of these fields, of which one loses. */
async function clash(address, ...fields) {
  const { version } = await node.call('GET', `/documents/${address}`);
  for (const value of ['one', 'other']) await node.patch(`${address}?based_on=${version}`, Object.fromEntries(fields.map((name) => [name, value])));
}

/** Drops the timers of the watch's polling, so that only events can update it. */
function stopPolling(t) {
  const { setTimeout } = globalThis;
  t.mock.method(globalThis, 'setTimeout', (work, ...rest) => setTimeout(work.name === 'update' ? () => {} : work, ...rest));
}

function follow(t, { docs }, id) {
  const hook = renderHook(t, () => useConflicts(docs, useDocument(docs, id)));
  return { ...hook, fields: () => hook.last()?.map(({ field }) => field).sort() };
}

for (const conflicts of [true, false]) {
  test(`hook follows new conflicts, a discard and a reconnect ${conflicts ? 'with' : 'without'} the option conflicts`, async (t) => {
    stopPolling(t);
    const address = `jobs-${conflicts}/a`;
    await node.put(address, {});
    const anna = await start(t, `jobs-${conflicts}`, { conflicts });
    const { fields, last } = follow(t, anna, 'a');
    await becomes(fields, []);
    await clash(address, 'x', 'y');
    await becomes(fields, ['doc.x', 'doc.y']);
    assert.deepEqual(last(), await anna.docs.conflicts('a'));
    await anna.docs.resolve('a', { discard: last().filter(({ field }) => field === 'doc.x') });
    await becomes(fields, ['doc.y']);

    await anna.offline();
    await becomes(fields, undefined);
    await anna.moveTo(0);
    await becomes(fields, ['doc.y']);
    await anna.docs.resolve('a', { use: last() });
    await becomes(fields, []);
  });
}

test('hook sends no request for a document without conflicts, or for no document', async (t) => {
  await node.put('clean/a', {});
  const anna = await start(t, 'clean', { conflicts: true });
  const { mock } = t.mock.method(globalThis, 'fetch');
  const [present, absent] = [follow(t, anna, 'a'), follow(t, anna, 'b')];
  await becomes(present.last, []);
  await anna.docs.update('a', { n: 1 });
  await anna.synced();
  await anna.offline();
  await anna.moveTo(0);
  assert.deepEqual([present.last(), absent.last()], [[], undefined]);
  assert.deepEqual(mock.calls.filter(({ arguments: [url] }) => url.includes('/conflicts')), []);
});

test('hook updates after resolve for a result of search', async (t) => {
  stopPolling(t);
  await node.put('found/a', {});
  await clash('found/a', 'x');
  const found = (await start(t, 'other')).mesh.collection('found');
  const { documents: [document] } = await found.search({ filter: 'true' });
  const { last } = renderHook(t, () => useConflicts(found, { ...document }));
  await until(() => last().length === 1);
  await found.resolve('a', { discard: last() });
  await becomes(last, []);
});

test('hook shows further late work, which causes no event without the option conflicts', async (t) => {
  await node.put('moved/old', {});
  await node.call('POST', '/documents/moved/old/move', { to: 'new' });
  await node.patch('moved/old', { x: 1 });
  const { fields } = follow(t, await start(t, 'moved'), 'new');
  await becomes(fields, ['doc.x']);
  await node.patch('moved/old', { y: 1 });
  await becomes(fields, ['doc.x', 'doc.y']);
});

test('response that arrives after a logout is not shown', async (t) => {
  await node.put('private/a', {});
  await clash('private/a', 'x');
  const anna = await start(t, 'private');
  const { fetch } = globalThis;
  let loggedOut;
  t.mock.method(globalThis, 'fetch', async (url, request) => {
    const response = await fetch(url, request);
    if (url.includes('/conflicts')) await (loggedOut ??= anna.mesh.logout());
    return response;
  });
  const reports = [];
  t.after(anna.docs.watchConflicts('a', (conflicts) => reports.push(conflicts)));
  await anna.has({ needsLogin: true, user: null });
  assert.deepEqual(reports, [undefined]);
});

test('callback that throws does not keep a logout from clearing the other watches', async (t) => {
  t.mock.method(console, 'error', () => {});
  await node.put('careless/a', {});
  const anna = await start(t, 'careless');
  let [count, page] = [];
  t.after(anna.docs.watchConflicts('a', (conflicts) => (count = conflicts.length)));
  t.after(anna.docs.watch({}, (shown) => (page = shown)));
  await until(() => count === 0 && page?.total === 1);
  await anna.mesh.logout();
  await becomes(() => page.total, 0);
});
