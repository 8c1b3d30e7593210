// Decides when the uploads of a new connection begin.
//
// On a link that keeps breaking, a file would use up each connection before the documents and edits have crossed it, so
// files wait for those. If the connections are too short for that wait to end, the files get a connection now and then.

import type { Bell } from '../waiting.js';

/** Longest time for which files wait until the documents have caught up, in milliseconds. */
const FILES_WAIT_MS_MAX = 5_000;

/** For each open copy, how long its files have waited on connections that broke before their turn, in milliseconds. */
const waited = new WeakMap<object, number>();

/** Resolves when files may be uploaded, or when `ended` aborts. `client` is the same for all connections of a copy. */
export async function filesTurn(client: object, caughtUp: Bell, ended: AbortSignal): Promise<void> {
  const [earlierMs, startMs] = [waited.get(client) ?? 0, performance.now()];
  if (earlierMs < FILES_WAIT_MS_MAX) await caughtUp.wait(FILES_WAIT_MS_MAX, ended);
  waited.set(client, ended.aborted ? earlierMs + performance.now() - startMs : 0);
}
