// Decides what follows from the rejection of the first edit of a row: another attempt in a different form, or a place in the list of
// refused edits.

import type { Schemas } from '../api.js';
import { corrected, overwrites, overwritten, unjoined } from '../collapse.js';
import { asSingles } from '../joining.js';
import { accumulates } from '../json.js';
import { type Edit, type Row, basedOn, confirmedOf, edited, singlesOf } from '../row.js';
import { separated, withTypingJoined } from './groups.js';
import type { Findings } from './inquiry.js';

/** Most edits of a locked document that remain listed although later ones overwrite them. After a retry, a rule can need them as steps. */
const OUTDATED_COUNT_MAX = 8;

export interface Outcome {
  /** All edits of the row, in their new form. */
  edits: Edit[];
  /** Those of them that the person should see as refused. */
  listed?: Edit[];
  /** Those that leave without a word, because a later edit sets the same fields. */
  dropped?: Edit[];
}

export interface Circumstances extends Findings {
  /** Whether this was the first time that the edit was sent. */
  isFirstAttempt: boolean;
  /** The name of the node that has rejected the edit. */
  node: string;
}

/** Returns the result that explains the rejection of an edit. A further attempt, together with later edits, explains nothing. */
export const causeOf = ({ drafts, refusal }: Edit, result: Schemas['EditResult']): Schemas['EditResult'] => (!drafts && result.violations ? result : (refusal ?? result));

/** Refuses all edits up to the next removal, which the rule judges separately. */
function allRefused(row: Row, isAbsent: boolean): Outcome {
  const all = unjoined(row).edits;
  const end = all.findIndex((edit, at) => at && (edit.op === 'delete' || edit.singles?.records));
  const [refused, later] = end < 0 ? [all, []] : [all.slice(0, end), all.slice(end)];
  // An edit that a node may have keeps its key and its change, so that a retry does not count it twice.
  const fixed = isAbsent ? [] : refused.splice(0, 1);
  const base = fixed.reduce(edited, confirmedOf(row));
  let content = base;
  const groups = refused.flatMap((edit) => {
    const parts = separated(edit, content) ?? edit;
    content = edited(content, edit);
    return parts;
  });
  const edits = [...fixed, ...withTypingJoined(groups, base)];
  const outdated = edits.filter((edit, at) => !accumulates(edit.change) && edits.some((other, place) => place > at && overwrites(other, edit)));
  const dropped = new Set(outdated.length > OUTDATED_COUNT_MAX ? outdated : []);
  return { edits: [...edits, ...later], listed: edits.filter((edit) => !dropped.has(edit)), dropped: [...dropped] };
}

export function outcomeOf(row: Row, result: Schemas['EditResult'], { isLocked, isJudged, needsSteps, isFirstAttempt, node }: Circumstances): Outcome {
  const [edit, ...later] = row.edits as [Edit, ...Edit[]];
  const { status, violations } = result;
  const isUnknownHere = isJudged || !!violations;
  // If a node has the edit, its parts would add their items again under other keys.
  const isAbsent = isFirstAttempt || !accumulates(edit.change) || (isUnknownHere && edit.sentOnlyTo === node);
  if (isLocked && edit.op !== 'delete' && !edit.refusal) return allRefused(row, isAbsent);

  const singles = isAbsent && singlesOf(edit)?.edits;
  const parts = singles && (needsSteps ? asSingles(edit, singles) : separated(edit, confirmedOf(row), result));
  if (parts) return { edits: [...parts, ...later] };
  const typed = isUnknownHere && !edit.drafts ? withTypingJoined(row.edits, confirmedOf(row), 1) : row.edits;
  if (typed.length < row.edits.length) return { edits: typed };
  // A node that has rejected the steps as invalid answers 422 to the merge patch if it has them from a peer. Joined under another key, they would count twice.
  const again = [400, 403, 413, 422].includes(status) && !(edit.stepsStatus === 400 && status === 422) && corrected(row, causeOf(edit, result));
  if (again) return { edits: again.edits };

  const { edits } = unjoined(row);
  // Without its base, a retry would pass the erased content off as new.
  if (status === 410) edits[0] = basedOn(confirmedOf(row), edits[0]!);
  const dropped = overwritten(edits);
  return { edits, dropped, listed: dropped.length ? [] : [edits[0]!] };
}
