// The copy on this device: typed tables in one storage, which report their changes.
//
// The address of a document is `collection/id`.

import { isFull, makeRoomWhenFull } from './cache.js';
import type { Scan } from './catch-up.js';
import { collapsed } from './collapse.js';
import type { Formation } from './formation/check.js';
import { logWrites } from './index-log.js';
import { type Json, accumulates, difference, hasFields, hashesIn, patched, same } from './json.js';
import { momentOf } from './moment.js';
import { packed, recordsOf } from './packs.js';
import { type Storage, type Writes, withoutTable } from './platform.js';
import type { Ceiling, PrefetchMarks } from './prefetch/contracts.js';
import { ENTER_AGAIN, resendable } from './rejections/bases.js';
import { carriedItems } from './rejections/carried.js';
import { repeatedIn, withoutRepeats } from './rejections/repeats.js';
import { type Rights, may } from './rights.js';
import { type Edit, type Markers, type Row, basedOn, confirmedOf, contentOf, edited, emptyRow, isBlind, newId, singlesOf, traced } from './row.js';
import { SEAL, SEALED, type Seal, writeSealed } from './sealed.js';
import { type File, Offline, type RefusalCode, type Violation } from './types.js';

export interface StoredLogin {
  token: string;
  name?: string | null;
  /** Seconds since 1970. */
  renew_after?: number;
  renewal?: string | null;
}

/** An edit that a node has confirmed, and can still lose. See `losses.ts`. */
export interface Receipt {
  address: string;
  edit: Edit;
  bytes: number;
  node: string;
  version: string;
  markers?: Markers;
  at: number;
  /** The last run of `node` that had the edit. */
  run: string;
  /** Whether `node` has had time and a connection to give the edit to its peers. */
  isPassedOn?: boolean;
  missedSince?: number;
}

export interface Tables {
  /** By address. */
  row: Row;
  /** By address, for each row that has edits or is stale. `first` is the key of its oldest edit. See `indexes.ts` for `isLogged`. */
  task: { edits: number; first: string; isLogged?: true };
  /** By the key of the edit. `isBlind` is that of its row. `madeOn` is that row without edits, if another node may take the edit: see `forbidden.ts`. */
  refused: { address: string; reason: string; code?: RefusalCode; violations?: Violation[]; erased?: true; isBlind?: boolean; hadNoContent?: boolean; carried?: string[]; madeOn?: Row } & ({ edit: Edit } | { file: File });
  /** By the key of the edit. */
  receipt: Receipt;
  /**
   * By hash, as the next two. `node` has got the file at the time `at`, or `refused` is the key of its refusal.
   * Once the document `address` references an attached file, `holders` are the nodes that need no offer. Both have values of `Link.run`.
   * `documents` are the addresses of some documents that reference an opened file.
   */
  file: { size: number; at: number; node?: string; refused?: string; address?: string; holders?: string[]; documents?: string[] } & PrefetchMarks;
  bytes: Uint8Array<ArrayBuffer>;
  /** `refusals` has the time of the last refusal by the URL of its node, and `since` that of the first one. `by` is as in an edit. */
  upload: { collection: string; file: File; refusals?: Record<string, number>; since?: number; reason?: string; by?: string };
  /**
   * By collection. A cursor is valid for one `scope`: node, client and filter. `at` is the time of its snapshot.
   * `missedCount` counts the changes that have arrived since an absence, until the collection is live.
   * Without a cursor, the collection is catching up; it `wasComplete` if it has had a cursor before.
   */
  cursor: { cursor: string; scope: string; at: number; missedCount?: number; scan?: Scan; wasComplete?: boolean };
  /** `accepted`, `offered` for a token that no node has checked, and `signer/…` for the last token with this header. */
  login: StoredLogin;
  /**
   * `name`; `offered` for the name in a token that no node has accepted yet; `cookie` while a logout has not removed that; `out` after a
   * logout; `subject` for the person in the token of a provider; `roles` as in `roles/stored.ts`.
   */
  user: string;
  /** By the URL of a node, what it has last allowed a client without a login. */
  visitor: Rights;
  /** By address, the names of the erasures of a document. See `erasures.ts`. */
  erasure: string[];
  /** `at` is the time of the last search for erasures, and `cuts` that of the last check in `cuts.ts`. */
  sweep: number;
  /** By the time of the logout. */
  parked: Parked;
  /** By the name of a node, the earliest time at which it can have started, and when it was asked. */
  start: [number, number];
  /** By the name of a node whose invitation has prefixes. */
  leaf: true;
  /** By the URL of a node, a space and a collection: the prefix for new ids, or ''. The collection `*` stands for unknown ones. */
  prefix: string;
  /** By collection, for those without history. */
  latest: true;
  /** By collection, for those that the person could read before. The next session removes it if they still can. */
  denied: true;
  /** `all` has the filters of the device, and `chosen` those that a tab has set for all tabs. */
  keep: Record<string, string>;
  /** `known` describes the formation that the copy has synced with. It outlasts a logout, as parked edits do. */
  formation: Formation;
  /** Only `ceiling`. */
  prefetch: Ceiling;
  /** `id` changes with each login, logout and `keep`, and is gone when the browser has deleted the copy. */
  epoch: string;
}

