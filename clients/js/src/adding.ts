// Edits that create a list or a counter. If two nodes set such a field, one value wins; the steps `append` and `inc` add up.

import { type Json, difference, field, hasFields, isObject, patched } from './json.js';
import type { Edit } from './row.js';

/** Most steps that a node takes in one patch. */
const STEPS_COUNT_MAX = 10_000;

export const pointerOf = (path: string[]) => path.map((name) => `/${name.replaceAll('~', '~0').replaceAll('/', '~1')}`).join('');
const hasCounter = (value: unknown): boolean => isObject(value) && ('$counter' in value || Object.values(value).some(hasCounter));

/** Returns the JSON patch with the effect of a merge patch. `appended` has the pointers of the lists that `append` creates, each with a final slash. */
export function stepsOf(content: unknown, change: Json, parents: string[] = [], appended: string[] = []): Json[] {
  return Object.entries(change).flatMap(([name, value]): Json[] => {
    const old = field(content, name);
    const path = pointerOf([...parents, name]);
    const by = field(value, '$counter');
    if (value === null) return old === undefined ? [] : [{ op: 'remove', path }];
    if (old === undefined && by !== undefined) return [{ op: 'inc', path, by }];
    const isAppended = old === undefined && appended.some((list) => list.startsWith(`${path}/`));
    if (isAppended && Array.isArray(value) && value.length) return value.map((item) => ({ op: 'append', path, value: item }));
    if (hasFields(value) && (hasFields(old) || isAppended || (old === undefined && hasCounter(value)))) {
      return [...(old ? [] : [{ op: 'add', path, value: {} }]), ...stepsOf(old, value, [...parents, name], appended)];
    }
    return [{ op: 'add', path, value: hasFields(value) ? patched({}, value) : value }];
  });
}

/** Returns the edit for a change that was computed from the document. A new counter in it has counted from 0. */
export function counting(content: Json, change: Json): Omit<Edit, 'key'> {
  const steps = stepsOf(content, difference(content, patched(content, change, hasFields)));
  return { op: 'patch', change, ...(steps.length <= STEPS_COUNT_MAX && steps.some(({ op }) => op === 'inc') && { steps }) };
}

/** Returns the edit that adds an item to a list, or a number to a counter. */
export function adding(content: Json, path: string[], step: { op: 'append'; value: unknown } | { op: 'inc'; by: number }): Omit<Edit, 'key'> {
  const old = path.reduce((parent: unknown, name) => (parent === undefined || hasFields(parent) ? field(parent, name) : null), content);
  const isFirst = old === undefined;
  const count = isFirst ? 0 : field(old, '$counter');
  const list = isFirst ? [] : old;
  const value = step.op === 'inc' ? typeof count === 'number' && { $counter: count + step.by } : Array.isArray(list) && [...list, step.value];
  const changeTo = (leaf: unknown) => path.reduceRight((inner, name) => ({ [name]: inner }), leaf) as Json;
  // The client cannot convert the number by itself: if two devices do that, the increments of one become a conflict.
  if (step.op === 'inc' && Number.isSafeInteger(old)) {
    const remedy = `update(id, ${JSON.stringify(changeTo({ $counter: old }))})`;
    throw new TypeError(`the field ${path.join('.')} is no counter; convert it on one device only, with ${remedy}, or import it with --type ${path.join('.')}=counter`);
  }
  if (step.op === 'inc' && value && !Number.isSafeInteger((count as number) + step.by)) throw new RangeError(`the counter ${path.join('.')} is too large for JavaScript, which counts exactly up to 2^53`);
  if (!value) throw new TypeError(`the field ${path.join('.')} is no ${step.op === 'inc' ? 'counter' : 'list'}`);
  return { op: 'patch', change: changeTo(value), ...(isFirst && { steps: [{ ...step, path: pointerOf(path) }] }) };
}
