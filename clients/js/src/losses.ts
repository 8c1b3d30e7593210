// Finds the edits that a node has confirmed and then lost, as with its disk, and lists them as refused.
//
// They are not sent again unasked: an admin may have dropped them on purpose, and a delete can be lost together with them.

import { type Api, type Schemas, hasStatus } from './api.js';
import { type Copy, type Receipt, type Write, byCollection, changeRow, refuse, split, withoutRefused } from './copy.js';
import { type Json, bytesOf, hashesIn, picked, same } from './json.js';
import type { Link } from './link.js';
import { covers, partOf } from './prefixes.js';
import { type Edit, type Row, confirmedOf, emptyRow, markersOf, newId, seenElsewhere } from './row.js';
import { ON_SCHEDULE, STANDING_EVERY_MS, standingIn } from './standing.js';
import { Refused } from './types.js';
import { type Question, lookUp, seenOf } from './versions.js';
import { DAY_MS, WAIT_DAYS_MAX, isOverdue, isWithin } from './waiting.js';

/**
 * How long the node itself can lack a version that came from it, in milliseconds. Behind a load balancer, that is another node,
 * which catches up. Later, it is a node that has lost data.
 */
export const OWN_MS_MAX = 300_000;
/** Time in which a node notices that it is cut off, in milliseconds. */
const NOTICE_MS_MAX = 60_000;
/** A leaf that is on schedule has synced within this time, in milliseconds. */
const SLEEP_MS_MAX = DAY_MS;
/** How long a receipt stays after its node has passed the edit on, or its author has logged out, in milliseconds. */
export const RECEIPT_MS_MAX = 30 * DAY_MS;
/** Size of the newest receipts that stay, in bytes: of edits that were passed on, and of the others. */
const PASSED_ON_BYTES_MAX = 1 << 20;
const AT_RISK_BYTES_MAX = 16 << 20;

/** Returns the value for `Link.run`. `askedMs` is the time before the request for `info`. A change of the clock looks like a restart. */
export async function runOf(copy: Copy, { node_id, uptime_secs }: Schemas['NodeInfo'], askedMs: number) {
  const now: [number, number] = [askedMs - (uptime_secs + 1) * 1000, askedMs];
  const latestStartMs = Date.now() - uptime_secs * 1000;
  const known = await copy.get('start', node_id);
  // The uptime has whole seconds. So only a run that surely began before the known one was asked is that one.
  if (known && known[0] <= latestStartMs && latestStartMs < known[1]) return `${node_id} ${known[0]}`;
  // A full device must still connect.
  await copy.write((write) => write('start', node_id, now)).catch(() => {});
  return `${node_id} ${now[0]}`;
}

/** Stores the receipt for an edit that was made on `content`. */
export function noteReceipt(write: Write, { node, run, user }: Link, address: string, made: Edit, content: Json | null, result: Schemas['EditResult']) {
  const { key, op, change, steps, base: whole = content } = made;
  const base = op === 'put' ? (whole ?? {}) : change && whole ? picked(whole, Object.keys(change)) : undefined;
  const receipt = { address, edit: { key, op, change, steps, base, by: user, isLost: op !== 'delete' }, node, run, version: result.version!, markers: markersOf(result), at: Date.now() };
  write('receipt', key, { ...receipt, bytes: bytesOf(receipt) });
}

const questionOf = ({ address, version, markers }: Receipt): Question => [address, [version], markers];

const ownVersions = ({ seen, branch }: Row, node: string) =>
  [...Object.entries(seen), [branch?.node, branch?.version]].flatMap(([name, version]) => (name === node ? version! : []));

/** Returns whether to stop waiting for the versions of a row, which the node lacks. */
export async function isLost(link: Link, address: string, row: Row) {
  if (isOverdue(row.aheadSince)) return true;
  const own = ownVersions(row, link.node);
  // After a restart, only waiting edits are worth more time, because a leaf can still bring their version.
  const isFinal = row.run !== link.run && !row.edits.length && !seenElsewhere(row, link.node).length;
  if (!own.length || !(isFinal || isOverdue(row.aheadSince, OWN_MS_MAX))) return false;
  return (await hasCaughtUp(link.api, split(address)[0])) && (await lookUp(link, [[address, own]]))[0]!.behind;
}

/** For each connection, when its node was last found cut off, by collection. Thousands of rows can ask in a row. */
const cutOff = new WeakMap<Api, Map<string, number>>();

async function hasCaughtUp(api: Api, collection: string) {
  const times = cutOff.get(api) ?? new Map<string, number>();
  if (isWithin(STANDING_EVERY_MS, times.get(collection))) return false;
  if ((await standingIn(api, collection)) >= ON_SCHEDULE) return true;
  cutOff.set(api, times.set(collection, Date.now()));
  return false;
}

