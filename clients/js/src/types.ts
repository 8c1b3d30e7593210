// The public interface of the package.

export interface Options {
  /** The URLs of your nodes, in order of preference: `['https://truck-7.example.org:8081', 'https://office.example.org']`. */
  nodes: string[];
  /**
   * The collections to copy to this device, each with a filter that selects its documents. The filter `'true'` selects all of them.
   *
   * If you leave out a collection that the device has kept before, it remains for 7 days without syncing, so that your app can add it
   * again with `Mesh.keep`.
   */
  keep: Record<string, string>;
  /**
   * A function that returns the user's token. The client calls it again after a node has responded with 401. Until it returns, you can
   * use the copy, and edits wait. You don't need this option for login links.
   *
   * Unless you set `exchange`, `open` calls the function even when the device is offline, and waits up to a second for it. If it
   * returns another person's token, that person becomes the user.
   */
  token?: () => Credentials | Promise<Credentials>;
  /** Whether `token` comes from an OpenID Connect provider. The client then exchanges it for a token that works without internet. */
  exchange?: boolean;
  /** Whether documents have the field `$hasConflicts`. The node then has to read the history of each document that it sends. */
  conflicts?: boolean;
  /**
   * Whether to store each `Date` as a `$timestamp`, and return each `$timestamp` as a `Date`. By default, a `Date` is stored as a
   * string.
   */
  dates?: boolean;
  /**
   * Indexes for long lists, by collection. Give each index the same order as the query that uses it: `{ parts: [{ sort: 'name' }] }`.
   * A `watch` that has this order, a `limit` and no `where` then reads only its own page instead of the whole collection.
   */
  indexes?: Record<string, Index[]>;
  /**
   * Whether to send consecutive updates of a document as one edit, as long as none of them has been sent. Rules and the history then
   * see only their result.
   */
  joinEdits?: boolean;
  /** Whether the copy refuses to sync with a node of another formation, so that edits made against staging never reach production. */
  pinFormation?: boolean;
  /**
   * Downloads the files of the kept documents in advance, the smallest first, so that they open offline. `maxBytes` limits the total
   * size of these files. `Status.prefetch` reports the progress.
   */
  prefetch?: { maxBytes: number };
  /** The name of the database in a browser, or the folder in Node.js. Default: `peat-mesh`. */
  name?: string;
  /**
   * How many milliseconds an edit waits for a node that has the edited version. After that, the client sends the edit to a node that
   * is behind, which can lose data when the nodes sync. By default, the edit waits for 7 days and is then listed as rejected.
   */
  catchUpMs?: number;
}

export type Index = Pick<Query<Record<string, unknown>>, 'sort' | 'descending' | 'order'>;

/** A token. If you set `exchange` and also return a `refreshToken`, the node renews the login with the provider. */
export type Credentials = string | { token: string; refreshToken?: string };

export interface Mesh {
  collection<T extends object = Record<string, unknown>>(name: string): Collection<T>;
  /** Calls `show` with the status, now and after each change. Returns a function that stops the calls. */
  status(show: (status: Status) => void): () => void;
  /**
   * Logs a user in with one of the formation's tokens, or with a whole login link. If the token names another user, the previous user
   * is logged out, even when the device is offline. If no node accepts the token, `Status.errorCode` becomes `login`.
   */
  login(token: string): Promise<void>;
  /**
   * Logs the user out and removes all documents from this device, even when it is offline. The user's waiting and rejected edits are
   * hidden until that user logs in again.
   *
   * Writes then fail until the client knows a user again, unless a node lets visitors write. If you use the option `token`, end your
   * app's own session first, because the client calls that function again.
   */
  logout(): Promise<void>;
  /**
   * Replaces the option `keep` in all tabs. The next time the client connects, it removes the collections that you have left out.
   * Waiting edits are not removed.
   */
  keep(filters: Record<string, string>): Promise<void>;
  /** Stops syncing. With `forget`, it also deletes the copy and the login, but fails while there are waiting or rejected edits. */
  close(options?: { forget?: boolean }): Promise<void>;
}

