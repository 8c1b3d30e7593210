// The public interface of the package.

export interface Options {
  /** Addresses of nodes, the best one first: `['https://vehicle-7.example.org:8081', 'https://office.example.org']`. */
  nodes: string[];
  /**
   * The collections that this device keeps, each with a filter. `'true'` keeps all documents. A collection that the device has kept before,
   * but that is missing here, remains for 7 days without syncing, so that the app can add it again with `Mesh.keep`.
   */
  keep: Record<string, string>;
  /**
   * Returns a token, and is called again after a 401. Until it returns, the copy works and edits wait. Login links need none.
   * Without `exchange`, `open` calls it, also offline, and waits up to a second: a token of another person changes the user.
   */
  token?: () => Credentials | Promise<Credentials>;
  /** Whether `token` is a login of an OpenID Connect provider. The client exchanges it for a token that works without internet. */
  exchange?: boolean;
  /** Whether documents get `$hasConflicts`. The node then reads the history of each document that it sends. */
  conflicts?: boolean;
  /** Whether a `Date` is stored as a `$timestamp`, and each `$timestamp` is read as a `Date`. Without it, a `Date` is stored as a text. */
  dates?: boolean;
  /**
   * By collection, the orders of its long lists, each as in its query: `{ parts: [{ sort: 'name' }] }`.
   * A watch with such an order, a `limit` and no `where` reads only its page.
   */
  indexes?: Record<string, Index[]>;
  /** Whether consecutive updates of a document that have never been sent go as one. Rules and the history then see only their result. */
  joinEdits?: boolean;
  /** Whether the copy refuses to sync with a node of another formation, so that edits made against staging never reach production. */
  pinFormation?: boolean;
  /**
   * Downloads the files of the kept documents in advance, the smallest first, so that they open offline. `maxBytes` limits the total
   * size of these files. `Status.prefetch` reports the progress.
   */
  prefetch?: { maxBytes: number };
  /** The database in a browser, or the folder in Node. Default: `peat-mesh`. */
  name?: string;
  /**
   * After this many milliseconds, a node that lacks the edited version takes the edit anyway, which can lose data when the nodes meet.
   * Default: never. The edit waits for 7 days, and is refused then.
   */
  catchUpMs?: number;
}

export type Index = Pick<Query<Record<string, unknown>>, 'sort' | 'descending' | 'order'>;

/** With `exchange` and a `refreshToken`, the node renews the login. */
export type Credentials = string | { token: string; refreshToken?: string };

export interface Mesh {
  collection<T extends object = Record<string, unknown>>(name: string): Collection<T>;
  /** Reports the status now and after each change. Returns a function that stops the reports. */
  status(show: (status: Status) => void): () => void;
  /**
   * Stores a token of the formation, or the token in a login link. A token with another name logs the person before out, also offline.
   * If no node accepts the token, the status has the `errorCode` `login`.
   */
  login(token: string): Promise<void>;
  /**
   * Removes the login and the documents from this device, also offline. Waiting and refused edits are hidden until their author is back.
   * Writes reject until a user is known, unless a node takes them from visitors. The option `token` is called again, so end the session of the app first.
   */
  logout(): Promise<void>;
  /** Replaces the option `keep`, in all tabs. The next connection removes the collections that it omits. Waiting edits stay. */
  keep(filters: Record<string, string>): Promise<void>;
  /** Stops syncing. `forget` also deletes the copy and the login, and rejects while edits wait or are refused. */
  close(options?: { forget?: boolean }): Promise<void>;
}

