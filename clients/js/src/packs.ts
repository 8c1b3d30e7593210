// Keeps the row of a document small while thousands of its edits wait, because each edit reads and writes that row.
//
// The later edits move into sealed records, and the row keeps one edit with their effect. They return before they are sent.
// An older version of the package removes the records, and sends that one edit, so it loses nothing.

import { joined } from './collapse.js';
import { type Copy, type Write, changeRow } from './copy.js';
import { asSingles } from './joining.js';
import { hashesIn } from './json.js';
import { type Edit, type Row, newId, singlesOf } from './row.js';
import { sealed, writeSealed } from './sealed.js';

/** Most edits in one request, in all versions of the package. So no node can have a later edit of a row. */
export const EDITS_COUNT_MAX = 100;
/** Fewest edits in a record. */
const PACK_COUNT_MIN = 16;

export const recordsOf = ({ edits }: Row): string[] => edits.flatMap(({ singles }) => singles?.records ?? []);

const isPlain = ({ op, steps, isLost, isTied, madeAt, drafts, singles }: Edit): boolean => op !== 'delete' && !(steps || isLost || isTied || madeAt || drafts || singles?.edits);

/** Returns one edit with the effect and the files of two. The cache keeps only the files that a row references. */
function both(first: Edit, second: Edit): Edit | undefined {
  const edit = isPlain(first) && isPlain(second) ? joined(first, second) : undefined;
  const hashes = hashesIn(edit?.change);
  if (hashesIn(first.change).every((hash) => hashes.includes(hash))) return edit;
}

/** Returns a row whose last edits are packed, if there are enough. */
export function packed(write: Write, row: Row): Row {
  const { edits, branch } = row;
  // With a branch, later edits can go first.
  if (branch || edits.length < EDITS_COUNT_MAX + PACK_COUNT_MIN || edits.slice(-PACK_COUNT_MIN).some(({ singles }) => singles)) return row;
  let start = edits.length - 1;
  let all = edits[start]!;
  for (let more; start > EDITS_COUNT_MAX && !edits[start]!.singles && (more = both(edits[start - 1]!, all)); start--) all = more;
  const earlier = singlesOf(edits[start]!);
  const loose = edits.slice(earlier ? start + 1 : start);
  if (loose.length < PACK_COUNT_MIN) return row;
  const name = newId();
  writeSealed(write, name, { loose });
  const singles = { key: all.key, count: (earlier?.count ?? 0) + loose.length, records: [...(earlier?.records ?? []), name] };
  return { ...row, edits: [...edits.slice(0, start), { ...all, unsentIn: undefined, singles }] };
}

/** Returns a row with its single edits. `records` is by address. */
export function unpacked(row: Row, records: Map<string, unknown>): Row {
  const edits = row.edits.flatMap((edit) => {
    if (!edit.singles?.records) return edit;
    const singles = edit.singles.records.flatMap((name) => (records.get(sealed(name)[1]) as { loose: Edit[] } | undefined)?.loose ?? []);
    return singles.length === singlesOf(edit)?.count ? asSingles(edit, singles) : { ...edit, singles: undefined };
  });
  return { ...row, edits };
}

/** Unpacks a stored row, and returns it. */
export async function unpack(copy: Copy, address: string): Promise<Row | undefined> {
  let row = await copy.get('row', address);
  for (let reads; row && (reads = recordsOf(row).map(sealed)).length; ) {
    const addresses = reads.map(([, record]) => record);
    await copy.transact([['row', address], ...reads], (write, [stored, ...records]) => {
      row = stored as Row | undefined;
      const known = new Map(addresses.map((record, at) => [record, records[at]]));
      // The app can have packed more in between.
      if (row && recordsOf(row).every((name) => known.has(sealed(name)[1]))) changeRow(write, address, row, (now) => (row = unpacked(now, known)));
    });
  }
  return row;
}
