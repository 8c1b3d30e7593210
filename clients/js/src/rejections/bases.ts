// Makes sure that a refused edit, when it is sent again, changes only what the person had changed.
//
// An edit carries whole lists, texts and counters, and a put carries the whole document. Without the content that the edit was made on,
// a node would undo all that others have done since. In browsers, version 0.6 has stored some refused edits without that content.

import { accumulates } from '../json.js';
import type { Edit, Row } from '../row.js';
import type { RefusalCode } from '../types.js';
import { withoutArrived } from './carried.js';

export interface RefusedRecord {
  edit: Edit;
  isBlind?: boolean;
  /** Whether the device had no document on which the edit could be based. Version 0.6 does not note that. */
  hadNoContent?: boolean;
  /** The list items that the edit adds, and that a later edit may have carried to the node. */
  carried?: string[];
}

/** The cause that the app shows for an edit that cannot be sent again. */
export const ENTER_AGAIN: { code: RefusalCode; reason: string } = {
  code: 'other',
  reason: 'this edit cannot be sent again, because it was stored without the content that it changed, and could remove the work of others; enter the change again, then discard this edit',
};

/** Returns the edit in a form that is safe to send after the edits of this row, or nothing if there is no such form. */
export function resendable({ edit, isBlind, hadNoContent, carried }: RefusedRecord, row: Row): Edit | undefined {
  const { key, op, change, steps, base, isLost, isFirst, onlyCreates } = edit;
  const plain = { key, op, change, steps, base, isLost };
  if (base && carried) return withoutArrived(plain, carried, row);
  if (base || isLost || (op !== 'put' && !accumulates(change))) return plain;
  const neverHadBase = !onlyCreates && (hadNoContent || isBlind !== false || isFirst);
  // Someone else has created the document in the meantime, so the two merge.
  if (neverHadBase) return op === 'put' && row.base && isBlind !== undefined ? { ...plain, base: {} } : plain;
  if (row.base) return;
  // This can be a creation that was refused twice, or the put of a document that has left the copy. The node knows which.
  if (op === 'put') return { ...plain, onlyCreates: true };
  return row.edits.some((earlier) => earlier.op === 'put') ? plain : undefined;
}