export type Entries<T extends Table> = [key: string, value: Tables[T]][];

/** What a person has left unsent. */
export interface Parked {
  /** Empty for a person without a login. */
  author: string;
  rows: Entries<'row'>;
  refused: Entries<'refused'>;
  uploads: Entries<'upload'>;
  files: Entries<'file'>;
  receipts?: Entries<'receipt'>;
  /** The collections that the copy had from a node. The person may return without the right to read them. */
  kept?: string[];
}

export type Table = keyof Tables;
/** An event that is reported like a changed key, but is not stored: `resolve` was called for an address, or a write has found the device full. */
type Announcement = `conflicts/${string}` | 'device/full';
export type Write = <T extends Table>(table: T, key: string, value: Tables[T] | undefined) => void;

type Change = (write: Write, values: unknown[], seal?: Seal) => void;

export const split = (address: string) => address.split('/') as [collection: string, id: string];

/** Returns each collection with its items. */
export const byCollection = <T>(items: T[], addressOf: (item: T) => string) =>
  [...new Set(items.map((item) => split(addressOf(item))[0]))].map((name) => [name, items.filter((item) => split(addressOf(item))[0] === name)] as const);

/** What a write of the app reads for `authorIn`. */
export const AUTHOR: [Table, string][] = [['user', 'offered'], ['user', 'name'], ['user', 'out'], ['user', 'subject'], ['visitor', '']];

/** Returns the names of the person to whom a write belongs. A visitor has none. */
export function authorIn([offered, name, isOut, subject, visitors]: unknown[], collection: string) {
  const isPublic = () => (visitors as Entries<'visitor'>).some(([, rights]) => may(rights, 'write', collection));
  if (isOut && !offered && !name && !isPublic()) throw new Error('cannot write: the user is logged out; log in first');
  return [offered ?? name, subject];
}

export class Copy {
  constructor(
    private storage: Storage,
    private tellTabs: (keys: string[]) => void,
    private listeners = new Set<(keys: string[]) => void>(),
    readonly epoch?: string,
  ) {}

  /** Returns this copy for work that must end with an epoch. So the session of one person never meets the data of the next. */
  during(epoch: string | undefined) {
    return new Copy(this.storage, this.tellTabs, this.listeners, epoch);
  }

  /** Begins a new epoch with a transaction, and returns the copy for it. */
  async renew(reads: [Table, string][] = [], change?: Change) {
    const epoch = newId();
    await this.transact(reads, (write, values, seal) => {
      change?.(write, values, seal);
      write('epoch', 'id', epoch);
    });
    return this.during(epoch);
  }

