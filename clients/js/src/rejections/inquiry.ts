// Asks a node why it has forbidden an edit. The response decides how many more attempts are worth their requests.

import { type Api, type Schemas, hasStatus, unless } from '../api.js';
import { joined } from '../collapse.js';
import { type Json, accumulates, bytesOf } from '../json.js';
import { type Edit, type Row, confirmedOf, edited, singlesOf } from '../row.js';
import { separated } from './groups.js';

/** Most updates in one trial, and their largest size in bytes. A batch takes 1,000 operations. */
const TRIAL_COUNT_MAX = 500;
const TRIAL_BYTES_MAX = 256 * 1024;
/** How often the link may break during the questions about one edit. After that, the edit is handled without the responses. */
const BREAKS_COUNT_MAX = 3;

/** By the key of an edit, how often its questions have failed. */
const breakCounts = new Map<string, number>();

export interface Findings {
  /** Whether the person cannot change the document at all, whatever the edit. */
  isLocked?: boolean;
  /** Whether a rule has judged this very edit. A node that had the edit already would have confirmed it instead. */
  isJudged?: boolean;
  /** Whether the rule wants the updates of a joined edit one by one, although they look like typing. */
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

/** Returns whether a rule that has rejected the result of these updates accepts them one by one, as with "review" and "reviewed". */
async function needsSteps(api: Api, target: { collection: string; id: string }, singles: Edit[], first: Json | null): Promise<boolean> {
  const operationOf = ({ change }: Edit, base: Json | null): Schemas['BatchOperation'] => ({ op: 'patch', ...target, patch: change, ...(base && accumulates(change) && { base }) });
  const operations: Schemas['BatchOperation'][] = [];
  let [content, bytes] = [first, 0];
  for (const single of singles.slice(0, TRIAL_COUNT_MAX)) {
    const operation = operationOf(single, content);
    if ((bytes += bytesOf(operation)) > TRIAL_BYTES_MAX && operations.length > 1) break;
    operations.push(operation);
    content = edited(content, single);
  }
  if (!(await wouldAccept(api, operations))) return false;
  // The first digits of any number pass one by one, and so does everything if a lock has just ended. The rule needs the steps only
  // if the same updates fail as one edit.
  const tried = singles.slice(0, operations.length).reduce((all, next) => joined(all, next) ?? all);
  return !(await wouldAccept(api, [operationOf(tried, first)]));
}

async function examine(api: Api, [collection, id]: [string, string], row: Row, key: string): Promise<Findings> {
  const at = row.edits.findIndex((edit) => edit.key === key);
  const edit = row.edits[at];
  const singles = edit && singlesOf(edit)?.edits;
  if (!edit || edit.drafts || (!singles && at === row.edits.length - 1)) return {};
  const rights = await api.json<Schemas['WriteRights']>(`/rights/${collection}?id=${encodeURIComponent(id)}`).catch(unless(400, 403, 404, 409, 422, 500));
  // For a person who cannot read the document, the node answers as if it were absent.
  if (rights?.write === false && row.base && !row.isHidden) return { isLocked: true };
  const isJudged = rights?.write;
  const base = edit.base ?? row.edits.slice(0, at).reduce(edited, confirmedOf(row));
  return { isJudged, needsSteps: !!singles && !separated(edit, base) && (await needsSteps(api, { collection, id }, singles, base)) };
}

/** Examines the forbidden edit with this key. Asks nothing if the row has no other update whose fate depends on the response. */
export async function inquire(api: Api, target: [collection: string, id: string], row: Row, key: string): Promise<Findings> {
  const count = breakCounts.get(key) ?? 0;
  breakCounts.delete(key);
  if (count >= BREAKS_COUNT_MAX) return {};
  return examine(api, target, row, key).catch((error: Error) => {
    // A gateway may pass only the routes that it knows.
    if (hasStatus(error.cause, 400, 403, 404, 405)) return {};
    // The next connection sends the edit again.
    breakCounts.set(key, count + 1);
    throw error;
  });
}
