// Decides which updates stand or fall together after a node has rejected one of them.
//
// An input calls `update` for each letter. If these updates went one by one, a rejected 25000 would leave 2500 on the node. So the
// updates that lead to one value form a group, and travel as one edit. All other updates get their own chance.

import { pointerOf } from '../adding.js';
import type { Schemas } from '../api.js';
import { joined } from '../collapse.js';
import { asSingles, standingFor } from '../joining.js';
import { type Json, field, isObject, overlaid, patched, same } from '../json.js';
import { withValue, withoutGaps } from '../paths.js';
import { type Edit, edited, singlesOf } from '../row.js';
import { type Change, type Update, isTyped, lettersOf, updateOf } from './updates.js';

/** Marks an edit as unsent. No seal has this id, so the groups do not join again. */
const APART = 'apart';

interface Group {
  /** The positions of its updates, in order. */
  members: number[];
  /** What its updates have changed last, by place. */
  changes: Map<string, Change>;
  /** The top-level fields that its updates set. */
  names: Set<string>;
  isReshaping: boolean;
  /** The violations of the values that it has set last. */
  violations?: Violations;
}

type Violations = NonNullable<Schemas['EditResult']['violations']>;

const pointerAt = ({ path }: Change): string => pointerOf(path.map(String));
const concerns = ({ path }: Violations[number], change: Change): boolean => `${pointerAt(change)}/`.startsWith(`${path}/`);

/**
 * Returns whether an update continues a group, of which it changes the values `again`. A rule can depend on the previous value of a
 * field, so only typing continues a group there. A schema cannot, so under a schema the last value is all that counts.
 */
function continues({ members, changes }: Group, update: Update, again: Change[], violations?: Violations | null): boolean {
  const replacesAll = [...changes.keys()].every((place) => update.changes.some((change) => change.place === place));
  // An update that has also done something else, such as adding an item with an empty field, should still arrive.
  const isUnderWay = (change: Change): boolean => isTyped(change) && (replacesAll || members.length > 1 || !!lettersOf(change.before));
  if (!violations) return again.some(isUnderWay);
  return replacesAll || again.some((change) => violations.some((one) => concerns(one, change)) && (members.length > 1 || isUnderWay(change)));
}

/** Returns the groups in the order of their last updates. Those with a wrong value come last, so that they hold up no others. */
function groupsOf(updates: Update[], violations?: Violations | null): Group[] {
  const groups = new Set<Group>();
  const lastWriters = new Map<string, Group>();
  /** By top-level field, the position of the last update that has reshaped it. */
  const reshapedAt = new Map<string, number>();
  /** Returns whether the updates of a group can still be applied after all later ones. */
  const mayWait = ({ members, names, isReshaping }: Group): boolean => !isReshaping && [...names].every((name) => (reshapedAt.get(name) ?? -1) < members[0]!);
  updates.forEach((update, at) => {
    for (const name of update.reshaped) reshapedAt.set(name, at);
    const changes = update.changes.filter(({ before, after }) => !same(before, after));
    const earlier = [...new Set(changes.flatMap(({ place }) => lastWriters.get(place) ?? []))].filter((group) => {
      const again = changes.filter(({ place }) => lastWriters.get(place) === group);
      return (group.members.at(-1) === at - 1 || mayWait(group)) && continues(group, update, again, violations);
    });
    const [own = { members: [], changes: new Map(), names: new Set(), isReshaping: false } as Group, ...others] = earlier;
    for (const group of earlier) groups.delete(group);
    for (const other of others) {
      own.members = [...own.members, ...other.members].sort((one, next) => one - next);
      own.isReshaping ||= other.isReshaping;
      other.names.forEach((name) => own.names.add(name));
      for (const [place, change] of other.changes) {
        own.changes.set(place, change);
        if (lastWriters.get(place) === other) lastWriters.set(place, own);
      }
    }
    own.members.push(at);
    own.isReshaping ||= update.reshaped.size > 0;
    for (const name of Object.keys(update.edit.change!)) own.names.add(name);
    for (const change of changes) {
      own.changes.set(change.place, change);
      lastWriters.set(change.place, own);
    }
    groups.add(own);
  });
  for (const group of violations && groups.size > 1 ? [...groups].filter(mayWait) : []) {
    const pointers = [...group.changes.values()].filter(({ place }) => lastWriters.get(place) === group).map(pointerAt);
    const own = violations!.filter(({ path }) => pointers.includes(path));
    if (own.length) group.violations = own;
  }
  return [...groups].sort((one, other) => Number(!!one.violations) - Number(!!other.violations));
}

/** Returns a patch that sets the same fields as this one, to their values in `content`. */
const withValuesOf = (content: unknown, patch: Json): Json =>
  Object.fromEntries(Object.entries(patch).map(([name, old]) => {
    const value = field(content, name) ?? null;
    return [name, isObject(old) && isObject(value) ? withValuesOf(value, old) : value];
  }));

/**
 * Returns the edits that replace a joined one, or nothing if all of its updates belong together. `base` is the document before it, if
 * this device has one. Without a `result` that has violations, the groups are those that suit a rule.
 */
export function separated(edit: Edit, base: Json | null, result?: Schemas['EditResult']): Edit[] | undefined {
  const known = edit.base ?? base;
  let content = known ?? {};
  let last = content;
  const updates = (singlesOf(edit)?.edits ?? []).map((single) => {
    const update = updateOf(single, last);
    last = update.content;
    return update;
  });
  const groups = groupsOf(updates, result?.violations);
  if (!groups.length || (groups.length === 1 && !(known && same(known, last)))) return;

  // A group can now come after updates that were made later. Its lists must have their changes, and theirs must lack its changes.
  const newest = new Map<string, number>();
  const inNewOrder = (at: number): Edit => {
    const update = updates[at]!;
    // An update that has only repeated the wrong value should not fail because of it.
    const repeatsWrong = (change: Change) => same(change.before, change.after) && result?.violations?.some(({ path }) => path === pointerAt(change));
    const changes = update.changes.filter((change) => (newest.get(change.place) ?? -1) < at && !repeatsWrong(change));
    for (const { place } of changes) newest.set(place, at);
    const inPlace = changes.filter(({ path }) => !update.reshaped.has(`${path[0]}`));
    // The `null` creates the objects around a removed value, as a patch does.
    const assigned = inPlace.reduce((all, { path, after }) => withValue(withValue(all, path, null), path, after), content);
    const next = overlaid(withoutGaps(assigned), [...update.reshaped], update.content);
    const change = withValuesOf(next, update.edit.change!);
    content = patched(content, change);
    return { ...update.edit, change };
  };
  const edits = groups.flatMap(({ members, violations }) => {
    const before = content;
    const singles = members.map(inNewOrder);
    if (known && same(before, content)) return [];
    const all = singles.slice(1).reduce((first: Edit | undefined, second) => first && joined(first, second), singles[0]);
    // By the time that a postponed group is sent, the others can have locked the document. The person should still see the violation.
    const refusal = violations && { ...result!, violations };
    return (all && singles.length > 1 ? [standingFor(all, singles)] : singles).map((one) => ({ ...one, refusal }));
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
    const typesOn = !previous?.reshaped.size && !update?.reshaped.size && again?.every(Boolean) && again.some((change) => isTyped(change!));
    const both = typesOn && joined(runs.at(-1)!, edit);
    if (both) runs.pop();
    if (runs.length >= runsCount) return [...runs, ...edits.slice(at)];
    runs.push(both || edit);
    [previous, content] = [update, edited(content, edit)];
  }
  return runs;
}
