// Refused edits as the app gets them: each on its own, and joined by document.

import { pointerOf } from './adding.js';
import { type Copy, type Entries, split } from './copy.js';
import { correct } from './correction.js';
import { fieldsOf } from './fields.js';
import { same } from './json.js';
import { type Path, valueAt } from './paths.js';
import type { Edit } from './row.js';
import type { RefusalCode, RefusedDocument, RefusedEdit, RefusedField, Violation } from './types.js';
import { copied } from './values.js';

const ACTIONS = { put: 'put', patch: 'update', delete: 'remove' } as const;
const CODES: Record<number, RefusalCode> = { 400: 'invalid', 403: 'forbidden', 404: 'deleted', 410: 'erased', 412: 'changed', 413: 'size', 422: 'invalid' };

/** Returns the code for the status with which a node has refused an edit. */
export const refusalCodeOf = (status: number): RefusalCode => CODES[status] ?? 'other';

const pathOf = (pointer: string): Path => pointer.split('/').slice(1).map((name) => name.replaceAll('~1', '/').replaceAll('~0', '~'));

/** Where each refused edit has come from, which the app does not see. */
const sources = new WeakMap<RefusedEdit, { copy: Copy; entry: Entries<'refused'>[number]; hasDates?: boolean }>();

/** Returns a stored refusal as the app gets it. Those that an older version of the package has stored have no code. */
export function refusedEditOf(copy: Copy, [key, refusal]: Entries<'refused'>[number], hasDates?: boolean): RefusedEdit {
  const { address, reason, violations, erased, code = violations ? 'invalid' : 'other' } = refusal;
  const [collection, id] = split(address);
  const entered: Pick<RefusedEdit, 'action' | 'code' | 'change' | 'fields'> =
    'file' in refusal
      ? { action: 'attach', code: 'file', change: refusal.file, fields: [] }
      : { action: ACTIONS[refusal.edit.op], code: erased ? 'erased' : code, change: refusal.edit.change, fields: fieldsOf(refusal.edit) };
  // A node never quotes a document, because the caller may lack the right to read it.
  const wrong = violations?.map((violation) => ({ ...violation, value: valueAt(entered.change, pathOf(violation.path)) }));
  const refused: RefusedEdit = {
    collection,
    id,
    ...copied({ ...entered, violations: wrong }, hasDates),
    reason,
    erased,
    retry: () => copy.retry(key, address),
    discard: () => copy.write((write) => write('refused', key, undefined)),
  };
  sources.set(refused, { copy, entry: [key, refusal], hasDates });
  return refused;
}

/** Returns whether a refusal explains why the node lacks the document: that is erased, or was never created. */
function explainsAbsence(refused: RefusedEdit): boolean {
  const { edit } = sources.get(refused)!.entry[1] as { edit: Edit };
  return !!refused.erased || (edit.op === 'put' && (edit.isLost ? same(edit.base, {}) : !edit.base));
}

function joined(edits: RefusedEdit[]): RefusedDocument {
  const last = edits.at(-1)!;
  const { collection, id, action } = last;
  const { code, reason } = (last.code === 'deleted' && edits.filter(explainsAbsence).pop()) || last;
  const { copy, hasDates } = sources.get(last)!;
  const isCorrectable = code !== 'erased' && (action === 'put' || action === 'update');
  let fields: [pointer: string, field: RefusedField][] = [];
  let violations: Violation[] = [];
  for (const edit of edits) {
    const pointers = edit.fields.map(({ path }) => pointerOf(path.map(String)));
    const stays = (old: string) => edit.action !== 'remove' && !pointers.some((pointer) => `${old}/`.startsWith(`${pointer}/`));
    const news = edit.violations ?? [];
    const isRepeated = (old: Violation) => news.some(({ path, keyword }) => path === old.path && keyword === old.keyword);
    fields = [...fields.filter(([pointer]) => stays(pointer)), ...edit.fields.map((one, at): [string, RefusedField] => [pointers[at]!, one])];
    violations = [...violations.filter((old) => stays(old.path) && !isRepeated(old)), ...news];
  }
  // The storage runs the transactions in the order of these calls.
  const forAll = (method: 'retry' | 'discard') => async () => void (await Promise.all(edits.map((edit) => edit[method]())));
  return {
    collection,
    id,
    action: action === 'update' && edits.some((edit) => edit.action === 'put') ? 'put' : action,
    code,
    reason,
    fields: fields.map(([, one]) => one),
    violations,
    edits,
    retry: forAll('retry'),
    ...(isCorrectable && { correct: (given: RefusedField[]) => correct(copy, edits.map((edit) => sources.get(edit)!.entry), given, hasDates) }),
    discard: forAll('discard'),
  };
}

/** Returns one entry for each document or file, in the order of their first edits. */
export function byDocument(refused: RefusedEdit[]): RefusedDocument[] {
  const groups = new Map<string, RefusedEdit[]>();
  for (const edit of refused) {
    const key = [edit.collection, edit.id, edit.action === 'attach'].join('/');
    if (!groups.get(key)?.push(edit)) groups.set(key, [edit]);
  }
  return [...groups.values()].map(joined);
}
