// Keeps the tab that syncs connected to the node that serves it best, and among equal ones to the first of the list.

import { Api, type Schemas, hasStatus, isUnauthorized, reasonOf } from './api.js';
import type { Copy } from './copy.js';
import { type Encounter, ForeignNode, type Verdict, checkFormation } from './formation/check.js';
import { encounterOf } from './formation/encounter.js';
import { infoOf } from './http/identity.js';
import type { Link } from './link.js';
import { Login, NoToken } from './login.js';
import { runOf } from './losses.js';
import type { Platform } from './platform.js';
import type { Source } from './prefetch/contracts.js';
import { sealCopy } from './sealed.js';
import { Session, TICK_MS } from './session.js';
import { ON_SCHEDULE, STANDING_EVERY_MS, UP_TO_DATE, rankOf, standingOf } from './standing.js';
import { errorCodeOf } from './trouble.js';
import { type ErrorCode, Offline, type Options, type PrefetchProgress, type SyncProgress } from './types.js';
import { Bell, isWithin, within } from './waiting.js';

/** Shortest and longest pause after all nodes have failed, in milliseconds. */
const RETRY_MS_MIN = 250;
const RETRY_MS_MAX = 5_000;
/** Time for the first answer of a node, in milliseconds. It grows with the pause, for slow links. */
const PROBE_MS = 3_000;
/** How long the client does not return to a node that answers, but cannot serve it, in milliseconds. */
const AVOID_MS = 60_000;
/** The cause of a session that ends for a better node or a new token. */
const RESTART = Symbol();

export type Settings = Options & { name: string; catchUpMs: number };

/** The state that the syncing tab shares with the others. */
export interface Connection {
  at?: { url: string; node: string; run: string; token?: string; epoch?: string };
  /** Whether an attempt is under way that requests should wait for. */
  isStarting?: boolean;
  live?: boolean;
  upToDate?: boolean;
  needsLogin?: boolean;
  loginError?: string;
  error?: string | null;
  errorCode?: ErrorCode;
  syncing?: SyncProgress[];
  /** The collections of `syncing`, and those whose progress is not known yet. */
  loading?: string[];
  missing?: string[];
  /** By the hash of a file. */
  sentBytes?: Record<string, number>;
  prefetch?: PrefetchProgress;
}

export class Sync {
  #retry = new Bell();
  #login: Login;
  #session?: AbortController;
  #failedAtMs = new Map<string, number>();
  #assessedAtMs = new Map<string, number>();
  /** The node for which the last session has ended. It comes first until it fails. */
  #chosen?: string;
  #pauseMs = RETRY_MS_MIN;
  /** The furthest progress since the copy was live, in documents. */
  #doneCount = 0;

  constructor(
    private settings: Settings,
    private platform: Platform,
    private copy: Copy,
    private report: (connection: Connection) => void,
    private prefetch?: (source: Source) => Promise<void>,
  ) {
    this.#login = new Login(settings, this.#retry.ring, () => report({ isStarting: true }));
  }

  open = (signal: AbortSignal) => this.#seal().then(() => this.#login.open(this.copy, signal));

