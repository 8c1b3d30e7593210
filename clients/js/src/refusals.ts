// Refused edits as the app gets them: each on its own, and joined by document.

import { pointerOf } from './adding.js';
import { type Copy, type Entries, split } from './copy.js';
import { field, hasFields, isObject, namesOf, patched, same } from './json.js';
import type { Edit } from './row.js';
import type { RefusalCode, RefusedDocument, RefusedEdit, RefusedField, Violation } from './types.js';
import { forApp } from './values.js';

type Path = RefusedField['path'];

const ACTIONS = { put: 'put', patch: 'update', delete: 'remove' } as const;
const CODES: Record<number, RefusalCode> = { 400: 'invalid', 403: 'forbidden', 404: 'deleted', 410: 'erased', 412: 'changed', 413: 'size', 422: 'invalid' };

/** Returns the code for the status with which a node has refused an edit. */
export const refusalCodeOf = (status: number): RefusalCode => CODES[status] ?? 'other';

/** Returns the fields that an edit changes. An edit has a list as a whole, so only its base shows the changed items. */
function fieldsOf({ op, change, base, steps }: Edit): RefusedField[] {
  function changed(before: unknown, after: unknown, path: Path, isPatch: boolean): RefusedField[] {
    if (after === undefined || (isPatch && after === null)) return [{ path, value: undefined }];
    if (same(before, after)) return [];
    if (hasFields(after)) {
      const names = namesOf(!isPatch && hasFields(before) ? before : {}, after);
      if (names.length || !path.length) return names.flatMap((name) => changed(field(before, name), field(after, name), [...path, name], isPatch));
    }
    const old = before ?? (steps && []);
    if (Array.isArray(old) && Array.isArray(after)) {
      const places = old.flatMap((item, at) => (same(item, after[at]) ? [] : at));
      const added = after.slice(old.length).map((value, at) => ({ path: [...path, old.length + at], value }));
      if (!places.length) return added;
      const at = places[0]!;
      if (places.length === 1 && old.length === after.length) return changed(old[at], after[at], [...path, at], false);
    }
    return [{ path, value: isPatch && isObject(after) ? patched({}, after) : after }];
  }
  return change ? changed(base, change, [], op === 'patch') : [];
}

function valueAt(value: unknown, pointer: string): unknown {
  const names = pointer.split('/').slice(1).map((name) => name.replaceAll('~1', '/').replaceAll('~0', '~'));
  return names.reduce((parent, name) => (Array.isArray(parent) ? parent[Number(name)] : field(parent, name)), value);
}

/** Returns a stored refusal as the app gets it. Those that an older version of the package has stored have no code. */
export function refusedEditOf(copy: Copy, [key, refusal]: Entries<'refused'>[number], hasDates?: boolean): RefusedEdit {
  const { address, reason, violations, erased, code = violations ? 'invalid' : 'other' } = refusal;
  const [collection, id] = split(address);
  const entered: Pick<RefusedEdit, 'action' | 'code' | 'change' | 'fields'> =
    'file' in refusal
      ? { action: 'attach', code: 'file', change: refusal.file, fields: [] }
      : { action: ACTIONS[refusal.edit.op], code: erased ? 'erased' : code, change: refusal.edit.change, fields: fieldsOf(refusal.edit) };
  // A node never quotes a document, because the caller may lack the right to read it.
  const wrong = violations?.map((violation) => ({ ...violation, value: valueAt(entered.change, violation.path) }));
  return {
    collection,
    id,
    ...forApp({ ...entered, violations: wrong }, hasDates),
    reason,
    erased,
    retry: () => copy.retry(key, address),
    discard: () => copy.write((write) => write('refused', key, undefined)),
  };
}

function joined(edits: RefusedEdit[]): RefusedDocument {
  const { collection, id, action, code, reason } = edits.at(-1)!;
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