export interface Status {
  /** The address of the connected node; `null` if there is none. */
  node: string | null;
  /** Whether the copy has caught up with this node. */
  live: boolean;
  /** Whether the copy is `live`, and this node has caught up with its peers and is not cut off from them. */
  upToDate: boolean;
  /** The name in the last token that a node has accepted; `null` once this person is logged out. */
  user: string | null;
  /** The roles of `user`, as a node has last reported them. Empty after a logout and for a visitor. Only a mock can lack this field. */
  roles?: string[];
  /** Whether a node can be reached, but accepts no token of this device, or needs one for waiting edits. */
  needsLogin: boolean;
  /** Why the last login has failed or ended. Unlike `error`, it is missing for a person who simply hasn't logged in. */
  loginError?: string;
  /** When the stored token expires, in RFC 3339. Set only in the last quarter of its lifetime, when no node has renewed it. */
  loginEnds: string | null;
  /** Why the client is not connected, why the last login has failed, why a collection does not sync, or what an edit waits for. */
  error: string | null;
  /** The kind of `error`, if there is one. Decide by this code: the text is for people, and can change. */
  errorCode?: ErrorCode;
  /** The number of edits and files that are on their way to a node. */
  waiting: number;
  /** The oldest first. */
  refused: RefusedEdit[];
  /** The same edits with one entry for each document, so that a person is asked once. */
  refusedDocuments: RefusedDocument[];
  /** The collections that are catching up with the node. Missing if there are none, as are the next two. */
  syncing?: SyncProgress[];
  /** The files that wait for a node. */
  uploads?: UploadProgress[];
  /** The kept collections that this device has never had, and that the connected node lacks. */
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
  /** The number of documents that are checked or received. */
  done: number;
  /** `null` if the node has not told how many documents will come. */
  total: number | null;
}

export interface UploadProgress {
  collection: string;
  file: File;
  /** How many bytes of `file.size` the connected node has. */
  sent: number;
}

/** The README explains each code. Later versions can add some. */
export type ErrorCode = 'offline' | 'login' | 'denied' | 'collection' | 'behind' | 'elsewhere' | 'full' | 'node' | 'websocket' | 'storage' | 'formation' | 'other';

/** The README explains each code. Later versions can add some. */
export type RefusalCode = 'forbidden' | 'invalid' | 'deleted' | 'changed' | 'erased' | 'size' | 'file' | 'lost' | 'overdue' | 'other';

/** A value that a person has entered. */
export interface RefusedField {
  /** Such as `['note']` or `['checks', 2, 'ok']`. */
  path: (string | number)[];
  /** `undefined` if the edit removes the field. */
  value: unknown;
}

/** All refused edits of one document, or one refused file. `code` and `reason` are those of the edit that has caused the refusal. */
export interface RefusedDocument extends Pick<RefusedEdit, 'collection' | 'id' | 'action' | 'code' | 'reason'> {
  /** The last value of each field. */
  fields: RefusedField[];
  violations: Violation[];
  /** The oldest first. */
  edits: RefusedEdit[];
  /** Makes all edits again, in their order. */
  retry(): Promise<void>;
  /** Like `retry`, with other values for some fields, which can be new ones. Missing for a file, a removal and an erased document. */
  correct?(fields: RefusedField[]): Promise<void>;
  discard(): Promise<void>;
}

/**
 * An edit or file that a node has refused or lost, or that has waited for 7 days. The copy does not show it any more.
 * An edit that the invitations of all nodes forbid leaves this list by itself at a node that may write it.
 */
export interface RefusedEdit {
  collection: string;
  /** The id of the document, or the hash of the file. */
  id: string;
  /** The document, the changed fields, or the file; `null` for a removal. */
  change: object | null;
  /** `put` also stands for `create`, and `update` for `append` and `increment`. */
  action: 'put' | 'update' | 'remove' | 'attach';
  /** What the edit changes. Empty for a removal and a file. */
  fields: RefusedField[];
  code: RefusalCode;
  reason: string;
  /** Set if the edit breaks the schema of the collection. */
  violations?: Violation[];
  /** Set if an admin has erased the document. Then `change` is empty, and `retry` only discards this entry. */
  erased?: true;
  /** Makes the edit again, on the present document. */
  retry(): Promise<void>;
  discard(): Promise<void>;
}

/** A field that does not fit the schema of its collection. */
export interface Violation {
  /** A JSON Pointer, such as `/items/2/count`. */
  path: string;
  /** The keyword of JSON Schema, such as `minimum`. */
  keyword: string;
  message: string;
  /** In a refused edit: the value that the edit has at `path`. */
  value?: unknown;
}

