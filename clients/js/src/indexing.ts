// Builds the indexes that the app has declared, and moves their logs into them. See `indexes.ts`.

import { split } from './copy.js';
import { type Load, type StoredIndex, keyed } from './indexes.js';
import { newId } from './row.js';
import { type IndexLog, writeSealed } from './sealed.js';
import type { Keyed } from './sorting.js';
import { Bell } from './waiting.js';
import { docOf } from './watch.js';

/** A log with this many entries moves into its index. */
const MERGE_COUNT_MIN = 64;
/** Shortest pause between two looks at the logs, in milliseconds. */
const REST_MS_MIN = 500;
/**
 * The pause grows by this many milliseconds for each row that the indexer has read, and for each id of an index that it has updated.
 * That keeps constant changes from draining the battery. The duration of the work would be a poor measure, because it includes the
 * time in which the app's edits have occupied the storage, or the page was suspended.
 */
const REST_MS_PER_ROW = 0.5;
const REST_MS_PER_ID = 0.02;
/** Longest pause, in milliseconds. */
const REST_MS_MAX = 60_000;
/** Pause after a failure, in milliseconds. */
const RETRY_MS = 600_000;

const idOf = ([{ $id }]: Keyed): string => $id;

/** Ends the entries of `log`, and stores `ids` if they are new. Does nothing if one of the rows that have `guided` the order has changed meanwhile. */
async function commit(index: StoredIndex, log: IndexLog, ids: string | undefined, guided?: Map<string, unknown>): Promise<void> {
  const unlogged = await index.unlogged();
  await index.copy.transact([], (write, _, seal) => {
    const now = index.logIn(seal);
    if (now?.stamp !== log.stamp) return;
    [now.stamp, now.changed] = [newId(), now.changed.slice(log.changed.length)];
    if ([...now.changed, ...unlogged].some((id) => guided?.has(id))) return;
    writeSealed(write, 'seal', seal);
    if (ids !== undefined) writeSealed(write, index.name, { ids });
  }, false);
}

/** Returns the pause that the work calls for, in milliseconds. */
async function build(index: StoredIndex): Promise<number> {
  const { copy, collection, name, sorting } = index;
  const log = { collection, stamp: newId(), changed: [] };
  let isSealed = false;
  // The log begins first, so that it has each write which the read misses.
  await copy.transact([], (write, _, seal) => {
    if (!seal) return;
    isSealed = true;
    writeSealed(write, 'seal', { ...seal, logs: { ...seal.logs, [name]: log } });
    writeSealed(write, name, undefined);
  }, false);
  if (!isSealed) return 0;
  const readAll = async () => (await copy.list('row', `${collection}/`)).map(([address, row]) => docOf<object>(split(address)[1], row));
  const all = index.inMemory?.(await copy.get('epoch', 'id')) ?? keyed(await readAll(), sorting).sort(sorting.compare);
  await commit(index, log, all.map(idOf).join(' '));
  return all.length * REST_MS_PER_ROW;
}

/** Returns the pause that the work calls for, in milliseconds. */
async function update(index: StoredIndex): Promise<number> {
  const { copy, collection, sorting } = index;
  const state = await index.read();
  if (!state) return build(index);
  const { log, ids, doubtful } = state;
  if (log.changed.length < MERGE_COUNT_MIN) return 0;
  const load: Load = async (some) => (await copy.read('row', some.map((id) => `${collection}/${id}`))).map((row, at) => docOf<object>(some[at]!, row));
  const placed: string[] = [];
  const oldPlaces = new Map<string, number>();
  for (const id of ids) {
    if (doubtful.has(id)) oldPlaces.set(id, placed.length);
    else placed.push(id);
  }
  // Binary searches side by side, so that they share their reads. Most changes keep their place, so the old neighbors come first.
  const searches = keyed(await load([...doubtful]), sorting).sort(sorting.compare).map((entry) => ({ entry, low: 0, high: placed.length }));
  const probeOf = ({ entry, low, high }: (typeof searches)[number]): number => {
    const old = oldPlaces.get(idOf(entry)) ?? -1;
    return [old - 1, old].find((place) => low <= place && place < high) ?? (low + high) >> 1;
  };
  const probes = new Map<string, Keyed>();
  const restMs = (): number => (doubtful.size + probes.size) * REST_MS_PER_ROW + ids.length * REST_MS_PER_ID;
  for (let open; (open = searches.filter(({ low, high }) => low < high)).length; ) {
    const wanted = [...new Set(open.map((search) => placed[probeOf(search)]!))].filter((id) => !probes.has(id));
    for (const entry of keyed(await load(wanted), sorting)) probes.set(idOf(entry), entry);
    for (const search of open) {
      const place = probeOf(search);
      const probe = probes.get(placed[place]!);
      if (!probe) return index.doubt(log.stamp, placed[place]!).then(restMs);
      if (sorting.compare(probe, search.entry) < 0) search.low = place + 1;
      else search.high = place;
    }
  }
  for (const { entry, low } of searches.reverse()) placed.splice(low, 0, idOf(entry));
  const text = placed.join(' ');
  await commit(index, log, text === ids.join(' ') ? undefined : text, probes);
  return restMs();
}

/** Keeps the indexes of `dueOf` up to date after each ring, until `signal` aborts. */
export async function maintain(dueOf: () => StoredIndex[], changed: Bell, signal: AbortSignal): Promise<void> {
  for (let restMs = REST_MS_MIN; ; await changed.wait(REST_MS_MAX, signal)) {
    await new Bell().wait(restMs, signal);
    if (signal.aborted) return;
    let [earnedMs, hasFailed] = [0, false];
    // Without an index, as on a full device, lists read all rows.
    for (const index of dueOf()) earnedMs += await update(index).catch(() => ((hasFailed = true), 0));
    restMs = hasFailed ? RETRY_MS : Math.min(REST_MS_MIN + earnedMs, REST_MS_MAX);
  }
}
