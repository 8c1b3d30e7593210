// The option `joinEdits`: consecutive updates of a document travel as one edit.
//
// A node recognizes a repeated edit by its key. So an edit that a node may have must never join, or it would count twice.

import { joined } from './collapse.js';
import { changeRow } from './copy.js';
import { same } from './json.js';
import type { Link } from './link.js';
import { type Edit, type Row, edited, newId, singlesOf } from './row.js';
import { type Seal, writeSealed } from './sealed.js';

/** The digits at the start of a key that are its time. Edits of several documents go in that order. */
const TIME_DIGITS = 12;

/** Returns the single edits for one that has stood for them, with what it has learned since. */
export function asSingles({ by, base, isTied }: Edit, singles: Edit[]): Edit[] {
  return singles.map((single) => {
    const edit = { ...single, by, base, isTied };
    base &&= edited(base, single)!;
    return edit;
  });
}

/** Returns the edit `all` as one that stands for these single edits. It has a new key, and the time of the first one. */
export function standingFor(all: Edit, singles: Edit[]): Edit {
  const key = singles[0]!.key.slice(0, TIME_DIGITS) + newId().slice(TIME_DIGITS);
  return { ...all, key, singles: { key, count: singles.length, edits: singles } };
}

function withJoins(row: Row, seal: Seal, mayBranch: boolean): Row {
  const runs: { all: Edit; singles: Edit[]; isNew?: true }[] = [];
  for (const edit of row.edits) {
    const [run, singles] = [runs.at(-1), singlesOf(edit)?.edits ?? [{ ...edit, unsentIn: undefined }]];
    const areUnsent = run?.all.unsentIn === seal.id && edit.unsentIn === seal.id;
    const all = areUnsent && (!mayBranch || same(Object.keys(run.all.change!), Object.keys(edit.change!))) && joined(run.all, edit);
    if (!all) runs.push({ all: edit, singles: [...singles] });
    else Object.assign(run, { all, isNew: true }).singles.push(...singles);
  }
  const edits = runs.map(({ all, singles, isNew }) => (isNew ? standingFor(all, singles) : all));
  return edits.length < row.edits.length ? { ...row, edits } : row;
}

/** Joins the edits of a row that no tab has sent. */
export async function joinUnsent({ copy, node }: Link, address: string, { edits, branch, seen }: Row): Promise<void> {
  if (!edits.some((edit, at) => edit.unsentIn && edits[at + 1]?.unsentIn)) return;
  // While a version is stuck in a leaf, each field can have another way. See `branch.ts`.
  const mayBranch = !!branch || (await copy.read('leaf', Object.keys(seen).filter((name) => name !== node))).some(Boolean);
  // A full device sends the edits as they are.
  await copy.transact([['row', address]], (write, [row], seal) => seal && changeRow(write, address, row, (now) => withJoins(now, seal, mayBranch))).catch(() => {});
}

/** Notes that edits are about to be sent to a node. Returns `false` if they must not, because another tab has joined one of them. */
export async function noteSent({ copy, node }: Link, edits: [key: string, address: string][]): Promise<boolean> {
  const wanted = new Map(edits);
  const addresses = [...new Set(wanted.values())];
  let arePresent = true;
  const note = (isFull?: boolean) =>
    copy.transact(addresses.map((address) => ['row', address]), (write, rows, seal) => {
      arePresent = rows.flatMap((row) => (row as Row | undefined)?.edits ?? []).filter(({ key }) => wanted.has(key)).length === wanted.size;
      if (isFull) {
        // A delete needs no space, and without the seal, no edit counts as unsent.
        for (const name of ['seal', ...Object.keys(seal?.logs ?? {})]) writeSealed(write, name, undefined);
        return;
      }
      const noted = (edit: Edit): Edit => ({ ...edit, unsentIn: undefined, sentOnlyTo: edit.unsentIn && singlesOf(edit) ? node : undefined });
      const sent = (row: Row): Row => ({ ...row, edits: row.edits.map((edit) => (wanted.has(edit.key) ? noted(edit) : edit)) });
      if (arePresent) addresses.forEach((address, at) => changeRow(write, address, rows[at], sent));
    });
  if (edits.length) await note().catch(() => note(true));
  return arePresent;
}