export interface Status {
  /** The URL of the connected node, or `null` if there is none. */
  node: string | null;
  /** Whether the copy has caught up with the connected node. */
  live: boolean;
  /** Whether the copy is `live`, and the connected node has caught up with its peers and is not cut off from them. */
  upToDate: boolean;
  /** The name in the last token that a node has accepted, or `null` once that user has been logged out. */
  user: string | null;
  /**
   * The roles of `user`, as a node last reported them. The list is empty after a logout and for a visitor. The field is optional only
   * so that mocks can leave it out.
   */
  roles?: string[];
  /** Whether to ask for a login: a node can be reached, but it accepts none of this device's tokens, or waiting edits need a token. */
  needsLogin: boolean;
  /** Why the last login has failed or ended. Unlike `error`, this field is missing if the user simply hasn't logged in. */
  loginError?: string;
  /** When the stored token expires, in RFC 3339. It is only set in the last quarter of the token's lifetime, if no node has renewed it. */
  loginEnds: string | null;
  /** Says why the client is not connected, why the last login failed, why a collection doesn't sync, or what an edit is waiting for. */
  error: string | null;
  /** The kind of `error`, if there is one. Check this code in your app, because the wording of `error` can change. */
  errorCode?: ErrorCode;
  /** The number of edits and files that are waiting to reach a node. */
  waiting: number;
  /** The rejected edits and files, oldest first. */
  refused: RefusedEdit[];
  /** The edits of `refused`, grouped by document, so that you only have to ask the user once about each document. */
  refusedDocuments: RefusedDocument[];
  /** The collections that are catching up with the node. The field is missing if there are none. */
  syncing?: SyncProgress[];
  /** The files that are waiting to be uploaded. The field is missing if there are none. */
  uploads?: UploadProgress[];
  /**
   * The kept collections that this device has never received, and that the connected node doesn't have. The field is missing if there
   * are none.
   */
  missing?: string[];
  /** The progress of the option `prefetch`. Missing without that option, and until the client has counted the files. */
  prefetch?: PrefetchProgress;
}

export interface PrefetchProgress {
  /** Whether the device has the files of all documents in the copy. Check `Status.live` to know that it has all documents, too. */
  complete: boolean;
  /** The number of files that are on this device. */
  done: number;
  /** The number of files that the documents in the copy reference. */
  total: number;
  doneBytes: number;
  totalBytes: number;
  /** The number of files whose download has failed, usually because no reachable node has them. The client keeps trying. */
  unavailable: number;
  /** Set when the remaining files don't fit: `limit` stands for `maxBytes`, and `device` for the storage of the device. */
  stopped: 'limit' | 'device' | null;
}

export interface SyncProgress {
  collection: string;
  /** The number of documents that have been checked or received so far. */
  done: number;
  /** The number of documents to expect, or `null` if the node hasn't reported it. */
  total: number | null;
}

export interface UploadProgress {
  collection: string;
  file: File;
  /** How many of the `file.size` bytes the connected node has received. */
  sent: number;
}

/** The cause of `Status.error`. Later versions can add codes. See docs/reference/javascript.md#error-codes in the repository. */
export type ErrorCode = 'offline' | 'login' | 'denied' | 'collection' | 'behind' | 'elsewhere' | 'full' | 'node' | 'websocket' | 'storage' | 'formation' | 'upgrade' | 'other';

/** Why an edit was rejected. Later versions can add codes. See docs/reference/javascript.md#why-an-edit-was-rejected in the repository. */
export type RefusalCode = 'forbidden' | 'invalid' | 'deleted' | 'changed' | 'erased' | 'size' | 'file' | 'lost' | 'overdue' | 'other';

/** A value that the user entered in a rejected edit. */
export interface RefusedField {
  /** The path to the field, such as `['note']` or `['checks', 2, 'ok']`. */
  path: (string | number)[];
  /** The new value, or `undefined` if the edit removes the field. */
  value: unknown;
}

/** All rejected edits of one document, or one rejected file. `code` and `reason` come from the edit that caused the rejection. */
export interface RefusedDocument extends Pick<RefusedEdit, 'collection' | 'id' | 'action' | 'code' | 'reason'> {
  /** The last value that the user entered in each field. */
  fields: RefusedField[];
  violations: Violation[];
  /** The individual edits, oldest first. */
  edits: RefusedEdit[];
  /** Sends all of these edits again, in their original order. */
  retry(): Promise<void>;
  /**
   * Like `retry`, but with other values for some fields. You can also add fields. This method doesn't exist on the entry for a file, a
   * removal or an erased document.
   */
  correct?(fields: RefusedField[]): Promise<void>;
  discard(): Promise<void>;
}