  /** Removes the epoch from the end of the values of a transaction. */
  #checked(values: unknown[]) {
    if (values.pop() !== this.epoch && this.epoch) throw new Offline('the login or the copy has changed');
    return values;
  }

  async get<T extends Table>(table: T, key: string) {
    return (await this.read(table, [key]))[0];
  }

  async read<T extends Table>(table: T, keys: string[]) {
    return this.#checked(await this.storage.read([...keys.map((key) => `${table}/${key}`), 'epoch/id'])) as (Tables[T] | undefined)[];
  }

  async author(collection: string) {
    return authorIn(this.#checked(await this.storage.read([...AUTHOR.map((read) => read.join('/')), 'epoch/id'])), collection);
  }

  /** Returns the edits that wait. */
  async waitingEdits() {
    const rows = await this.read('row', (await this.list('task')).map(([address]) => address));
    return rows.flatMap((row) => row?.edits ?? []);
  }

  /** `prefix` is empty, or ends with a slash. Leaves sealed records out. */
  async list<T extends Table>(table: T, prefix = '') {
    return ((await this.get(table, prefix)) as unknown as Entries<T>).filter(([key]) => !key.startsWith(SEALED));
  }

  /**
   * Reads and writes in one transaction; an empty key reads a whole table. On a full device, it runs again with fewer cached files.
   * With `mayEvict` set to `'cache'`, the prefetched files remain.
   */
  async transact(reads: [Table, string][], change: Change, mayEvict: boolean | 'cache' = true): Promise<void> {
    const writes: Writes = new Map();
    const write: Write = (table, key, value) => void writes.set(`${table}/${key}`, value);
    try {
      await this.storage.transact([...[...reads, SEAL].map((read) => read.join('/')), 'epoch/id'], (values) => {
        const seal = this.#checked(values).pop() as Seal | undefined;
        change(write, values, seal);
        logWrites(write, writes, seal);
        return writes;
      });
    } catch (error) {
      if (isFull(error) && mayEvict && (await makeRoomWhenFull(this, mayEvict === 'cache'))) return this.transact(reads, change, mayEvict);
      throw error;
    }
    if (!writes.size) return;
    this.changed([...writes.keys()]);
    this.tellTabs([...writes.keys()]);
  }

  write(change: (write: Write) => void) {
    return this.transact([], change);
  }

  /** Replaces rows in one transaction. `change` returns its argument to keep a row. */
  changeRows(addresses: string[], change: (row: Row, address: string, write: Write) => Row) {
    return this.transact(addresses.map((address) => ['row', address]), (write, rows) =>
      addresses.forEach((address, at) => changeRow(write, address, rows[at], (row) => change(row, address, write))),
    );
  }

  edit(address: string, editOf: (row: Row, author: unknown[]) => Omit<Edit, 'key'>, mayJoin?: boolean) {
    return this.transact([['row', address], ['latest', split(address)[0]], ['cursor', split(address)[0]], ...AUTHOR], (write, [stored, isLatest, position, ...people], seal) =>
      changeRow(write, address, stored, (old) => {
        const edit = editOf(old, authorIn(people, split(address)[0]));
        const isOutside = edit.op === 'put' && !edit.isFirst && !old.base;
        const row = withEdit(old, isOutside ? { ...edit, madeAt: momentOf(position as Tables['cursor'] | undefined, Object.values(old.seen)) } : edit, mayJoin ? seal : undefined);
        return isLatest ? collapsed(row) : packed(write, row);
      }),
    );
  }

  /** Makes a refused edit again, unless another tab was faster. */
  retry(key: string, address: string) {
    return this.transact([['refused', key], ['row', address]], (write, [stored, old]) => {
      const refused = stored as Tables['refused'] | undefined;
      if (!refused) return;
      write('refused', key, undefined);
      if (refused.erased) return;
      if ('file' in refused) return write('upload', refused.file.$blob, { collection: split(address)[0], file: refused.file });
      const safe = resendable(refused, (old as Row | undefined) ?? emptyRow());
      if (!safe) return write('refused', key, { ...refused, ...ENTER_AGAIN });
      const edit = { ...safe, key, isTied: !refused.isBlind };
      // A node can have the edit after all. With the same key and change, it does not count again.
      changeRow(write, address, old, (row) => (edit.isLost || accumulates(edit.change) ? { ...row, edits: [...row.edits, edit] } : withEdit(row, edit)));
    });
  }

  /** Reports changed keys that begin with a prefix, without their table, until `signal` aborts. */
  listen(prefixes: (`${Table}/${string}` | Announcement)[], signal: AbortSignal, report: (keys: string[]) => void) {
    const listener = (keys: string[]) => {
      const wanted = keys.filter((key) => !key.startsWith(`task/${SEALED}`) && prefixes.some((prefix) => key.startsWith(prefix)));
      if (wanted.length) report(wanted.map(withoutTable));
    };
    if (!signal.aborted) this.listeners.add(listener);
    signal.addEventListener('abort', () => this.listeners.delete(listener));
  }

  /** Reports an event to the listeners of all tabs. */
  announce(event: Announcement) {
    this.changed([event]);
    this.tellTabs([event]);
  }

  changed(keys: string[]) {
    this.listeners.forEach((listener) => listener(keys));
  }
}

