// Joins the waiting edits of a document without history. A node would keep only their result.
// Also joins a refused draft with the edits that may have corrected it.

import { stepsOf } from './adding.js';
import { type Json, accumulates, field, isObject, patched, same } from './json.js';
import { type Edit, type Row, confirmedOf, edited } from './row.js';

/** Up to this many edits, each attempt joins one more. Then their number doubles, because each attempt takes a request. */
const STEPWISE_COUNT_MAX = 8;

/** Returns one patch with the effect of two, unless the first one removes or replaces a value into which the second one merges. */
function composed(first: Json, second: Json): Json | undefined {
  const fields = new Map(Object.entries(first));
  for (const [name, value] of Object.entries(second)) {
    const earlier = field(first, name);
    const both = earlier === undefined || !isObject(value) ? value : isObject(earlier) ? composed(earlier, value) : undefined;
    if (both === undefined) return;
    fields.set(name, both);
  }
  return Object.fromEntries(fields);
}

export function joined(first: Edit, second: Edit): Edit | undefined {
  // With a base, a node takes only the difference. So the second edit must have been made on the result of the first.
  const areInLine = first.base ? second.op === 'patch' && !first.isLost && !second.isLost && same(edited(first.base, first), second.base) : !second.base;
  if (!areInLine || first.by !== second.by) return;
  if (second.op !== 'patch') return second;
  const change = first.op === 'put' ? patched(first.change, second.change!) : first.change && composed(first.change, second.change!);
  return change ? { ...first, key: second.key, change, steps: undefined, unsentIn: first.unsentIn === second.unsentIn ? first.unsentIn : undefined } : undefined;
}

/** The first edit stays as it is, because a node may have it already. */
export function collapsed(row: Row): Row {
  const edits: Edit[] = [];
  for (const edit of row.edits) {
    const both = edits.length > 1 && joined(edits.at(-1)!, edit);
    if (both) edits.pop();
    edits.push(both || edit);
  }
  return edits.length < row.edits.length ? { ...row, edits } : row;
}

/** Returns the edits of a row as the app has made them. */
export const unjoined = (row: Row): Row => ({ ...row, edits: row.edits.flatMap((edit) => edit.drafts ?? edit) });

/** Returns whether an edit sets all fields of an earlier one again. Changes of lists, texts and counters add up instead. */
export function overwrites(later: Edit, earlier: Edit): boolean {
  const isPlain = ({ op, base, isLost, change }: Edit) => op === 'patch' && !base && !isLost && !accumulates(change);
  return isPlain(earlier) && isPlain(later) && earlier.by === later.by && same(composed(earlier.change!, later.change!), later.change);
}

/**
 * Returns the refused first edit and its repetitions, as far as the person has overwritten them since, as with the keystrokes in an input.
 * Only the last value is worth a question.
 */
export function overwritten(edits: Edit[]): Edit[] {
  let count = 0;
  while (edits[count + 1] && overwrites(edits[count + 1]!, edits[count]!) && overwrites(edits[count]!, edits[count + 1]!)) count++;
  // The last repetition may be the correction, so it gets an attempt of its own.
  if (count) return edits.slice(0, count);
  return edits.slice(1).some((later) => overwrites(later, edits[0]!)) ? [edits[0]!] : [];
}

/** Returns the row for another attempt at its refused first edit, which then stands for more of them. Returns nothing if no more can join. */
export function corrected(row: Row, refusal: Edit['refusal']): Row | undefined {
  const triedCount = row.edits[0]!.drafts?.length ?? 1;
  const { edits } = unjoined(row);
  const drafts: Edit[] = [];
  const steps: Json[][] = [];
  let content = edits[0]!.base ?? confirmedOf(row);
  let all: Edit | undefined;
  for (const edit of edits.slice(0, triedCount < STEPWISE_COUNT_MAX ? triedCount + 1 : 2 * triedCount)) {
    // A put would set the field that a step creates. That is harmless only under a new id.
    if (edit.op === 'delete' || edit.isLost || (edit.steps && all?.op === 'put' && !edits[0]!.isFirst)) break;
    const next = all ? joined(all, edit) : edit;
    if (!next) break;
    all = next;
    drafts.push(edit);
    steps.push(edit.steps ?? stepsOf(content, edit.change!));
    content = edited(content, edit);
  }
  if (!all || drafts.length <= triedCount) return;
  const hasSteps = all.op === 'patch' && drafts.some((draft) => draft.steps);
  return { ...row, edits: [{ ...all, isFirst: edits[0]!.isFirst, drafts, refusal, stepsStatus: undefined, steps: hasSteps ? steps.flat() : undefined }, ...edits.slice(drafts.length)] };
}
