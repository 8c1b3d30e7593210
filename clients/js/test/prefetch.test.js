// Files that a phone downloads in advance.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { after, test } from 'node:test';
import { Offline, open } from 'peat-mesh';
import { prefetched, putFile, watchDownloads } from './prefetching.js';
import { fastClock, phone, shareStorages, startNode, until } from './rig.js';

shareStorages();

const node = await startNode('office');
after(node.stop);

async function start(t, collection, maxBytes = 1e8, at = node) {
  const anna = await phone(t, [at], { keep: { [collection]: '!has(doc.done)' }, prefetch: maxBytes === null ? undefined : { maxBytes } });
  await anna.mesh.login(await at.token('anna'));
  return Object.assign(anna, { link: anna.radios[0] });
}

const filesOn = (device) => Object.keys(device.records()).filter((key) => /^(file|bytes)\//.test(key));
const has = (device, { $blob }) => filesOn(device).includes(`bytes/${$blob}`);

test('files of kept documents open offline, and are downloaded once in spite of reconnects, reloads and a move', async (t) => {
  const downloads = watchDownloads(t);
  const [first, outside] = [await putFile(node, 'once/a', 2000), await putFile(node, 'once/b', 10)];
  await node.patch('once/b', { done: true });
  await node.put('once/c', { nested: [{ file: first }] });
  const anna = await start(t, 'once');
  const firstReady = await new Promise((resolve) => t.after(anna.mesh.status(({ live, prefetch }) => live && prefetch?.complete && resolve(prefetch))));
  assert.deepEqual(firstReady, { complete: true, done: 1, total: 1, doneBytes: 2000, totalBytes: 2000, unavailable: 0, stopped: null });
  await anna.offline();
  const second = await putFile(node, 'once/d', 3000);
  await anna.moveTo(0);
  await prefetched(anna, { done: 2 });
  await anna.docs.move('d', 'e');
  await node.patch('once/d', { done: true });
  await anna.reload();
  const third = await putFile(node, 'once/f', 4000);
  await prefetched(anna, { done: 3 });

  await anna.offline();
  await anna.reload();
  await prefetched(anna, { done: 3, complete: true });
  for (const file of [first, second, third]) assert.equal((await anna.docs.open(file)).size, file.size);
  await assert.rejects(anna.docs.open(outside), Offline);
  assert.deepEqual(downloads.hashes, [first.$blob, second.$blob, third.$blob]);
});

test('phone without the option downloads nothing, and a limit must be a number of bytes', async (t) => {
  await putFile(node, 'plain/a', 10);
  const anna = await start(t, 'plain', null);
  assert.ok(!('prefetch' in (await anna.synced())) && !anna.link.requests.includes('blobs'));
  for (const prefetch of [true, {}, { maxBytes: -1 }, { maxBytes: NaN }, { maxBytes: '5' }]) {
    await assert.rejects(open({ nodes: [node.url], keep: {}, prefetch }), TypeError);
  }
});

test('download continues where a reload has interrupted it', async (t) => {
  const anna = await start(t, 'resumed');
  await anna.synced();
  Object.assign(anna.link, { breakEvery: 2e6, onBreak: () => anna.link.set('off') });
  await putFile(node, 'resumed/a', 3e6);
  await until(() => Object.values(anna.records()).some(({ partOf }) => partOf));
  await anna.reload();
  // A broken connection takes its unread bytes with it, so the parts can have less than the link has carried.
  const savedBytes = Object.values(anna.records()).reduce((sum, { partOf, size }) => sum + (partOf ? size : 0), 0);
  const { mock } = t.mock.method(globalThis, 'fetch');
  Object.assign(anna.link, { breakEvery: undefined, state: 'on' });
  await prefetched(anna, { done: 1 });
  const requests = mock.calls.filter(({ arguments: [url] }) => /blobs\/\w+$/.test(url));
  assert.deepEqual(requests.map(({ arguments: [, { headers }] }) => headers.range), [`bytes=${savedBytes}-`]);
  assert.equal(filesOn(anna).length, 2);
});

test('downloading stops at the limit, displaces nothing, and continues when a document leaves', async (t) => {
  const downloads = watchDownloads(t);
  const files = [await putFile(node, 'limit/a', 4000), await putFile(node, 'limit/b', 5000), await putFile(node, 'limit/c', 5500)];
  const anna = await start(t, 'limit', 10_000);
  await prefetched(anna, { done: 2, total: 3, doneBytes: 9000, totalBytes: 14_500, stopped: 'limit', complete: false });
  const smaller = await putFile(node, 'limit/d', 2000);
  await anna.reload();
  await prefetched(anna, { done: 2, total: 4, stopped: 'limit' });
  await node.call('DELETE', '/documents/limit/d');
  await node.patch('limit/b', { done: true });
  await prefetched(anna, { done: 2, total: 2, stopped: null, complete: true });
  assert.deepEqual([...files, smaller].map((file) => [has(anna, file), downloads.countOf(file)]), [[true, 1], [false, 1], [true, 1], [false, 0]]);

  await anna.reload({ prefetch: { maxBytes: 4000 } });
  await prefetched(anna, { done: 1, doneBytes: 4000, stopped: 'limit' });
});

test('wrong or missing size in a reference cannot exceed the limit', async (t) => {
  const downloads = watchDownloads(t);
  const [large, small] = [await putFile(node, 'sizes/a', 50_000), await putFile(node, 'sizes/b', 500)];
  await node.put('sizes/a', { file: { ...large, size: 1 } });
  await node.put('sizes/b', { file: { $blob: small.$blob } });
  await prefetched(await start(t, 'sizes', 1000), { done: 1, doneBytes: 500, totalBytes: 50_500, stopped: 'limit' });
  assert.deepEqual(downloads.hashes, [small.$blob]);
});

test('files that no node has hold up neither the time nor the space of the others', async (t) => {
  const downloads = watchDownloads(t);
  const lost = ['1', '2'].map((digit) => ({ $blob: digit.repeat(64), size: 400 }));
  await node.put('lost/a', { lost });
  const anna = await start(t, 'lost', 1000);
  await prefetched(anna, { total: 2, unavailable: 2, stopped: null });
  await putFile(node, 'lost/b', 500);
  await prefetched(anna, { done: 1, unavailable: 2 });

  // A node that waits for its peers answers this late.
  await node.call('DELETE', '/documents/lost/a');
  const slow = { $blob: '3'.repeat(64), size: 1 };
  const { reached, release } = downloads.hold(slow);
  await node.put('lost/c', { slow });
  await reached();
  await putFile(node, 'lost/d', 100);
  await prefetched(anna, { done: 2, total: 3 }).finally(release);
});

test('node gets a file from its peer for the phone, even if the reference lacks the size', async (t) => {
  const truck = await startNode('truck', { peer: node });
  t.after(truck.stop);
  const { $blob } = await putFile(node, 'remote/a', 300_000);
  await node.put('remote/a', { file: { $blob } });
  await until(async () => (await truck.get('remote/a')).file.size === undefined);
  assert.notEqual((await truck.call('GET', `/blobs/${$blob}/status`))?.state, 'complete');
  await prefetched(await start(t, 'remote', 1e6, truck), { done: 1, doneBytes: 300_000 });
});

test('waiting uploads and edits go before the downloads', async (t) => {
  const anna = await start(t, 'first');
  await anna.synced();
  await anna.offline();
  await putFile(node, 'first/a', 10);
  await anna.docs.put('b', { photo: await anna.docs.attach(new Blob([randomBytes(2e6)])) });
  const [{ fetch }, paths] = [globalThis, []];
  t.mock.method(globalThis, 'fetch', async (url, request) => {
    // The upload lasts until the phone has planned the download.
    if (url.includes('/uploads')) await prefetched(anna, { done: 1, total: 2 });
    const response = await fetch(url, request);
    paths.push(new URL(url).pathname.split('/')[3]);
    return response;
  });
  anna.link.set('on');
  await prefetched(anna, { done: 2 });
  assert.ok(paths.includes('uploads') && paths.indexOf('blobs') > paths.indexOf('edits'), `${paths}`);
});

test('file that the app opens during its download crosses the link once', async (t) => {
  const downloads = watchDownloads(t);
  const file = await putFile(node, 'shared/a', 5000);
  const { reached, release } = downloads.hold(file, 100);
  const anna = await start(t, 'shared');
  await reached();
  const opened = anna.docs.open(file);
  await anna.status().then(release);
  assert.equal((await opened).size, 5000);
  assert.equal(downloads.countOf(file), 1);
});

const ENDINGS = {
  logout: (anna) => anna.mesh.logout(),
  erasure: (anna, address) => node.erase(address).then(() => until(() => !!anna.records()[`erasure/${address}`])),
};

for (const [name, end] of Object.entries(ENDINGS)) {
  test(`${name} removes a prefetched file`, async (t) => {
    await putFile(node, `${name}/a`, 100, 'SECRET');
    const anna = await start(t, name);
    await prefetched(anna, { done: 1 });
    assert.ok(anna.stores('SECRET'));
    await end(anna, `${name}/a`);
    assert.deepEqual([anna.stores('SECRET'), filesOn(anna)], [false, []]);
    await prefetched(anna, { total: 0 });
  });

  test(`${name} during a download leaves nothing of the file`, async (t) => {
    const { reached, release } = watchDownloads(t).hold(await putFile(node, `${name}-during/a`, 5000, 'SECRET'), 5000);
    const anna = await start(t, `${name}-during`);
    await reached();
    await end(anna, `${name}-during/a`).finally(release);
    // This waits for the download to end.
    await anna.mesh.close();
    assert.deepEqual([anna.stores('SECRET'), filesOn(anna)], [false, []]);
  });
}

test('logout keeps the attached file of a waiting edit, but not the prefetched file of its document', async (t) => {
  await putFile(node, 'parked/a', 100, 'SECRET');
  const anna = await start(t, 'parked');
  await prefetched(anna, { done: 1 });
  await anna.offline();
  const photo = await anna.docs.attach(new Blob(['UNSENT']));
  await anna.docs.update('a', { photo });
  await anna.mesh.logout();
  assert.deepEqual([anna.stores('SECRET'), anna.stores('UNSENT')], [false, true]);
  await anna.mesh.login(await node.token('anna'));
  await anna.moveTo(0).then(anna.synced);
  await prefetched(anna, { done: 2 });
  assert.equal((await node.call('GET', `/blobs/${photo.$blob}/status`)).state, 'complete');
});

test('logout removes a prefetched file that the unsent edit of an earlier user refers to', async (t) => {
  await putFile(node, 'shift/a', 100, 'SECRET');
  const device = await start(t, 'shift');
  await prefetched(device, { done: 1 });
  await device.offline();
  await device.docs.update('a', { note: 'unsent' });
  await device.mesh.login(await node.token('ben'));
  await device.moveTo(0);
  await prefetched(device, { done: 1 });
  await device.mesh.logout();
  assert.deepEqual([device.stores('SECRET'), device.stores('unsent')], [false, true]);
});

test('losing the permission for one collection removes its files, and keeps those of the others', async (t) => {
  const downloads = watchDownloads(t);
  const [manual] = [await putFile(node, 'manuals/a', 1000), await putFile(node, 'payroll/a', 100, 'SECRET')];
  const anna = await start(t, 'manuals');
  await anna.mesh.keep({ manuals: 'true', payroll: 'true' });
  await prefetched(anna, { done: 2 });
  await anna.mesh.login(await node.token('anna', 'read=manuals write=manuals'));
  await anna.has({ errorCode: 'denied' });
  assert.ok(!anna.stores('SECRET'));
  await prefetched(anna, { done: 1, total: 1 });
  assert.equal(downloads.countOf(manual), 1);
});

test('progress is incomplete as soon as a new document or a waiting edit refers to a missing file', async (t) => {
  const elsewhere = await putFile(node, 'catalog/a', 10);
  await putFile(node, 'fresh/a', 10);
  const anna = await start(t, 'fresh');
  await prefetched(anna, { done: 1, complete: true });
  await anna.offline();
  const reports = [];
  t.after(anna.mesh.status(({ prefetch }) => reports.push(prefetch)));
  // The first edit makes the client count the files, after which it rests.
  await anna.docs.update('a', { note: 'checked' });
  await anna.has({ waiting: 1 });
  assert.ok(reports.every(({ complete }) => complete));
  await anna.docs.put('b', { file: elsewhere });
  await until(() => !reports.at(-1).complete);
  await anna.moveTo(0);
  await prefetched(anna, { done: 2, complete: true });
});

test('reconnect to the same node does not ask for its missing files again', async (t) => {
  const downloads = watchDownloads(t);
  const lost = { $blob: randomBytes(32).toString('hex'), size: 10 };
  await node.put('again/a', { lost });
  // The pause before a retry never ends.
  t.mock.timers.enable({ apis: ['Date'], now: Date.now() });
  const anna = await start(t, 'again');
  await prefetched(anna, { unavailable: 1 });
  await anna.offline();
  await anna.moveTo(0);
  await node.put('again/b', { later: { $blob: randomBytes(32).toString('hex'), size: 20 } });
  await prefetched(anna, { unavailable: 2 });
  assert.equal(downloads.countOf(lost), 1);
});

test('attached file remains after its document has left, because other nodes may still need it', async (t) => {
  const anna = await start(t, 'attached');
  const photo = await anna.docs.attach(new Blob(['photo']));
  await anna.docs.put('a', { photo });
  const record = () => anna.records()[`file/${photo.$blob}`];
  await until(() => !!record().prefetched);
  await anna.synced();
  await node.patch('attached/a', { done: true });
  await until(() => !record().prefetched);
  assert.ok(has(anna, photo) && record().address);
});

test('failed download is repeated until the file arrives', async (t) => {
  const other = await startNode('apart');
  t.after(other.stop);
  const { $blob } = await putFile(other, 'late/a', 4, 'late');
  await node.put('late/a', { file: { $blob, size: 4 } });
  const anna = await start(t, 'late');
  await prefetched(anna, { unavailable: 1 });
  await putFile(node, 'elsewhere/a', 4, 'late');
  fastClock(t)(1);
  await prefetched(anna, { done: 1, unavailable: 0 });
});
