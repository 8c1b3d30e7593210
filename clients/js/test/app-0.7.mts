// An app of version 0.7 that builds and reads each exported type. It is compiled, and never run.
// Never change this file: if it stops compiling, so do the apps of users.
//
// Each type is built with only its required fields, and with all fields. Each field is read into the type that it had in 0.7.

import { Offline, Refused, open } from 'peat-mesh';
import type {
  Aggregation, Change, Collection, Conflict, Credentials, Delivery, Doc, ErrorCode, File, Group, Index, Mesh, Options, Page, PastEdit,
  PrefetchProgress, Query, RefusalCode, RefusedDocument, RefusedEdit, RefusedField, Search, Status, SyncProgress, UploadProgress, Violation,
} from 'peat-mesh';
import { type LocalNode, type NodeOptions, StartFailed, startNode } from 'peat-mesh/local-node';
import { useConflicts, useDelivery, useDocument, useFile, useList, useStatus } from 'peat-mesh/react';
import { type PluginOptions, peatMesh } from 'peat-mesh/vite';
import type { Plugin } from 'vite';

declare function build<T>(...values: T[]): T;
declare function read<T>(...values: T[]): void;
declare const nullable: string | null;
declare const anything: unknown;
declare const flag: boolean;
const done = async () => {};
const stop = () => {};

// Settings

const credentials = build<Credentials>('', { token: '' }, { token: '', refreshToken: '' });
read<string>(typeof credentials === 'string' ? credentials : credentials.token);
if (typeof credentials !== 'string') read<string | undefined>(credentials.refreshToken);

const index = build<Index>({}, { sort: 'title', descending: flag, order: '' });
read<[string?, boolean?, string?]>([index.sort, index.descending, index.order]);

const options = build<Options>(
  { nodes: [''], keep: { tasks: 'true' } },
  { nodes: [], keep: {}, token: () => credentials },
  { nodes: [], keep: {}, token: async () => credentials, exchange: flag, conflicts: flag, dates: flag, name: '', catchUpMs: 1 },
  { nodes: [], keep: {}, indexes: { tasks: [index] }, joinEdits: flag, pinFormation: flag, prefetch: { maxBytes: 1 } },
);
read<[string[], Record<string, string>, Credentials?, string?, number?]>([options.nodes, options.keep, await options.token?.(), options.name, options.catchUpMs]);
read<boolean | undefined>(options.exchange, options.conflicts, options.dates, options.joinEdits, options.pinFormation);
read<{ maxBytes: number } | undefined>(options.prefetch);
read<Record<string, Index[]> | undefined>(options.indexes);

// Status and refusals

const errorCode = build<ErrorCode>('offline', 'login', 'denied', 'collection', 'behind', 'elsewhere', 'full', 'node', 'websocket', 'storage', 'formation', 'other');
const code = build<RefusalCode>('forbidden', 'invalid', 'deleted', 'changed', 'erased', 'size', 'file', 'lost', 'overdue', 'other');
// Both types say that later versions can add codes.
read<string>(errorCode, code);

const field = build<RefusedField>({ path: ['checks', 2], value: anything });
read<[(string | number)[], unknown]>([field.path, field.value]);

const violation = build<Violation>({ path: '', keyword: '', message: '' }, { path: '', keyword: '', message: '', value: anything });
read<[string, string, string, unknown]>([violation.path, violation.keyword, violation.message, violation.value]);

declare const action: 'put' | 'update' | 'remove' | 'attach';
const refusal = { collection: '', id: '', action, fields: [field], code, reason: '', retry: done, discard: done };
const edit = build<RefusedEdit>({ ...refusal, change: null }, { ...refusal, change: {}, violations: [violation], erased: true });
const grouped = { ...refusal, violations: [violation], edits: [edit] };
const edits = build<RefusedDocument>(grouped, { ...grouped, correct: async (fields) => read<RefusedField[]>(fields) });
read<typeof refusal>(edit, edits);
read<[object | null, Violation[]?, true?]>([edit.change, edit.violations, edit.erased]);
read<[Violation[], RefusedEdit[]]>([edits.violations, edits.edits]);
read<Promise<void> | undefined>(edits.correct?.([field]), edits.correct?.(edits.fields));

