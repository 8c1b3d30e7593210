// The copy on this device: typed tables in one storage, which report their changes.
//
// The address of a document is `collection/id`.

import { type Json, accumulates, difference, hasFields, patched, same } from './json.js';
import type { Storage, Writes } from './platform.js';
import { type Edit, type Row, contentOf, edited, emptyRow, newId } from './row.js';
import type { File } from './types.js';

export interface StoredLogin {
  token: string;
  name?: string | null;
  /** Seconds since 1970. */
  renew_after?: number;
  renewal?: string | null;
}

interface Tables {
  /** By address. */
  row: Row;
  /** By address, for each row that has edits or is stale. `first` is the key of its oldest edit. */
  task: { edits: number; first: string };
  /** By the key of the edit. */
  refused: { address: string; reason: string } & ({ edit: Edit } | { file: File });
  /** By hash, as the next two. `node` has got the file at the time `at`. */
  file: { size: number; at: number; node?: string };
  bytes: Uint8Array<ArrayBuffer>;
  upload: { collection: string; file: File };
  /** By collection. A cursor is valid for one `scope`: node, client and filter. `at` is the time of its snapshot. */
  cursor: { cursor: string; scope: string; at: number };
  /** `accepted`, `offered` for a token that no node has checked, and `signer/…` for the last token with this header. */
  login: StoredLogin;
  /** `name`, and `offered` for the name in a token that no node has accepted yet. */
  user: string;
}

export type Table = keyof Tables;
export type Write = <T extends Table>(table: T, key: string, value: Tables[T] | undefined) => void;

export const split = (address: string) => address.split('/') as [collection: string, id: string];

export class Copy {
  #listeners = new Set<(keys: string[]) => void>();

  constructor(
    private storage: Storage,
    private tellTabs: (keys: string[]) => void,
  ) {}

  async get<T extends Table>(table: T, key: string) {
    return (await this.read(table, [key]))[0];
  }

  read<T extends Table>(table: T, keys: string[]) {
    return this.storage.read(keys.map((key) => `${table}/${key}`)) as Promise<(Tables[T] | undefined)[]>;
  }

  async list<T extends Table>(table: T, prefix = '') {
    const found = await this.storage.list(`${table}/${prefix}`);
    return found.map(([key, value]) => [key.slice(table.length + 1), value as Tables[T]] as const);
  }

  /** Reads and writes in one transaction. */
  async transact(reads: [Table, string][], change: (write: Write, values: unknown[]) => void) {
    const writes: Writes = new Map();
    const write: Write = (table, key, value) => void writes.set(`${table}/${key}`, value);
    await this.storage.transact(reads.map((read) => read.join('/')), (values) => (change(write, values), writes));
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

  edit(address: string, edit: Omit<Edit, 'key'>) {
    return this.changeRows([address], (row) => withEdit(row, edit));
  }

  /** Makes a refused edit again, unless another tab was faster. */
  retry(key: string, address: string) {
    return this.transact([['refused', key], ['row', address]], (write, [stored, old]) => {
      const refused = stored as Tables['refused'] | undefined;
      if (!refused) return;
      write('refused', key, undefined);
      if ('file' in refused) write('upload', refused.file.$blob, { collection: split(address)[0], file: refused.file });
      else changeRow(write, address, old, (row) => withEdit(row, { ...refused.edit, isFirst: false, by: undefined }));
    });
  }

  /** Reports changed keys that begin with a prefix, without their table, until `signal` aborts. */
  listen(prefixes: `${Table}/${string}`[], signal: AbortSignal, report: (keys: string[]) => void) {
    const listener = (keys: string[]) => {
      const wanted = keys.filter((key) => prefixes.some((prefix) => key.startsWith(prefix)));
      if (wanted.length) report(wanted.map((key) => key.slice(key.indexOf('/') + 1)));
    };
    if (!signal.aborted) this.#listeners.add(listener);
    signal.addEventListener('abort', () => this.#listeners.delete(listener));
  }

  changed(keys: string[]) {
    this.#listeners.forEach((listener) => listener(keys));
  }
}

export function refuse(write: Write, address: string, edit: Edit, reason: string) {
  write('refused', edit.key, { address, edit, reason });
}

/** Returns a row without the edits that have a reason. Lists, texts and counters are whole values, so such edits keep their base. */
export function withoutRefused(write: Write, address: string, row: Row, reasonOf: (edit: Edit) => string | undefined): Row {
  const edits: Edit[] = [];
  let content = row.base;
  row.edits.forEach((edit, at) => {
    const [reason, based] = [reasonOf(edit), content ? { base: content, ...edit } : edit];
    const isRelative = edit.op === 'patch' && accumulates(edit.change);
    if (reason !== undefined) refuse(write, address, isRelative || edit.op === 'put' ? based : edit, reason);
    // With a base, a patch would create the document whose creation was refused.
    else edits.push(isRelative && row.base && edits.length < at ? based : edit);
    content = edited(content, edit);
  });
  return edits.length < row.edits.length ? { ...row, edits, isStale: true } : row;
}

function changeRow(write: Write, address: string, stored: unknown, change: (row: Row) => Row) {
  const old = (stored as Row | undefined) ?? emptyRow();
  const row = change(old);
  if (row === old) return;
  const taskOf = ({ edits, isStale }: Row) => (edits.length || isStale ? { edits: edits.length, first: edits[0]?.key ?? '' } : undefined);
  const task = taskOf(row);
  write('row', address, task || row.base || Object.keys(row.seen).length ? row : undefined);
  if (task || taskOf(old)) write('task', address, task);
}

export function withEdit(row: Row, edit: Omit<Edit, 'key'>): Row {
  const content = contentOf(row);
  let change: Json | null = edit.change;
  if (edit.op === 'patch' && content && !edit.base) {
    change = difference(content, patched(content, change!, hasFields));
    if (same(change, {})) return row;
  }
  return { ...row, edits: [...row.edits, { ...edit, change, key: newId() }] };
}
