// Asks for the erasures that no event reports: of documents that have left the copy, or that belong to a person who is logged out.

import { unless } from './api.js';
import { makeRoom } from './cache.js';
import { byCollection } from './copy.js';
import { checkCuts } from './cuts.js';
import { documentsOf, hasMore } from './erasures.js';
import { documentsWith } from './downloads.js';
import { hashesIn } from './json.js';
import type { Link } from './link.js';
import { covers, partOf } from './prefixes.js';
import { emptyRow } from './row.js';
import { checkErasures, lookUp, seenOf } from './versions.js';
import { DAY_MS, isWithin } from './waiting.js';

/** Interval of the search among all that the device has, in milliseconds. It can take thousands of ids. */
const SWEEP_EVERY_MS = DAY_MS;
/** While one file is being uploaded, its documents are checked again at this interval, in milliseconds. */
const FILE_CHECK_EVERY_MS = 5_000;

/** For each connection, the file whose documents were checked last. */
const lastChecks = new WeakMap<Link, { hash: string; atMs: number }>();

/** Returns the addresses of the documents whose waiting edits reference a file for which `isWanted` holds. */
async function editedWith({ copy }: Link, isWanted: (hash: string) => boolean) {
  const addresses = (await copy.list('task')).map(([address]) => address);
  const rows = await copy.read('row', addresses);
  return addresses.filter((_, at) => hashesIn(rows[at]?.edits).some(isWanted));
}

/** Checks the edits that wait for files, and the refused ones. The outbox checks the others as it sends them. */
export async function sweepUnsent(link: Link) {
  await checkErasures(link, [...(await editedWith(link, () => true)), ...addressesIn(await link.copy.list('refused'))]);
}

/** Returns whether an erasure has removed a file of which a piece is about to be sent. It can have waited for any time behind other files. */
export async function isErased(link: Link, hash: string) {
  const [{ copy }, last] = [link, lastChecks.get(link)];
  if (last?.hash === hash && isWithin(FILE_CHECK_EVERY_MS, last.atMs)) return false;
  const file = await copy.get('file', hash);
  const refused = (await copy.list('refused')).filter((entry) => hashesIn(entry).includes(hash));
  await checkErasures(link, [...(await editedWith(link, (other) => other === hash)), ...addressesIn(refused), ...(file ? documentsOf(file) : [])]);
  lastChecks.set(link, { hash, atMs: Date.now() });
  return !!file && !(await copy.get('file', hash));
}

const addressesIn = (entries: [string, { address: string }][]) => entries.map(([, { address }]) => address);

/** Returns the files that each of these documents references now, if it has no history. There, an erasure looks like a delete. */
async function filesOfLatest(link: Link, all: string[]) {
  const hashes = new Map<string, string[]>();
  for (const [collection, addresses] of byCollection([...new Set(all)], (address) => address)) {
    const { has_history, prefixes } = await partOf(link, collection);
    if (has_history !== false) continue;
    const covered = addresses.filter((address) => covers(prefixes, address));
    const found = await lookUp(link, covered.map((address) => [address, []]), 'true').catch(unless(400, 403, 409, 413, 422, 500));
    found?.forEach(({ behind, document }, at) => behind || hashes.set(covered[at]!, hashesIn(document)));
  }
  return hashes;
}

/**
 * Finds the documents of the opened files that have none, or that a document without history no longer references.
 * No erasure could reach such a file, so it leaves if that fails.
 */
async function placeOpened(link: Link) {
  const { api, copy } = link;
  const [files, uploads] = await Promise.all([copy.list('file'), copy.list('upload')]);
  // An attached file has no node until its upload ends, which can happen while this function runs.
  const waiting = new Set(uploads.map(([hash]) => hash));
  const all = files.filter(([hash, { node, address }]) => !node && !address && !waiting.has(hash));
  const latest = await filesOfLatest(link, all.flatMap(([, file]) => documentsOf(file)));
  const opened = all.filter(([hash, { documents = [] }]) => !documents.length || documents.some((address) => latest.get(address)?.includes(hash) === false));
  if (!opened.length) return;
  const inCopy = new Map((await copy.list('row')).flatMap(([address, { base }]) => hashesIn(base).map((hash) => [hash, [address]])));
  const lost: typeof opened = [];
  for (const [hash, file] of opened) {
    const documents = inCopy.get(hash) ?? (await documentsWith(api, hash).catch(unless(403, 422, 500)));
    if (!documents?.length) lost.push([hash, file]);
    else await copy.transact([['file', hash]], (write, [now]) => now && write('file', hash, { ...(now as typeof file), documents })).catch(() => {});
  }
  await makeRoom(copy, (bytes) => bytes, lost);
}

/**
 * Empties the rows of a collection that does not sync if their document is erased, deleted or denied by a rule, or if an admin has erased
 * its past. These rows become stale, so they are looked up again when the collection syncs.
 */
async function sweepResting(link: Link, collection: string) {
  const { prefixes } = await partOf(link, collection);
  const rows = (await link.copy.list('row', `${collection}/`)).filter(([address, { base }]) => base && covers(prefixes, address));
  const found = await lookUp(link, rows.map(([address, row]) => [address, seenOf(row)])).catch(unless(400, 403, 409, 413, 422, 500));
  const gone = (found ?? []).flatMap(({ behind, version, markers }, at) => {
    const [address, { baseMarkers }] = rows[at]!;
    return !behind && (!version || hasMore(markers, baseMarkers)) ? address : [];
  });
  if (gone.length) await link.copy.changeRows(gone, (row) => (row.edits.length ? row : { ...emptyRow(), isStale: true }));
}

/** Checks everything but the rows of the collections that sync, if it is time. */
export async function sweepAll(link: Link, resting: Set<string>) {
  const { copy } = link;
  if (isWithin(SWEEP_EVERY_MS, await copy.get('sweep', 'at'))) return;
  const parked = (await copy.list('parked')).flatMap(([, { rows, refused, receipts = [] }]) => [...rows.map(([address]) => address), ...addressesIn([...refused, ...receipts])]);
  await placeOpened(link);
  const own = [...addressesIn(await copy.list('receipt')), ...(await copy.list('file')).flatMap(([, file]) => documentsOf(file))];
  await checkErasures(link, [...parked, ...addressesIn(await copy.list('refused')), ...own]);
  await checkCuts(link, own);
  for (const collection of resting) await sweepResting(link, collection);
  // A full device must still sync.
  await copy.write((write) => write('sweep', 'at', Date.now())).catch(() => {});
}
