// The copy belongs to one person at a time. What the person before has not sent is parked until a node accepts them again.

import { type Copy, type Entries, type Parked, type Table, type Write, changeRow, split, withoutRefused } from './copy.js';
import { hashesIn } from './json.js';
import { RECEIPT_MS_MAX } from './losses.js';
import { unpacked } from './packs.js';
import { type Edit, basedOn, newId } from './row.js';
import { writeNewSeal } from './sealed.js';
import { NO_CURSOR } from './subscription.js';
import { isOverdue } from './waiting.js';

/** The tables that a handover empties. */
const PERSONAL: Table[] = ['user', 'login', 'file', 'row', 'refused', 'upload', 'cursor', 'denied', 'receipt', 'task'];

/** Returns the person to whom a new edit belongs, if there is one. */
export const ownerOf = async (copy: Copy) => (await copy.read('user', ['offered', 'name'])).find(Boolean);

/** Returns the author of a refused edit, if an older version of the package has noted one. */
export const authorOf = (refusal: object) => (refusal as { edit?: Edit }).edit?.by;

/** Returns whether a person has left something that no node has confirmed. */
export const hasUnsent = ({ rows, refused, uploads }: Parked) => rows.length + refused.length + uploads.length > 0;

/** Returns whether the copy, or an edit or file that waits in it, belongs to another person than this one. */
export async function isForeign(copy: Copy, name: string) {
  const unsent = [...(await copy.waitingEdits()), ...(await copy.list('upload')).map(([, upload]) => upload)];
  const people = [...(await copy.read('user', ['offered', 'name'])), ...unsent.map(({ by }) => by)];
  return people.some((known) => known && known !== name);
}

/**
 * Empties the copy in one transaction, and gives it to a person whom no node has accepted yet. Only the logins of that person stay.
 * Returns the copy in its new epoch.
 */
export function handOver(copy: Copy, to: string | undefined, also?: (write: Write) => void) {
  return copy.renew(['parked' as const, ...PERSONAL].map((table) => [table, '']), (write, [earlier, ...lists], seal) => {
    const [users, logins, files, rows, refused, uploads, cursors, denied, receipts] = lists as [
      Entries<'user'>, Entries<'login'>, Entries<'file'>, Entries<'row'>, Entries<'refused'>, Entries<'upload'>, Entries<'cursor'>, Entries<'denied'>,
      Entries<'receipt'>,
    ];
    const { name = '', offered: owner = name } = Object.fromEntries(users);
    const records = new Map(rows);
    const waiting = rows.filter(([, { edits }]) => edits.length).map(([address, row]) => [address, unpacked(row, records)] as const);
    const isExpired = ([, parked]: [string, Parked]) => !hasUnsent(parked) && parked.receipts?.every(([, { at }]) => isOverdue(at, RECEIPT_MS_MAX));
    const expired = (earlier as Entries<'parked'>).filter(isExpired);
    // A parked row can also mention a file that only this person has downloaded, and no record would be left to remove its bytes.
    const needed = new Set((earlier as Entries<'parked'>).flatMap((entry) => (expired.includes(entry) ? [] : entry[1].files.map(([hash]) => hash))));
    const kept = [...cursors, ...denied].map(([collection]) => collection);
    const others = [...waiting.flatMap(([, { edits }]) => edits.map(({ by }) => by)), ...[...refused, ...receipts].map(([, refusal]) => authorOf(refusal))];
    // Any other file goes with the edits that reference it.
    const referenced = new Set(hashesIn(waiting));
    const loose = uploads.flatMap(([hash, upload]) => (referenced.has(hash) ? [] : upload));
    // These belong to nobody's work, and parked files cannot make room for the edits of the next person.
    const prefetched = new Set(files.flatMap(([hash, file]) => (file.prefetched === 'downloaded' ? hash : [])));
    for (const author of new Set([name, owner, ...others, ...loose.map(({ by }) => by)].map((by = owner) => by))) {
      const own: Parked['rows'] = waiting.flatMap(([address, row]) => {
        // As after a refusal, an edit must not repeat the changes of those that leave its row.
        const { edits } = withoutRefused(() => {}, address, row, ({ by = owner }) => (by === author ? undefined : ''));
        return edits.length ? [[address, { ...row, edits }]] : [];
      });
      const failed = refused.filter(([, refusal]) => author === (authorOf(refusal) ?? (name || owner)));
      const atRisk = receipts.filter(([, receipt]) => !receipt.isPassedOn && author === (authorOf(receipt) ?? owner));
      const hashes = new Set(hashesIn([own, failed, atRisk, loose.filter(({ by = owner }) => by === author)]).filter((hash) => !prefetched.has(hash)));
      const isOwn = ([hash]: readonly [string, unknown]) => hashes.has(hash);
      if (!own.length && !failed.length && !atRisk.length && !hashes.size) continue;
      write('parked', newId(), { author, rows: own, refused: failed, uploads: uploads.filter(isOwn), files: files.filter(isOwn), receipts: atRisk, kept });
      hashes.forEach((hash) => needed.add(hash));
    }
    PERSONAL.forEach((table, at) => (lists[at] as Entries<Table>).forEach(([key]) => write(table, key, undefined)));
    for (const [key] of expired) write('parked', key, undefined);
    for (const [hash] of [...files, ...expired.flatMap(([, parked]) => parked.files)]) if (!needed.has(hash)) write('bytes', hash, undefined);
    for (const [key, login] of logins) if (to && login.name === to) write('login', key, login);
    write('user', 'offered', to);
    if (seal) writeNewSeal(write);
    also?.(write);
  });
}

/**
 * Gives a person the parked edits back, and those without an author. They come before edits that were made since.
 * What came from a node stays hidden until the session has checked the right to read it.
 */
export async function unpark(copy: Copy, name?: string | null) {
  for (const [key, { author, rows, refused, uploads, files, receipts = [], kept = [] }] of (await copy.list('parked')).reverse()) {
    if (author && author !== name) continue;
    await copy.transact([['parked', key], ...rows.map(([address]): [Table, string] => ['row', address])], (write, [isParked, ...present]) => {
      if (!isParked) return;
      write('parked', key, undefined);
      rows.forEach(([address, row], at) =>
        changeRow(write, address, present[at], ({ base, edits }) => {
          // The later edits were made without the content of the parked ones.
          const later = edits.map((edit, place) => (place ? edit : basedOn(base ?? {}, edit)));
          return { ...row, edits: [...row.edits, ...later], isHidden: kept.includes(split(address)[0]) };
        }),
      );
      for (const collection of kept) {
        write('denied', collection, true);
        write('cursor', collection, NO_CURSOR);
      }
      for (const entry of refused) write('refused', ...entry);
      for (const entry of receipts) write('receipt', ...entry);
      for (const [hash, upload] of uploads) write('upload', hash, { ...upload, by: undefined });
      for (const entry of files) write('file', ...entry);
    });
  }
}