export function refuse(write: Write, address: string, edit: Edit, reason: string, code: RefusalCode) {
  write('refused', edit.key, { address, edit, reason, code });
}

/** Returns a row without the edits that have a reason. Lists, texts and counters are whole values, so such edits keep their base. */
export function withoutRefused(write: Write, address: string, row: Row, reasonOf: (edit: Edit) => string | undefined, more?: { code: RefusalCode; violations?: Violation[]; madeOn?: Row }): Row {
  const edits: Edit[] = [];
  const isUntied = isBlind(row);
  let content = confirmedOf(row);
  let surviving = content;
  let carried: string[][] | undefined;
  const carriedBy = (at: number) => (carried ??= carriedItems(row))[at]!;
  // An edit with a base can have shown erased content, which the edits after it repeat.
  let isAfterBase = false;
  row.edits.forEach((edit, at) => {
    const [reason, based] = [reasonOf(edit), basedOn(content && withoutRepeats(content, edit, surviving ?? content), edit)];
    const isRelative = edit.op === 'patch' && accumulates(edit.change);
    const hasBase = isRelative || edit.op === 'put';
    const items = reason !== undefined && hasBase && carriedBy(at).length ? carriedBy(at) : undefined;
    if (reason !== undefined) write('refused', edit.key, { address, edit: hasBase ? based : edit, reason, ...more, isBlind: isUntied, hadNoContent: !content, carried: items });
    // With a base, a patch would create the document whose creation was refused.
    else edits.push((isAfterBase && edit.change) || (isRelative && row.base && edits.length < at) ? based : edit);
    if (reason !== undefined && edit.base) isAfterBase = true;
    content = edited(content, edit);
    if (reason === undefined) surviving = edited(surviving, edit);
  });
  return edits.length < row.edits.length ? { ...row, edits, isStale: true } : row;
}

export function changeRow(write: Write, address: string, stored: unknown, change: (row: Row) => Row) {
  const old = (stored as Row | undefined) ?? emptyRow();
  const row = change(old);
  if (row === old) return;
  const taskOf = ({ edits, isStale }: Row): Tables['task'] | undefined =>
    edits.length || isStale ? { edits: edits.reduce((sum, edit) => sum + (singlesOf(edit)?.count ?? 1), 0), first: edits[0]?.key ?? '', isLogged: true } : undefined;
  const records = new Set(recordsOf(row));
  for (const name of recordsOf(old)) if (!records.has(name)) writeSealed(write, name, undefined);
  const task = taskOf(row);
  write('row', address, task || row.base || Object.keys(row.seen).length ? traced(old, row) : undefined);
  if (task || taskOf(old)) write('task', address, task);
}

/** With a seal, the edit may join others, unless it adds a file or creates a counter. */
function withEdit(row: Row, edit: Omit<Edit, 'key'>, seal?: Seal): Row {
  const content = contentOf(row);
  let change: Json | null = edit.change;
  if (edit.op === 'patch' && content && !edit.base) {
    change = difference(content, patched(content, change!, hasFields));
    if (same(change, {})) return row;
    if (seal && !edit.steps) change = { ...repeatedIn(edit.change!, row.edits), ...change };
  }
  const hashes = seal && hashesIn(content);
  const mayJoin = hashes && !edit.steps && hashesIn(change).every((hash) => hashes.includes(hash));
  return { ...row, edits: [...row.edits, { ...edit, change, key: newId(), ...(mayJoin && { unsentIn: seal.id }) }] };
}
