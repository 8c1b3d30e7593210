// The copy belongs to one person at a time. What the person before has not sent is parked until a node accepts them again.

import { type Copy, type Entries, type Parked, type Table, type Write, changeRow } from './copy.js';
import { hashesIn } from './json.js';
import { newId } from './row.js';

/** The tables that a handover empties. */
const PERSONAL: Table[] = ['user', 'login', 'file', 'row', 'refused', 'upload', 'task', 'cursor', 'denied'];

/** Returns whether the copy belongs to another person than this one. */
export const isForeign = async (copy: Copy, name: string) => (await copy.read('user', ['name', 'offered'])).some((known) => known && known !== name);

/**
 * Empties the copy in one transaction, and gives it to a person whom no node has accepted yet. Only the logins of that person stay.
 * Returns the copy in its new epoch.
 */
export function handOver(copy: Copy, to: string | undefined, also?: (write: Write) => void) {
  return copy.renew(['parked' as const, ...PERSONAL].map((table) => [table, '']), (write, [earlier, ...lists]) => {
    const [users, logins, files, rows, refused, uploads] = lists as [
      Entries<'user'>, Entries<'login'>, Entries<'file'>, Entries<'row'>, Entries<'refused'>, Entries<'upload'>,
    ];
    const { name = '', offered: owner = name } = Object.fromEntries(users);
    const waiting = rows.filter(([, { edits }]) => edits.length);
    const needed = new Set(hashesIn(earlier));
    for (const author of new Set([name, owner, ...waiting.flatMap(([, { edits }]) => edits.map(({ by = owner }) => by))])) {
      const own: Parked['rows'] = waiting.flatMap(([address, row]) => {
        const edits = row.edits.filter(({ by = owner }) => by === author);
        return edits.length ? [[address, { ...row, edits }]] : [];
      });
      const failed = author === (name || owner) ? refused : [];
      const hashes = new Set(hashesIn([own, failed, author === owner && uploads]));
      const isOwn = ([hash]: readonly [string, unknown]) => hashes.has(hash);
      if (!own.length && !failed.length && !hashes.size) continue;
      write('parked', newId(), { author, rows: own, refused: failed, uploads: uploads.filter(isOwn), files: files.filter(isOwn) });
      hashes.forEach((hash) => needed.add(hash));
    }
    PERSONAL.forEach((table, at) => (lists[at] as Entries<Table>).forEach(([key]) => write(table, key, undefined)));
    for (const [hash] of files) if (!needed.has(hash)) write('bytes', hash, undefined);
    for (const [key, login] of logins) if (to && login.name === to) write('login', key, login);
    write('user', 'offered', to);
    also?.(write);
  });
}

/** Gives a person the parked edits back, and those without an author. They come before edits that were made since. */
export async function unpark(copy: Copy, name?: string | null) {
  for (const [key, { author, rows, refused, uploads, files }] of (await copy.list('parked')).reverse()) {
    if (author && author !== name) continue;
    await copy.transact([['parked', key], ...rows.map(([address]): [Table, string] => ['row', address])], (write, [isParked, ...present]) => {
      if (!isParked) return;
      write('parked', key, undefined);
      rows.forEach(([address, row], at) =>
        changeRow(write, address, present[at], ({ base, edits }) => {
          // The later edits were made without the content of the parked ones.
          const later = edits.map((edit, place) => (place ? edit : { base: base ?? {}, ...edit }));
          return { ...row, edits: [...row.edits, ...later] };
        }),
      );
      for (const entry of refused) write('refused', ...entry);
      for (const entry of uploads) write('upload', ...entry);
      for (const entry of files) write('file', ...entry);
    });
  }
}
