// The entry for browsers.

import { openIndexedDb } from './indexeddb.js';
import { watchAddress } from './links/page.js';
import { checked, start } from './mesh.js';
import { spareBytesInBrowser } from './prefetch/browser-space.js';
import { openChannel } from './tabs/channel.js';
import { watchSyncingTab } from './tabs/watchdog.js';
import type { Mesh, Options } from './types.js';
import { within } from './waiting.js';

export * from './types.js';

/** Opens the copy on this device, and starts syncing in the background. This doesn't need a node, so your app can start offline. */
export async function open(options: Options): Promise<Mesh> {
  const settings = checked(options);
  watchAddress();
  const shared = `peat-mesh ${settings.name}`;
  // Otherwise, the browser can delete waiting edits when the disk is full.
  navigator.storage?.persist?.().catch(() => {});
  const storage = await openIndexedDb(settings.name);
  const tabs = openChannel(shared);
  return start(settings, {
    storage,
    socket: (url) => new WebSocket(url),
    spareBytes: spareBytesInBrowser,
    tabs,
    // Pages without HTTPS have no locks. Then each tab syncs, and the keys of edits prevent repeats.
    lead: (closed, sync) => (navigator.locks ? lead(tabs, closed, sync) : sync(closed)),
  });
}

/** Phones suspend hidden tabs, so the tab that became visible last takes the lock. A visible tab also takes it from a frozen one. */
async function lead(tabs: BroadcastChannel, closed: AbortSignal, sync: (ended: AbortSignal) => Promise<void>) {
  const page: Document | undefined = globalThis.document;
  let steal = page?.hidden === false;
  let turn: AbortController | undefined;
  let syncing: Promise<void> | undefined;
  const takeOver = () => {
    steal = !page?.hidden && !syncing;
    if (steal) turn?.abort();
  };
  page?.addEventListener('visibilitychange', takeOver, { signal: closed });
  watchSyncingTab(tabs, { isSyncing: () => !!syncing, takeOver }, closed);
  while (!closed.aborted) {
    const { signal } = (turn = within(closed));
    const request = steal ? { steal } : { signal };
    steal = false;
    await navigator.locks.request(tabs.name, request, () => (syncing = sync(signal))).catch((error) => {
      if (error.name !== 'AbortError') throw error;
    });
    turn.abort();
    await syncing;
    syncing = undefined;
  }
}