  async #seal() {
    if (this.settings.joinEdits || this.settings.indexes) await sealCopy(this.copy);
  }

  restart = () => {
    // What a node has refused with another login or network says nothing about it now.
    this.#failedAtMs.clear();
    this.#session?.abort(RESTART);
    this.#retry.ring();
  };

  async run(signal: AbortSignal) {
    for (const event of ['online', 'offline']) globalThis.addEventListener?.(event, this.restart, { signal });
    while (!signal.aborted) {
      const errors: unknown[] = [];
      for (const url of new Set([this.#chosen ?? [], this.settings.nodes].flat())) {
        const session = (this.#session = within(signal));
        await this.#connect(url, session).catch((error) => session.abort(error));
        const { reason } = session.signal;
        errors.push(reason);
        if (reason === RESTART || signal.aborted) break;
        this.#chosen = undefined;
        // A starting node answers 503. Its standing shows when it is ready.
        if (!(reason instanceof Offline || hasStatus(reason, 503))) this.#failedAtMs.set(url, Date.now());
      }
      if (errors.includes(RESTART) || signal.aborted) continue;
      // A cause that all nodes share, such as a missing token, is no reason to avoid one of them later.
      this.#failedAtMs.clear();
      // That a node is out of reach is the usual case, so any other cause says more.
      const errorCode = errors.map(errorCodeOf).find((code) => code !== 'offline') ?? 'offline';
      const rejection = errors.find((error) => hasStatus(error, 401) && !(error instanceof NoToken));
      const loginError = rejection ? reasonOf(rejection) : undefined;
      this.report({ needsLogin: errors.some((error) => hasStatus(error, 401)), loginError, error: errors.map(reasonOf).join('; '), errorCode });
      await this.#retry.wait(this.#pauseMs * (0.5 + Math.random() / 2), signal);
      this.#pauseMs = Math.min(2 * this.#pauseMs, RETRY_MS_MAX);
    }
  }

  #probe(url: string, signal: AbortSignal) {
    const timeoutMs = PROBE_MS + 2 * this.#pauseMs;
    return infoOf(new Api(url, undefined, signal), { timeoutMs });
  }

  async #connect(url: string, ended: AbortController) {
    await this.#seal();
    const askedMs = Date.now();
    const info = await this.#probe(url, ended.signal);
    const node = info.node_id;
    const run = await runOf(this.copy, info, askedMs);
    const epoch = await this.copy.get('epoch', 'id');
    const { api, who, copy } = await this.#login.enter(epoch ? this.copy.during(epoch) : await this.copy.renew(), url, ended.signal);
    copy.listen(['epoch/id'], ended.signal, this.restart);
    const keep = new Map(Object.entries((await copy.get('keep', 'all')) ?? this.settings.keep));
    const link: Link = { api, node, run, user: who.name ?? undefined, copy, keep, conflicts: this.settings.conflicts || undefined, reported: new Map() };
    const encounter = encounterOf(link, info.endpoint_id, this.settings);
    const verdict = await checkFormation(encounter);
    const alarm = verdict === 'foreign' && new ForeignNode(url, encounter.isPinned);
    if (alarm && encounter.isPinned) throw alarm;
    const session = new Session(link, who, ended, this.settings);
    const improving = Promise.all([this.#improve(link, who, session), this.#recheck(encounter, verdict, session)]).catch((error) => ended.abort(error));
    await session.run(this.platform.socket, (live, trouble, needsLogin) => {
      const [error = null, errorCode] = alarm ? ([alarm.message, 'formation'] as const) : (trouble ?? []);
      const { progress } = session;
      const doneCount = progress.syncing!.reduce((sum, { done }) => sum + done, 0);
      if (live || doneCount > this.#doneCount) this.#pauseMs = RETRY_MS_MIN;
      this.#doneCount = live ? 0 : Math.max(doneCount, this.#doneCount);
      this.report({ at: { url, node, run, token: api.token, epoch: copy.epoch }, live, upToDate: live && verdict === 'own' && session.standing === UP_TO_DATE, error, errorCode, needsLogin, ...progress });
    }, this.prefetch);
    this.report({ isStarting: true });
    await improving;
  }

  /** Ends a session when the verdict on its node changes, because the node has caught up or has learned a former secret. */
  async #recheck(encounter: Encounter, verdict: Verdict, session: Session) {
    const { signal } = encounter.api;
    for (let ms = TICK_MS; verdict !== 'own'; ms = verdict === 'foreign' ? STANDING_EVERY_MS : TICK_MS) {
      await new Bell().wait(ms, signal);
      if (signal.aborted) return;
      if (session.standing! >= ON_SCHEDULE && (await checkFormation(encounter)) !== verdict) throw RESTART;
    }
  }

  /** Ends a session when the token is renewed, or another node is better. A node that lacks what an edit needs yields to any. */
  async #improve(link: Link, who: Schemas['Who'], session: Session) {
    const [{ nodes }, { api }] = [this.settings, link];
    while (!api.signal.aborted) {
      if (await this.#login.renew(link, who)) throw RESTART;
      link.sources = new Set();
      await new Bell().wait(TICK_MS, api.signal);
      const isLacking = nodes.length > 1 && (await session.isLacking());
      for (const [place, url] of nodes.entries()) {
        if (url === api.url || isWithin(AVOID_MS, this.#failedAtMs.get(url))) continue;
        const needed = rankOf(session.standing ?? UP_TO_DATE) + (place < nodes.indexOf(api.url) ? 0 : 1);
        if (!(await (isLacking ? this.#probe(url, api.signal) : this.#hasStanding(link, url, needed)).catch(() => {}))) continue;
        api.signal.throwIfAborted();
        if (isLacking || needed > UP_TO_DATE) this.#failedAtMs.set(api.url, Date.now());
        this.#chosen = url;
        throw RESTART;
      }
    }
  }

  /** For one of `Link.sources`, it is enough to be up to date. */
  async #hasStanding({ api, keep, sources }: Link, url: string, needed: number) {
    if ((needed > UP_TO_DATE && !sources!.size) || isWithin(STANDING_EVERY_MS, this.#assessedAtMs.get(url))) return false;
    const { node_id } = await this.#probe(url, api.signal);
    this.#assessedAtMs.set(url, Date.now());
    // The device can have another token for that node, so a session must find out.
    const standing = await standingOf(new Api(url, api.token, api.signal), keep).then(rankOf, (error) => {
      if (!isUnauthorized(error)) throw error;
      return UP_TO_DATE;
    });
    return standing >= needed || (standing === UP_TO_DATE && sources!.has(node_id));
  }
}
