// Turns the refused edits of a document into corrected ones that wait, in one transaction.

import { type Copy, type Entries, changeRow, split } from './copy.js';
import { rewritten } from './drafts.js';
import { fieldsOf } from './fields.js';
import { type Json, accumulates, field, same } from './json.js';
import { withValue, withoutGaps } from './paths.js';
import { ENTER_AGAIN, resendable } from './rejections/bases.js';
import { type Edit, type Row, contentOf, emptyRow } from './row.js';
import type { RefusedField } from './types.js';
import { contentFrom } from './values.js';

type Refusal = Extract<Entries<'refused'>[number][1], { edit: Edit }>;

const has = ({ op, change }: Edit, { path: [name] }: RefusedField): boolean => op === 'put' || field(change, `${name}`) !== undefined;

/** Corrects the refusals that the app has shown, unless another tab, a logout or an erasure has changed one of them. */
export async function correct(copy: Copy, shown: Entries<'refused'>, given: RefusedField[], hasDates?: boolean): Promise<void> {
  const fields = given.map((one) => {
    const { path, value } = one;
    if (!Array.isArray(path) || !path.length || !('value' in one)) throw new TypeError("a field needs a path and a value, as in { path: ['note'], value: 'ok' }");
    return { path, value: contentFrom({ value }, hasDates, true).value };
  });
  const { address } = shown[0]![1];
  const keys = new Map(shown);
  await copy.transact([['refused', ''], ['row', address], ['denied', split(address)[0]]], (write, [all, stored, isDenied]) => {
    const now = new Map((all as [string, Refusal][]).filter(([, one]) => one.address === address && one.edit));
    if (isDenied || shown.some(([key, refusal]) => now.get(key)?.erased !== refusal.erased || !same(now.get(key)?.edit.change, (refusal as Refusal).edit.change))) return;
    let lost: Edit[] = [];
    let refused: Edit[] = [];
    let isTied = false;
    const unsendable: Edit[] = [];
    const before = (stored as Row | undefined) ?? emptyRow();
    for (const [key, refusal] of now) {
      const { edit: { change, by }, code, erased, isBlind } = refusal;
      // A node refuses the updates after a refused creation one by one, so the app may not have seen them all.
      if (!keys.has(key) && (code !== 'deleted' || by)) continue;
      const edit = resendable(refusal, { ...before, edits: [...before.edits, ...lost, ...refused] });
      if (!edit) {
        // The person still sees the corrected values, to enter them again.
        const values = fields.filter((one) => has(refusal.edit, one)).reduce((all: Json, { path, value }) => withValue(all, path, value), change!);
        write('refused', key, { ...refusal, ...ENTER_AGAIN, edit: { ...refusal.edit, change: withoutGaps(values) }, violations: undefined });
        unsendable.push(refusal.edit);
        continue;
      }
      write('refused', key, undefined);
      isTied ||= !isBlind;
      // The person has edited the document again after its removal.
      if (erased || !change) [lost, refused] = [[], []];
      // A node can have such an edit after all. With the same key and change, it does not count again.
      else (code === 'lost' || code === 'overdue' ? lost : refused).push({ ...edit, key });
    }
    // A position in the list of an unsendable edit means nothing in the present list.
    const isPlainField = ({ path: [name] }: RefusedField) => refused.some(({ change }) => field(change, `${name}`) !== undefined && !accumulates(field(change, `${name}`)));
    const sendable = fields.filter((one) => isPlainField(one) || !unsendable.some((edit) => has(edit, one)));
    const onlyCreates = refused.some((edit) => edit.onlyCreates);
    const tied = (edits: Edit[]): Edit[] => edits.map((edit) => ({ ...edit, isTied, ...(onlyCreates && edit.op === 'put' && { onlyCreates }) }));
    changeRow(write, address, stored, (row) => {
      const edits = [...row.edits, ...tied(lost)];
      const present = contentOf({ ...row, edits });
      // These updates would arrive before their document.
      if (!present && refused[0]?.op === 'put' && !refused[0].base && edits.every(({ change }) => change)) refused.push(...edits.splice(0));
      const removed = [...refused.flatMap(fieldsOf), ...sendable].flatMap(({ path, value }) => (value === undefined ? [path] : []));
      return { ...row, edits: [...edits, ...tied(rewritten(present, refused, sendable, removed))] };
    });
  });
}
