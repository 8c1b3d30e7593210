// Sends the waiting edits to one node, and stores their results.
//
// An edit names the version that it has changed, so the node merges it like the write of a peer. If there is no such version, or the
// node does not get it in time, the edit carries the content instead.

import { type Schemas, hasStatus } from './api.js';
import { type Write, split, withoutRefused } from './copy.js';
import { areUploaded, confirmFiles } from './files.js';
import { accumulates, bytesOf, same } from './json.js';
import type { Link } from './link.js';
import { ask, isOverdue } from './lookup.js';
import { forgetParts, whyOutside } from './prefixes.js';
import { noteReplaced } from './repair.js';
import { type Row, edited, emptyRow, seenElsewhere } from './row.js';
import { Refused } from './types.js';

/** Most edits in one request. */
const EDITS_COUNT_MAX = 100;
/** Largest request with more than one edit, in bytes. */
const REQUEST_BYTES_MAX = 512 * 1024;
/** Shortest and longest pause before an edit is sent again, in milliseconds. */
const PAUSE_MS_MIN = 250;
const PAUSE_MS_MAX = 10_000;
/** Statuses that are about the node or the login, and not about the edit. */
const NODE_STATUSES = [401, 503, 507];
/** How long a node can answer an edit with such a status before the client tries the next node, in milliseconds. */
const FAILING_MS_MAX = 10_000;

type Operation = Schemas['BatchOperation'];
type Result = Schemas['EditResult'];
type Sent = { operation: Operation; result: Result };

export class Outbox {
  /** Documents whose edits the node cannot take yet. */
  #paused = new Map<string, { sinceMs: number; untilMs: number; reason?: string | null; isUntaken?: boolean }>();
  #histories = new Map<string, boolean>();
  #editsMax = EDITS_COUNT_MAX;
  #partsAtMs = Date.now();

  constructor(
    private link: Link,
    private catchUpMs: number,
  ) {}

  /** Why an edit waits although a node is connected. */
  get error() {
    return this.#paused.values().next().value?.reason;
  }

