// How much space a browser can spare for prefetched files.

/** Space that remains for edits and new photos, in bytes. */
const RESERVE_BYTES = 64 << 20;
/** With a small quota, the reserve is at most this share of it. */
const RESERVE_SHARE_MAX = 1 / 4;

/** Rejects on a page without HTTPS, which gets no estimate. */
export async function spareBytesInBrowser(): Promise<number> {
  const { quota = Infinity, usage = 0 } = await navigator.storage.estimate();
  return quota - usage - Math.min(RESERVE_BYTES, RESERVE_SHARE_MAX * quota);
}
