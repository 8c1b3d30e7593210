// The methods of a collection.

import { adding, counting } from './adding.js';
import { type Schemas, hasStatus } from './api.js';
import type { Copy } from './copy.js';
import { attach, openFile } from './files.js';
import { historyOf, touches } from './history.js';
import type { PrefixOf } from './ids.js';
import { type Json, bytesOf, field, hasFields, isObject, patched, same } from './json.js';
import { type Link, pathOf } from './link.js';
import { refresh } from './lookup.js';
import { partOf } from './prefixes.js';
import { type Edit, type Row, contentOf, newId } from './row.js';
import { type Collection, type Delivery, type Doc, Offline, type PastEdit } from './types.js';
import { Bell, within } from './waiting.js';
import { type Preview, conflictMark, docOf, watch, watchOne } from './watch.js';

/** Largest document that a node accepts, in bytes of JSON. */
const DOCUMENT_BYTES_MAX = 4 << 20;
/** Attempts of a claim while other clients change the document. */
const CLAIM_ATTEMPTS_MAX = 20;
/** How long a claim waits for earlier edits of its document, in milliseconds. */
const CLAIM_MS_MAX = 15_000;

type Made = Omit<Edit, 'key'>;

export function checkCollection(name: string) {
  if (!/^[\w.-]{1,64}$/.test(name)) throw new TypeError(`"${name}" is no name of a collection: use up to 64 of a-z A-Z 0-9 - _ .`);
}

/** Returns the JSON of an object of the app, without the fields that the client adds. A value that JSON lacks, such as `NaN`, becomes `null`. */
function contentFrom(value: unknown, isPatch = false): Json {
  if (!isObject(value) || value instanceof Promise) throw new TypeError('a document must be a plain object');
  const { $id, $waiting, $nodes, $ahead, $hasConflicts, ...content } = value;
  // The objects in which `null` removes a field: those of a patch, outside of its lists.
  const merged = new Set<unknown>();
  const text = JSON.stringify(content, function (this: Json, name, item) {
    const isMerged = merged.has(this);
    if (isObject(item)) merged[isMerged || (isPatch && item === content) ? 'add' : 'delete'](item);
    if (isMerged && (typeof item === 'number' ? !Number.isFinite(item) : item === null && this[name] instanceof Date)) {
      throw new TypeError(`the field ${name} is ${this[name]}, which JSON cannot store; use null to remove a field`);
    }
    if (item instanceof Blob) throw new TypeError(`the field ${name} has a file; store the result of attach() instead`);
    return item;
  });
  if (bytesOf(content) > DOCUMENT_BYTES_MAX) throw new RangeError(`a document can have ${DOCUMENT_BYTES_MAX} bytes; use attach() for files`);
  return JSON.parse(text);
}