  /** Whether an edit waits because the node does not take its collection or its prefix. */
  get hasUntaken() {
    return [...this.#paused.values()].some(({ isUntaken }) => isUntaken);
  }

  /** When to call `send` again, in milliseconds since 1970. */
  get dueMs() {
    const next = [...this.#paused.values()].reduce((first, { untilMs }) => Math.min(first, untilMs), Infinity);
    return Math.max(next, Date.now() + PAUSE_MS_MIN);
  }

  /** Sends one request with edits of these documents. Returns `false` if no edit can be sent now. */
  async send(addresses: string[]) {
    const waiting = new Set(addresses);
    for (const address of this.#paused.keys()) if (!waiting.has(address)) this.#paused.delete(address);
    if (this.hasUntaken && Math.abs(Date.now() - this.#partsAtMs) > PAUSE_MS_MAX) {
      this.#partsAtMs = Date.now();
      forgetParts(this.link.api);
    }
    const operations = await this.#collect(addresses);
    if (!operations.length) return false;
    const results = await this.#post(operations);
    const sent = new Map<string, Sent[]>();
    results.forEach((result, at) => {
      const operation = operations[at]!;
      const address = `${operation.collection}/${operation.id}`;
      sent.set(address, [...(sent.get(address) ?? []), { operation, result }]);
    });
    // The node can have restarted with a narrower invitation.
    const forbidden = [...sent].filter(([, all]) => all[0]!.result.status === 403);
    if (forbidden.length) forgetParts(this.link.api);
    for (const [address] of forbidden) {
      const outside = await whyOutside(this.link, address);
      if (!outside) continue;
      this.#pause(address, outside, true);
      sent.delete(address);
    }
    await this.link.copy.changeRows([...sent.keys()], (row, address, write) =>
      sent.get(address)!.reduce((row, one) => this.#settle(row, address, one, write), row),
    );
    await confirmFiles(this.link.copy, operations.filter((_, at) => results[at]?.version));
    for (const [address, all] of sent) {
      const { status, error } = (all.find(({ result }) => result.error) ?? all[0]!).result;
      if (status === 409) await this.#lacksVersion(address, error);
      else if (!NODE_STATUSES.includes(status)) this.#paused.delete(address);
      else if (this.#pause(address, error) > FAILING_MS_MAX) throw new Refused(status, error!);
    }
    return true;
  }

  async #collect(addresses: string[]) {
    const { copy, keep, node } = this.link;
    const operations: Operation[] = [];
    let bytes = 0;
    for (const address of addresses) {
      if (Date.now() < (this.#paused.get(address)?.untilMs ?? 0)) continue;
      const outside = await whyOutside(this.link, address);
      if (outside) {
        this.#pause(address, outside, true);
        continue;
      }
      const [collection, id] = split(address);
      const row = (await copy.get('row', address)) ?? emptyRow();
      const hasVersions = await this.#hasVersions(collection);
      let [base, version] = [row.base, hasVersions ? row.version : undefined];
      for (const edit of row.edits) {
        const { op, key, change, isFirst } = edit;
        // If the answer is lost, another node can get the edit, too. It counts once only if both have the same, confirmed base.
        if (edit !== row.edits[0] && accumulates(change)) break;
        if (!(await areUploaded(this.link, collection, change))) break;
        if (op === 'delete' && !version && (await this.#isBehind(address, row)) && !isOverdue(row)) {
          await this.#pauseAhead(address, `${node} lacks changes of document ${address}`);
          break;
        }
        const operation: Operation = { op, collection, id, key, ...(change && { [op === 'put' ? 'document' : 'patch']: change }) };
        // A base needs the right to read.
        if (edit.base && keep.has(collection)) [base, version] = [edit.base, undefined];
        if (isFirst) operation.if_absent = true;
        else if (version) operation.based_on = version;
        else if (keep.has(collection) && (base || op === 'put')) operation.base = base ?? {};
        bytes += bytesOf(operation);
        if (operations.length && bytes > REQUEST_BYTES_MAX) return operations;
        if (operations.push(operation) >= this.#editsMax) return operations;
        // Without history, a document keeps only its last keys.
        if (hasVersions === false && accumulates(change)) break;
        const after = edited(base, edit);
        // The version of an edit without effect includes concurrent changes, so the next edit cannot build on it.
        if (version && same(base, after)) break;
        base = after;
        version = base && (version || (isFirst && hasVersions)) ? 'previous' : undefined;
      }
    }
    return operations;
  }

  /** Returns whether edits of a collection can build on a version. Without history, a version can include concurrent changes. */
  async #hasVersions(collection: string) {
    const { api, keep } = this.link;
    if (keep.has(collection) && !this.#histories.has(collection)) {
      const settings = await api.json<{ history: string }>(`/collections/${collection}`).catch((error) => {
        if (!hasStatus(error, 403, 404, 409)) throw error;
      });
      this.#histories.set(collection, settings?.history !== 'latest');
    }
    return this.#histories.get(collection);
  }

  async #post(operations: Operation[]): Promise<Result[]> {
    try {
      return (await this.link.api.json<Schemas['EditResults']>('/edits', { operations })).results;
    } catch (error) {
      if (!hasStatus(error, 400, 413)) throw error;
      // Smaller requests find the edit that the node or a proxy does not accept.
      this.#editsMax = operations.length >> 1 || EDITS_COUNT_MAX;
      return operations.length > 1 ? [] : [{ status: error.status, error: error.message }];
    }
  }

  /** Returns a row without its first edit, if the result is final. */
  #settle(row: Row, address: string, { operation, result }: Sent, write: Write): Row {
    const { node, keep } = this.link;
    const [edit, ...edits] = row.edits;
    if (!edit || edit.key !== operation.key || [409, 424, ...NODE_STATUSES].includes(result.status)) return row;
    const isKept = keep.has(operation.collection);
    const next: Row = { ...row, edits, isStale: true };
    if (result.version) {
      next.base = edited(row.base, edit);
      if (operation.based_on || edit.isFirst) {
        if (!same(row.base, next.base)) next.version = next.base && isKept ? result.version : undefined;
        next.seen = { [node]: result.version };
        next.aheadSince = undefined;
      } else {
        next.version = undefined;
        next.seen = { ...row.seen, [node]: result.version };
        if (seenElsewhere(row, node).length) noteReplaced((next.replaced ??= []), row.base, next.base);
      }
    } else if (edit.isFirst && result.status === 412) {
      // An answer was lost, and the edit of another client has brought the document to this node, without the key.
      next.base = edit.change;
      // A put that equals its base changes nothing, and returns a version for `seen`.
      if (isKept) next.edits = [{ ...edit, isFirst: false }, ...edits];
    } else if (edit.op === 'delete' && result.status === 404) {
      next.base = null;
      next.version = undefined;
    } else {
      next.edits = withoutRefused(write, address, row, (one) => (one === edit ? (result.error ?? '') : undefined)).edits;
    }
    return isKept || edits.length ? next : emptyRow();
  }

  async #lacksVersion(address: string, reason?: string | null) {
    const row = await this.link.copy.get('row', address);
    if (!row?.version) return void this.#pause(address, reason, true);
    const waitedMs = Date.now() - (this.#paused.get(address)?.sinceMs ?? Date.now());
    const mustWait = row.edits[0]?.op === 'delete' ? !isOverdue(row) : waitedMs < this.catchUpMs;
    if (mustWait && (await this.#isBehind(address, row))) return this.#pauseAhead(address, reason);
    await this.link.copy.changeRows([address], (now) => (now.version === row.version ? { ...now, version: undefined } : now));
  }

  async #isBehind(address: string, row: Row) {
    const { keep, node } = this.link;
    if (!keep.has(split(address)[0]) || !seenElsewhere(row, node).length) return false;
    try {
      return (await ask(this.link, [[address, row]]))[0]!.behind;
    } catch (error) {
      // The result of the edit will show the cause.
      if (!hasStatus(error, 400, 403, 409)) throw error;
      return error.status === 409;
    }
  }

  /** Returns how long the document has waited, in milliseconds. */
  #pause(address: string, reason?: string | null, isUntaken = false) {
    const now = Date.now();
    const sinceMs = this.#paused.get(address)?.sinceMs ?? now;
    const untilMs = now + Math.min(PAUSE_MS_MIN + (now - sinceMs) / 4, PAUSE_MS_MAX);
    this.#paused.set(address, { sinceMs, untilMs, reason, isUntaken });
    return now - sinceMs;
  }

  async #pauseAhead(address: string, reason?: string | null) {
    this.#pause(address, reason);
    await this.link.copy.changeRows([address], (row) => (row.aheadSince ? row : { ...row, aheadSince: Date.now() }));
  }
}
