// Asks a node why it has forbidden an edit. The response decides how many more attempts are worth their requests.

import { type Api, type Schemas, hasStatus, unless } from '../api.js';
import { asSingles } from '../joining.js';
import { accumulates } from '../json.js';
import { type Row, confirmedOf, edited, singlesOf } from '../row.js';
import { separated } from './groups.js';

/** Most updates that look like typing, and can still be steps that a rule demands, such as "review" and "reviewed". */
const STEPS_COUNT_MAX = 8;

export interface Findings {
  /** Whether the person cannot change the document at all, whatever the edit. */
  isLocked?: boolean;
  /** Whether a rule has judged this very edit. A node that had the edit already would have confirmed it instead. */
  isJudged?: boolean;
  /** Whether the rule accepts all updates of a joined edit one by one. */
  needsSteps?: boolean;
}

/** Returns whether the node would accept these operations in their order. It writes none of them. */
async function wouldAccept(api: Api, operations: Schemas['BatchOperation'][]): Promise<boolean> {
  // A batch is all or nothing, and its last operation demands that the document which the others have changed is absent.
  const { collection, id } = operations[0]!;
  const impossible = { op: 'patch', collection, id, patch: {}, if_absent: true };
  try {
    await api.json('/batch', { operations: [...operations, impossible] });
  } catch (error) {
    if (!hasStatus(error, 400, 403, 404, 409, 410, 412, 413, 422, 500)) throw error;
    return error.status === 412;
  }
  return false;
}

/** Examines the forbidden edit with this key. Asks nothing if the row has no other update whose fate depends on the response. */
export async function inquire(api: Api, [collection, id]: [string, string], row: Row, key: string): Promise<Findings> {
  const at = row.edits.findIndex((edit) => edit.key === key);
  const edit = row.edits[at];
  const singles = edit && singlesOf(edit)?.edits;
  if (!edit || edit.drafts || (!singles && at === row.edits.length - 1)) return {};
  const rights = await api.json<Schemas['WriteRights']>(`/rights/${collection}?id=${encodeURIComponent(id)}`).catch(unless(400, 403, 404, 409, 422, 500));
  // For a person who cannot read the document, the node answers as if it were absent.
  if (rights?.write === false && row.base && !row.isHidden) return { isLocked: true };
  const isJudged = rights?.write;
  let base = edit.base ?? row.edits.slice(0, at).reduce(edited, confirmedOf(row));
  if (!singles || singles.length > STEPS_COUNT_MAX || separated(edit, base)) return { isJudged };
  const operations = asSingles(edit, singles).map((single): Schemas['BatchOperation'] => {
    const operation = { op: 'patch' as const, collection, id, patch: single.change, ...(base && accumulates(single.change) && { base }) };
    base = edited(base, single);
    return operation;
  });
  return { isJudged, needsSteps: await wouldAccept(api, operations) };
}
