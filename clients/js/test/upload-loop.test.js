// When files are uploaded: never after the erasure of their document, and even if every connection is short.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { becomes, fastClock, phone, startNode, until } from './rig.js';

const node = await startNode('office');
after(node.stop);
const token = await node.token('anna');

const isUploaded = async ({ $blob }) => (await node.call('GET', `/blobs/${$blob}/status`))?.state === 'complete';

/** Holds back each request of the phone until `delay` has resolved for its URL. Returns the phone's unanswered requests. */
function delayRequests(t, delay) {
  const { fetch } = globalThis;
  const unanswered = new Set();
  t.mock.method(globalThis, 'fetch', async (url, request) => {
    if (url.startsWith(node.url)) return fetch(url, request);
    await delay(url, request);
    const answer = fetch(url, request);
    unanswered.add(answer);
    return answer.finally(() => unanswered.delete(answer));
  });
  return unanswered;
}

/** Returns an offline phone with a waiting photo for each id. It now keeps only `slow`, so no event reports an erasure. */
async function withPhotos(t, collection, ids) {
  for (const id of ids) await node.put(`${collection}/${id}`, {});
  const anna = await phone(t, [node], { keep: { [collection]: 'true' }, token: () => token });
  await anna.synced();
  await anna.offline();
  const photos = [];
  for (const id of ids) {
    photos.push(await anna.docs.attach(new Blob([collection, id])));
    await anna.docs.update(id, { photo: photos.at(-1) });
  }
  await anna.mesh.keep({ slow: 'true' });
  return { anna, photos };
}

test('file is not uploaded if its document is erased while the documents catch up', async (t) => {
  const { anna, photos } = await withPhotos(t, 'early', ['a']);
  let erasure;
  delayRequests(t, (url) => url.includes('/rights/slow') && (erasure ??= node.erase('early/a')));
  await anna.moveTo(0);
  const { refused } = await anna.synced();
  assert.deepEqual([refused.map(({ code }) => code), await isUploaded(photos[0])], [['erased'], false]);
});

/**
 * Lets each connection break after half a second, before the collection `slow` has caught up. If the phone is still waiting for an
 * answer then, the break comes later. Otherwise, no upload would ever get through on a slow machine.
 */
function breakEachConnection(t, link, onBreak) {
  const unanswered = delayRequests(t, (url, { signal }) => {
    if (!url.includes('/rights/slow')) return;
    const timer = setTimeout(() => {
      if (unanswered.size) return timer.refresh();
      onBreak?.();
      ['off', 'on'].forEach(link.set);
    }, 500);
    return new Promise((resume) => signal.addEventListener('abort', resume));
  });
  link.set('on');
}

test('files are uploaded even if each connection breaks before the documents have caught up', async (t) => {
  const { anna, photos } = await withPhotos(t, 'short', ['a']);
  const now = performance.now.bind(performance);
  let aheadMs = 0;
  t.mock.method(performance, 'now', () => now() + aheadMs);
  // Two connections then add up to the longest wait of a file.
  breakEachConnection(t, anna.radios[0], () => (aheadMs = Math.min(aheadMs + 2_500, 5_000)));
  await until(() => isUploaded(photos[0]));
});

test('erasures are found even if each connection breaks before the documents have caught up', async (t) => {
  const { anna, photos } = await withPhotos(t, 'swept', ['a']);
  await anna.moveTo(0).then(anna.synced);
  await anna.offline();
  await node.erase('swept/a');
  fastClock(t)(25 * 60);
  breakEachConnection(t, anna.radios[0]);
  await becomes(() => anna.stores(photos[0].$blob), false);
});

test('file is not uploaded if its document is erased while it waits behind another file', async (t) => {
  const { anna, photos } = await withPhotos(t, 'queued', ['a', 'larger']);
  let erasure;
  delayRequests(t, (url) => url.endsWith('/blobs') && (erasure ??= node.erase('queued/larger')));
  await anna.moveTo(0);
  const { refused } = await anna.synced();
  assert.deepEqual([refused.map(({ code }) => code), await Promise.all(photos.map(isUploaded))], [['erased'], [true, false]]);
});
