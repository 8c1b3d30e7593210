// Joins the copy, the other tabs and the sync to the object that the app gets.

import { Api, reasonOf } from './api.js';
import { checkCollection, openCollection } from './collection.js';
import { Copy, split } from './copy.js';
import { same } from './json.js';
import type { Link } from './link.js';
import { offer, takeLinkToken } from './login.js';
import type { Platform } from './platform.js';
import { type Connection, type Settings, Sync } from './sync.js';
import { type Mesh, Offline, type Options, type Status } from './types.js';
import { Bell, coalesced, within } from './waiting.js';

const CATCH_UP_MS_DEFAULT = 5_000;
/** How long a request waits for a connection that is under way, in milliseconds. */
const START_MS_MAX = 10_000;

/** Changed keys of the copy, the state of the syncing tab, or an event. */
type TabMessage = string[] | Connection | 'opened' | 'login' | 'forgotten';

export function checked(options: Options): Settings {
  const { name = 'peat-mesh', catchUpMs = CATCH_UP_MS_DEFAULT, keep } = options;
  if (!options.nodes?.length || !keep) throw new TypeError("open needs nodes and keep, as in { nodes: [location.origin], keep: { notes: 'true' } }");
  const nodes = options.nodes.map((url) => {
    if (!/^https?:\/\/./.test(url)) throw new TypeError(`the node "${url}" must begin with https:// or http://`);
    return url.replace(/(\/api\/v1)?\/*$/, '');
  });
  Object.keys(keep).forEach(checkCollection);
  const filters = new Map(Object.entries(keep).map(([collection, filter]) => [collection, filter || 'true']));
  return { ...options, nodes, name, catchUpMs, filters };
}

export async function start(settings: Settings, platform: Platform): Promise<Mesh> {
  const { storage, tabs } = platform;
  const life = new AbortController();
  const { signal } = life;
  const watchers = new Set<() => void>();
  let connection: Connection = { isStarting: true };
  /** Aborts when this tab stops syncing. */
  let turn: AbortSignal | undefined;
  let closing: Promise<void> | undefined;

  const tell = (message: TabMessage) => signal.aborted || tabs?.postMessage(message);
  const setConnection = (now: Connection) => {
    connection = now;
    watchers.forEach((watcher) => watcher());
  };
  const copy = new Copy(storage, tell);
  const sync = new Sync(settings, platform, copy, (now) => {
    if (turn?.aborted || same(now, connection)) return;
    setConnection(now);
    tell(now);
  });

  async function connected(): Promise<Link> {
    const bell = new Bell();
    watchers.add(bell.ring);
    if (connection.isStarting) await bell.wait(START_MS_MAX, signal);
    watchers.delete(bell.ring);
    const { at, error } = connection;
    if (!at) throw new Offline(error ?? 'no node can be reached');
    return { api: new Api(at.url, at.token, signal), node: at.node, copy, keep: settings.filters };
  }

  async function login(token: string) {
    if (!/^[!-~]+$/.test(token)) throw new TypeError('this text is no token');
    await offer(copy, token);
    sync.restart();
    tell('login');
  }

  async function followLink() {
    const token = takeLinkToken();
    if (token) await login(token).catch(console.error);
  }

  async function stop(forget: boolean) {
    if (forget) tell('forgotten');
    life.abort();
    tabs?.close();
    await leading;
    await storage.close(forget);
  }

  tabs?.addEventListener('message', ({ data }: MessageEvent<TabMessage>) => {
    const isSyncing = turn?.aborted === false;
    if (Array.isArray(data)) copy.changed(data);
    else if (data === 'login') sync.restart();
    else if (data === 'forgotten') closing ??= stop(false);
    else if (data === 'opened') isSyncing && tell(connection);
    else if (!isSyncing) setConnection(data);
  });
  tell('opened');
  await followLink();
  globalThis.addEventListener?.('hashchange', followLink, { signal });
  const leading = platform.lead(signal, (ended) => sync.run((turn = ended))).catch((error) => setConnection({ error: reasonOf(error) }));

  return {
    collection: (name) => openCollection(name, copy, connected, signal),
    login,
    status(show) {
      const watching = within(signal);
      let shown: string;
      const update = coalesced(async () => {
        const [status, keys] = await statusOf(copy, connection);
        const text = JSON.stringify([status, keys]);
        if (text === shown || watching.signal.aborted) return;
        shown = text;
        show(status);
      }, watching.signal);
      copy.listen(['task/', 'upload/', 'refused/', 'user/'], watching.signal, update);
      watchers.add(update);
      update();
      return () => {
        watchers.delete(update);
        watching.abort();
      };
    },
    async close({ forget = false } = {}) {
      if (forget) {
        const [{ waiting, refused }] = await statusOf(copy, connection);
        if (waiting || refused.length) throw new Error(`cannot forget the copy: ${waiting} edits wait, and ${refused.length} are refused`);
      }
      return (closing ??= stop(forget));
    },
  };
}

/** Returns the status, and the keys of its refused edits. */
async function statusOf(copy: Copy, { at, live = false, needsLogin = false, error = null }: Connection): Promise<[Status, string[]]> {
  const [tasks, uploads, refusals, user = null] = await Promise.all([
    copy.list('task'),
    copy.list('upload'),
    copy.list('refused'),
    copy.get('user', 'name'),
  ]);
  const refused = refusals.map(([key, refusal]) => {
    const [collection, id] = split(refusal.address);
    return {
      collection,
      id,
      change: 'file' in refusal ? refusal.file : refusal.edit.change,
      reason: refusal.reason,
      retry: () => copy.retry(key, refusal.address),
      discard: () => copy.write((write) => write('refused', key, undefined)),
    };
  });
  const waiting = tasks.reduce((sum, [, { edits }]) => sum + edits, uploads.length);
  return [{ node: at?.url ?? null, live, user, needsLogin, error, waiting, refused }, refusals.map(([key]) => key)];
}