// Unlike the codes, the actions are a closed set, so an app can handle them without a default.
const verbs: Record<RefusedEdit['action'] | RefusedDocument['action'], string> = { put: '', update: '', remove: '', attach: '' };
read<string>(verbs[edit.action], verbs[edits.action]);

const file = build<File>({ $blob: '', size: 1 }, { $blob: '', size: 1, name: '', type: '' });
read<[string, number, string?, string?]>([file.$blob, file.size, file.name, file.type]);

const syncing = build<SyncProgress>({ collection: '', done: 1, total: null }, { collection: '', done: 1, total: 1 });
read<[string, number, number | null]>([syncing.collection, syncing.done, syncing.total]);

const upload = build<UploadProgress>({ collection: '', file, sent: 1 });
read<[string, File, number]>([upload.collection, upload.file, upload.sent]);

const fetched = { complete: flag, done: 1, total: 1, doneBytes: 1, totalBytes: 1, unavailable: 0 };
const prefetch = build<PrefetchProgress>({ ...fetched, stopped: null }, { ...fetched, stopped: 'limit' }, { ...fetched, stopped: 'device' });
read<[typeof fetched, 'limit' | 'device' | null]>([prefetch, prefetch.stopped]);

const state = {
  node: nullable, live: flag, upToDate: flag, user: nullable, needsLogin: flag, loginEnds: nullable, error: nullable,
  waiting: 0, refused: [edit], refusedDocuments: [edits],
};
const status = build<Status>(state, { ...state, errorCode, syncing: [syncing], uploads: [upload], missing: [''], roles: [''], loginError: '', prefetch });
read<[typeof state, ErrorCode?]>([status, status.errorCode]);
read<[SyncProgress[]?, UploadProgress[]?, string[]?]>([status.syncing, status.uploads, status.missing]);
read<[string[]?, string?, PrefetchProgress?]>([status.roles, status.loginError, status.prefetch]);

const refused = build<Refused>(new Refused(403, ''), new Refused(422, '', { violations: [] }));
read<[number, Record<string, unknown>?]>([refused.status, refused.details]);
read<Error>(refused, build<Offline>(new Offline('')), build<StartFailed>(new StartFailed('')));
if (anything instanceof Refused) read<number>(anything.status);
if (anything instanceof Offline || anything instanceof StartFailed) read<string>(anything.name, anything.message);

// Documents

declare const task: { title: string; tags: string[]; place: { city: string; zip: number }; visits: { $counter: number }; due: Date; photo?: File };
type Task = typeof task;
const stored = { ...task, $id: '', $waiting: flag };
const doc = build<Doc<Task>>(stored, { ...stored, $nodes: [''], $ahead: true, $hasConflicts: flag, $expiresAt: '' });
read<[typeof stored, string[]?, true?, boolean?, string?]>([doc, doc.$nodes, doc.$ahead, doc.$hasConflicts, doc.$expiresAt]);

const change = build<Change<Task>>({}, task, { title: null, place: { zip: null } });
read<[(string | null)?, (string[] | null)?, (Date | null)?, (File | null)?]>([change.place?.city, change.tags, change.due, change.photo]);
build<Change<Task>>(doc, { title: undefined, place: null });

// A change replaces these values as a whole.
type Whole = { bytes: Uint8Array; set: ReadonlySet<string>; map: ReadonlyMap<string, number>; list: readonly string[] };
declare const whole: Whole;
read<{ [K in keyof Whole]?: Whole[K] | null }>(build<Change<Whole>>(whole));

const query = build<Query<Task>>({}, { where: (found) => found.$id === found.title, sort: 'title', descending: flag, skip: 1, limit: 1 }, { order: '', hideExpired: flag });
read<[boolean?, (keyof Task)?, boolean?, number?, number?]>([query.where?.(doc), query.sort, query.descending, query.skip, query.limit]);
read<[string?, boolean?]>([query.order, query.hideExpired]);

