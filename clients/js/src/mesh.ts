// Joins the copy, the other tabs and the sync to the object that the app gets.

import { Api, reasonOf } from './api.js';
import { shelfOf } from './cache.js';
import { checkCollection, openCollection } from './collection.js';
import { Copy } from './copy.js';
import { openPrefixes } from './ids.js';
import { dropIndexes } from './index-log.js';
import { StoredIndex } from './indexes.js';
import { maintain } from './indexing.js';
import { isObject, same } from './json.js';
import { type Kept, START_GRACE_MS, including, opened, withoutOverdue } from './keep/resting.js';
import type { Link } from './link.js';
import { tokenIn } from './links/address.js';
import { Logins } from './links/logins.js';
import { followLinks, watchAddress } from './links/page.js';
import { logOut, offer } from './login.js';
import { type OptionNames, warnOfUnknown } from './options/unknown.js';
import { hasUnsent, isForeign } from './owner.js';
import type { Platform, Storage } from './platform.js';
import { Prefetcher, endPrefetching } from './prefetch/prefetcher.js';
import { SEALED } from './sealed.js';
import { sortingOf } from './sorting.js';
import { statusOf, withoutStorage } from './status.js';
import { type Connection, type Settings, Sync } from './sync.js';
import { Tasks } from './tasks.js';
import { errorCodeOf, observed } from './trouble.js';
import { type Collection, type Mesh, Offline, type Options, type PrefetchProgress, type Status } from './types.js';
import { Bell, coalesced, within } from './waiting.js';

/** Interval at which the status checks the end of the login, in milliseconds. */
const STATUS_EVERY_MS = 60_000;
/** How long the status can still say `upToDate` because a frozen tab blocks its read, in milliseconds. */
const OUTDATED_MS_MAX = 1_000;
/** How long a request waits for a connection that is under way, in milliseconds. */
const START_MS_MAX = 10_000;

const OPTION_NAMES: OptionNames<Options> = {
  nodes: true, keep: true, token: true, exchange: true, conflicts: true, dates: true, indexes: true, joinEdits: true, name: true, catchUpMs: true,
  pinFormation: true, prefetch: true,
};
/** What an index can have. With the last two, an app can use one object for its index and its query. */
const INDEX_NAMES = ['sort', 'descending', 'order', 'skip', 'limit'];
/** Begins the changed keys of a tab that logs its writes for the indexes. */
const LOGGED = 'logged';

/** Changed keys of the copy, the state of the syncing tab, or an event. */
type TabMessage = string[] | Connection | 'opened' | 'login' | 'forgotten';

