// Joins the refused edits of a document, and replaces values in them. A node checks each edit, so none may keep a wrong value.

import { stepsOf } from './adding.js';
import { fieldsOf } from './fields.js';
import { type Json, accumulates, difference, field, hasFields, overlaid, same } from './json.js';
import { type Path, valueAt, withValue, withoutGaps } from './paths.js';
import { idOf } from './rejections/updates.js';
import { type Edit, edited, newId } from './row.js';
import type { RefusedField } from './types.js';

/** Edits that go as one, with the content before and after them. */
interface Draft {
  before: Json;
  after: Json;
  edits: Edit[];
}

const changes = ({ before, after }: Draft, path: Path): boolean => !same(valueAt(before, path), valueAt(after, path));

/** Returns one draft, unless two edits of an object, list, text or counter do not build on each other. Only a node can merge those. */
function draftsOf(content: Json, edits: Edit[]): Draft[] {
  let draft: Draft = { before: content, after: content, edits: [] };
  let drafts = [draft];
  for (const edit of edits) {
    const change = edit.change!;
    const isPut = edit.op === 'put';
    if (isPut && !edit.base) drafts = [(draft = { before: {}, after: {}, edits: [] })];
    const { base = draft.after } = edit;
    const names = Object.keys(isPut ? difference(base, change) : change);
    let outdated = names.filter((name) => !same(field(base, name), field(draft.after, name)));
    if (outdated.some((name) => (accumulates(change[name]) || hasFields(change[name])) && changes(draft, [name]))) {
      drafts.push((draft = { before: content, after: content, edits: [] }));
      outdated = names;
    }
    draft.before = overlaid(draft.before, outdated, base);
    draft.after = overlaid(draft.after, names, edited(base, edit)!);
    draft.edits.push(edit);
  }
  return drafts;
}

/** Returns the last draft that changes a field, or else its nearest parent. The first draft gets new fields, which a schema can require. */
const draftFor = (drafts: Draft[], path: Path): Draft =>
  path.length ? (drafts.filter((draft) => changes(draft, path)).pop() ?? draftFor(drafts, path.slice(0, -1))) : drafts[0]!;

function replace(drafts: Draft[], content: Json, { path, value }: RefusedField): void {
  const last = draftFor(drafts, path);
  // A plain number would end the counter.
  if (typeof value === 'number' && field(valueAt(last.after, path), '$counter') !== undefined) value = { $counter: value };
  for (const draft of drafts) {
    // Two edits can append different items at the same index, and a colleague can have shifted the list between them.
    const isOtherItem = path.some((name, at) => {
      const [old, changed, item] = [draft.before, draft.after, last.before].map((content) => valueAt(content, path.slice(0, at + 1)));
      const isSame = idOf(item) ? idOf(item) === idOf(old) : same(item, old) || same(item, changed);
      return typeof name === 'number' && (old === undefined || !isSame);
    });
    if (draft === last || isOtherItem || !changes(draft, path)) continue;
    draft.after = withValue(draft.after, path, valueAt(draft.before, path));
    // The base of the last draft can include the change that was just taken back.
    if (accumulates(value)) last.before = withValue(last.before, path, valueAt(content, path));
  }
  last.after = withValue(last.after, path, value);
  // The value of the base is a change, too, if someone has replaced it since.
  const isPlain = !accumulates(value) && path.every((name) => typeof name === 'string');
  if (isPlain && !changes(last, path) && valueAt(content, path) !== undefined) last.before = withValue(last.before, path, valueAt(content, path));
}

/** Returns the edits that replace refused ones. `present` is the document that the app sees. */
export function rewritten(present: Json | null, refused: Edit[], fields: RefusedField[], removed: Path[]): Edit[] {
  const firstBased = refused.findIndex(({ base }) => base);
  const known = present ?? refused[firstBased]?.base;
  // A document outside the copy can have the removed fields, and a base has the edits before it. So these fields get a value that equals no other.
  const unknown = known ? refused.slice(0, firstBased).flatMap(fieldsOf).map(({ path }) => path) : removed;
  const content = present ?? unknown.reduce((all: Json, path) => withValue(all, path, NaN), known ?? {});
  const drafts = draftsOf(content, refused);
  for (const one of fields) replace(drafts, content, one);
  return drafts.flatMap(({ before, after, edits }, at): Edit | [] => {
    const document = withoutGaps(after);
    // Without a base, an edit builds on the version of the copy, and concurrent values become conflicts.
    const base = known && (at || !same(before, present)) ? withoutGaps(before) : undefined;
    // An earlier attempt can have arrived without an answer. Under the same key, a node does not add its items again.
    const edit = { key: accumulates(edits[0]?.change) ? edits[0]!.key : newId(), base, isLost: edits[0]?.isLost };
    if (edits.some(({ op }) => op === 'put')) return { ...edit, op: 'put', change: document };
    const change = difference(before, document);
    const created = edits.flatMap(({ steps = [] }) => steps.filter(({ op }) => op !== 'add').map(({ path }) => `${path}/`));
    return same(change, {}) ? [] : { ...edit, op: 'patch', change, steps: created.length ? stepsOf(before, change, [], created) : undefined };
  });
}
