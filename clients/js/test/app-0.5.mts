// An app of version 0.5 that builds and reads each exported type. It is compiled, and never run.
// Never change this file: if it stops compiling, so do the apps of users.
//
// Each type is built with only its required fields, and with all fields. Each field is read into the type that it had in 0.5.

import { Offline, Refused, open } from 'peat-mesh';
import type {
  Change, Collection, Conflict, Credentials, Delivery, Doc, ErrorCode, File, Mesh, Options, Page, PastEdit, Query,
  RefusalCode, RefusedDocument, RefusedEdit, RefusedField, Search, Status, Violation,
} from 'peat-mesh';
import { type LocalNode, type NodeOptions, StartFailed, startNode } from 'peat-mesh/local-node';
import { useDelivery, useDocument, useFile, useList, useStatus } from 'peat-mesh/react';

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

const options = build<Options>(
  { nodes: [''], keep: { tasks: 'true' } },
  { nodes: [], keep: {}, token: () => credentials },
  { nodes: [], keep: {}, token: async () => credentials, exchange: flag, conflicts: flag, dates: flag, name: '', catchUpMs: 1 },
);
read<[string[], Record<string, string>, Credentials?, string?, number?]>([options.nodes, options.keep, await options.token?.(), options.name, options.catchUpMs]);
read<boolean | undefined>(options.exchange, options.conflicts, options.dates);

// Status and refusals

const errorCode = build<ErrorCode>('offline', 'login', 'denied', 'collection', 'behind', 'elsewhere', 'full', 'node', 'websocket', 'storage', 'other');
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
const edits = build<RefusedDocument>({ ...refusal, violations: [violation], edits: [edit] });
read<typeof refusal>(edit, edits);
read<[object | null, Violation[]?, true?]>([edit.change, edit.violations, edit.erased]);
read<[Violation[], RefusedEdit[]]>([edits.violations, edits.edits]);

const state = {
  node: nullable, live: flag, upToDate: flag, user: nullable, needsLogin: flag, loginEnds: nullable, error: nullable,
  waiting: 0, refused: [edit], refusedDocuments: [edits],
};
const status = build<Status>(state, { ...state, errorCode });
read<[typeof state, ErrorCode?]>([status, status.errorCode]);

const refused = build<Refused>(new Refused(403, ''), new Refused(422, '', { violations: [] }));
read<[number, Record<string, unknown>?]>([refused.status, refused.details]);
read<Error>(refused, build<Offline>(new Offline('')), build<StartFailed>(new StartFailed('')));

// Documents

const file = build<File>({ $blob: '', size: 1 }, { $blob: '', size: 1, name: '', type: '' });
read<[string, number, string?, string?]>([file.$blob, file.size, file.name, file.type]);

declare const task: { title: string; tags: string[]; place: { city: string; zip: number }; visits: { $counter: number }; due: Date; photo?: File };
type Task = typeof task;
const stored = { ...task, $id: '', $waiting: flag };
const doc = build<Doc<Task>>(stored, { ...stored, $nodes: [''], $ahead: true, $hasConflicts: flag });
read<[typeof stored, string[]?, true?, boolean?]>([doc, doc.$nodes, doc.$ahead, doc.$hasConflicts]);

const change = build<Change<Task>>({}, task, { title: null, place: { zip: null } });
read<[(string | null)?, (string[] | null)?, (Date | null)?, (File | null)?]>([change.place?.city, change.tags, change.due, change.photo]);

const query = build<Query<Task>>({}, { where: (found) => found.$id === found.title, sort: 'title', descending: flag, skip: 1, limit: 1 });
read<[boolean?, (keyof Task)?, boolean?, number?, number?]>([query.where?.(doc), query.sort, query.descending, query.skip, query.limit]);

const page = build<Page<Task>>({ total: 1, documents: [doc] });
read<[number, Doc<Task>[]]>([page.total, page.documents]);

const search = build<Search>({ filter: '' }, { filter: '', args: { due: task.due }, order: '', limit: 1, after: '' });
read<[string, object?, string?, number?, string?]>([search.filter, search.args, search.order, search.limit, search.after]);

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

const mesh = build<Mesh>(await open(options), {
  collection: <T extends object>() => build<Collection<T>>(), status: () => stop, login: done, logout: done, keep: done, close: done,
});
read<[Collection<Task>, unknown]>([mesh.collection<Task>(''), (await mesh.collection('').get(''))?.title]);
read<() => void>(mesh.status((shown) => read<Status>(shown)));
read<Promise<void>>(mesh.login(''), mesh.logout(), mesh.keep({ tasks: 'true' }), mesh.close(), mesh.close({}), mesh.close({ forget: flag }));

// React

read<Page<Task> | undefined>(useList(tasks), useList(tasks, query, [flag]));
read<Doc<Task> | null | undefined>(useDocument(tasks, ''));
read<Delivery | undefined>(useDelivery(tasks, useDocument(tasks, '')));
read<string | undefined>(useFile(tasks, doc.photo), useFile(tasks, null));
read<Status | undefined>(useStatus(mesh));

// A local node

const setup = build<NodeOptions>({}, { folder: '', name: '', secret: '', variables: { RUST_LOG: 'warn' }, program: '' });
read<string | undefined>(setup.folder, setup.name, setup.secret, setup.variables?.RUST_LOG, setup.program);

const running = { url: '', token: '', name: '', peer: '', folder: '', close: done };
read<typeof running>(build<LocalNode>(running, await startNode(), await startNode(setup)));
