// Edits that the invitations of all nodes forbid. They are refused, so that the app can show them. But an address can lead to another node
// later, and a node can get a wider invitation. Then the edits go on as if they had waited.

import { type Copy, changeRow, split } from './copy.js';
import { type Json, accumulates, same } from './json.js';
import type { Link } from './link.js';
import { whyOutside } from './prefixes.js';
import { type Edit, type Row, basedOn, confirmedOf, edited, emptyRow } from './row.js';

/** Returns the keys of such edits by address, except in collections that the person cannot read any more. */
export async function forbiddenIn(copy: Copy): Promise<Map<string, string[]>> {
  const [denied, keys] = [new Map(await copy.list('denied')), new Map<string, string[]>()];
  for (const [key, { address, madeOn }] of await copy.list('refused')) {
    if (madeOn && !denied.has(split(address)[0])) keys.set(address, [...(keys.get(address) ?? []), key]);
  }
  return keys;
}

/** Maps edits, each with the content before it. */
function along(row: Row, edits: Edit[], change: (edit: Edit, content: Json | null) => Edit): Edit[] {
  let content = confirmedOf(row);
  return edits.map((edit) => {
    const changed = change(edit, content);
    content = edited(content, edit);
    return changed;
  });
}

/** Lets the forbidden edits of a document wait again, if this node may write it. Returns whether it may. */
export async function resume(link: Link, address: string, keys: string[]): Promise<boolean> {
  if (await whyOutside(link, address)) return false;
  await link.copy.transact([['row', address], ...keys.map((key): ['refused', string] => ['refused', key])], (write, [stored = emptyRow(), ...all]) => {
    // The app can have discarded some by now, or an erasure.
    const refused = (all as ({ edit: Edit; madeOn?: Row } | undefined)[]).flatMap((one) => (one?.madeOn ? one : []));
    // With the version that they have changed, the edits merge with later ones of others, instead of overwriting them.
    const [row, present] = [refused[0]?.madeOn, stored as Row];
    if (!row) return;
    for (const { edit } of refused) write('refused', edit.key, undefined);
    // The later edits were made without the refused ones, and must not undo them.
    const later = along(present, present.edits, (edit, base) => (edit.op === 'put' || accumulates(edit.change) ? basedOn(base, edit) : edit));
    const edits = along(row, [...refused.map(({ edit }) => edit), ...later], (edit, content) => ({
      ...edit,
      forbiddenAt: undefined,
      base: !edit.isLost && same(edit.base, content) ? undefined : edit.base,
    }));
    changeRow(write, address, undefined, () => ({ ...row, edits }));
  });
  return true;
}
