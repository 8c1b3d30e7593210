// The live query of one kept collection: turns its events into rows.

import type { Schemas } from './api.js';
import { type Ask, type Scan, type Steps, afterSnapshot, catchUp } from './catch-up.js';
import type { Json } from './json.js';
import type { Link } from './link.js';
import { refresh } from './lookup.js';
import { reviewMarks } from './marks.js';
import { hasSyncedOnce } from './moment.js';
import { paceOf, speedUp } from './pace.js';
import { partOf } from './prefixes.js';
import { rowOf } from './row.js';
import type { SyncProgress } from './types.js';
import { checkErasures } from './versions.js';
import { DAY_MS } from './waiting.js';

/** Fewest changes that the node may send before they are stored here. */
const WINDOW_COUNT_MIN = 4;
/** After this many missed changes, the client catches up without its cursor. That takes fewer bytes, and tells the total. */
const MISSED_COUNT_MAX = 1_000;
/** Age of a snapshot after which a new connection compares the copy. That limits how long a difference can last that no event has reported. */
const SNAPSHOT_MS_MAX = DAY_MS;

/** Shows that the copy has rows of a collection, and fits no scope. */
export const NO_CURSOR = { cursor: '', scope: '', at: 0 };

export type QueryEvent = Schemas['LiveChange'] & { document?: Json };

export interface Socket {
  send(message: Schemas['ClientMessage']): void;
  /** Sends a message, and waits for the answer with the same `query`. */
  ask: Ask;
}

let renamedCount = 0;

export class Subscription {
  /** The name of the query at the node. */
  name: string;
  /** The events that are not stored yet. */
  events: QueryEvent[] = [];
  isLive = false;
  /** Why the node has ended the query. */
  error?: string;
  /** Whether the node lacks the collection, and this device has never had it. */
  isMissing = false;
  #progress: SyncProgress;
  /** The rest of the work after a snapshot. */
  #steps?: Steps;
  /** The scan that an earlier connection has begun. */
  #scan?: Scan;
  /** The position of the last event, until it is stored. */
  #cursor?: string;
  /** During a snapshot, the addresses that it has named. */
  #named?: Set<string>;
  #snapshotAt = 0;
  #window = 0;
  #isOpen = false;
  /** Set once a comparison of the copy has failed, after which the node sends snapshots instead. */
  #needsSnapshots = false;
  /** `scope` and the prefixes of the node. A new invitation shows other documents, without an event. */
  #cursorScope = '';

  constructor(
    private link: Link,
    private collection: string,
    private scope: string,
    private socket: Socket,
  ) {
    this.name = collection;
    this.#progress = { collection, done: 0, total: null };
  }

  /** Whether `store` has work without another event. */
  get isBusy() {
    return !!this.#steps;
  }

  /** Whether the query has neither become live nor failed. This is already true before it opens. */
  get isCatchingUp(): boolean {
    return !this.isLive && !this.error;
  }

