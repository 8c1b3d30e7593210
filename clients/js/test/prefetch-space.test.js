// Prefetching on a device whose storage is full, and beside a full cache of opened files.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { statfsSync } from 'node:fs';
import { after, test } from 'node:test';
import Socket from 'ws';
import { CACHE_BYTES_MAX } from '../dist/cache.js';
import { openIndexedDb } from '../dist/indexeddb.js';
import { openJournal } from '../dist/journal.js';
import { checked, start as startMesh } from '../dist/mesh.js';
import { spareBytesIn } from '../dist/prefetch/disk-space.js';
import { prefetched, putFile, watchDownloads } from './prefetching.js';
import { fastClock, folder, radio, shareStorages, startNode, storageOf, until } from './rig.js';
import { installBrowserGlobals } from './storages.js';

shareStorages();

const node = await startNode('office');
after(node.stop);
const token = await node.token('anna');

/** Opens a phone on which the files and the waiting edits can take `roomBytes`. Its system reports `spareBytes`, which can be wrong. */
async function start(t, collection, roomBytes = Infinity) {
  const [link, name, sizes] = [await radio(node), folder(), new Map()];
  const sumOf = (all) => [...all.values()].reduce((sum, size) => sum + size, 0);
  const sizeOf = (key, value) => (key.startsWith('bytes/') ? value?.length : value?.edits?.length && JSON.stringify(value.edits).length) || 0;
  const limited = (change) => (values) => {
    const writes = change(values);
    const next = new Map([...sizes, ...[...writes].map(([key, value]) => [key, sizeOf(key, value)])]);
    if (sumOf(next) > Math.max(device.roomBytes, sumOf(sizes))) throw new DOMException('the device is full', 'QuotaExceededError');
    for (const entry of next) sizes.set(...entry);
    return writes;
  };
  const device = {
    link,
    roomBytes,
    spareBytes: () => Infinity,
    usedBytes: () => sumOf(sizes),
    has: ({ $blob }) => sizes.get(`bytes/${$blob}`) > 0,
    status: () => new Promise((resolve) => {
      const stop = device.mesh.status((status) => (stop(), resolve(status)));
    }),
    async reload(options = { prefetch: { maxBytes: Infinity } }) {
      await device.mesh?.close();
      const storage = (device.storage = await (storageOf(t) === 'journal' ? openJournal(name) : installBrowserGlobals().then(() => openIndexedDb(name))));
      device.mesh = await startMesh(checked({ nodes: [link.url], keep: { [collection]: '!has(doc.done)' }, token: () => token, ...options }), {
        storage: { ...storage, transact: (keys, change) => storage.transact(keys, limited(change)) },
        spareBytes: async () => device.spareBytes(),
        socket: (url) => new Socket(url),
        lead: (closed, sync) => sync(closed),
      });
      device.docs = device.mesh.collection(collection);
    },
  };
  await device.reload();
  t.after(() => device.mesh.close());
  return device;
}

async function putFiles(collection, ...sizes) {
  const files = [];
  for (const [at, size] of sizes.entries()) files.push(await putFile(node, `${collection}/p${at}`, size));
  return files;
}

test('no download begins that the system has no space for, until a document leaves', async (t) => {
  const downloads = watchDownloads(t);
  const anna = await start(t, 'spare');
  anna.spareBytes = () => 10_000 - anna.usedBytes();
  const files = await putFiles('spare', 4000, 5000, 5500);
  await prefetched(anna, { done: 2, total: 3, stopped: 'device' });
  assert.equal(downloads.countOf(files[2]), 0);
  await node.patch('spare/p1', { done: true });
  await prefetched(anna, { done: 2, complete: true, stopped: null });
  assert.equal(downloads.hashes.length, 3);
});

test('write that fails stops the downloads, even after a reload, until a document leaves or an hour has passed', async (t) => {
  const downloads = watchDownloads(t);
  const files = await putFiles('failing', 4000, 4100, 4200, 6000);
  const anna = await start(t, 'failing', 10_000);
  await prefetched(anna, { done: 2, stopped: 'device' });
  await anna.reload();
  await prefetched(anna, { done: 2, stopped: 'device' });
  assert.deepEqual(files.map(downloads.countOf), [1, 1, 1, 0]);
  await node.patch('failing/p1', { done: true });
  await until(() => anna.has(files[2]));
  await prefetched(anna, { done: 2, total: 3, stopped: 'device' });
  assert.deepEqual(files.map(downloads.countOf), [1, 1, 2, 0]);
  anna.roomBytes = Infinity;
  fastClock(t)(61);
  await anna.reload();
  await prefetched(anna, { done: 3, complete: true });
});