/** How many of the leaves that may read a document have its present version, with all its files. */
export interface Delivery {
  /** The sum of the next three. */
  count: number;
  delivered: number;
  pending: number;
  unknown: number;
  /** The first 100 by name, if the token has the right `read=_fleet`. `state` is `delivered`, `pending` or `unknown`. */
  devices?: { name: string; state: string; connected: boolean }[];
}

export type Doc<T> = T & {
  readonly $id: string;
  /** Whether the document has edits that no node has confirmed. */
  readonly $waiting: boolean;
  /** Names of nodes that are known to have the confirmed edits. */
  readonly $nodes?: string[];
  /** Set while the connected node lacks changes of this copy. Until it has them, its own changes may not show. */
  readonly $ahead?: true;
  /** With the option `conflicts`: whether `conflicts(id)` has entries. Missing until a node of version 0.4 has told. */
  readonly $hasConflicts?: boolean;
  /** The deadline at which nodes remove the document, in RFC 3339. An offline device keeps it, because its clock can be wrong. Needs a node of version 0.6. */
  readonly $expiresAt?: string;
};

/** A merge patch: objects merge, and `null` removes a field. */
export type Change<T> = { [K in keyof T]?: Changed<T[K]> | null };
type Changed<V> = V extends readonly unknown[] | File | Date | Uint8Array | ReadonlySet<unknown> | ReadonlyMap<unknown, unknown> ? V : V extends object ? Change<V> : V;

type ItemOf<V> = NonNullable<V> extends readonly (infer Item)[] ? Item : unknown;

/** The reference to a file, for a field of a document. */
export type File = { $blob: string; size: number; name?: string; type?: string };

export interface Query<T> {
  where?: (document: Doc<T>) => boolean;
  /** Default: the id. Ids of `create` sort by prefix, and then by time. Documents without the field are last. */
  sort?: keyof T;
  descending?: boolean;
  /** Without `sort` and `descending`, sorts exactly as a node does: `'doc.depot,-timestamp(doc.due)'`. Takes fields, `id` and `timestamp()`. */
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
  /** A `Date` finds timestamps, and texts in the form of `toISOString`. */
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
  /** As in `Search`. */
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
  /** When the node got the edit. */
  at: string;
  by: string | null;
  node: string | null;
  action: string;
  fields: string[];
  version: string;
}

export interface Conflict {
  /** Missing at nodes before 0.4. */
  id?: string;
  /**
   * `value`, `moved`, `removed`, `deleted` or `doubled`. For `doubled`, both choices remove the second copy, and `use` gives its content to the first.
   * After a `move`, `late` is work for an old id, of which `use` applies the difference. `forked` is a second move, to the id `value`; `use` deletes this copy.
   */
  kind?: string;
  /** Such as `doc.status`. */
  field: string;
  /** The value that has lost. */
  value: unknown;
  /** After a `move`, the id that has got the write. */
  from?: string;
  /** For `late`, the value that the writer has changed. Missing if the field is new. */
  previous?: unknown;
  at: string;
  by: string | null;
  node: string | null;
  version: string;
}

