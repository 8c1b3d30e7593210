// Prefetching in Chromium: several tabs, and a real quota.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { status } from './chaos.js';
import { prefetched, putFile } from './prefetching.js';
import { findChromium, folder, until } from './rig.js';
import { startSite } from './tabs.js';

const { node, device, visit } = await startSite();
const token = await node.token('anna');

async function openTab(context, collection) {
  const tab = await visit(context);
  const downloads = [];
  tab.page.on('request', (request) => /\/blobs\/\w+$/.test(request.url()) && downloads.push(request.url()));
  await tab.run(async ({ collection, token }) => {
    window.mesh = await (await import('/client.js')).open({ nodes: [location.origin], keep: { [collection]: 'true' }, prefetch: { maxBytes: 1e9 } });
    if (token) await window.mesh.login(token);
  }, { collection, token: context.pages().filter((page) => page.url().startsWith(node.url)).length === 1 && token });
  return { ...tab, downloads, status: () => tab.run(status) };
}

test('only the syncing tab downloads, and all tabs show the progress', async (t) => {
  const context = await device(t);
  const first = await openTab(context, 'tabs');
  await first.has({ live: true });
  const second = await openTab(context, 'tabs');
  await until(() => second.run(async () => (await navigator.locks.query()).pending.length === 1));
  await putFile(node, 'tabs/a', 1000);
  for (const tab of [first, second]) await prefetched(tab, { done: 1, complete: true });
  assert.deepEqual([first.downloads.length, second.downloads.length], [0, 1]);
  await second.page.close();
  await putFile(node, 'tabs/b', 1000);
  await prefetched(first, { done: 2 });
  assert.equal(first.downloads.length, 1);
});

test('downloads stop at the quota, and a large photo can still be attached', async (t) => {
  for (let at = 0; at < 12; at++) await putFile(node, `quota/p${at}`, 1e6);
  const { chromium } = await import('playwright-core');
  // Only a profile on disk has a quota as on a phone.
  const context = await chromium.launchPersistentContext(folder(), { executablePath: findChromium(), args: ['--disable-gpu', '--no-proxy-server', '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1'] });
  t.after(() => context.close());
  await (await context.newCDPSession(await context.newPage())).send('Storage.overrideQuotaForOrigin', { origin: node.url, quotaSize: 8e6 });
  const tab = await openTab(context, 'quota');
  await prefetched(tab, { total: 12, stopped: 'device' });
  const [{ prefetch: { done } }, count] = [await tab.status(), tab.downloads.length];
  t.diagnostic(`${done} files in ${count} downloads`);
  assert.ok(done >= 4 && count <= done + 1);
  const photo = await tab.run(async ({ mesh }) => {
    const jobs = mesh.collection('quota');
    const photo = await jobs.attach(new Blob(Array.from({ length: 80 }, () => crypto.getRandomValues(new Uint8Array(50_000)))));
    return jobs.put('new', { photo }).then(() => photo);
  });
  await until(async () => assert.deepEqual(await node.get('quota/new'), { photo }));
  await prefetched(tab, { total: 13, stopped: 'device' });
  assert.equal(tab.downloads.length, count);
});