const page = build<Page<Task>>({ total: 1, documents: [doc] });
read<[number, Doc<Task>[]]>([page.total, page.documents]);

const search = build<Search>({ filter: '' }, { filter: '', args: { due: task.due }, order: '', limit: 1, after: '' });
read<[string, object?, string?, number?, string?]>([search.filter, search.args, search.order, search.limit, search.after]);

const aggregation = build<Aggregation>({ functions: [''] }, { functions: [''], group: [''], filter: '', args: { due: task.due }, order: '', limit: 1 });
read<[readonly string[], (readonly string[])?]>([aggregation.functions, aggregation.group]);
read<[string?, object?, string?, number?]>([aggregation.filter, aggregation.args, aggregation.order, aggregation.limit]);

type Totals = Group<'count' | 'sum(doc.n)' | 'avg(doc.n)' | 'max(doc.n)', 'doc.title'>;
const group = build<Totals>({ count: 1, 'sum(doc.n)': 1, 'avg(doc.n)': null, 'max(doc.n)': anything, 'doc.title': anything });
read<[number, number, number | null, unknown, unknown]>([group.count, group['sum(doc.n)'], group['avg(doc.n)'], group['max(doc.n)'], group['doc.title']]);

const origin = { at: '', by: nullable, node: nullable, version: '' };
const past = build<PastEdit>({ ...origin, action: '', fields: [''] });
read<[typeof origin, string, string[]]>([past, past.action, past.fields]);

const loss = { ...origin, field: '', value: anything };
const conflict = build<Conflict>(loss, { ...loss, id: '', kind: '', from: '', previous: anything });
read<[typeof loss, unknown, string?, string?, string?]>([conflict, conflict.previous, conflict.id, conflict.kind, conflict.from]);

const counts = { count: 1, delivered: 1, pending: 0, unknown: 0 };
const devices = [{ name: '', state: '', connected: flag }];
const delivery = build<Delivery>(counts, { ...counts, devices });
read<[typeof counts, (typeof devices)?]>([delivery, delivery.devices]);

// A mock of the client, and each call

const tasks = build<Collection<Task>>({
  get: async () => (flag ? doc : undefined), watch: () => stop, watchOne: () => stop, create: async () => '',
  put: done, update: done, append: done, increment: done, remove: done, move: done, resolve: done,
  attach: async () => file, open: async () => new Blob(), search: async () => ({ documents: [doc], next: nullable }), claim: async () => flag,
  history: async () => [past], delivery: async () => (flag ? delivery : undefined), conflicts: async () => [conflict],
});
read<() => void>(
  tasks.watch(query, (shown) => read<Page<Task>>(shown)),
  tasks.watchOne('', (shown) => read<Doc<Task> | undefined>(shown)), tasks.watchOne('', stop, {}), tasks.watchOne('', stop, { optimistic: flag }),
);
read<Promise<string>>(tasks.create(task), tasks.create(task, {}), tasks.create(task, { prefix: '' }), ...[task].map(tasks.create));
read<Promise<void>>(
  tasks.put('', task), tasks.update('', change), tasks.update('', (present) => ({ title: present.$id })), tasks.remove(''), tasks.move('', ''),
  tasks.append('', 'tags', ''), tasks.append('', ['tags'], ''), tasks.increment('', 'visits'), tasks.increment('', ['visits'], 2),
  tasks.resolve('', {}), tasks.resolve('', { use: [conflict], discard: [conflict] }),
);
read<[File, Blob, boolean, Doc<Task>?]>([await tasks.attach(new Blob()), await tasks.open(file), await tasks.claim('', 'title', ''), await tasks.get('')]);
read<[PastEdit[], Conflict[], Delivery?]>([await tasks.history(''), await tasks.conflicts(''), await tasks.delivery('')]);
const found = await tasks.search(search);
read<[Doc<Task>[], string | null, string[]?]>([found.documents, found.next, found.notes]);

const totals = await tasks.aggregate?.({ functions: ['count', 'sum(doc.n)', 'avg(doc.n)', 'max(doc.n)'], group: ['doc.title'] });
read<[Totals[]?, string[]?]>([totals?.groups, totals?.notes]);
read<(() => void) | undefined>(tasks.watchConflicts?.('', (shown) => read<Conflict[] | undefined>(shown)));