/** Reads and edits use the copy, and always work. When an edit resolves, it is stored on this device. */
export interface Collection<T extends object> {
  get(id: string): Promise<Doc<T> | undefined>;
  /** Reports the page now and after each change; reports share unchanged documents. Returns a function that stops the reports. */
  watch(query: Query<T>, show: (page: Page<T>) => void): () => void;
  /** Like `watch`, but reads only one document. An `optimistic` watch reports an edit during its call, and takes it back if it rejects. */
  watchOne(id: string, show: (document: Doc<T> | undefined) => void, options?: { optimistic?: boolean }): () => void;
  /** Returns the new id. It begins with `prefix` and a colon; the default is the prefix that the first of `nodes` may write, if it needs one. */
  create(document: T, options?: { prefix?: string }): Promise<string>;
  // Keeps `documents.map(tasks.create)` valid.
  create(document: T): Promise<string>;
  /** Creates or replaces a document. Changes that the copy has not seen stay, unless the filter of `keep` hides the document, and it is certainly older. */
  put(id: string, document: T): Promise<void>;
  /**
   * Changes some fields of a document, which must exist. A function gets the present document: use it for lists and counters.
   * `null` removes a field, unless the field is `null` already, and the change comes from a function or is a spread document.
   */
  update(id: string, change: Change<T> | ((document: Doc<T>) => Change<T>)): Promise<void>;
  /**
   * Adds an item to a list of a document on this device. Creates a missing list so that the first items of all devices stay.
   * `field` is a name, or the names that lead to a nested field.
   */
  append<K extends keyof T & string>(id: string, field: K | string[], item: ItemOf<T[K]>): Promise<void>;
  /** Like `append`, for a `{ $counter }`. `by` is a whole number, by default 1. */
  increment(id: string, field: (keyof T & string) | string[], by?: number): Promise<void>;
  /** A node refuses the removal if the document has changes that the copy has not seen. */
  remove(id: string): Promise<void>;
  /** Stores a file on this device. The upload follows. Rejects if the person logs out meanwhile. */
  attach(file: Blob): Promise<File>;
  /** Rejects with `Offline` if the file is not on this device, and no node can be reached. */
  open(file: File): Promise<Blob>;

  /**
   * Finds documents at a node, also those that this device does not keep. Rejects with `Offline`.
   * `notes` can name a likely mistake in the filter or the order, such as a text that is compared with a time.
   */
  search(query: Search): Promise<{ documents: Doc<T>[]; next: string | null; notes?: string[] }>;
  /**
   * Sets an empty field. Returns `false` if it is set at this node, unless the same user has set the same value.
   * Also returns `false` for the old id of a moved document. Separated nodes can both return `true`. Rejects with `Offline`.
   */
  claim<K extends keyof T>(id: string, field: K, value: T[K]): Promise<boolean>;
  /**
   * Copies a document to the id `to`, and sets `moved_to` in the old one. Edits that arrive for the old id later are `conflicts` of the new one.
   * Rejects with `Offline`, and with status 409 if `to` exists and the document has not come from there.
   */
  move(id: string, to: string): Promise<void>;
  /** Returns the edits that a node has, the newest first. Rejects with `Offline`. */
  history(id: string): Promise<PastEdit[]>;
  /** Returns which leaves have the document; `undefined` unless the connected node is a hub with leaves. Rejects with `Offline`. */
  delivery(id: string): Promise<Delivery | undefined>;
  /** Returns the values that have lost against concurrent edits. Writing a field ends its conflict, unless that is `late`. Rejects with `Offline`. */
  conflicts(id: string): Promise<Conflict[]>;
  /** Applies some conflicts, and drops others, in one write. Rejects with `Offline`, and with status 412 if one is resolved already. */
  resolve(id: string, choice: { use?: Conflict[]; discard?: Conflict[] }): Promise<void>;
  /**
   * Computes counts, sums and the like on a node, including documents that this device doesn't keep. `notes` is as in `search`. Rejects with `Offline`.
   * Only a mock can lack this method, so call it as `aggregate!(…)`.
   */
  aggregate?<Functions extends string, Groups extends string = never>(query: Aggregation<Functions, Groups>): Promise<{ groups: Group<Functions, Groups>[]; notes?: string[] }>;
  /**
   * Reports the result of `conflicts` now and after each change, or `undefined` while no node provides it. Returns a function that stops the reports.
   * Only a mock can lack this method, so call it as `watchConflicts!(…)`.
   */
  watchConflicts?(id: string, show: (conflicts: Conflict[] | undefined) => void): () => void;
}

/** No node can be reached. */
export class Offline extends Error {
  override name = 'Offline';
}

/** A node has answered with an error. */
export class Refused extends Error {
  override name = 'Refused';

  /** `details` is the JSON of the answer, with `violations` if a write breaks a schema. */
  constructor(readonly status: number, reason: string, readonly details?: Record<string, unknown>) {
    super(reason);
  }
}
