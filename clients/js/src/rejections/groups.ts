// Decides which updates stand or fall together after a node has rejected one of them.
//
// An input calls `update` for each letter. If these updates went one by one, a rejected 25000 would leave 2500 on the node. So the
// updates that lead to one value form a group, and travel as one edit. All other updates get their own chance.

import { pointerOf } from '../adding.js';
import { joined } from '../collapse.js';
import { asSingles, standingFor } from '../joining.js';
import { type Json, field, isObject, patched, same } from '../json.js';
import { withValue, withoutGaps } from '../paths.js';
import { type Edit, edited, singlesOf } from '../row.js';
import type { Violation } from '../types.js';
import { type Change, type Update, isTyped, lettersOf, updateOf } from './updates.js';

/** Marks an edit as unsent. No seal has this id, so the groups do not join again. */
const APART = 'apart';

interface Group {
  /** The positions of its updates, in order. */
  members: number[];
  places: Set<string>;
}

const concerns = ({ path }: Violation, change: Change): boolean => `${pointerOf(change.path.map(String))}/`.startsWith(`${path}/`);

/**
 * Returns whether an update continues a group, of which it changes the values `again`. A rule can depend on the previous value of a
 * field, so only typing continues a group there. A schema cannot, so under a schema the last value is all that counts.
 */
function continues({ members, places }: Group, update: Update, again: Change[], violations?: Violation[]): boolean {
  const replacesAll = [...places].every((place) => update.changes.some((change) => change.place === place));
  // An update that has also done something else, such as adding an item with an empty field, should still arrive.
  const isUnderWay = (change: Change): boolean => isTyped(change) && (replacesAll || members.length > 1 || !!lettersOf(change.before));
  if (!violations) return again.some(isUnderWay);
  return replacesAll || again.some((change) => violations.some((one) => concerns(one, change)) && (members.length > 1 || isUnderWay(change)));
}

/** Returns the groups in the order of their last updates. */
function groupsOf(updates: Update[], violations?: Violation[]): Set<Group> {
  const groups = new Set<Group>();
  const lastWriters = new Map<string, Group>();
  let lastStructural = -1;
  updates.forEach((update, at) => {
    if (update.isStructural) lastStructural = at;
    const earlier = [...new Set(update.changes.flatMap(({ place }) => lastWriters.get(place) ?? []))].filter((group) => {
      const mayWait = group.members.at(-1) === at - 1 || group.members[0]! > lastStructural;
      return mayWait && continues(group, update, update.changes.filter(({ place }) => lastWriters.get(place) === group), violations);
    });
    const [own = { members: [], places: new Set<string>() }, ...others] = earlier;
    for (const group of earlier) groups.delete(group);
    for (const other of others) {
      own.members = [...own.members, ...other.members].sort((one, next) => one - next);
      for (const place of other.places) {
        own.places.add(place);
        if (lastWriters.get(place) === other) lastWriters.set(place, own);
      }
    }
    own.members.push(at);
    for (const { place } of update.changes) {
      own.places.add(place);
      lastWriters.set(place, own);
    }
    groups.add(own);
  });
  return groups;
}

/** Returns a patch that sets the same fields as this one, to their values in `content`. */
const withValuesOf = (content: unknown, patch: Json): Json =>
  Object.fromEntries(Object.entries(patch).map(([name, old]) => {
    const value = field(content, name) ?? null;
    return [name, isObject(old) && isObject(value) ? withValuesOf(value, old) : value];
  }));

/**
 * Returns the edits that replace a joined one, or nothing if all of its updates belong together. `base` is the document before it, if
 * this device has one. Pass `violations` if a schema has rejected the edit.
 */
export function separated(edit: Edit, base: Json | null, violations?: Violation[]): Edit[] | undefined {
  const known = edit.base ?? base;
  let content = known ?? {};
  let last = content;
  const updates = (singlesOf(edit)?.edits ?? []).map((single) => {
    const update = updateOf(single, last);
    last = update.content;
    return update;
  });
  const groups = groupsOf(updates, violations);
  if (!groups.size || (groups.size === 1 && !(known && same(known, last)))) return;

  // A group can now come after updates that were made later. Its lists must have their changes, and theirs must lack its changes.
  const newest = new Map<string, number>();
  const inNewOrder = (at: number): Edit => {
    const update = updates[at]!;
    const changes = update.changes.filter(({ place }) => (newest.get(place) ?? -1) < at);
    for (const { place } of changes) newest.set(place, at);
    const next = update.isStructural ? update.content : withoutGaps(changes.reduce((all, { path, after }) => withValue(all, path, after), content));
    const change = withValuesOf(next, update.edit.change!);
    content = patched(content, change);
    return { ...update.edit, change };
  };
  const edits = [...groups].flatMap(({ members }) => {
    const before = content;
    const singles = members.map(inNewOrder);
    if (known && same(before, content)) return [];
    const all = singles.slice(1).reduce((first: Edit | undefined, second) => first && joined(first, second), singles[0]);
    return all && singles.length > 1 ? standingFor(all, singles) : singles;
  });
  return asSingles(edit, edits).map((one) => ({ ...one, unsentIn: APART }));
}

/**
 * Joins each edit with the following ones that only type on in the same fields, for edits that were never joined. `base` is the document
 * before the first edit. Only the first `runsCount` such runs are joined.
 */
export function withTypingJoined(edits: Edit[], base: Json | null, runsCount = Infinity): Edit[] {
  const runs: Edit[] = [];
  let content = base;
  let previous: Update | undefined;
  for (const [at, edit] of edits.entries()) {
    const isPlain = edit.op === 'patch' && !edit.steps && !edit.isLost && !edit.singles?.records;
    const update = isPlain ? updateOf(edit, edit.base ?? content ?? {}) : undefined;
    const again = previous?.changes.map(({ place }) => update?.changes.find((change) => change.place === place));
    const typesOn = !previous?.isStructural && !update?.isStructural && again?.every(Boolean) && again.some((change) => isTyped(change!));
    const both = typesOn && joined(runs.at(-1)!, edit);
    if (both) runs.pop();
    if (runs.length >= runsCount) return [...runs, ...edits.slice(at)];
    runs.push(both || edit);
    [previous, content] = [update, edited(content, edit)];
  }
  return runs;
}
