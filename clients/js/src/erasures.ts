// Removes what an admin has erased. This is the one case in which the device discards work.
//
// Each answer with a version also names the erasures of its id, and the device notes these names before it stores the version. So what it
// has of a document is older than an erasure with a new name, and a node that lacks a known name is behind.

import { type Entries, type Parked, type Table, changeRow } from './copy.js';
import { hashesIn } from './json.js';
import type { Link } from './link.js';
import { emptyRow, isBlind, newId } from './row.js';

/** What the present person or an earlier one has on the device. */
type Holdings = Omit<Parked, 'author'>;

/** The tables of holdings, in the order of `listsOf`. */
const TABLES: Table[] = ['refused', 'receipt', 'upload', 'file'];
const listsOf = ({ refused, receipts = [], uploads, files }: Holdings): Entries<Table>[] => [refused, receipts, uploads, files];

/** Returns whether a list has a name that another one lacks. */
export const hasMore = (names?: string[] | null, others?: string[] | null) => names?.some((name) => !others?.includes(name));

/** Returns the addresses of the documents that are known to reference a file. */
export const documentsOf = ({ address, documents = [] }: Entries<'file'>[number][1]) => (address ? [address] : documents);

/** Returns a refusal without content. Its empty edit is for tabs with an older version of the package. */
const noticeOf = (address: string, key: string): Entries<'refused'>[number] =>
  [key, { address, edit: { key, op: 'patch', change: {} }, reason: `document ${address} is erased`, erased: true }];

/** Returns the versions of the content of a document. That of an absent one can be a marker, which outlasts each erasure. */
export const versionsIn = ({ rows, receipts = [] }: Pick<Holdings, 'rows' | 'receipts'>, address: string) => [
  ...rows.flatMap(([other, row]) => (other === address && row.base ? Object.values(row.seen) : [])),
  ...receipts.flatMap(([, receipt]) => (receipt.address === address ? receipt.version : [])),
];

function without(held: Holdings, addresses: string[], survivors: Set<string>): Holdings {
  // Only versions that the node still has show that the erasure was about other content.
  const erased = new Set(addresses.filter((address) => {
    const versions = versionsIn(held, address);
    return !versions.length || versions.some((version) => !survivors.has(address + version));
  }));
  const refused = held.refused.map((entry) => (erased.has(entry[1].address) && !entry[1].isBlind ? noticeOf(entry[1].address, entry[0]) : entry));
  const receipts = held.receipts?.filter(([, { address }]) => !erased.has(address));
  const rows = held.rows.filter(([address, row]) => {
    if (!erased.has(address) || (row.edits.length && isBlind(row))) return true;
    for (const { key } of row.edits) refused.push(noticeOf(address, key));
  });
  const gone = new Set(hashesIn([held.rows, held.refused, held.receipts]));
  for (const [hash, file] of held.files) if (documentsOf(file).some((address) => erased.has(address))) gone.add(hash);
  for (const hash of hashesIn([rows, refused, receipts])) gone.delete(hash);
  return { ...held, rows, refused, receipts, uploads: held.uploads.filter(([hash]) => !gone.has(hash)), files: held.files.filter(([hash]) => !gone.has(hash)) };
}

/** Notes the names of erasures by address, and removes what they cover, in one transaction. Each of `survivors` is an address and a version. */
export async function erase({ copy }: Link, names: Entries<'erasure'>, survivors: Set<string>) {
  // Waiting edits of other documents can need the same files.
  const addresses = [...new Set([...names, ...(await copy.list('task'))].map(([address]) => address))];
  const reads = [...['erasure', 'parked', ...TABLES].map((table) => [table, '']), ...addresses.map((address) => ['row', address])];
  await copy.transact(reads as [Table, string][], (write, [noted, parked, refused, receipts, uploads, files, ...rows]) => {
    // If another loop was faster, the device can have later content by now.
    const known = new Map(noted as Entries<'erasure'>);
    const news = names.filter(([address, all]) => hasMore(all, known.get(address)));
    const erased = news.map(([address]) => address);
    const before = { refused, receipts, uploads, files, rows: addresses.map((address, at) => [address, rows[at] ?? emptyRow()]) } as Holdings;
    const after = without(before, erased, survivors);
    const kept = new Map(after.rows);
    for (const [address, row] of before.rows) {
      if (kept.has(address)) continue;
      changeRow(write, address, row, () => ({ ...emptyRow(), isStale: true }));
      // A new epoch ends the session, which may be about to send these edits or their files.
      if (row.edits.length) write('epoch', 'id', newId());
    }
    TABLES.forEach((table, at) => {
      const left = new Map(listsOf(after)[at]);
      for (const [key] of listsOf(before)[at]!) if (!left.has(key)) write(table, key, undefined);
    });
    for (const entry of after.refused) write('refused', ...entry);
    for (const entry of news) write('erasure', ...entry);

    // People share the bytes of a file.
    const unused = new Map([before, ...new Map(parked as Entries<'parked'>).values()].flatMap(({ files }) => files));
    for (const [key, held] of parked as Entries<'parked'>) {
      const left = without(held, erased, survivors);
      write('parked', key, left as Parked);
      for (const [hash] of left.files) unused.delete(hash);
    }
    for (const [hash] of after.files) unused.delete(hash);
    for (const [hash] of unused) write('bytes', hash, undefined);
  });
}
