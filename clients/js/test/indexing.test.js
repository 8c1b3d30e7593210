// How long the indexer pauses between its looks at the logs.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { maintain } from '../dist/indexing.js';
import { Bell } from '../dist/waiting.js';

const TICK_MS = 500;

/** Runs the indexer under constant changes, and returns its pause after the first look, in milliseconds. */
async function pauseAfter(t, index) {
  const [changed, life] = [new Bell(), new AbortController()];
  let [looks, ticks] = [0, 0];
  const dueOf = () => (changed.ring(), looks++ ? [] : [index]);
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const running = maintain(dueOf, changed, life.signal);
  for (; looks < 2; ticks++) {
    t.mock.timers.tick(TICK_MS);
    await turn();
  }
  life.abort();
  await running;
  return (ticks - 1) * TICK_MS;
}

test('indexer that has only waited for the storage takes the shortest pause', async (t) => {
  let nowMs = 0;
  t.mock.method(performance, 'now', () => nowMs);
  assert.equal(await pauseAfter(t, { read: async () => ((nowMs += 10_000), { log: { changed: [] } }) }), 500);
});

test('indexer pauses longer after it has built a large index', async (t) => {
  const index = {
    read: async () => undefined,
    unlogged: async () => [],
    logIn: () => undefined,
    inMemory: () => Array.from({ length: 20_000 }, (_, n) => [{ $id: `p${n}` }]),
    copy: { get: async () => 'epoch', transact: async (_, change) => change(() => {}, [], { logs: {} }) },
  };
  assert.equal(await pauseAfter(t, index), 10_500);
});
