// Sends the waiting edits to one node, and stores their results.
//
// An edit names the version that it has changed, so the node merges it like the write of a peer. If no version has exactly that
// content, the edit carries the content, and names the versions that the node must have. In both cases, it waits until a node has them.

import { type Schemas, hasStatus, unless } from './api.js';
import { followBranch, needsBranch, sendOnBranch } from './branch.js';
import { collapsed } from './collapse.js';
import { type Write, byCollection, split, withoutRefused } from './copy.js';
import { areUploaded, confirmFiles } from './files.js';
import { forbiddenIn, resume } from './forbidden.js';
import { infoOf } from './http/identity.js';
import { joinUnsent, noteSent } from './joining.js';
import { accumulates, bytesOf, hashesIn, same } from './json.js';
import type { Link } from './link.js';
import { giveUp, isLost, noteReceipt } from './losses.js';
import { EDITS_COUNT_MAX, unpack, unpacked } from './packs.js';
import { forgetParts, partOf, whyOutside } from './prefixes.js';
import { refusalCodeOf } from './refusals.js';
import { ENTER_AGAIN } from './rejections/bases.js';
import { type Findings, inquire } from './rejections/inquiry.js';
import { causeOf, outcomeOf } from './rejections/outcome.js';
import { noteReplaced } from './repair.js';
import { fetchBases, hasDoubtfulBase, mayReplace, withoutDoubtfulBase } from './replacing.js';
import { type Edit, type Row, confirmedOf, edited, emptyRow, isBlind, markersOf, seenElsewhere, traced } from './row.js';
import { errorCodeOfStatus } from './trouble.js';
import { type ErrorCode, type RefusalCode, Refused } from './types.js';
import { DOCUMENTS_COUNT_MAX, ask, checkErasures, lookUp, seenOf } from './versions.js';
import { WAIT_DAYS_MAX, isOverdue, isWithin } from './waiting.js';

/** Largest request with more than one edit, in bytes. */
const REQUEST_BYTES_MAX = 512 * 1024;
/** Shortest and longest pause before an edit is sent again, in milliseconds. */
const PAUSE_MS_MIN = 250;
const PAUSE_MS_MAX = 10_000;
/** Statuses that are about the node or the login, and not about the edit. */
const NODE_STATUSES = [401, 503, 507];
/** How long a node can answer an edit with such a status before the client tries the next node, in milliseconds. */
const FAILING_MS_MAX = 10_000;
/** How long an edit waits for its version before the client tries the next node, in milliseconds. */
const BEHIND_MS_MAX = 5_000;
/** How often a node can report a version in a lookup and still not take its edit. Then a rule hides that version. */
const MISSES_COUNT_MAX = 8;
/** The version before the first change of a document. */
const NOTHING = 'nothing';

type Operation = Schemas['BatchOperation'];
type Result = Schemas['EditResult'];
type Sent = { operation: Operation; result: Result; findings?: Findings };

interface Pause {
  sinceMs: number;
  untilMs: number;
  reason?: string | null;
  /** What the node lacks: the collection or prefix, or a version of the document. */
  lacks?: 'part' | 'version';
  /** The status of the answer, if the node lacks nothing. */
  status?: number;
  misses: number;
}

export class Outbox {
  /** Documents whose edits the node cannot take yet. */
  #paused = new Map<string, Pause>();
  /** Documents whose next edit a lookup has let pass. */
  #checked = new Set<string>();
  /** Documents whose edits have waited for this connection, and have not been sent on it. */
  #earlier?: Set<string>;
  /** Documents of the next request that may be erased. */
  #suspects: string[] = [];
  /** The keys of the edits of the next request that were made without their document, with its address. */
  #blind: [key: string, address: string][] = [];
  /** By key, the address of each edit of the next request that could still join others, or that only another node has got. */
  #unsent = new Map<string, [address: string, isNew: boolean]>();
  /** The keys of such edits that no node can have: only this connection has sent them, and a lost answer would have ended it. */
  #absent = new Set<string>();
  /** The rows of the next request whose put may replace a document outside the filter. */
  #replacing: [string, Row][] = [];
  #editsMax = EDITS_COUNT_MAX;
  #partsAtMs = 0;
  #connectedMs = performance.now();

  constructor(
    private link: Link,
    private catchUpMs: number,
    private urls: string[],
  ) {}

