// The live query of one kept collection: turns its events into rows.

import type { Schemas } from './api.js';
import { differences } from './comparison.js';
import { split } from './copy.js';
import type { Json } from './json.js';
import type { Link } from './link.js';
import { refresh } from './lookup.js';
import { markedVersion, reviewMarks, withoutMark } from './marks.js';
import { covers, partOf } from './prefixes.js';
import { emptyRow, rowOf } from './row.js';
import { checkErasures } from './versions.js';
import { DAY_MS } from './waiting.js';

/** Most changes that the node sends before they are stored here. */
const WINDOW_COUNT = 500;
/** Age of a snapshot after which a new connection compares the copy. Filters with `now()` need that at a node of 0.5, which sends no `reset` for them. */
const SNAPSHOT_MS_MAX = DAY_MS;
/** How long the row of an absent document stays. */
const ABSENT_MS_MAX = 30 * DAY_MS;

/** Shows that the copy has rows of a collection, and fits no scope. */
export const NO_CURSOR = { cursor: '', scope: '', at: 0 };

export type QueryEvent = Schemas['LiveChange'] & { document?: Json };

export interface Socket {
  send(message: Schemas['ClientMessage']): void;
  /** Sends a message, and waits for the answer with the same `query`. */
  ask(message: Schemas['ClientMessage']): Promise<Partial<Schemas['Comparison']>>;
}

export class Subscription {
  /** The events that are not stored yet. */
  events: QueryEvent[] = [];
  isLive = false;
  /** Why the node has ended the query. */
  error?: string;
  /** During a snapshot, the addresses that it has named. */
  #named?: Set<string>;
  #snapshotAt = 0;
  #isOpen = false;
  /** Whether the node sends snapshots. Otherwise, this client compares its copy. */
  #needsSnapshots = false;
  /** `scope` and the prefixes of the node. A new invitation shows other documents, without an event. */
  #cursorScope = '';

  constructor(
    private link: Link,
    private collection: string,
    private scope: string,
    private socket: Socket,
  ) {}

  /** Opens the query, unless it is open. */
  async open() {
    if (this.#isOpen) return;
    this.#isOpen = true;
    const { collection, link } = this;
    const { prefixes, isOlder, conflicts } = await partOf(link, collection);
    // The invitation lacks the collection, so the copy stays as it is. A node of 0.4 would refuse the query.
    if (prefixes?.length === 0) return void (this.isLive = true);
    if (isOlder) this.#needsSnapshots = true;
    this.#cursorScope = this.scope + (prefixes ? JSON.stringify(prefixes) : '') + (conflicts ?? '');
    const saved = await link.copy.get('cursor', collection);
    const since = saved?.scope === this.#cursorScope && Date.now() - saved.at < SNAPSHOT_MS_MAX ? saved : undefined;
    if (since) this.#snapshotAt = since.at;
    else await this.#beginSnapshot();
    const [filter, snapshot] = [link.keep.get(collection), this.#needsSnapshots ? 'versions' : 'never'];
    this.socket.send({ type: 'subscribe', query: collection, collection, filter, since: since?.cursor, snapshot, conflicts, window: WINDOW_COUNT });
  }

  fail(reason: string) {
    this.error = `collection ${this.collection}: ${reason}`;
    this.isLive = this.#isOpen = false;
    this.events = [];
    // Behind a load balancer, the socket can have reached an older node.
    this.#needsSnapshots = true;
  }

  /** Stores the events that have arrived. */
  async store() {
    let changes = new Map<string, QueryEvent[]>();
    let cursor: string | undefined, n: number | undefined;
    let mayHaveOldMarks = false;
    for (const event of this.events.splice(0)) {
      cursor = event.cursor ?? cursor;
      n = event.n ?? n;
      if (this.isLive ? event.erased : event.action === 'live' && !this.#named) mayHaveOldMarks = true;
      if (event.id) {
        const address = `${this.collection}/${event.id}`;
        changes.set(address, [...(changes.get(address) ?? []), event]);
        this.#named?.add(address);
      } else if (event.action === 'reset') {
        await this.#beginSnapshot();
      } else if (event.action === 'live') {
        await this.#apply(changes);
        changes = new Map();
        if (!(await this.#endSnapshot())) {
          [this.#isOpen, this.#needsSnapshots, this.events] = [false, true, []];
          return this.open();
        }
        this.isLive = this.#isOpen;
        if (this.isLive) this.error = undefined;
      }
    }
    await this.#apply(changes);
    if (mayHaveOldMarks && (await partOf(this.link, this.collection)).conflicts) await reviewMarks(this.link, this.collection);
    if (cursor && !this.#named) {
      const position = { cursor, scope: this.#cursorScope, at: this.#snapshotAt };
      await this.link.copy.write((write) => write('cursor', this.collection, position));
    }
    if (n && this.#isOpen) this.socket.send({ type: 'ack', query: this.collection, n });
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
      for (const { action, version, previous, document, has_conflicts } of changes.get(address)!) {
        // An update with `previous` does not name the markers of its id.
        const isUnknown = !row.base && !Object.keys(row.seen).length && (action === 'enter' || !previous);
        if (row.isStale || row.markers || suspects.has(address)) unclear.add(address);
        else if (action === 'leave' ? !row.base : version === row.version) unclear.delete(address);
        else if (document && (isUnknown || (previous && previous === row.version))) row = rowOf(this.link, document, version);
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
    await this.link.copy.write((write) => write('cursor', this.collection, NO_CURSOR));
  }

  /** A document that the snapshot lacks is gone, or has not reached this node yet. Returns `false` if a comparison cannot replace the snapshot. */
  async #endSnapshot() {
    const [named, { collection, link }] = [this.#named, this];
    if (!named) return true;
    const { copy, keep, reported } = link;
    const missing = (await copy.list('row', `${collection}/`)).filter(([address]) => !named.has(address));
    const { prefixes, conflicts } = await partOf(link, collection);
    const present = missing.filter(([address, row]) => row.base && covers(prefixes, address));
    let unclear = present.map(([address]) => address);
    if (!this.#needsSnapshots) {
      // The marks cost the node a read of each history, and an empty copy gets them with its documents.
      const question = { collection, filter: keep.get(collection), conflicts: present.length ? conflicts : undefined };
      const found = await differences(
        present.map(([address, row]) => [split(address)[1], conflicts ? markedVersion(row) : row.version]),
        async (parts, seed) => (await this.socket.ask({ type: 'compare', query: '/', ...question, parts, seed })).parts,
      );
      if (!found) return false;
      found.forEach((version, id) => reported.set(`${collection}/${id}`, withoutMark(version)));
      unclear = [...found.keys()].map((id) => `${collection}/${id}`);
    }
    await refresh(link, unclear);
    const expired = missing.filter(([, row]) => Date.now() - (row.absentSince ?? Infinity) > ABSENT_MS_MAX);
    await copy.changeRows(expired.map(([address]) => address), (row) => (row.base || row.edits.length ? row : emptyRow()));
    this.#named = undefined;
    return true;
  }
}
