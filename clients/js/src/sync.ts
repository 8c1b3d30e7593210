// Keeps the tab that syncs connected to the first node of the list that works.

import { Api, type Schemas, hasStatus, reasonOf } from './api.js';
import type { Copy } from './copy.js';
import { Login } from './login.js';
import type { Platform } from './platform.js';
import { Session, TICK_MS } from './session.js';
import { Offline, type Options } from './types.js';
import { Bell, within } from './waiting.js';

/** Shortest and longest pause after all nodes have failed, in milliseconds. */
const RETRY_MS_MIN = 250;
const RETRY_MS_MAX = 5_000;
/** Time for the first answer of a node, in milliseconds. It grows with the pause, for slow links. */
const PROBE_MS = 3_000;
/** How long the client does not return to a node that answers, but cannot serve it, in milliseconds. */
const AVOID_MS = 60_000;
/** The cause of a session that ends for a better node or a new token. */
const RESTART = Symbol();

export type Settings = Options & { name: string; catchUpMs: number; filters: Map<string, string> };

/** The state that the syncing tab shares with the others. */
export interface Connection {
  at?: { url: string; node: string; token?: string };
  /** Whether an attempt is under way that requests should wait for. */
  isStarting?: boolean;
  live?: boolean;
  needsLogin?: boolean;
  error?: string | null;
}

export class Sync {
  #retry = new Bell();
  #login: Login;
  #session?: AbortController;
  #failedAtMs = new Map<string, number>();
  #pauseMs = RETRY_MS_MIN;

  constructor(
    private settings: Settings,
    private platform: Platform,
    private copy: Copy,
    private report: (connection: Connection) => void,
  ) {
    this.#login = new Login(copy, settings, this.#retry.ring);
  }

  restart = () => {
    this.#session?.abort(RESTART);
    this.#retry.ring();
  };

  async run(signal: AbortSignal) {
    for (const event of ['online', 'offline']) globalThis.addEventListener?.(event, this.restart, { signal });
    while (!signal.aborted) {
      const errors: unknown[] = [];
      for (const url of this.settings.nodes) {
        const session = (this.#session = within(signal));
        await this.#connect(url, session).catch((error) => session.abort(error));
        const { reason } = session.signal;
        errors.push(reason);
        if (reason === RESTART || signal.aborted) break;
        if (!(reason instanceof Offline)) this.#failedAtMs.set(url, Date.now());
      }
      if (errors.includes(RESTART) || signal.aborted) continue;
      this.report({ needsLogin: errors.some((error) => hasStatus(error, 401)), error: errors.map(reasonOf).join('; ') });
      await this.#retry.wait(this.#pauseMs * (0.5 + Math.random() / 2), signal);
      this.#pauseMs = Math.min(2 * this.#pauseMs, RETRY_MS_MAX);
    }
  }

  /** Returns the name of a node. */
  async #probe(url: string, signal: AbortSignal) {
    const timeoutMs = PROBE_MS + 2 * this.#pauseMs;
    return (await new Api(url, undefined, signal).json<Schemas['NodeInfo']>('/node', undefined, { timeoutMs })).node_id;
  }

  async #connect(url: string, ended: AbortController) {
    const node = await this.#probe(url, ended.signal);
    const { api, who } = await this.#login.enter(url, ended.signal);
    const session = new Session({ api, node, copy: this.copy, keep: this.settings.filters }, who, ended, this.settings.catchUpMs);
    const improving = this.#improve(api, session).catch((error) => ended.abort(error));
    await session.run(this.platform.socket, (live, error, needsLogin) => {
      if (live) this.#pauseMs = RETRY_MS_MIN;
      this.report({ at: { url, node, token: api.token }, live, error, needsLogin });
    });
    this.report({ isStarting: true });
    await improving;
  }

  /** Ends a session when the token is renewed, or an earlier node of the list is back. A node that lacks a collection yields to any. */
  async #improve(api: Api, session: Session) {
    const { nodes } = this.settings;
    while (!api.signal.aborted) {
      if (await this.#login.renew(api)) throw RESTART;
      await new Bell().wait(TICK_MS, api.signal);
      const isLacking = nodes.length > 1 && (await session.lacksCollection());
      for (const url of isLacking ? nodes : nodes.slice(0, nodes.indexOf(api.url))) {
        const isAvoided = url === api.url || Date.now() - (this.#failedAtMs.get(url) ?? 0) < AVOID_MS;
        if (isAvoided || !(await this.#probe(url, api.signal).catch(() => {}))) continue;
        throw isLacking ? new Error(`${api.url} does not take all collections of this app`) : RESTART;
      }
    }
  }
}
