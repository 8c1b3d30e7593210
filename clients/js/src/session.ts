// The connection to one node. One WebSocket has all collections; one loop stores its events and sends edits, and another uploads.

import { type Schemas, hasStatus, unless } from './api.js';
import { makeRoom } from './cache.js';
import { byCollection, split } from './copy.js';
import { sourceOf } from './downloads.js';
import { offerFiles, uploadNext } from './files.js';
import { filesTurn } from './files/turn.js';
import type { Link } from './link.js';
import { refresh } from './lookup.js';
import { audit } from './losses.js';
import { Outbox } from './outbox.js';
import type { Source } from './prefetch/contracts.js';
import { may } from './rights.js';
import { emptyRow } from './row.js';
import { LONE_HUB, STANDING_EVERY_MS, standingOf } from './standing.js';
import { NO_CURSOR, Subscription } from './subscription.js';
import { sweepAll, sweepUnsent } from './sweep.js';
import type { Connection, Settings } from './sync.js';
import { Tasks } from './tasks.js';
import { whyNoWebSocket } from './trouble.js';
import { type ErrorCode, Offline } from './types.js';
import { sentBytesOf } from './uploads.js';
import { Bell, isWithin } from './waiting.js';

/** Interval of pings, and of new attempts at queries that have failed and rows that are ahead, in milliseconds. */
export const TICK_MS = 5_000;
/** Ticks without a message after which the connection counts as broken. */
const SILENT_TICKS_MAX = 3;
/** Interval of the offers of attached files, and of the search for lost edits, in milliseconds. */
const OFFER_EVERY_MS = 60_000;

type Report = (live: boolean, trouble?: [error: string, code: ErrorCode], needsLogin?: boolean) => void;

export class Session {
  /** See `standing.ts`. Missing until the node has told. */
  standing?: number;
  #subscriptions = new Map<string, Subscription>();
  #outbox: Outbox;
  #work = new Bell();
  #caughtUp = new Bell();
  #assessed = new Bell();
  #socket?: WebSocket;
  #silentTicks = 0;
  /** Gets the answer to the one comparison that is under way. */
  #onAnswer?: (answer: Schemas['Comparison']) => void;
  /** The rows for which the node was behind since the last tick. */
  #ahead = new Set<string>();
  /** Names a collection that the app keeps, but the person cannot read. */
  #denial?: string;
  /** The collections that remain on the device without syncing. See `keep/resting.ts`. */
  #resting = new Set<string>();
  #isCatchingUp = true;
  #isSendingEdits = false;
  #isUploading = true;