export function openCollection<T extends object>(name: string, copy: Copy, connected: () => Promise<Link>, prefixOf: PrefixOf, closed: AbortSignal): Collection<T> {
  checkCollection(name);
  const addressOf = (id: string) => {
    if (typeof id === 'string' && /^(?!\.\.?$)[\w.:@+=~,-]{1,192}$/.test(id)) return `${name}/${id}`;
    throw new TypeError(`"${id}" is no id: use up to 192 of a-z A-Z 0-9 - _ . : @ + = ~ ,`);
  };

  const previews = new Set<Preview>();
  const previewsOf = (id: string) => [...previews].filter(({ address }) => address === addressOf(id));

  /** `expected` is the edit that optimistic watches show until it is stored. */
  function store(id: string, editOf: (row: Row) => Made, expected?: Made) {
    const stored = copy.edit(addressOf(id), editOf);
    for (const preview of previewsOf(id)) {
      preview.show(expected?.op === 'patch' ? patched(preview.content(), expected.change!, hasFields) : (expected?.change ?? undefined), stored);
    }
    return stored;
  }

  const edit = (id: string, made: Made) => store(id, () => made, made);

  function editPresent(id: string, editOf: (content: Json, document: Doc<T>) => Made) {
    const [preview] = previewsOf(id);
    const shown = preview?.content();
    const expected = shown && editOf(shown, structuredClone(preview!.document()) as Doc<T>);
    return store(id, (row) => {
      const document = docOf<T>(id, structuredClone(row));
      if (!document) throw new Error(`document ${name}/${id} is not on this device`);
      const content = contentOf(row)!;
      return expected && same(content, shown) ? expected : editOf(content, document);
    }, expected);
  }

  function stoppable(start: (signal: AbortSignal) => void) {
    const watching = within(closed);
    start(watching.signal);
    return () => watching.abort();
  }

  async function untilSent(address: string) {
    const [bell, waiting, untilMs] = [new Bell(), within(closed), Date.now() + CLAIM_MS_MAX];
    copy.listen([`task/${address}`], waiting.signal, bell.ring);
    try {
      while ((await copy.get('task', address))?.edits) {
        if (Date.now() >= untilMs) throw new Offline(`edits of document ${address} have not reached a node`);
        await bell.wait(untilMs - Date.now(), closed);
      }
    } finally {
      waiting.abort();
    }
  }

  return {
    get: async (id) => docOf(id, await copy.get('row', addressOf(id))),
    watch: (query, show) => stoppable((signal) => watch(copy, name, query, show, signal)),
    watchOne: (id, show, { optimistic } = {}) => stoppable((signal) => watchOne(copy, addressOf(id), show, signal, optimistic ? previews : undefined)),
    async create(document: T, options?: { prefix?: string }) {
      const change = contentFrom(document);
      const unique = newId();
      const wanted = options?.prefix ?? prefixOf(name);
      const [prefix, people] = wanted instanceof Promise ? await Promise.all([wanted, copy.author(name)]) : [wanted];
      if (prefix.includes(':')) throw new TypeError(`the prefix "${prefix}" must have no colon`);
      const id = prefix ? `${prefix}:${unique}` : unique;
      const caller = people?.[0];
      await copy.edit(addressOf(id), (_, author) => {
        if (caller && !author.includes(caller)) throw new Error(`cannot create the document: ${caller} is logged out`);
        return { op: 'put', change, isFirst: true };
      });
      return id;
    },
    put: async (id, document) => edit(id, { op: 'put', change: contentFrom(document) }),
    async update(id, change) {
      if (typeof change !== 'function') return edit(id, { op: 'patch', change: contentFrom(change, true) });
      return editPresent(id, (content, document) => counting(content, contentFrom(change(document), true)));
    },
    async append(id, key, item) {
      const { value = null } = contentFrom({ value: item });
      return editPresent(id, (content) => adding(content, [key].flat() as string[], { op: 'append', value }));
    },
    async increment(id, key, by = 1) {
      if (!Number.isSafeInteger(by)) throw new TypeError(`a counter takes whole numbers, not ${by}`);
      return editPresent(id, (content) => adding(content, [key].flat() as string[], { op: 'inc', by }));
    },
    remove: async (id) => edit(id, { op: 'delete', change: null }),
    attach: (file) => attach(copy, name, file),
    open: (file) => openFile(copy, file, connected),

    async search(query) {
      const link = await connected();
      const conflicts = link.conflicts ? (await partOf(link, name)).conflicts : undefined;
      const { documents, next = null } = await link.api.json<Schemas['Page']>('/query', { ...query, collection: name, conflicts });
      return { documents: documents.map(({ id, document, has_conflicts }) => ({ ...document, $id: id, $waiting: false, ...conflictMark(has_conflicts) }) as Doc<T>), next };
    },

    async claim(id, key, value) {
      const [address, link, change] = [addressOf(id), await connected(), contentFrom({ [key]: value }, true)];
      await untilSent(address);
      for (let attempt = 1; ; attempt++) {
        const { document, version } = await link.api.json<Schemas['Document']>(pathOf(address));
        const holder = field(document, key as string) ?? null;
        const headers = { 'content-type': 'application/merge-patch+json', 'if-match': `"${version}"` };
        try {
          if (holder === null) await link.api.json(pathOf(address), change, { method: 'PATCH', headers });
        } catch (error) {
          if (hasStatus(error, 412) && attempt < CLAIM_ATTEMPTS_MAX) continue;
          throw error;
        }
        // The result stands. If this fails, an event updates the copy.
        if (link.keep.has(name)) await refresh(link, [address]).catch(() => {});
        if (holder === null || !same(holder, change[key as string])) return holder === null;
        // Two people can claim with the same value, such as `true`.
        const user = await copy.get('user', 'name');
        for await (const past of historyOf(link.api, address)) if (touches(past, [key as string])) return !!user && past.by === user;
        return false;
      }
    },

    async history(id) {
      const [address, { api }] = [addressOf(id), await connected()];
      const edits: PastEdit[] = [];
      for await (const change of historyOf(api, address)) edits.push({ by: null, node: null, ...change });
      return edits;
    },

    async delivery(id) {
      const [address, { api }] = [addressOf(id), await connected()];
      return (await api.json<{ delivery?: Delivery }>(`${pathOf(address)}/sync`)).delivery;
    },

    async conflicts(id) {
      const [address, { api }] = [addressOf(id), await connected()];
      const { conflicts } = await api.json<Schemas['Conflicts']>(`${pathOf(address)}/conflicts`);
      return conflicts.map((conflict) => ({ by: null, node: null, ...conflict, kind: conflict.kind ?? 'value' }));
    },

    async resolve(id, { use = [], discard = [] }) {
      const address = addressOf(id);
      const link = await connected();
      await link.api.json(`${pathOf(address)}/conflicts`, { use: use.map(({ id }) => id), discard: discard.map(({ id }) => id) });
      if (link.keep.has(name)) await refresh(link, [address]).catch(() => {});
    },
  };
}