/**
 * An edit or a file that a node has rejected or lost, or that has waited for 7 days. The copy no longer shows it.
 *
 * If the edit was rejected because the invitations of all nodes forbid it, the client still sends it when it reaches a node that
 * allows it. The entry then disappears by itself.
 */
export interface RefusedEdit {
  collection: string;
  /** The id of the document, or the hash of the file. */
  id: string;
  /** The document, the changed fields or the file, depending on `action`. It is `null` for a removal. */
  change: object | null;
  /** The method that made the edit. `create` is reported as `put`, and `append` and `increment` are reported as `update`. */
  action: 'put' | 'update' | 'remove' | 'attach';
  /** The fields that the edit changes. The list is empty for a removal and for a file. */
  fields: RefusedField[];
  code: RefusalCode;
  reason: string;
  /** Set if the edit violates the collection's schema. */
  violations?: Violation[];
  /** Set if an admin has erased the document. In that case, `change` is empty, and `retry` only discards this entry. */
  erased?: true;
  /** Applies the edit again, to the document as it is now. */
  retry(): Promise<void>;
  discard(): Promise<void>;
}

/** A field that does not fit the schema of its collection. */
export interface Violation {
  /** The field as a JSON Pointer, such as `/items/2/count`. */
  path: string;
  /** The JSON Schema keyword that the field violates, such as `minimum`. */
  keyword: string;
  message: string;
  /** In a rejected edit, this is the value that the edit has at `path`. */
  value?: unknown;
}

/** How many of the leaves that may read a document have received its current version and all of its files. */
export interface Delivery {
  /** The sum of `delivered`, `pending` and `unknown`. */
  count: number;
  delivered: number;
  pending: number;
  unknown: number;
  /** The first 100 leaves by name, if the token has the permission `read=_fleet`. `state` is `delivered`, `pending` or `unknown`. */
  devices?: { name: string; state: string; connected: boolean }[];
}

export type Doc<T> = T & {
  readonly $id: string;
  /** Whether the document has edits that no node has confirmed. */
  readonly $waiting: boolean;
  /** The names of the nodes that are known to have the confirmed edits. */
  readonly $nodes?: string[];
  /**
   * Set while the copy has changes of this document that the connected node is missing. Until that node receives them, its own changes
   * may not appear in the copy.
   */
  readonly $ahead?: true;
  /**
   * Whether the document has conflicts. This needs the option `conflicts`, and is missing until a node has reported it.
   */
  readonly $hasConflicts?: boolean;
  /**
   * The time at which nodes remove the document, in RFC 3339. An offline device keeps the document beyond this deadline, because the
   * device's clock can be wrong.
   */
  readonly $expiresAt?: string;
};

/** A merge patch: nested objects are merged, and `null` removes a field. */
export type Change<T> = { [K in keyof T]?: Changed<T[K]> | null };
type Changed<V> = V extends readonly unknown[] | File | Date | Uint8Array | ReadonlySet<unknown> | ReadonlyMap<unknown, unknown> ? V : V extends object ? Change<V> : V;

type ItemOf<V> = NonNullable<V> extends readonly (infer Item)[] ? Item : unknown;

/** A reference to a file, which you can store in a field of a document. */
export type File = { $blob: string; size: number; name?: string; type?: string };

export interface Query<T> {
  where?: (document: Doc<T>) => boolean;
  /**
   * The field to sort by. Documents without this field come last. By default, the list is sorted by id, which orders the ids from
   * `create` by their prefix and then by time.
   */
  sort?: keyof T;
  descending?: boolean;
  /**
   * Sorts exactly as a node does, as in `'doc.depot,-timestamp(doc.due)'`. You can use fields, `id` and `timestamp()`. This is ignored
   * if the query also has `sort` or `descending`.
   */
  order?: string;
  skip?: number;
  limit?: number;
  /** Leaves out the documents whose `$expiresAt` has passed on this device's clock, unless they have waiting edits. Such a list uses no index. */
  hideExpired?: boolean;
}