  /** `ended` has the signal of `link.api`. */
  constructor(
    private link: Link,
    private who: Schemas['Who'],
    private ended: AbortController,
    private settings: Settings,
  ) {
    this.#outbox = new Outbox(link, settings.catchUpMs, settings.nodes);
    for (const [collection, filter] of link.keep) {
      const scope = JSON.stringify([link.node, who.name, who.roles, who.rights, filter]);
      if (!this.#may('read', collection)) this.#denial = `no permission to read collection "${collection}"`;
      else this.#subscriptions.set(collection, new Subscription(link, collection, scope, { send: this.#send, ask: this.#ask }));
    }
  }

  /** Syncs until `ended` aborts, which has the cause. */
  async run(connect: (url: string) => WebSocket, report: Report, prefetch?: (source: Source) => Promise<void>) {
    await this.#dropUnwanted().catch((error) => this.ended.abort(error));
    // A node that rejects the origin of the page answers each POST with 403, which must not pass for a missing permission.
    const opened = this.#open(connect);
    const loops = [opened.then(() => this.#sync(report)), opened.then(() => this.#upload()), opened.then(() => this.#review()), this.#ping(), this.#assess()];
    if (prefetch) loops.push(prefetch(sourceOf(this.link, this)));
    await Promise.all(loops.map((loop) => loop.catch((error) => this.ended.abort(error))));
    // In Node, a graceful close would keep the process alive while the node does not answer.
    (this.#socket as { terminate?(): void } | undefined)?.terminate?.();
    this.#socket?.close();
  }

  /** Returns whether the node lacks what an edit or a file waits for. */
  async isLacking() {
    const uploads = await this.link.copy.list('upload');
    return this.#outbox.needsOtherNode || uploads.some(([, { refusals }]) => refusals?.[this.link.api.url]);
  }

  get progress(): Pick<Connection, 'syncing' | 'loading' | 'missing' | 'sentBytes'> {
    const all = [...this.#subscriptions];
    return {
      syncing: all.flatMap(([, { progress }]) => progress ?? []),
      loading: all.flatMap(([name, { isCatchingUp, progress }]) => (isCatchingUp || progress ? name : [])),
      missing: all.flatMap(([name, { isMissing }]) => (isMissing ? name : [])),
      sentBytes: sentBytesOf(this.link),
    };
  }

  get isCatchingUp() {
    return this.#isCatchingUp;
  }

  get isSending() {
    return this.#isSendingEdits || this.#isUploading;
  }

  #may(right: 'read' | 'write', collection: string) {
    return may(this.who, right, collection);
  }

  /** Returns whether the client has no login, and cannot write a collection without one. */
  #needsLogin = (collection: string) => !this.who.name && !this.#may('write', collection);

  #send = (message: Schemas['ClientMessage'] | Schemas['FirstMessage']) => {
    if (this.#socket?.readyState === 1) this.#socket.send(JSON.stringify(message));
  };

  #ask = async (message: Schemas['ClientMessage']) => {
    const [answered, { signal }] = [new Bell(), this.ended];
    let answer: Schemas['Comparison'] | undefined;
    this.#onAnswer = (given) => ((answer = given), answered.ring());
    this.#send(message);
    while (!answer) {
      signal.throwIfAborted();
      await answered.wait(TICK_MS, signal);
    }
    return answer;
  };

  async #open(connect: (url: string) => WebSocket) {
    // A client that only writes may lack the right to open a socket.
    if (!this.#subscriptions.size) return;
    const { url, token, signal } = this.link.api;
    const socket = (this.#socket = connect(`${url.replace('http', 'ws')}/api/v1/ws?changes=false`));
    const opened = new Bell();
    socket.onerror = socket.onclose = opened.ring;
    socket.onopen = () => {
      socket.onerror = socket.onclose = (event: Event) =>
        this.ended.abort(new Offline((event as CloseEvent).reason || `the connection to ${url} has ended`));
      opened.ring();
    };
    socket.onmessage = ({ data }) => {
      this.#silentTicks = 0;
      const message = JSON.parse(data);
      if (message.query === '/') this.#onAnswer?.(message);
      const subscription = [...this.#subscriptions.values()].find(({ name }) => name === message.query);
      if (!subscription) return;
      if (message.type === 'error') subscription.fail(message.error);
      else subscription.events.push(message);
      this.#work.ring();
    };
    await opened.wait(SILENT_TICKS_MAX * TICK_MS, signal);
    if (socket.readyState !== 1) throw await whyNoWebSocket(this.link.api, TICK_MS);
    if (token && !this.who.open) this.#send({ type: 'login', token });
  }

  async #sync(report: Report) {
    const { signal } = this.ended;
    const all = [...this.#subscriptions.values()];
    const known = new Tasks(this.link.copy, signal);
    this.link.copy.listen(['task/', 'upload/'], signal, this.#work.ring);
    report(false);
    for (let tickMs = 0; !signal.aborted; ) {
      if (!isWithin(TICK_MS, tickMs)) {
        tickMs = Date.now();
        this.#ahead.clear();
        known.forget();
        for (const subscription of all) await subscription.open();
      }
      const tasks = (await known.read()).sort(([, one], [, other]) => (one.first < other.first ? -1 : 1));
      await this.#refresh(tasks.flatMap(([address, { edits }]) => (edits || this.#ahead.has(address) ? [] : address)));
      for (const subscription of all) await subscription.store();
      const waiting = tasks.flatMap(([address, { edits }]) => (edits ? address : []));
      const allowed = waiting.filter((address) => !this.#needsLogin(split(address)[0]));
      this.#isSendingEdits = allowed.length > 0;
      const hasSent = (this.#isSendingEdits = await this.#outbox.send(allowed));
      const error = this.#denial ?? all.find(({ error }) => error)?.error;
      report(!this.#denial && all.every(({ isLive }) => isLive), error ? [error, this.#denial ? 'denied' : 'collection'] : this.#outbox.trouble, allowed.length < waiting.length);
      this.#isCatchingUp = all.some(({ isCatchingUp }) => isCatchingUp);
      if (!this.#isCatchingUp) this.#caughtUp.ring();
      if (!hasSent && !all.some(({ isBusy }) => isBusy)) await this.#work.wait(Math.min(tickMs + TICK_MS, this.#outbox.dueMs) - Date.now(), signal);
    }
  }

  async #refresh(stale: string[]) {
    for (const [collection, addresses] of byCollection(stale, (address) => address)) {
      // Its cursor would not bring a dropped row back, so the row remains stale until the collection syncs again.
      if (this.#resting.has(collection)) continue;
      if (!this.#subscriptions.has(collection)) {
        await this.#drop(addresses);
        continue;
      }
      const later = await refresh(this.link, addresses).catch((error) => {
        // The query of this collection reports the cause, and the others go on.
        if (hasStatus(error, 400, 403, 409, 422)) return addresses;
        throw error;
      });
      for (const address of later) this.#ahead.add(address);
    }
  }

  /** Removes the collections that the app does not keep any more, and those that the person cannot read any more. */
  async #dropUnwanted() {
    const { copy } = this.link;
    const addressesOf = async (collection: string) => (await copy.list('row', `${collection}/`)).map(([address]) => address);
    for (const [collection] of await copy.list('denied')) {
      if (!this.#may('read', collection)) continue;
      await this.#drop(await addressesOf(collection), false);
      await copy.write((write) => write('denied', collection, undefined));
    }
    const resting = (await copy.get('keep', 'resting')) ?? {};
    for (const [collection] of await copy.list('cursor')) {
      if (this.#subscriptions.has(collection)) continue;
      const isDenied = !this.#may('read', collection);
      if (!isDenied && Object.hasOwn(resting, collection)) {
        this.#resting.add(collection);
        continue;
      }
      if (isDenied) {
        await copy.write((write) => write('denied', collection, true));
        // Prefetched files of the other collections would all be downloaded again.
        const isReadable = (address: string) => this.#may('read', split(address)[0]);
        const files = (await copy.list('file')).filter(([, { prefetched, documents }]) => !(prefetched && documents?.some(isReadable)));
        await makeRoom(copy, (bytes) => bytes, files);
      }
      // A crash in between leaves a cursor without a position.
      await copy.write((write) => write('cursor', collection, NO_CURSOR));
      await this.#drop(await addressesOf(collection), isDenied);
      await copy.write((write) => write('cursor', collection, undefined));
    }
  }

  /** Removes rows, except those with edits. */
  #drop(addresses: string[], isHidden?: boolean) {
    return this.link.copy.changeRows(addresses, (row) => (row.edits.length ? { ...row, isHidden: isHidden ?? row.isHidden } : emptyRow()));
  }

  async #upload() {
    const [bell, { signal }] = [new Bell(), this.ended];
    this.link.copy.listen(['upload/'], signal, bell.ring);
    await filesTurn(this.settings, this.#caughtUp, signal);
    await sweepUnsent(this.link);
    const sendNew = async () => {
      const hasSent = await uploadNext(this.link, this.settings.nodes, this.#needsLogin);
      // The other loop reports the progress.
      if (hasSent) this.#work.ring();
      return hasSent;
    };
    const offer = this.#whenDue(() => offerFiles(this.link, sendNew));
    while (!signal.aborted) {
      this.#isUploading = true;
      if (await sendNew()) continue;
      await offer();
      this.#isUploading = false;
      await bell.wait(TICK_MS, signal);
    }
  }

  /** Looks for lost edits and for erasures. This waits for neither documents nor files, because a short connection would end first. */
  async #review() {
    const { signal } = this.ended;
    const review = this.#whenDue(async (isFirst) => {
      await audit(this.link, isFirst);
      if (this.standing! >= LONE_HUB) await sweepAll(this.link, this.#resting);
    });
    while (!signal.aborted) {
      await this.#assessed.wait(TICK_MS, signal);
      await review();
    }
  }

  /** Returns a function that runs `work` if it is time, or if the standing has changed: a node with a new disk shows what it has lost as soon as it has caught up. */
  #whenDue(work: (isFirst: boolean) => Promise<void>) {
    let standing: number | undefined;
    let doneMs = 0;
    return async () => {
      if (standing === this.standing && isWithin(OFFER_EVERY_MS, doneMs)) return;
      standing = this.standing;
      await work(!doneMs);
      doneMs = Date.now();
    };
  }

  async #assess() {
    const { api, keep } = this.link;
    while (!api.signal.aborted) {
      this.standing = await standingOf(api, keep).catch(unless(503));
      this.#assessed.ring();
      this.#work.ring();
      await new Bell().wait(STANDING_EVERY_MS, api.signal);
    }
  }

  /** A socket in a dead zone reports no error. */
  async #ping() {
    const { api } = this.link;
    while (!api.signal.aborted) {
      await new Bell().wait(TICK_MS, api.signal);
      if (!this.#socket) await api.json('/login');
      else if (this.#silentTicks++ >= SILENT_TICKS_MAX) throw new Offline(`${api.url} does not respond`);
      this.#send({ type: 'ping' });
    }
  }
}