/** Refuses the confirmed edits of a document that the node lacks, and the edits that wait for them. The row then follows the node. */
export async function giveUp(link: Link, address: string) {
  const { copy, node, reported } = link;
  reported.delete(address);
  const asked = (await copy.get('row', address)) ?? emptyRow();
  const receipts = (await copy.list('receipt')).flatMap(([, receipt]) => (receipt.address === address ? receipt : []));
  const [whole, own, ...results] = await lookUp(link, [[address, seenOf(asked)], [address, ownVersions(asked, node)], ...receipts.map(questionOf)]);
  // What another node has confirmed can still be on its way.
  const isFinal = (receipt: Receipt) => receipt.node === node || isOverdue(receipt.at);
  const lost = receipts.filter((receipt, at) => results[at]!.behind && isFinal(receipt));
  const hashes = hashesIn(lost.map(({ edit }) => edit.change));
  const files = await copy.read('file', hashes);
  const late = `has not reached ${node} for ${WAIT_DAYS_MAX} days`;
  await copy.transact([['row', address], ...lost.map(({ edit }): ['receipt', string] => ['receipt', edit.key])], (write, [stored, ...present]) => {
    // Another loop was faster.
    if (present.includes(undefined)) return;
    for (const { edit, node: loser } of lost) {
      write('receipt', edit.key, undefined);
      refuse(write, address, edit, loser === node ? `${node} had confirmed this edit, and has lost it` : `this edit ${late}`, loser === node ? 'lost' : 'overdue');
    }
    // The name of a node is no run, so a retry uploads these files first.
    files.forEach((file, at) => file && write('file', hashes[at]!, { size: file.size, at: file.at, node }));
    changeRow(write, address, stored, (row) => {
      if (!same(seenOf(row), seenOf(asked))) return row;
      if (!whole!.behind) return { ...row, aheadSince: undefined };
      // All nodes can have returned to a backup from before an erasure.
      write('erasure', address, whole!.erasures ?? undefined);
      const base = confirmedOf(row);
      if (base && !lost.length && !own!.behind && seenElsewhere(row, node).length) refuse(write, address, { key: newId(), op: 'put', change: base }, `this content ${late}`, 'overdue');
      withoutRefused(write, address, row, () => (own!.behind ? `${node} has lost the edited version` : `the edited version ${late}`), { code: own!.behind ? 'lost' : 'overdue' });
      return { base, seen: {}, edits: [], isHidden: row.isHidden, isStale: true };
    });
  });
}

/** Removes the receipts beyond the limits, and returns the others. */
async function pruned(copy: Copy) {
  const left = { passedOn: PASSED_ON_BYTES_MAX, atRisk: AT_RISK_BYTES_MAX };
  const kept: Receipt[] = [];
  const spare: string[] = [];
  for (const [key, receipt] of (await copy.list('receipt')).reverse()) {
    const fits = (left[receipt.isPassedOn ? 'passedOn' : 'atRisk'] -= receipt.bytes) >= 0;
    if (fits && !(receipt.isPassedOn && isOverdue(receipt.at, RECEIPT_MS_MAX))) kept.push(receipt);
    else spare.push(key);
  }
  await copy.write((write) => spare.forEach((key) => write('receipt', key, undefined)));
  return kept;
}

/**
 * Compares the receipts with the node. That also finds the edits of documents which the copy does not have any more.
 * Unless the connection `isNew`, it leaves out the edits that are known to be stuck at another node.
 */
export async function audit(link: Link, isNew: boolean) {
  const isDue = ({ node, run, at, isPassedOn, missedSince }: Receipt) =>
    node === link.node ? run !== link.run || missedSince || (!isPassedOn && isOverdue(at, NOTICE_MS_MAX)) : isNew || !missedSince || isOverdue(missedSince);
  const due = (await pruned(link.copy)).filter(isDue);
  for (const [collection, all] of byCollection(due, ({ address }) => address)) {
    const { prefixes } = await partOf(link, collection);
    const receipts = all.filter(({ address }) => covers(prefixes, address));
    try {
      if (!receipts.length) continue;
      const standing = await standingIn(link.api, collection);
      if (standing >= ON_SCHEDULE) await compare(link, receipts, standing === ON_SCHEDULE ? SLEEP_MS_MAX : NOTICE_MS_MAX);
    } catch (error) {
      if (!(error instanceof Refused)) throw error;
      // Without the right to read, the person will never learn of a loss.
      if (hasStatus(error, 403)) await link.copy.write((write) => receipts.forEach(({ edit }) => write('receipt', edit.key, undefined)));
    }
  }
}

/** `passedOnMs` is the age from which the node has passed on an edit. */
async function compare(link: Link, receipts: Receipt[], passedOnMs: number) {
  const results = await lookUp(link, receipts.map(questionOf));
  const lost = new Set<string>();
  await link.copy.transact(receipts.map(({ edit }) => ['receipt', edit.key]), (write, present) =>
    receipts.forEach((receipt, place) => {
      if (!same(present[place], receipt)) return;
      const { address, edit, at, missedSince = Date.now() } = receipt;
      const isOwn = receipt.node === link.node;
      if (results[place]!.behind) {
        write('receipt', edit.key, { ...receipt, isPassedOn: false, missedSince });
        // A node that has restarted and caught up has all that it will get.
        if (isOwn ? receipt.run !== link.run || isOverdue(missedSince, OWN_MS_MAX) : isOverdue(missedSince)) lost.add(address);
      } else {
        // An edit that a second node has is safe.
        write('receipt', edit.key, isOwn ? { ...receipt, run: link.run, isPassedOn: isOverdue(at, passedOnMs), missedSince: undefined } : undefined);
      }
    }),
  );
  for (const address of lost) await giveUp(link, address);
}
