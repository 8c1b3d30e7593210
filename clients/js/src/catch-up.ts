// Makes the copy of a collection equal to the result at a node, without a cursor. Each step stores its work, so a break loses only one.
//
// A comparison finds a few differences cheaply. If there are many, as in an empty copy, a scan lists all versions in the order of their
// ids first. The scan can span connections and nodes, so only the comparison after it shows that the copy is complete.

import { type Schemas, hasStatus } from './api.js';
import { type Answers, Comparison } from './comparison.js';
import { split } from './copy.js';
import type { Link } from './link.js';
import { refresh } from './lookup.js';
import { markedVersion, withoutMark } from './marks.js';
import { paceOf, paced, speedUp } from './pace.js';
import { covers, partOf } from './prefixes.js';
import { type Row, emptyRow } from './row.js';
import type { SyncProgress } from './types.js';
import { DAY_MS, isOverdue } from './waiting.js';

/** With more differences for each row, a scan takes fewer bytes than a comparison. */
const UNEQUAL_SHARE_MAX = 1 / 32;
/** How long the row of an absent document stays, in milliseconds. */
const ABSENT_MS_MAX = 30 * DAY_MS;

/** How far a scan has come. `after` is its last id, and `null` at the end. */
export interface Scan {
  filter?: string;
  after?: string | null;
  done: number;
  total?: number | null;
}

export type Ask = (message: Schemas['ClientMessage']) => Promise<{ parts?: Answers }>;

/** Yields after each step. Returns `false` if the node cannot compare, so that a snapshot must follow. */
export type Steps = AsyncGenerator<void, boolean>;

/** Returns the rows with content that the node can have, and removes those that have long been absent. */
async function presentRows(link: Link, collection: string): Promise<[string, Row][]> {
  const [rows, { prefixes }] = [await link.copy.list('row', `${collection}/`), await partOf(link, collection)];
  const old = rows.filter(([, row]) => isOverdue(row.absentSince, ABSENT_MS_MAX));
  await link.copy.changeRows(old.map(([address]) => address), (row) => (row.base || row.edits.length ? row : emptyRow()));
  return rows.filter(([address, row]) => row.base && covers(prefixes, address));
}

/** Returns a function for the version by which a row is compared. A row that lacks something which this node would tell has none. */
async function versionsAt(link: Link, collection: string): Promise<(row: Row) => string | undefined> {
  const hasDeadlines = (await partOf(link, collection)).has_history === false;
  return (row) => (hasDeadlines && row.expiresAt === undefined ? undefined : link.conflicts ? markedVersion(row) : row.version);
}

async function* refreshed(link: Link, addresses: string[], progress: SyncProgress): Steps {
  while (addresses.length) {
    const page = addresses.splice(0, paceOf(link.api));
    await refresh(link, page);
    progress.done += page.length;
    if (addresses.length) yield;
  }
  return true;
}

/** Ends a snapshot that has `named` some addresses. Each other document is gone, or has not reached this node yet. */
export async function* afterSnapshot(link: Link, progress: SyncProgress, named: Set<string>): Steps {
  const rows = await presentRows(link, progress.collection);
  return yield* refreshed(link, rows.flatMap(([address]) => (named.has(address) ? [] : address)), progress);
}

function unlessRefused(error: Error): undefined {
  if (!hasStatus(error.cause ?? error, 400, 403, 404, 405, 409, 422, 500)) throw error;
}

async function* scanned(link: Link, progress: SyncProgress, { filter, after, done, total }: Scan): AsyncGenerator<void> {
  const [{ api, copy }, { collection }] = [link, progress];
  const versionOf = await versionsAt(link, collection);
  const isListed = (row: Row | undefined, { version }: Schemas['PageItem']) => row && withoutMark(versionOf(row) ?? '') === version;
  // A query needs a field to leave out the others. If the node or a gateway refuses it, the comparison does all the work.
  const query = (more: object) => paced(api, api.json<Schemas['Page']>('/query', { collection, filter, fields: 'doc._', ...more }).catch(unlessRefused));
  while (after !== null) {
    const { documents = [], next = null } = (await query({ after, limit: paceOf(api) })) ?? {};
    if (next && total === undefined) total = (await query({ limit: 1, total: true }))?.total ?? null;
    const addresses = documents.map(({ id }) => `${collection}/${id}`);
    const rows = await copy.read('row', addresses);
    const unequal = addresses.filter((_, at) => !isListed(rows[at], documents[at]!));
    await refresh(link, unequal);
    [after, done] = [next, done + documents.length];
    const position = await copy.get('cursor', collection);
    // Without locks, another tab can have finished.
    if (position && !position.cursor) await copy.write((write) => write('cursor', collection, { ...position, scan: { filter, after, done, total } }));
    if (!unequal.length) speedUp(api);
    Object.assign(progress, { done, total: total ?? null });
    yield;
  }
}

/** Catches up while the live query of the collection is open, which reports all later changes. Continues `scan`, if there is one. */
export async function* catchUp(link: Link, progress: SyncProgress, ask: Ask, scan?: Scan): Steps {
  const { collection } = progress;
  const filter = link.keep.get(collection);
  if (scan) yield* scanned(link, progress, scan);
  const versionOf = await versionsAt(link, collection);
  const own = (await presentRows(link, collection)).map(([address, row]): [string, string | undefined] => [split(address)[1], versionOf(row)]);
  // The marks cost the node a read of each history, and an empty copy gets them with its documents.
  const conflicts = own.length ? link.conflicts : undefined;
  const comparison = new Comparison(own);
  const compare = async (parts: string[]) => (await paced(link.api, ask({ type: 'compare', query: '/', collection, filter, conflicts, parts, seed: comparison.seed }))).parts;
  for (;;) {
    const found = await comparison.step(paceOf(link.api), compare);
    if (!found) return false;
    found.forEach((version, id) => link.reported.set(`${collection}/${id}`, withoutMark(version)));
    yield* refreshed(link, [...found.keys()].map((id) => `${collection}/${id}`), progress);
    if (comparison.isDone) return true;
    if (!scan && comparison.unequalCount > own.length * UNEQUAL_SHARE_MAX) return yield* catchUp(link, progress, ask, { filter, done: 0 });
    yield;
  }
}