export interface Page<T> {
  /** The number of matching documents, before `skip` and `limit`. */
  total: number;
  documents: Doc<T>[];
}

export interface Search {
  filter: string;
  /** Values that the filter can use as `args.name`. A `Date` finds timestamps, and also strings in the format of `toISOString`. */
  args?: object;
  order?: string;
  limit?: number;
  after?: string;
}

export interface Aggregation<Functions extends string = string, Groups extends string = string> {
  /** What to compute, with one function in each item: `['count', 'sum(doc.price)']`. There are also `avg`, `min` and `max`. */
  functions: readonly Functions[];
  /** The fields or expressions to group by: `['doc.status', 'day(doc.due)']`. By default, all documents form one group. */
  group?: readonly Groups[];
  filter?: string;
  /** Values that the filter can use, as in `Search`. */
  args?: object;
  /** Sorts the groups by items of `functions` or `group`, as in `'-count'`. */
  order?: string;
  /** The maximum number of groups, up to 1,000. Default: all. */
  limit?: number;
}

/** The results for one group, under the names that the query has used. */
export type Group<Functions extends string = string, Groups extends string = string> = Record<Groups, unknown> & {
  [Name in Functions]: Name extends 'count' | `sum(${string}` ? number : Name extends `avg(${string}` ? number | null : unknown;
};

export interface PastEdit {
  /** When the node received the edit. */
  at: string;
  by: string | null;
  node: string | null;
  action: string;
  fields: string[];
  version: string;
}

export interface Conflict {
  /** Names the conflict for `resolve`. A node always sets it. */
  id?: string;
  /**
   * `value`, `moved`, `removed`, `deleted`, `doubled`, `late` or `forked`. The last three resolve in a special way:
   *
   * `doubled` is the second copy of a list item that two nodes moved. Both `use` and `discard` remove that copy, and `use` gives its
   * content to the first copy.
   *
   * `late` is an edit of an old id of a moved document. `use` applies what the writer changed.
   *
   * `forked` means that the document was also moved to the id in `value`. `use` deletes this copy.
   */
  kind?: string;
  /** The field, such as `doc.status`. */
  field: string;
  /** The value that lost in the merge. */
  value: unknown;
  /** If the document has been moved, this is the id that received the write. */
  from?: string;
  /** For a `late` conflict, this is the value before the writer changed it. It is missing if the field is new. */
  previous?: unknown;
  at: string;
  by: string | null;
  node: string | null;
  version: string;
}

/**
 * A collection of documents. Reads and edits use the copy, so they work offline. When the promise of an edit resolves, the edit is
 * stored on this device.
 */
export interface Collection<T extends object> {
  get(id: string): Promise<Doc<T> | undefined>;
  /**
   * Calls `show` with the page, now and after each change. A document that hasn't changed is the same object in each call. Returns a
   * function that stops the calls.
   */
  watch(query: Query<T>, show: (page: Page<T>) => void): () => void;
  /**
   * Like `watch`, but for a single document. With `optimistic`, `show` receives an edit during the call that makes it, and receives
   * the document without that edit again if the call fails.
   */
  watchOne(id: string, show: (document: Doc<T> | undefined) => void, options?: { optimistic?: boolean }): () => void;
  /**
   * Creates a document and returns its generated id, which begins with `prefix` and a colon. If the first of `nodes` may only write
   * ids with a certain prefix, that prefix is the default.
   */
  create(document: T, options?: { prefix?: string }): Promise<string>;
  // Keeps `documents.map(tasks.create)` valid.
  create(document: T): Promise<string>;
  /**
   * Creates or replaces a document. Changes that the copy hasn't seen are kept. The exception is a stored document that the filter in
   * `keep` hides and that is certainly older than this call, which is replaced completely.
   */
  put(id: string, document: T): Promise<void>;
  /**
   * Changes some fields of a document, which must exist. If you pass a function, it receives the current document. Use that form to
   * change lists and counters.
   *
   * `null` removes a field. However, a field that is already `null` is kept if the change comes from a function or is a spread
   * document.
   */
  update(id: string, change: Change<T> | ((document: Doc<T>) => Change<T>)): Promise<void>;
  /**
   * Adds an item to a list in a document that is on this device. If the list doesn't exist, this creates it in a way that keeps the
   * first items from all devices. `field` is a name, or an array of names for a nested field.
   */
  append<K extends keyof T & string>(id: string, field: K | string[], item: ItemOf<T[K]>): Promise<void>;
  /** Like `append`, but adds to a `{ $counter }`. `by` must be a whole number, and defaults to 1. */
  increment(id: string, field: (keyof T & string) | string[], by?: number): Promise<void>;
  /** Deletes a document. A node rejects this if the document has changes that the copy hasn't seen. */
  remove(id: string): Promise<void>;
  /**
   * Stores a file on this device, and returns a reference to put in a document. The client uploads the file when it reaches a node.
   * The call fails if the user logs out before it has finished.
   */
  attach(file: Blob): Promise<File>;
  /** Returns the content of a file. Throws `Offline` if the file is not on this device and no node can be reached. */
  open(file: File): Promise<Blob>;