export function checked(options: Options): Settings {
  warnOfUnknown('open', options, OPTION_NAMES);
  const { name = 'peat-mesh', catchUpMs = Infinity, keep } = options;
  if (!options.nodes?.length || !keep) throw new TypeError("open needs nodes and keep, as in { nodes: [location.origin], keep: { notes: 'true' } }");
  const nodes = options.nodes.map((url) => {
    if (!/^https?:\/\/./.test(url)) throw new TypeError(`the node "${url}" must begin with https:// or http://`);
    return url.replace(/(\/api\/v1)?\/*$/, '');
  });
  sortingsOf(options);
  if (options.prefetch && !(typeof options.prefetch.maxBytes === 'number' && options.prefetch.maxBytes >= 0)) {
    throw new TypeError('prefetch needs a limit in bytes, as in { prefetch: { maxBytes: 200_000_000 } }');
  }
  return { ...options, nodes, name, catchUpMs, keep: checkedKeep(keep) };
}

/** Returns the collection and the order of each index. */
function sortingsOf({ indexes = {}, dates }: Options) {
  return Object.entries(indexes).flatMap(([collection, list]) => {
    checkCollection(collection);
    if (Array.isArray(list) && list.every((index) => isObject(index) && Object.keys(index).every((name) => INDEX_NAMES.includes(name)))) {
      return list.map((index) => [collection, sortingOf(index, dates)] as const);
    }
    throw new TypeError(`the indexes of ${collection} must be a list such as [{ sort: 'name', descending: true }, { order: 'doc.price' }]`);
  });
}

function checkedKeep(keep: Options['keep']) {
  Object.keys(keep).forEach(checkCollection);
  return Object.fromEntries(Object.entries(keep).map(([collection, filter]) => [collection, `${filter || true}`]));
}

export async function start(settings: Settings, platform: Platform): Promise<Mesh> {
  watchAddress();
  const { tabs } = platform;
  const life = new AbortController();
  const { signal } = life;
  const watchers = new Set<() => void>();
  const collections = new Map<string, Collection<never>>();
  let connection: Connection = { isStarting: true };
  /** Aborts when this tab stops syncing. */
  let turn: AbortSignal | undefined;
  /** The last state that another tab has reported during this tab's turn. A frozen tab receives that before it learns that its turn is over. */
  let ofSuccessor: Connection | undefined;
  let closing: Promise<void> | undefined;
  /** Why the storage does not work. */
  let failure: string | undefined;

  const tell = (message: TabMessage) => signal.aborted || tabs?.postMessage(message);
  const logins = new Logins(() => watchers.forEach((watcher) => watcher()));
  settings.token = logins.checking(settings);
  const setConnection = (now: Connection) => {
    connection = now;
    logins.noteConnection(now);
    watchers.forEach((watcher) => watcher());
  };
  const storage = observed(platform.storage, (now) => {
    if (now === failure) return;
    failure = now;
    watchers.forEach((watcher) => watcher());
    // The watches have missed the changes that they could not read.
    if (!now) copy.changed(['epoch/shown']);
  });
  const listeners = new Set<(keys: string[]) => void>();
  const copyOn = (store: Storage) => new Copy(store, (keys) => tell([LOGGED, ...keys]), listeners);
  const [copy, copyOfApp] = [copyOn(storage), copyOn(logins.guarding(storage))];
  const tasks = new Tasks(copy, signal);
  const indexes = sortingsOf(settings).map(([collection, sorting]) => new StoredIndex(copy, tasks, collection, sorting));
  const indexesOf = (name: string) => indexes.filter(({ collection }) => collection === name);
  let prefetch: PrefetchProgress | undefined;
  const publish = (state: Connection) => {
    const now = { ...state, prefetch };
    if (turn?.aborted || same(now, connection)) return;
    setConnection(now);
    tell(now);
  };
  const shelf = shelfOf(copy);
  const prefetcher = settings.prefetch ? new Prefetcher(settings.prefetch.maxBytes, shelf, platform.spareBytes, (now) => ((prefetch = now), publish(connection))) : undefined;
  const sync = new Sync(settings, platform, copy, publish, prefetcher?.downloadFrom);

  /** Returns the connection, unless it belongs to an earlier epoch. */
  async function current(): Promise<Connection> {
    const [epoch, { at }] = [await copy.get('epoch', 'id'), connection];
    return at?.epoch && at.epoch !== epoch ? { isStarting: true } : connection;
  }

  async function connected(): Promise<Link> {
    const [bell, untilMs] = [new Bell(), Date.now() + START_MS_MAX];
    watchers.add(bell.ring);
    let now;
    try {
      while ((now = await current()).isStarting && Date.now() < untilMs) await bell.wait(untilMs - Date.now(), signal);
    } finally {
      watchers.delete(bell.ring);
    }
    const { at, error } = now;
    if (!at) throw new Offline(error ?? 'no node can be reached');
    const keep = new Map(Object.entries(settings.keep));
    return { api: new Api(at.url, at.token, signal), node: at.node, run: at.run, copy: copy.during(at.epoch), keep, conflicts: settings.conflicts || undefined, reported: new Map() };
  }

  /** Calls `listener` when a connection or an epoch begins or ends, until `ended` aborts. */
  function onConnection(listener: () => void, ended: AbortSignal) {
    let { at } = connection;
    const watcher = () => same(at, (at = connection.at)) || listener();
    watchers.add(watcher);
    ended.addEventListener('abort', () => watchers.delete(watcher));
    copy.listen(['epoch/id'], ended, listener);
  }

  /** Follows a login with this token, or a logout. */
  function restart(token?: string) {
    logins.reset(token);
    sync.restart();
    tell('login');
  }

  async function login(given: string) {
    const token = tokenIn(given);
    await offer(copy, token);
    restart(token);
  }

  /** Changes the filters of the device. The new epoch makes the tab that syncs use them. */
  async function storeKeep(change: (stored: Kept) => Kept) {
    const keptIn = ([all, resting]: unknown[]) => ({ all, resting }) as Kept;
    const stored = keptIn(await copy.read('keep', ['all', 'resting']));
    const next = change(stored);
    if (same(stored.all, next.all) && same(stored.resting, next.resting)) return;
    await copy.renew([['keep', 'all'], ['keep', 'resting']], (write, now) => {
      const { all, resting } = change(keptIn(now));
      write('keep', 'all', all);
      write('keep', 'resting', resting);
    });
  }

  /** A tab of another version of the app does not take the collections of this one away. */
  const insist = () => storeKeep((stored) => including(stored, settings.keep)).catch(() => {});
  const endRests = () => storeKeep(withoutOverdue).catch(() => {});

  async function lead(ended: AbortSignal) {
    turn = ended;
    ofSuccessor = undefined;
    ended.addEventListener('abort', () => signal.aborted || setConnection(ofSuccessor ?? connection));
    // The tab that has synced until now may have been frozen for any time.
    if (connection.live) setConnection({ ...connection, live: false, upToDate: false });
    tell(connection);
    const changed = new Bell();
    copy.listen([`row/${SEALED}`], ended, changed.ring);
    watchers.add(changed.ring);
    // A collection that is catching up would outdate its index with each page.
    const dueOf = () => indexes.filter(({ collection }) => !connection.isStarting && !connection.loading?.includes(collection));
    const prefetching = prefetcher?.run(ended) ?? endPrefetching(shelf).catch(() => {});
    await Promise.all([sync.run(ended), prefetching, indexes.length && maintain(dueOf, changed, ended)]).finally(() => watchers.delete(changed.ring));
  }

  /** A tab of an older version can write rows without breaking the seal, as with `claim`. */
  function changedInTab(keys: string[]) {
    const unlogged = keys[0] === LOGGED ? [] : keys.flatMap((key) => (key.startsWith('row/') ? key.split('/')[1]! : []));
    if (unlogged.length) copy.transact([], (write, _, seal) => dropIndexes(write, seal, unlogged)).catch(() => {});
    copy.changed(keys);
  }

  async function stop(forget: boolean) {
    if (forget) tell('forgotten');
    life.abort();
    clearInterval(clock);
    clearTimeout(startGrace);
    tabs?.close();
    await leading;
    await storage.close(forget);
  }

  tabs?.addEventListener('message', ({ data }: MessageEvent<TabMessage>) => {
    const isSyncing = turn?.aborted === false;
    if (Array.isArray(data)) changedInTab(data);
    else if (data === 'login') logins.reset(), sync.restart();
    else if (data === 'forgotten') closing ??= stop(false);
    else if (data === 'opened') insist(), isSyncing && tell(connection);
    else if (isSyncing) ofSuccessor = data;
    else setConnection(data);
  });
  copy.listen(['keep/chosen'], signal, async () => (settings.keep = (await copy.get('keep', 'chosen').catch(() => {})) ?? settings.keep));
  platform.storage.onLoss = () => copy.changed(['epoch/id']);
  // A suspended tab can miss the messages of other tabs.
  globalThis.document?.addEventListener('visibilitychange', () => document.hidden || (copy.changed(['epoch/shown']), insist()), { signal });
  // A full device must still open.
  await storeKeep((stored) => opened(stored, settings.keep)).catch(console.error);
  tell('opened');
  // An older version of the package leaves the documents and edits of the person before until a node has accepted the next one.
  const [offered, next] = [await copy.get('login', 'offered'), await copy.get('user', 'offered')];
  if (offered && next && (await isForeign(copy, next))) await offer(copy, offered.token);
  await sync.open(signal);
  await followLinks((token) => logins.ofLink(login(token)), signal);
  const prefixOf = await openPrefixes(copy, settings.nodes[0]!, connected, signal);
  const clock = setInterval(() => {
    tasks.forget();
    setConnection(connection);
    // A tab that thaws can report the end of its old connection to the others.
    if (turn?.aborted === false) tell(connection);
    endRests();
  }, STATUS_EVERY_MS);
  const startGrace = setTimeout(endRests, START_GRACE_MS);
  const leading = platform.lead(signal, lead).catch((error) => setConnection({ error: reasonOf(error), errorCode: errorCodeOf(error) }));

  return {
    // Always the same object, so that it can be a dependency of a hook.
    collection: <T extends object>(name: string) =>
      (collections.get(name) ?? collections.set(name, openCollection(name, copyOfApp, connected, onConnection, prefixOf, indexesOf(name), signal, settings, prefetcher?.around)).get(name)) as unknown as Collection<T>,
    login,
    logout: () => logOut(copy).then(() => restart()),
    async keep(filters) {
      const chosen = checkedKeep(filters);
      settings.keep = chosen;
      // The other tabs must learn of the choice first, or they could insist on a collection that it omits.
      await copy.write((write) => write('keep', 'chosen', chosen));
      await storeKeep(() => ({ all: chosen }));
    },
    status(show) {
      const watching = within(signal);
      let shown: string;
      let last: [Status, string[]] | undefined;
      const report = () => {
        const status = failure ? withoutStorage(last?.[0], failure) : last![0];
        const text = JSON.stringify([status, last?.[1]]);
        if (text === shown || watching.signal.aborted) return;
        shown = text;
        show(status);
      };
      const read = coalesced(async () => {
        last = await statusOf(copy, tasks, await current(), logins, settings.dates);
        report();
      }, watching.signal);
      // A failure is reported without a read, which may never end.
      const isOutdated = () => !!last?.[0].upToDate && !connection.upToDate;
      const withdraw = coalesced(async () => {
        await new Bell().wait(OUTDATED_MS_MAX, watching.signal);
        if (!isOutdated()) return;
        last = [{ ...last![0], live: last![0].live && !!connection.live, upToDate: false }, last![1]];
        report();
      }, watching.signal);
      const update = () => {
        if (failure) Promise.resolve().then(() => failure && report()).catch(console.error);
        if (isOutdated()) withdraw();
        read();
      };
      copy.listen(['task/', 'upload/', 'refused/', 'denied/', 'user/', 'login/', 'epoch/'], watching.signal, update);
      watchers.add(update);
      update();
      return () => {
        watchers.delete(update);
        watching.abort();
      };
    },
    async close({ forget = false } = {}) {
      if (forget) {
        tasks.forget();
        // The status leaves hidden refusals out.
        const [[{ waiting }], refused] = [await statusOf(copy, tasks, connection, logins), await copy.list('refused')];
        if (waiting || refused.length) throw new Error(`cannot forget the copy: ${waiting} edits wait, and ${refused.length} are refused`);
        if ((await copy.list('parked')).some(([, parked]) => hasUnsent(parked))) throw new Error('cannot forget the copy: it has edits of a person who is logged out');
      }
      return (closing ??= stop(forget));
    },
  };
}