  /** Why an edit waits although a node is connected. */
  get trouble(): [error: string, code: ErrorCode] | undefined {
    const { reason, lacks, status = 0 } = this.#paused.values().next().value ?? {};
    if (reason) return [reason, lacks === 'version' ? 'behind' : lacks ? 'elsewhere' : errorCodeOfStatus(status)];
  }

  /** Whether an edit waits for something that another node may have. */
  get needsOtherNode() {
    return [...this.#paused.values()].some(({ lacks, sinceMs }) => lacks === 'part' || (lacks && isOverdue(sinceMs, BEHIND_MS_MAX)));
  }

  /** When to call `send` again, in milliseconds since 1970. */
  get dueMs() {
    const next = [...this.#paused.values()].reduce((first, { untilMs }) => Math.min(first, untilMs), Infinity);
    return Math.max(next, Date.now() + PAUSE_MS_MIN);
  }

  /** Sends one request with edits of these documents. Returns `false` if no edit can be sent now. */
  async send(addresses: string[]) {
    if (await this.#reviewParts()) return true;
    const waiting = new Set(addresses);
    this.#earlier ??= waiting;
    for (const address of this.#paused.keys()) if (!waiting.has(address)) this.#paused.delete(address);
    const unsure: [string, Row][] = [];
    const operations = await this.#collect(addresses, unsure);
    await this.#check(unsure);
    if (!operations.length) return unsure.length > 0;
    if ((await fetchBases(this.link, this.#replacing.splice(0), this.#connectedMs)).size) {
      // The next call collects the same edits again, and keeps their order.
      this.#blind = [];
      return true;
    }
    const unchecked = await checkErasures(this.link, this.#suspects.splice(0));
    const blind = this.#blind.splice(0).filter(([, address]) => !unchecked.has(address));
    const failed = [...unchecked].filter(([, error]) => hasStatus(error, 500));
    for (const [address, error] of failed) {
      this.#earlier.add(address);
      this.#pause(address, error.message, 'part');
    }
    if (failed.length) return true;
    const unsent = [...this.#unsent].filter(([key]) => operations.some((operation) => operation.key === key));
    if (!(await noteSent(this.link, unsent.map(([key, [address]]) => [key, address])))) return true;
    for (const [key, [, isNew]] of unsent) if (isNew) this.#absent.add(key);
    // The device now knows the earlier erasures. If the answer is lost, a further one can be about these edits.
    await this.#tie(blind, true);
    const results = await this.#post(operations);
    await this.#tie(blind.filter(([key]) => !results.some(({ status, version }, at) => operations[at]!.key === key && (version || status >= 500))), false);
    const sent = new Map<string, Sent[]>();
    results.forEach((result, at) => {
      const operation = operations[at]!;
      const address = `${operation.collection}/${operation.id}`;
      sent.set(address, [...(sent.get(address) ?? []), { operation, result }]);
      if (result.version || result.status >= 500) this.#absent.delete(operation.key!);
      if (result.status === 410 || result.erasures?.length) this.#suspects.push(address);
    });
    await checkErasures(this.link, this.#suspects.splice(0));
    // The node can have restarted with a narrower invitation.
    const forbidden = [...sent].filter(([, all]) => all[0]!.result.status === 403);
    if (forbidden.length) forgetParts(this.link.api);
    for (const [address] of forbidden) {
      const outside = await whyOutside(this.link, address);
      if (!outside) continue;
      await this.#forbid(address, outside);
      sent.delete(address);
    }
    for (const [address, all] of sent) {
      const one = all.find(({ result }) => result.status === 403);
      if (one) one.findings = await inquire(this.link.api, split(address), (await this.link.copy.get('row', address)) ?? emptyRow(), one.operation.key!);
    }
    const store = (needsReceipt: (address: string) => boolean) =>
      this.link.copy.changeRows([...sent.keys()], (row, address, write) =>
        sent.get(address)!.reduce((row, one) => traced(row, this.#settle(row, address, one, write, needsReceipt(address))), row),
      );
    // Without history, a node cannot tell whether it has an edit. And a device without room for receipts must still go on.
    const latest = new Map(await this.link.copy.list('latest'));
    await store((address) => !latest.has(split(address)[0])).catch(() => store(() => false));
    for (const [address, all] of sent) {
      await confirmFiles(this.link, address, all.flatMap(({ operation, result }) => (result.version ? (operation.document ?? operation.patch) : [])));
      for (const note of new Set(all.flatMap(({ result }) => result.notes ?? []))) console.warn(`peat-mesh: ${note}`);
      const { operation, result: { status, error } } = all.find(({ result }) => result.error) ?? all[0]!;
      if (status === 409) this.#pause(address, error, operation.based_on || operation.seen ? 'version' : 'part');
      else if (!NODE_STATUSES.includes(status)) this.#paused.delete(address);
      else if (this.#pause(address, error, undefined, status) > FAILING_MS_MAX) throw new Refused(status, error!);
    }
    return true;
  }

  /** Asks again what the node may write, if an edit depends on that. Returns whether refused edits wait again. */
  async #reviewParts() {
    if (isWithin(PAUSE_MS_MAX, this.#partsAtMs)) return false;
    this.#partsAtMs = Date.now();
    const forbidden = await forbiddenIn(this.link.copy);
    if (this.needsOtherNode || forbidden.size) forgetParts(this.link.api);
    for (const [address, keys] of forbidden) {
      if (await resume(this.link, address, keys)) this.#earlier?.add(address);
      else forbidden.delete(address);
    }
    return forbidden.size > 0;
  }

  async #tie(edits: [key: string, address: string][], isTied: boolean) {
    const addresses = new Map(edits);
    const change = (row: Row) => ({ ...row, edits: row.edits.map((edit) => (addresses.has(edit.key) ? { ...edit, isTied } : edit)) });
    // A full device must still sync.
    if (edits.length) await this.link.copy.changeRows([...addresses.values()], change).catch(() => {});
  }

  /** Returns whether a row is the copy of a document. Its edits can outlive the `keep` that has brought it. A base needs the right to read. */
  #isKept(address: string, row: Row) {
    return this.link.keep.has(split(address)[0]) || !!row.version;
  }

  /** Returns whether the next edit still waits for a node with its versions. A removal would have no effect without them. */
  #isPatient(address: string, row: Row) {
    const sinceMs = row.version ? this.#paused.get(address)?.sinceMs : row.aheadSince;
    return row.edits[0]?.op === 'delete' || Date.now() - (sinceMs ?? Date.now()) < this.catchUpMs;
  }

  /** Returns the operations for one request. Adds the rows that need a lookup first to `unsure`. */
  async #collect(addresses: string[], unsure: [string, Row][]) {
    const operations: Operation[] = [];
    let bytes = 0;
    this.#unsent.clear();
    for (const address of addresses) {
      if (Date.now() < (this.#paused.get(address)?.untilMs ?? 0)) continue;
      for await (const operation of this.#operations(address, unsure)) {
        bytes += bytesOf(operation);
        if (operations.length && bytes > REQUEST_BYTES_MAX) return operations;
        if (operations.push(operation) >= this.#editsMax) return operations;
      }
      if (unsure.length >= DOCUMENTS_COUNT_MAX) break;
    }
    return operations;
  }

  /** Yields the edits of a document that can travel in one request. */
  async *#operations(address: string, unsure: [string, Row][]): AsyncGenerator<Operation> {
    const [{ link }, [collection, id]] = [this, split(address)];
    // A full device sends the edits before a pack, and then its effect.
    const whole = await unpack(link.copy, address).catch(() => link.copy.changeRows([address], (row) => (row.edits[0]?.singles?.records ? unpacked(row, new Map()) : row)));
    const outside = await whyOutside(link, address);
    if (outside) return this.#forbid(address, outside);
    // Without history, a version can include concurrent changes, so edits cannot build on it.
    const isLatest = (await partOf(link, collection)).has_history === false;
    if (isLatest) await link.copy.changeRows([address], collapsed);
    if (whole) await joinUnsent(link, address, whole);
    let stored = (await link.copy.get('row', address)) ?? emptyRow();
    if (hasDoubtfulBase(stored)) await link.copy.changeRows([address], (now) => (stored = withoutDoubtfulBase(now)));
    if (await sendOnBranch(link, address, stored)) return;
    // The row as its next edit needs it.
    const row = stored.edits[0] && needsBranch(stored, stored.edits[0]) ? { ...stored, version: undefined } : { ...stored, branch: undefined };
    const isKept = this.#isKept(address, row);
    const hasVersions = isKept && !isLatest;
    const seen = hasVersions && this.#isPatient(address, row) ? seenOf(row) : [];
    const isUnsure = this.#paused.get(address)?.lacks === 'version' || (row.markers && seen.length && (!row.version || row.edits[0]?.base));
    if (isUnsure && !this.#checked.delete(address)) return void unsure.push([address, row]);

    let [base, version] = [confirmedOf(row), hasVersions ? row.version : undefined];
    for (const edit of row.edits) {
      const { op, key, change, isFirst } = edit;
      const isNext = edit === row.edits[0];
      if (edit.singles?.records) return;
      // If the answer is lost, another node can get the edit, too. It counts once only if both have the same, confirmed base.
      // Without history, the later edits can still collapse.
      if (!isNext && (isLatest || stored.branch || edit.base || accumulates(change) || (op === 'delete' && !version))) return;
      // The base of a retried edit would create a document that is gone.
      if (edit.base && isKept && (base || op === 'put')) [base, version] = [base && edit.base, undefined];
      if (edit.isLost) version = undefined;
      // The copy lacks documents outside its filter. After a loss, it has no versions, and can be outdated.
      const mayBeGone = op === 'put' ? edit.isLost && !same(edit.base, {}) : edit.isLost || (base ? isNext && !seenOf(row).length : edit.base);
      if (isKept && change && mayBeGone) {
        const [found] = (await lookUp(link, [[address, seen]], 'true').catch(unless(403, 409))) ?? [];
        base = found?.document || found?.behind ? (edit.base ?? base) : null;
        if (found && !base && op === 'put') return this.#refuse(address, `document ${address} is deleted`, 'deleted', key);
      }
      if (edit.isTied && hashesIn(change).length) await checkErasures(link, [address]);
      const files = await areUploaded(link, collection, change, base);
      if (typeof files === 'string') await this.#refuse(address, files, 'file', key);
      if (files !== true) return;
      const operation: Operation = { op, collection, id, key, ...(change && { [op === 'put' ? 'document' : 'patch']: change }) };
      // Without history, the node adds the difference to `base`, and edits can still collapse.
      if (edit.steps && !edit.stepsStatus && !isLatest) operation.patch = edit.steps;
      if (isFirst || edit.onlyCreates) operation.if_absent = true;
      else if (version) operation.based_on = version;
      else if (edit.isConcurrent && hasVersions && !base && !edit.base) operation.based_on = version = NOTHING;
      else if (isKept && (base || op === 'put')) operation.base = base ?? edit.base ?? {};
      // The base of a retried edit can be older than a cut that the row knows. But the device has nothing from before a known erasure.
      if (operation.base) operation.base_markers = (!edit.base && row.baseMarkers) || (await link.copy.get('erasure', address));
      if (isNext && !version && seen.length) operation.seen = seen;
      if (hasVersions && op === 'patch' && !version && accumulates(change) && !(await this.#bind(address, edit))) return;
      // An erasure ends the keys of a document, so a node would take a repeated creation. It also adds a `base` to a reused id.
      if (!isLatest) {
        if (this.#earlier!.delete(address) || edit.isTied || (base && !version) || isBlind(row)) this.#suspects.push(address);
        if (isBlind(row)) this.#blind.push([key, address]);
      }
      if (isNext && mayReplace(link, address, row)) this.#replacing.push([address, row]);
      if (edit.unsentIn || (edit.sentOnlyTo ?? link.node) !== link.node) this.#unsent.set(key, [address, !!edit.unsentIn]);
      yield operation;
      // That base is not the content on which the next edit was made.
      if (edit.base) return;
      const after = edited(base, edit);
      // The version of an edit without effect includes concurrent changes, so the next edit cannot build on it.
      if (version && same(base, after)) return;
      base = after;
      version = base && (version || (isFirst && hasVersions)) ? 'previous' : undefined;
    }
  }

  /** Asks whether the node has the versions of these rows. That takes fewer bytes than their edits. */
  async #check(unsure: [string, Row][]) {
    const { copy, node } = this.link;
    for (const [, rows] of byCollection(unsure, ([address]) => address)) {
      let isHeld = true;
      const results = await ask(this.link, rows.map(([address, row]) => [address, seenOf(row)])).catch((error) => {
        // The result of the edit will show the cause.
        if (!hasStatus(error, 400, 403, 409)) throw error;
        isHeld = false;
        return rows.map(() => ({ behind: error.status === 409, version: null }));
      });
      for (const [at, { behind, version }] of results.entries()) {
        const [[address, row], pause] = [rows[at]!, this.#paused.get(rows[at]![0])];
        if (behind && !isHeld && isOverdue(row.aheadSince)) {
          await this.#refuse(address, `the collection has been missing on ${node} for ${WAIT_DAYS_MAX} days`, 'overdue');
        } else if (behind && isHeld && (await isLost(this.link, address, row))) {
          await giveUp(this.link, address);
        } else if (behind && this.#isPatient(address, row)) {
          this.#pause(address, `an edit of ${address} waits for a node that has the edited version, which ${node} lacks`, 'version');
          if (!row.aheadSince) await copy.changeRows([address], (now) => ({ ...now, aheadSince: Date.now() }));
          if (isHeld && (await followBranch(this.link, address, (await copy.get('row', address)) ?? row))) this.#paused.get(address)!.untilMs = 0;
        } else {
          this.#checked.add(address);
          // A node does not admit a version that a rule hides. With the content as its base, the edit gets a final answer.
          if (!behind && version && pause && ++pause.misses < MISSES_COUNT_MAX) continue;
          const aheadSince = behind ? Math.min(row.aheadSince ?? Infinity, pause?.sinceMs ?? Date.now()) : row.aheadSince;
          await copy.changeRows([address], (now) => (row.version && now.version === row.version ? { ...now, version: undefined, aheadSince } : now));
        }
      }
    }
  }

  /** Returns whether this node can get an edit that adds to its present version. After a lost answer, a leaf and its hub would both add it. */
  async #bind(address: string, { key, sentTo }: Edit) {
    const { api, copy, node } = this.link;
    const place = (await copy.get('leaf', node)) ? node : '';
    // A session outlives its radio link and its token for a while. An edit that cannot arrive must stay free for other nodes.
    if (!sentTo) await api.json('/login');
    if (!sentTo) await copy.changeRows([address], (row) => ({ ...row, edits: row.edits.map((edit) => (edit.key === key ? { ...edit, sentTo: [place, Date.now()] } : edit)) }));
    if (!sentTo || sentTo[0] === place || isOverdue(sentTo[1])) return true;
    this.#pause(address, `an edit of ${address} waits for a node that may have it already`, 'part');
  }

  /** Lets the edits of a document wait for another node, and refuses those that the invitations of all nodes forbid. */
  async #forbid(address: string, reason: string) {
    const { api, copy } = this.link;
    const isFinal = ({ forbiddenAt }: Edit) => this.urls.every((url) => forbiddenAt?.includes(url));
    this.#pause(address, `${reason}; the edit waits for another node`, 'part');
    await copy.changeRows([address], (row, _, write) => {
      const edits = row.edits.map((edit) => ({ ...edit, forbiddenAt: [...new Set(edit.forbiddenAt).add(api.url)] }));
      const madeOn = { ...row, edits: [], aheadSince: undefined, isHidden: undefined };
      return withoutRefused(write, address, same(edits, row.edits) ? row : { ...row, edits }, (edit) => (isFinal(edit) ? reason : undefined), { code: 'forbidden', madeOn });
    });
  }

  /** Refuses the edit with this key, or all edits of a document. */
  #refuse(address: string, reason: string, code: RefusalCode, key?: string) {
    return this.link.copy.changeRows([address], (row, _, write) => withoutRefused(write, address, row, (edit) => (!key || edit.key === key ? reason : undefined), { code }));
  }

  async #post(operations: Operation[]): Promise<Result[]> {
    try {
      const request = { operations: operations.map((operation) => ({ ...operation, rounded_numbers: true })) };
      return (await this.link.api.json<Schemas['EditResults']>('/edits', request)).results;
    } catch (error) {
      if (!hasStatus(error, 400, 413)) throw error;
      // The node may have been replaced by one that is too old to read the request, which must not cost an edit.
      if (error.status === 400) await infoOf(this.link.api);
      // Smaller requests find the edit that the node or a proxy does not accept.
      this.#editsMax = operations.length >> 1 || EDITS_COUNT_MAX;
      return operations.length > 1 ? [] : [{ status: error.status, error: error.message }];
    }
  }

  /** Returns a row without its first edit, if the result is final. */
  #settle(row: Row, address: string, { operation, result, findings }: Sent, write: Write, needsReceipt: boolean): Row {
    const { node } = this.link;
    const [edit, ...edits] = row.edits;
    if (!edit || edit.key !== operation.key || [424, ...NODE_STATUSES].includes(result.status)) return row;
    // A node rejects that base for an id with markers. The put then merges with the present content.
    if (operation.based_on === NOTHING && result.status === 409) return { ...row, edits: [{ ...edit, isConcurrent: false }, ...edits] };
    if (result.status === 409) return edit.sentTo ? { ...row, edits: [{ ...edit, sentTo: undefined }, ...edits] } : row;
    const isKept = this.#isKept(address, row);
    const next: Row = { ...row, edits, isStale: true };
    if (result.version) {
      const branch = needsBranch(row, edit) && row.branch;
      if (needsReceipt) noteReceipt(write, this.link, address, edit, confirmedOf(row), result);
      next.markers = markersOf(result, row.markers);
      next.run = this.link.run;
      if (edit.base) next.baseMarkers = undefined;
      next.base = edited(branch ? confirmedOf(row) : row.base, edit);
      if (branch) next.branch = undefined;
      if (operation.based_on || edit.isFirst) {
        if (!same(row.base, next.base)) next.version = next.base && isKept ? result.version : undefined;
        next.seen = { [node]: result.version };
        next.aheadSince = undefined;
      } else {
        next.version = undefined;
        next.seen = { ...row.seen, ...(branch && { [branch.node]: branch.version }), [node]: result.version };
        if (operation.seen) next.aheadSince = undefined;
        if (!operation.seen && seenElsewhere(row, node).length) noteReplaced((next.replaced ??= []), row.base, next.base);
      }
    } else if (edit.isFirst && result.status === 412) {
      // An answer was lost, and the edit of another client has brought the document to this node, without the key.
      next.base = edit.change;
      // A put that equals its base changes nothing, and returns a version for `seen`.
      if (isKept) next.edits = [{ ...edit, isFirst: false }, ...edits];
    } else if (edit.op === 'delete' && result.status === 404) {
      next.base = null;
      next.version = undefined;
    } else if (Array.isArray(operation.patch) && [400, 422].includes(result.status)) {
      // Unlike the merge patch, the steps can be too many, or need a parent that is gone. Any other cause rejects the merge patch, too.
      return { ...row, edits: [{ ...edit, stepsStatus: result.status }, ...edits] };
    } else {
      // Others may have added or removed list items, so the node names a value by its place in the edit, too.
      const own = { ...result, violations: result.violations?.map(({ sent_path, ...violation }) => ({ ...violation, path: sent_path ?? violation.path })) };
      const { edits: all, listed = [], dropped = [] } = outcomeOf(row, own, { ...findings, node, isFirstAttempt: this.#absent.has(edit.key) });
      if (!listed.length && !dropped.length) return { ...row, edits: all, isStale: row.isStale || !all.length };
      const { status, error, violations } = causeOf(edit, own);
      const { code, reason } = edit.onlyCreates && status === 412 ? ENTER_AGAIN : { code: refusalCodeOf(status), reason: error ?? '' };
      const [leaving, silent] = [new Set([...listed, ...dropped]), new Set(dropped.map(({ key }) => key))];
      const list: Write = (table, key, value) => void (silent.has(key) || write(table, key, value));
      next.edits = withoutRefused(list, address, { ...row, edits: all }, (one) => (leaving.has(one) ? reason : undefined), { code, violations: violations ?? undefined }).edits;
    }
    return isKept || next.edits.length ? next : emptyRow();
  }

  /** Returns how long the document has waited, in milliseconds. */
  #pause(address: string, reason?: string | null, lacks?: Pause['lacks'], status?: number) {
    const now = Date.now();
    const { sinceMs = now, misses = 0 } = this.#paused.get(address) ?? {};
    const untilMs = now + Math.min(PAUSE_MS_MIN + (now - sinceMs) / 4, PAUSE_MS_MAX);
    this.#paused.set(address, { sinceMs, untilMs, reason, lacks, status, misses });
    return now - sinceMs;
  }
}