  /**
   * Queries a node, and so also finds documents that this device doesn't keep. Throws `Offline` if no node can be reached.
   *
   * If `notes` is present, it names a likely mistake in the filter or the order, such as a string that is compared with a time.
   */
  search(query: Search): Promise<{ documents: Doc<T>[]; next: string | null; notes?: string[] }>;
  /**
   * Sets a field only if it is empty on the connected node, and returns whether the claim succeeded. It also succeeds if the same user
   * has already set the same value. It fails for the old id of a moved document.
   *
   * Claims on two nodes that can't reach each other can both succeed. Throws `Offline` if no node can be reached.
   */
  claim<K extends keyof T>(id: string, field: K, value: T[K]): Promise<boolean>;
  /**
   * Copies a document to the id `to`, and sets `moved_to` in the old document. Edits that arrive for the old id later become
   * `conflicts` of the new document.
   *
   * Throws `Offline` if no node can be reached. Throws `Refused` with status 409 if `to` already exists, unless the document
   * originally came from there.
   */
  move(id: string, to: string): Promise<void>;
  /** Returns the document's edits that the connected node has, newest first. Throws `Offline` if no node can be reached. */
  history(id: string): Promise<PastEdit[]>;
  /**
   * Returns which leaves have the document, or `undefined` if the connected node is not a hub with leaves. Throws `Offline` if no node
   * can be reached.
   */
  delivery(id: string): Promise<Delivery | undefined>;
  /**
   * Returns the values that lost against concurrent edits. Writing a field resolves its conflict, unless the conflict is of the kind
   * `late`. Throws `Offline` if no node can be reached.
   */
  conflicts(id: string): Promise<Conflict[]>;
  /**
   * Applies the conflicts in `use` and drops those in `discard`, in a single write. Throws `Offline` if no node can be reached, and
   * `Refused` with status 412 if one of the conflicts has already been resolved.
   */
  resolve(id: string, choice: { use?: Conflict[]; discard?: Conflict[] }): Promise<void>;
  /**
   * Computes counts, sums and the like on a node, including documents that this device doesn't keep. `notes` works as in `search`.
   * Throws `Offline` if no node can be reached.
   *
   * The method is optional only so that mocks can leave it out. Call it as `aggregate!(…)`.
   */
  aggregate?<Functions extends string, Groups extends string = never>(query: Aggregation<Functions, Groups>): Promise<{ groups: Group<Functions, Groups>[]; notes?: string[] }>;
  /**
   * Calls `show` with the result of `conflicts`, now and after each change, or with `undefined` while no node provides that result.
   * Returns a function that stops the calls.
   *
   * The method is optional only so that mocks can leave it out. Call it as `watchConflicts!(…)`.
   */
  watchConflicts?(id: string, show: (conflicts: Conflict[] | undefined) => void): () => void;
}

/** No node can be reached. */
export class Offline extends Error {
  override name = 'Offline';
}

/** A node has responded with an error. */
export class Refused extends Error {
  override name = 'Refused';

  /** `status` is the HTTP status, and `details` is the JSON of the response, which has `violations` if a write violates a schema. */
  constructor(readonly status: number, reason: string, readonly details?: Record<string, unknown>) {
    super(reason);
  }
}