const mesh = build<Mesh>(await open(options), {
  collection: <T extends object>() => build<Collection<T>>(), status: () => stop, login: done, logout: done, keep: done, close: done,
});
read<[Collection<Task>, unknown]>([mesh.collection<Task>(''), (await mesh.collection('').get(''))?.title]);
read<() => void>(mesh.status((shown) => read<Status>(shown)));
read<Promise<void>>(mesh.login(''), mesh.logout(), mesh.keep({ tasks: 'true' }), mesh.close(), mesh.close({}), mesh.close({ forget: flag }));

// Methods as callbacks. These calls pass an index or an event, which a new optional parameter must tolerate.

read<Promise<unknown>[]>(
  [''].map(tasks.get), [''].map(tasks.remove), [''].map(tasks.history), [''].map(tasks.delivery), [''].map(tasks.conflicts),
  [new Blob()].map(tasks.attach), [file].map(tasks.open), [search].map(tasks.search), [''].map(mesh.login), [options].map(open),
);
read<Collection<Record<string, unknown>>[]>([''].map(mesh.collection));
read<(event: Event) => Promise<void>>(mesh.logout, edit.retry, edit.discard, edits.retry, edits.discard);

// A mock that reads its arguments, which breaks if a parameter accepts more than it did.

build<Partial<Collection<Task>>>({
  get: async (id: string) => ({ ...doc, $id: id }),
  watch: (asked: Query<Task>, show: (shown: Page<Task>) => void) => () => show({ ...page, total: asked.limit ?? 0 }),
  watchOne: (id: string, show: (shown?: Doc<Task>) => void, how?: { optimistic?: boolean }) => () => read<unknown>(id, show, how),
  put: async (id, document) => read<[string, Task]>([id, document]),
  update: async (id, given) => read<[string, Change<Task>]>([id, typeof given === 'function' ? given(doc) : given]),
  increment: async (id, name, by) => read<[string, string | string[], number?]>([id, name, by]),
  move: async (id, to) => read<string>(id, to),
  remove: async (id) => read<string>(id),
  resolve: async (id, choice) => read<[string, Conflict[]?, Conflict[]?]>([id, choice.use, choice.discard]),
  aggregate: async (asked) => (read<Aggregation>(asked), { groups: [] }),
  watchConflicts: (id: string, show: (shown: Conflict[] | undefined) => void) => () => show(id ? [conflict] : undefined),
});
build<Partial<Mesh>>({
  login: async (token) => read<string>(token),
  keep: async (filters) => read<Record<string, string>>(filters),
  close: async (how) => read<boolean | undefined>(how?.forget),
});

// React

read<Page<Task> | undefined>(useList(tasks), useList(tasks, query), useList(tasks, query, [flag]));
read<Page<Task> | undefined>(useList(tasks, query, [], {}), useList(tasks, query, [], { keepPrevious: flag }));
read<Doc<Task> | null | undefined>(useDocument(tasks, ''), useDocument(tasks, undefined));
read<Delivery | undefined>(useDelivery(tasks, useDocument(tasks, '')));
read<string | undefined>(useFile(tasks, doc.photo), useFile(tasks, null));
read<Conflict[] | undefined>(useConflicts(tasks, useDocument(tasks, '')));
read<Status | undefined>(useStatus(mesh));

// A local node

const setup = build<NodeOptions>({}, { folder: '', name: '', secret: '', variables: { RUST_LOG: 'warn' }, program: '' });
read<string | undefined>(setup.folder, setup.name, setup.secret, setup.variables?.RUST_LOG, setup.program);

const running = { url: '', token: '', name: '', peer: '', folder: '', close: done };
read<typeof running>(build<LocalNode>(running, await startNode(), await startNode(setup)));

// Vite

const plugin = build<PluginOptions>({}, { program: '' });
read<string | undefined>(plugin.program);
read<Plugin>(peatMesh(), peatMesh(plugin));
