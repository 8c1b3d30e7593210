// Keeps a document usable at a hub while some of its changes are stuck in a leaf.
//
// The row keeps the version of the leaf. Its branch has the fields that follow the hub instead. A field can join the branch if the hub has
// the version in which it has last changed, so no field goes back in time. Plain edits of such fields build on the version of the hub.

import { type Schemas, unless } from './api.js';
import { split } from './copy.js';
import { areUploaded, confirmFiles } from './files.js';
import { noteSent } from './joining.js';
import { accumulates, field, namesOf, overlaid, patched, picked, same } from './json.js';
import type { Link } from './link.js';
import { noteReceipt } from './losses.js';
import { type Edit, type Row, confirmedOf } from './row.js';
import { lookUp } from './versions.js';

/** For each connection, the state in which each row was last compared with the node. */
const compared = new WeakMap<Link['api'], Map<string, string>>();

const fieldsOf = ({ change }: Edit) => Object.keys(change ?? {});

/** Returns whether an edit was made on a field of the branch, so that the version of the row is not its base. */
export const needsBranch = ({ branch }: Row, edit: Edit) => !!branch && (edit.op !== 'patch' || fieldsOf(edit).some((name) => branch.names.includes(name)));

/** Returns the edits of plain fields that depend on no earlier waiting edit. */
function freeEdits(row: Row) {
  const touched = new Set<string>();
  const free: Edit[] = [];
  for (const edit of row.edits) {
    if (edit.op !== 'patch') break;
    const names = fieldsOf(edit);
    const isPlain = !edit.base && !edit.singles?.records && !accumulates(edit.change) && !accumulates(picked(confirmedOf(row) ?? {}, names));
    if (isPlain && !names.some((name) => touched.has(name))) free.push(edit);
    names.forEach((name) => touched.add(name));
  }
  return free;
}

/** Updates the branch of a row for which the node is behind. Returns whether the row has changed. */
export async function followBranch(link: Link, address: string, row: Row) {
  const { api, copy, node, reported } = link;
  const { origins, branch, edits } = row;
  const content = confirmedOf(row);
  if (!content || !origins || !same(origins.seen, row.seen) || edits.some(({ op }) => op !== 'patch')) return;
  const free = freeEdits(row);
  // Such an edit must keep the version that it has changed.
  if (free.some((edit) => isInBranch(row, edit))) return;
  const states = compared.get(api) ?? new Map<string, string>();
  const state = JSON.stringify([reported.get(address), row.seen, edits.map(({ key }) => key)]);
  // Between other nodes, the copy keeps the order of all changes of a document.
  if (states.get(address) === state || !(await copy.read('leaf', Object.keys(row.seen).filter((name) => name !== node))).some(Boolean)) return;

  const changed = Object.entries(origins.fields);
  const results = await lookUp(link, changed.map(([, seen]) => [address, seen]));
  const stuck = changed.flatMap(([name], at) => (results[at]!.behind || results[at]!.missing ? name : []));
  // Behind a load balancer, this request can reach another node.
  const needed = [origins.root, changed.flatMap(([name, seen]) => (stuck.includes(name) ? [] : seen)), branch?.version ?? []].flat();
  const { document, version, missing } = (await lookUp(link, [[address, [...new Set(needed)]]], 'true'))[0]!;
  compared.set(api, states.set(address, state));
  if (!document || !version || missing) return;
  const isEqual = (name: string) => same(field(document, name), field(content, name));
  const held = new Set([...stuck, ...edits.flatMap(fieldsOf)]);
  const news = namesOf(document, content).filter((name) => !held.has(name) && !isEqual(name));
  const sendable = free.map(fieldsOf).filter((names) => names.every((name) => !stuck.includes(name) && isEqual(name))).flat();
  if (!news.length && !sendable.length) return;
  const names = [...new Set([...(branch?.names ?? []), ...news, ...sendable])];
  const values = picked(overlaid(content, news, document), names);
  const isUnchanged = (now: Row) => same([now.seen, now.edits, now.branch], [row.seen, edits, branch]);
  await copy.changeRows([address], (now) => (isUnchanged(now) ? { ...now, isStale: true, branch: { node, version, names, values } } : now));
  return true;
}

const isInBranch = ({ branch }: Row, edit: Edit) => !!branch && fieldsOf(edit).every((name) => branch.names.includes(name));

/** Sends one edit that has only fields of the branch. Returns whether the row has changed. */
export async function sendOnBranch(link: Link, address: string, row: Row) {
  const { branch } = row;
  const edit = branch && freeEdits(row).find((one) => isInBranch(row, one));
  const [collection, id] = split(address);
  if (!edit || (await areUploaded(link, collection, edit.change, branch.values)) !== true) return false;
  if (edit.unsentIn && !(await noteSent(link, [[edit.key, address]]))) return true;
  const operations = [{ op: 'patch', collection, id, key: edit.key, patch: edit.change, based_on: branch.version }];
  const answer = await link.api.json<Schemas['EditResults']>('/edits', { operations }).catch(unless(400, 413));
  const { status = 400, version } = answer?.results[0] ?? {};
  if (status === 401 || status === 409 || status >= 500) return false;
  await link.copy.changeRows([address], (now, _, write) => {
    if (!same(now.branch, branch)) return now;
    // A rule may allow the edit after the stuck ones. With a base, it waits for them.
    if (!version) return { ...now, edits: now.edits.map((one) => (one.key === edit.key ? { ...one, base: confirmedOf(now)! } : one)) };
    noteReceipt(write, link, address, edit, branch.values, answer!.results[0]!);
    const values = patched(branch.values, edit.change!);
    return { ...now, edits: now.edits.filter(({ key }) => key !== edit.key), branch: { ...branch, node: link.node, version, values } };
  });
  if (version) await confirmFiles(link, address, edit.change);
  return true;
}
