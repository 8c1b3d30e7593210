// Takes login links out of the address bar.
//
// A router can replace the address at any time, so this also reads the address with which the page was loaded, and the one
// in each `hashchange` event. A link can also come back without being opened again: with the Back button, or because a
// router has written it back before a reload. That must not undo a logout, so the tab remembers the links that it has used.

import { isForNodes, linkIn } from './address.js';

/** The item with the token that no copy has stored yet. It survives a reload, unlike the link. */
const PENDING = 'peat-mesh link';
/** How often the router is told that one link has left the address. A router that writes it back must not cause a loop. */
const NOTICES_COUNT_MAX = 3;

/** Stands in for `sessionStorage`, which can be blocked or full. */
const items = new Map<string, string | undefined>();
/** The open copies of this page. The first one gets the links. */
const followers = new Set<() => Promise<void>>();
let isFollowing = false;
let noticesCount = 0;
/** The address to which the Back or Forward button has led, until its `hashchange` event. */
let revisited: string | undefined;

function recall(key: string): string | undefined {
  try {
    return items.has(key) ? items.get(key) : (globalThis.document && sessionStorage.getItem(key)) || undefined;
  } catch {
    return undefined;
  }
}

function remember(key: string, value?: string): void {
  items.set(key, value);
  try {
    if (value) sessionStorage.setItem(key, value);
    else sessionStorage.removeItem(key);
  } catch {
    // The value then lasts until the page is reloaded.
  }
}

/** Returns the key that marks a token as used. It has only a checksum, because it remains after a logout. */
const markOf = (token: string): string =>
  `${PENDING} ${[...token].reduce((sum, letter) => (31 * sum + letter.charCodeAt(0)) | 0, 0)}`;

/** Notes the link in an address, unless it is used. `isOpened` tells from the mark of a used link if it was opened again. */
function note(address: string, isOpened: (mark: string) => boolean = () => false): void {
  const token = linkIn(address)?.token;
  if (!token) return;
  const mark = recall(markOf(token));
  // A token that has left the address without a mark can be one that the app has taken for itself.
  if (mark ? !isOpened(mark) : address !== location.href && !isForNodes(token)) return;
  remember(markOf(token), `${performance.timeOrigin}`);
  remember(PENDING, token);
  noticesCount = 0;
  void [...followers][0]?.();
}

function checkAddress(): void {
  const oldURL = location.href;
  const link = linkIn(oldURL);
  if (!link) return;
  note(oldURL);
  history.replaceState(history.state, '', link.rest);
  if (noticesCount++ >= NOTICES_COUNT_MAX) return;
  // Without these events, a router would keep showing its page for an unknown route.
  queueMicrotask(() => {
    dispatchEvent(new PopStateEvent('popstate', { state: history.state }));
    dispatchEvent(new HashChangeEvent('hashchange', { oldURL, newURL: location.href }));
  });
}

function onHashChange({ newURL = '', isTrusted }: HashChangeEvent): void {
  note(newURL, () => newURL !== revisited);
  if (isTrusted) revisited = undefined;
  checkAddress();
}

function onEntryChange(event: Event): void {
  if ((event as { navigationType?: string }).navigationType === 'traverse') revisited = location.href;
  checkAddress();
}

/** Notes the link that has opened this page, and all later ones. Call this before any `await`, during which a router can run. */
export function watchAddress(): void {
  if (!globalThis.document) return;
  const load = performance.getEntriesByType?.('navigation')[0] as PerformanceNavigationTiming | undefined;
  if (load) note(load.name, (mark) => load.type === 'navigate' && mark !== `${performance.timeOrigin}`);
  checkAddress();
  globalThis.addEventListener?.('hashchange', onHashChange);
  // Only this event reports `pushState` and `replaceState`. Older browsers lack it.
  (globalThis as { navigation?: EventTarget }).navigation?.addEventListener?.('currententrychange', onEntryChange);
}

/** Drops a link that could not be stored, because a later login or logout has replaced it. */
export const dropLink = (): void => remember(PENDING);

/** Passes the token of each link to `store`, until `closed` aborts. Resolves when the link that is already there is done. */
export function followLinks(store: (token: string) => Promise<void>, closed: AbortSignal): Promise<void> {
  async function follow(): Promise<void> {
    const token = recall(PENDING);
    if (!token || isFollowing) return;
    isFollowing = true;
    const isStored = await store(token).then(() => true, () => false);
    isFollowing = false;
    if (recall(PENDING) !== token) return follow();
    if (isStored) dropLink();
  }
  followers.add(follow);
  closed.addEventListener('abort', () => followers.delete(follow));
  return follow();
}
