// The entry for browsers.

import { openIndexedDb } from './indexeddb.js';
import { checked, start } from './mesh.js';
import type { Mesh, Options } from './types.js';
import { within } from './waiting.js';

export * from './types.js';

/** Opens the copy on this device. Needs no node, so the app starts in a dead zone. */
export async function open(options: Options): Promise<Mesh> {
  const settings = checked(options);
  const shared = `peat-mesh ${settings.name}`;
  // Otherwise, the browser can delete waiting edits when the disk is full.
  navigator.storage?.persist?.().catch(() => {});
  const storage = await openIndexedDb(settings.name);
  return start(settings, {
    storage,
    socket: (url) => new WebSocket(url),
    tabs: new BroadcastChannel(shared),
    // Pages without HTTPS have no locks. Then each tab syncs, and the keys of edits prevent repeats.
    lead: (closed, sync) => (navigator.locks ? lead(shared, closed, sync) : sync(closed)),
  });
}

/** Phones suspend hidden tabs, so the tab that became visible last takes the lock. */
async function lead(name: string, closed: AbortSignal, sync: (ended: AbortSignal) => Promise<void>) {
  const page: Document | undefined = globalThis.document;
  let steal = page?.hidden === false;
  while (!closed.aborted) {
    const turn = within(closed);
    const { signal } = turn;
    const request = steal ? { steal } : { signal };
    let syncing: Promise<void> | undefined;
    const takeOver = () => {
      steal = !page?.hidden && !syncing;
      if (steal) turn.abort();
    };
    steal = false;
    page?.addEventListener('visibilitychange', takeOver, { signal });
    await navigator.locks.request(name, request, () => (syncing = sync(signal))).catch((error) => {
      if (error.name !== 'AbortError') throw error;
    });
    turn.abort();
    await syncing;
  }
}
