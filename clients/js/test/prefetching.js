// What the tests of prefetching share.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { until } from './rig.js';

/** Stores a file on a node, and a document that references it. The content is random, apart from an optional `text` at its start. */
export async function putFile(node, address, size, text = '') {
  const body = randomBytes(size).fill(text, 0, text.length);
  const headers = { connection: 'close', authorization: `Bearer ${await node.token('writer')}` };
  const { hash } = await (await fetch(`${node.url}/api/v1/blobs`, { method: 'POST', headers, body })).json();
  const file = { $blob: hash, size };
  await node.put(address, { file });
  return file;
}

/** Waits until `status.prefetch` has these values. */
export const prefetched = (device, wanted) => until(async () => {
  const { prefetch } = await device.status();
  assert.deepEqual(prefetch, { ...prefetch, ...wanted });
});

/**
 * Records the downloads of all phones, as a hash for each request. `hold(file, bytes)` stops the next download of that file after this
 * many bytes. Without `bytes`, it stops the request. It returns `reached`, which waits for the stop, and `release`.
 */
export function watchDownloads(t) {
  const [{ fetch }, hashes, holds] = [globalThis, [], new Map()];
  t.mock.method(globalThis, 'fetch', async (url, request) => {
    const hash = /\/blobs\/(\w+)$/.exec(url)?.[1];
    if (!hash) return fetch(url, request);
    hashes.push(hash);
    const held = holds.get(hash);
    if (!holds.delete(hash)) return fetch(url, request);
    if (held.bytes === undefined) return held.stop().then(() => fetch(url, request));
    const response = await fetch(url, request);
    // These bytes have already reached the device, so an abort doesn't stop them.
    const content = new Uint8Array(await response.arrayBuffer());
    async function* pieces() {
      yield content.slice(0, held.bytes);
      await held.stop();
      if (held.bytes < content.length) yield content.slice(held.bytes);
    }
    return new Response(pieces(), response);
  });
  return {
    hashes,
    countOf: ({ $blob }) => hashes.filter((hash) => hash === $blob).length,
    hold({ $blob }, bytes) {
      let release;
      holds.set($blob, { bytes, stop: () => new Promise((resolve) => (release = resolve)) });
      t.after(() => release?.());
      return { reached: () => until(() => !!release), release: () => release() };
    },
  };
}
