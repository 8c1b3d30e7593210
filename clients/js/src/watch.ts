// A document of the copy as the app gets it, once or live.

import { type Copy, split } from './copy.js';
import { type Json, namesOf, overlaid, same } from './json.js';
import { type Row, contentOf } from './row.js';
import type { Doc } from './types.js';
import { coalesced } from './waiting.js';

export const conflictMark = ($hasConflicts?: boolean | null) => $hasConflicts != null && { $hasConflicts };

export function docOf<T>(id: string, row: Row | undefined): Doc<T> | undefined {
  const content = row && !row.isHidden && contentOf(row);
  if (!content) return;
  const marks = { ...(row.aheadSince && { $ahead: true }), ...(row.expiresAt && { $expiresAt: row.expiresAt }), ...conflictMark(row.hasConflicts) };
  return { ...content, $id: id, $waiting: !!row.edits.length, $nodes: Object.keys(row.seen), ...marks } as Doc<T>;
}

/** A watch that shows edits before they are stored. */
export interface Preview {
  address: string;
  content(): Json | undefined;
  document(): unknown;
  /** Shows this content until `stored` settles. */
  show(content: Json | undefined, stored: Promise<unknown>): void;
}

/** Shows a document until `signal` aborts. With `previews`, the watch is in that set meanwhile. */
export function watchOne<T>(copy: Copy, address: string, show: (document: Doc<T> | undefined) => void, signal: AbortSignal, previews?: Set<Preview>) {
  let shown: Doc<T> | undefined | null = null;
  let content: Json | undefined;
  let begunCount = 0;
  let storedCount = 0;
  const update = coalesced(async () => {
    const includedCount = storedCount;
    const row = await copy.get('row', address);
    // This row would take the last letters out of an input.
    if (includedCount < begunCount) return;
    const document = docOf<T>(split(address)[1], row);
    content = document && contentOf(row!)!;
    if (!same(document, shown) && !signal.aborted) show((shown = document));
  }, signal);
  const preview: Preview = {
    address,
    content: () => content,
    document: () => shown,
    show(next, stored) {
      begunCount++;
      stored.catch(() => {}).then(() => (storedCount++, update()));
      if (!content || !next) return;
      shown = { ...overlaid(shown as Json, namesOf(content, next), next), $waiting: true } as Doc<T>;
      content = next;
      show(shown);
    },
  };
  previews?.add(preview);
  signal.addEventListener('abort', () => previews?.delete(preview));
  copy.listen([`row/${address}`, 'epoch/'], signal, update);
  update();
}