test('device that is still full waits longer before each further attempt', async (t) => {
  const downloads = watchDownloads(t);
  const [file] = await putFiles('never', 3000);
  const [anna, skipMinutes] = [await start(t, 'never', 2500), fastClock(t)];
  async function attemptsAfter(hours, count) {
    const [before] = await anna.storage.read(['prefetch/ceiling']);
    skipMinutes(60 * hours + 1);
    await anna.reload();
    await prefetched(anna, { stopped: 'device' });
    if (count) await until(async () => (await anna.storage.read(['prefetch/ceiling']))[0].atMs > (before?.atMs ?? 0));
    assert.equal(downloads.hashes.splice(0).filter((hash) => hash === file.$blob).length, count);
  }
  await until(async () => !!(await anna.storage.read(['prefetch/ceiling']))[0]);
  downloads.hashes.length = 0;
  for (const [hours, count] of [[1, 1], [1, 0], [3, 1], [15, 0], [1, 1]]) await attemptsAfter(hours, count);
});

test('edits and photos take the space of prefetched files, which do not return in a loop', async (t) => {
  const downloads = watchDownloads(t);
  const files = await putFiles('pushed', 3000, 3100, 3200);
  const anna = await start(t, 'pushed', 10_000);
  await prefetched(anna, { done: 3 });
  anna.link.set('off');
  // Even the files that a waiting edit references give way.
  await anna.docs.put('list', { files });
  const photo = await anna.docs.attach(new Blob([randomBytes(4000)]));
  await anna.docs.put('new', { photo, note: 'x'.repeat(4000) });
  await prefetched(anna, { done: 1, total: 4, stopped: 'device' });
  assert.deepEqual(files.map(anna.has), [false, false, false]);
  anna.link.set('on');
  await until(async () => !!(await node.get('pushed/new')));
  await prefetched(anna, { done: 1, total: 4, stopped: 'device' });
  assert.equal(downloads.hashes.length, 3);
});

test('opened file takes the space of other opened files on a full device, but not of prefetched ones', async (t) => {
  t.mock.method(console, 'warn', () => {});
  const [[kept], [first, second, large]] = [await putFiles('beside', 5000), await putFiles('beside-other', 4000, 4000, 6000)];
  const anna = await start(t, 'beside', 10_000);
  await prefetched(anna, { done: 1 });
  for (const file of [first, second]) await anna.docs.open(file);
  assert.deepEqual([kept, first, second].map(anna.has), [true, false, true]);
  assert.equal((await anna.docs.open(large)).size, 6000);
  assert.ok(anna.has(kept));
});

test('prefetched files do not count toward the cache of opened files, until the app drops the option', async (t) => {
  const downloads = watchDownloads(t);
  const [opened, ...others] = await putFiles('cache-other', 10, 10, 10, 10);
  const [kept] = await putFiles('cache', 10);
  const anna = await start(t, 'cache');
  await prefetched(anna, { done: 1 });
  await anna.docs.open(opened);
  await node.put('cache/opened', { opened });
  const recordOf = async ({ $blob }) => (await anna.storage.read([`file/${$blob}`]))[0];
  await until(async () => !!(await recordOf(opened)).prefetched);
  await anna.docs.open(others[0]);
  // The cache goes by the sizes in these records.
  const inflate = ({ $blob }) => anna.storage.transact([`file/${$blob}`], ([file]) => new Map([[`file/${$blob}`, { ...file, size: 2 * CACHE_BYTES_MAX }]]));
  for (const file of [kept, opened, others[0]]) await inflate(file);
  await anna.docs.open(others[1]);
  assert.deepEqual([kept, opened, others[0], others[1]].map(anna.has), [true, true, false, true]);
  assert.deepEqual([kept, opened].map(downloads.countOf), [1, 1]);

  await anna.reload({});
  await until(async () => !(await recordOf(kept)).prefetched);
  await anna.docs.open(others[2]);
  assert.deepEqual([kept, opened].map(anna.has), [false, false]);
});

test('part of the free space on a disk is reserved for edits', async () => {
  const name = folder();
  await (await openJournal(name)).close();
  // Other tests write to the same disk in between.
  await until(async () => {
    const { bavail, bsize } = statfsSync(name);
    return Math.round((bavail * bsize - (await spareBytesIn(name))) / 2 ** 20) === 64;
  });
});