  /** Missing unless the collection is catching up. */
  get progress(): SyncProgress | undefined {
    const { collection, done, total } = this.#progress;
    if (this.#isOpen && !this.isLive && (done || !this.error)) return { collection, done, total: total && Math.max(done, total) };
  }

  /** Opens the query, unless it is open. */
  async open() {
    if (this.#isOpen) return;
    this.#isOpen = true;
    const { collection, link } = this;
    const [{ conflicts }, { prefixes, has_history }] = [link, await partOf(link, collection)];
    const saved = await link.copy.get('cursor', collection);
    this.isMissing = prefixes?.length === 0 && !hasSyncedOnce(saved);
    // The invitation lacks the collection, so the copy stays as it is.
    if (prefixes?.length === 0) return void (this.isLive = true);
    this.#cursorScope = this.scope + (prefixes ? JSON.stringify(prefixes) : '') + (conflicts ?? '') + (has_history === false ? 'deadlines' : '');
    const since = saved?.scope === this.#cursorScope && Date.now() - saved.at < SNAPSHOT_MS_MAX ? saved : undefined;
    if (since) [this.#snapshotAt, this.#named, this.#cursor, this.#progress.done] = [since.at, undefined, undefined, since.missedCount ?? 0];
    else await this.#beginSnapshot();
    const [filter, snapshot] = [link.keep.get(collection), this.#needsSnapshots ? 'versions' : 'never'];
    this.#window = Math.max(paceOf(link.api), WINDOW_COUNT_MIN);
    this.socket.send({ type: 'subscribe', query: this.name, collection, filter, since: since?.cursor, snapshot, conflicts, window: this.#window });
  }

  fail(reason: string) {
    this.error = `collection ${this.collection}: ${reason}`;
    this.isLive = this.#isOpen = false;
    this.events = [];
    this.#steps = undefined;
  }

  /** Stores the events that have arrived, and catches up by one step. So a large collection holds up no edits, and no other collection. */
  async store() {
    let changes = new Map<string, QueryEvent[]>();
    let n: number | undefined;
    let mayHaveOldMarks = false;
    for (const event of this.events.splice(0)) {
      n = event.n ?? n;
      if (this.isLive || this.#steps ? event.erased : event.action === 'live' && !this.#named) mayHaveOldMarks = true;
      if (event.id) {
        const address = `${this.collection}/${event.id}`;
        changes.set(address, [...(changes.get(address) ?? []), event]);
        this.#named?.add(address);
        if (!this.#steps) this.#progress.done++;
      } else if (event.action === 'reset') {
        await this.#beginSnapshot();
      } else if (event.action === 'live' && this.#isOpen) {
        if (!this.#named) [this.isLive, this.error] = [true, undefined];
        else this.#steps ??= this.#needsSnapshots ? afterSnapshot(this.link, this.#progress, this.#named) : catchUp(this.link, this.#progress, this.socket.ask, this.#scan);
      }
      this.#cursor = event.cursor ?? this.#cursor;
    }
    await this.#apply(changes);
    if (mayHaveOldMarks && this.link.conflicts) await reviewMarks(this.link, this.collection);
    const step = await this.#steps?.next();
    if (step?.done && this.#isOpen) {
      if (!step.value) {
        [this.#needsSnapshots, this.#steps] = [true, undefined];
        return this.#reopen();
      }
      this.isLive = true;
      this.error = this.#named = this.#steps = undefined;
    }
    if (this.#cursor && !this.#named) {
      const position = { cursor: this.#cursor, scope: this.#cursorScope, at: this.#snapshotAt, missedCount: this.isLive ? undefined : this.#progress.done };
      await this.link.copy.write((write) => write('cursor', this.collection, position));
      this.#cursor = undefined;
    }
    if (!n || !this.#isOpen) return;
    if (!this.isLive && !this.#named && !this.#needsSnapshots && this.#progress.done > MISSED_COUNT_MAX) return this.#beginSnapshot().then(() => this.#reopen());
    // The window of an open query cannot grow.
    const hasPassedWindow = n >= this.#window && !this.#named;
    if (hasPassedWindow) speedUp(this.link.api);
    if (hasPassedWindow && paceOf(this.link.api) > this.#window) return this.#reopen();
    this.socket.send({ type: 'ack', query: this.name, n });
  }

  /** Opens the query again. The new name leaves out the events that are still on their way. */
  #reopen() {
    this.socket.send({ type: 'unsubscribe', query: this.name });
    [this.name, this.events, this.#isOpen] = [`/${++renamedCount}`, [], false];
    return this.open();
  }

  /** Takes the events that continue a row, and looks up all other documents. */
  async #apply(changes: Map<string, QueryEvent[]>) {
    if (!changes.size) return;
    const unclear = new Set<string>();
    const { copy, reported } = this.link;
    const known = await copy.read('erasure', [...changes.keys()]);
    const suspects = new Set([...changes].flatMap(([address, events], at) => (known[at] || events.some(({ erased, markers }) => erased || markers) ? address : [])));
    await checkErasures(this.link, [...suspects]);
    await copy.changeRows([...changes.keys()], (row, address) => {
      reported.set(address, changes.get(address)!.at(-1)!.version ?? '');
      if (row.edits.length) return row;
      for (const event of changes.get(address)!) {
        const { action, version, previous, document, has_conflicts } = event;
        // An update with `previous` does not name the markers of its id.
        const isUnknown = !row.base && !Object.keys(row.seen).length && (action === 'enter' || !previous);
        if (row.isStale || row.markers || suspects.has(address)) unclear.add(address);
        else if (action === 'leave' ? !row.base : version === row.version) unclear.delete(address);
        else if (document && (isUnknown || (previous && previous === row.version))) row = rowOf(this.link, document, event);
        else unclear.add(address);
        if (has_conflicts != null && version === row.version) row = { ...row, hasConflicts: has_conflicts };
      }
      if (!unclear.has(address)) reported.delete(address);
      return row;
    });
    await refresh(this.link, [...unclear]);
  }

  async #beginSnapshot() {
    this.isLive = false;
    this.#named = new Set();
    this.#snapshotAt = Date.now();
    this.#steps = this.#cursor = undefined;
    const [{ copy, keep }, { collection }] = [this.link, this];
    const saved = await copy.get('cursor', collection);
    const scan = (this.#scan = saved?.scan?.filter === keep.get(collection) && !this.#needsSnapshots ? saved?.scan : undefined);
    this.#progress = { collection, done: scan?.done ?? 0, total: scan?.total ?? null };
    await copy.write((write) => write('cursor', collection, { ...NO_CURSOR, scan, wasComplete: hasSyncedOnce(saved) }));
  }
}
