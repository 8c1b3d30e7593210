// The methods of a collection.

import { adding, counting } from './adding.js';
import { type Schemas, hasStatus } from './api.js';
import { watchConflicts } from './conflicts/watch.js';
import type { Copy } from './copy.js';
import { attach, openFile } from './files.js';
import { historyOf, touches } from './history.js';
import type { PrefixOf } from './ids.js';
import type { Stored, StoredIndex } from './indexes.js';
import { type Json, field, hasFields, patched, same } from './json.js';
import { type Link, pathOf } from './link.js';
import { List } from './list.js';
import { Lists } from './lists.js';
import { refresh } from './lookup.js';
import { aggregate } from './queries/aggregate.js';
import { type Edit, type Row, contentOf, newId } from './row.js';
import { sortingOf } from './sorting.js';
import { type Collection, type Delivery, type Doc, type Index, Offline, type Options, type PastEdit, type Query } from './types.js';
import { argumentsFrom, contentFrom, forApp, withoutKnownNulls } from './values.js';
import { hasMoved, lookUpDetails } from './versions.js';
import { Bell, within } from './waiting.js';
import { type Preview, conflictMark, docOf, watchOne } from './watch.js';

/** Attempts of a claim while other clients change the document. */
const CLAIM_ATTEMPTS_MAX = 20;
/** How long a claim waits for earlier edits of its document, in milliseconds. */
const CLAIM_MS_MAX = 15_000;

type Made = Omit<Edit, 'key'>;

export function checkCollection(name: string) {
  if (!/^[\w.-]{1,64}$/.test(name)) throw new TypeError(`"${name}" is not a valid collection name: use up to 64 characters from a-z A-Z 0-9 - _ .`);
}

export function openCollection<T extends object>(name: string, copy: Copy, connected: () => Promise<Link>, onConnection: (listener: () => void, ended: AbortSignal) => void, prefixOf: PrefixOf, indexes: StoredIndex[], closed: AbortSignal, { dates: hasDates, joinEdits }: Options, aroundOpen?: (hash: string, open: () => Promise<Blob>) => Promise<Blob>): Required<Collection<T>> {
  checkCollection(name);
  const read = <V>(value: V) => forApp(value, hasDates);
  const addressOf = (id: string) => {
    if (typeof id === 'string' && /^(?!\.\.?$)[\w.:@+=~,-]{1,192}$/.test(id)) return `${name}/${id}`;
    throw new TypeError(`"${id}" is no id that a node accepts: use up to 192 characters from a-z A-Z 0-9 - _ . : @ + = ~ ,`);
  };

  let lists: Lists | undefined;
  const previews = new Set<Preview>();
  const previewsOf = (id: string) => [...previews].filter(({ address }) => address === addressOf(id));

  /** `expected` is the edit that optimistic watches show until it is stored. */
  function store(id: string, editOf: (row: Row) => Made, expected?: Made, mayJoin?: boolean) {
    const stored = copy.edit(addressOf(id), editOf, mayJoin);
    for (const preview of previewsOf(id)) {
      preview.show(expected?.op === 'patch' ? patched(preview.content(), expected.change!, hasFields) : (expected?.change ?? undefined), stored);
    }
    return stored;
  }

  const edit = (id: string, made: Made) => store(id, () => made, made);

  function editPresent(id: string, editOf: (content: Json, document: Doc<T>) => Made, mayJoin?: boolean) {
    const [preview] = previewsOf(id);
    const shown = preview?.content();
    const expected = shown && editOf(shown, read(structuredClone(preview!.document()) as Doc<T>));
    return store(id, (row) => {
      const document = structuredClone(docOf<T>(id, row));
      if (!document) throw new Error(`document ${name}/${id} is not on this device`);
      const content = contentOf(row)!;
      return expected && same(content, shown) ? expected : editOf(content, read(document));
    }, expected, mayJoin);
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

  async function conflictsOf(id: string) {
    const [address, { api }] = [addressOf(id), await connected()];
    const { conflicts } = await api.json<Schemas['Conflicts']>(`${pathOf(address)}/conflicts`);
    return conflicts.map((conflict) => ({ by: null, node: null, ...read(conflict) }));
  }

  return {
    get: async (id) => read(docOf(id, await copy.get('row', addressOf(id)))),
    watch(query, show) {
      const list = new List(query as Query<Stored>, sortingOf(query as Index, hasDates), show as (page: unknown) => void, hasDates);
      return stoppable((signal) => (lists ??= new Lists(copy, name, indexes, within(closed).signal)).add(list, signal));
    },
    watchOne: (id, show, { optimistic } = {}) => stoppable((signal) => watchOne<T>(copy, addressOf(id), (document) => show(read(document)), signal, optimistic ? previews : undefined)),
    async create(document: T, options?: { prefix?: string }) {
      const change = contentFrom(document, hasDates);
      const unique = newId();
      const wanted = options?.prefix ?? prefixOf(name);
      const [prefix, people] = wanted instanceof Promise ? await Promise.all([wanted, copy.author(name)]) : [wanted];
      if (prefix.includes(':')) throw new TypeError(`the prefix "${prefix}" must not contain a colon`);
      const id = prefix ? `${prefix}:${unique}` : unique;
      const caller = people?.[0];
      await copy.edit(addressOf(id), (_, author) => {
        if (caller && !author.includes(caller)) throw new Error(`cannot create the document: ${caller} is logged out`);
        return { op: 'put', change, isFirst: true };
      });
      return id;
    },
    put: async (id, document) => edit(id, { op: 'put', change: contentFrom(document, hasDates) }),
    async update(id, change) {
      if (typeof change === 'function') {
        return editPresent(id, (content, document) => counting(content, withoutKnownNulls(contentFrom(change(document), hasDates, true), content)), joinEdits);
      }
      const patch = contentFrom(change, hasDates, true);
      // A spread document repeats its nulls. In any other object, the app has written them to remove fields.
      const isSpread = '$id' in change;
      const editOf = (content: unknown): Made => ({ op: 'patch', change: isSpread ? withoutKnownNulls(patch, content) : patch });
      return store(id, (row) => editOf(isSpread && contentOf(row)), editOf(previewsOf(id)[0]?.content()), joinEdits);
    },
    async append(id, key, item) {
      const { value = null } = contentFrom({ value: item }, hasDates);
      return editPresent(id, (content) => adding(content, [key].flat() as string[], { op: 'append', value }));
    },
    async increment(id, key, by = 1) {
      if (!Number.isSafeInteger(by)) throw new TypeError(`a counter takes whole numbers, not ${by}`);
      return editPresent(id, (content) => adding(content, [key].flat() as string[], { op: 'inc', by }));
    },
    remove: async (id) => edit(id, { op: 'delete', change: null }),
    attach: (file) => attach(copy, name, file),
    open: async (file) => (aroundOpen ? aroundOpen(file.$blob, () => openFile(copy, file, connected)) : openFile(copy, file, connected)),

    async search(query) {
      const link = await connected();
      const { documents, next = null, notes } = await link.api.json<Schemas['Page']>('/query', { ...query, args: argumentsFrom(query.args), collection: name, conflicts: link.conflicts });
      return { documents: documents.map(({ id, document, has_conflicts }) => ({ ...read(document), $id: id, $waiting: false, ...conflictMark(has_conflicts) }) as Doc<T>), next, ...(notes && { notes }) };
    },

    async aggregate(query) {
      const link = await connected();
      return read(await aggregate(link.api, name, { ...query, args: argumentsFrom(query.args) })) as never;
    },

    async claim(id, key, value) {
      const [address, link, change] = [addressOf(id), await connected(), contentFrom({ [key]: value }, hasDates, true)];
      await untilSent(address);
      for (let attempt = 1; ; attempt++) {
        const { document, version } = await link.api.json<Schemas['Document']>(pathOf(address));
        if (field(document, 'moved_to') && (await lookUpDetails(link, [[address, [version]]], 'true')).some((found) => !found.document || hasMoved(found))) return false;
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

    async move(id, to) {
      const [address, target, link] = [addressOf(id), addressOf(to), await connected()];
      await untilSent(address);
      try {
        await link.api.json(`${pathOf(address)}/move`, { to });
      } catch (error) {
        // The answer to an earlier call can have been lost.
        if (!hasStatus(error, 409) || field((await link.api.json<Schemas['Document']>(pathOf(address))).document, 'moved_to') !== to) throw error;
      }
      if (link.keep.has(name)) await refresh(link, [address, target]).catch(() => {});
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

    conflicts: conflictsOf,

    watchConflicts(id, show) {
      const address = addressOf(id);
      return stoppable((signal) => {
        const onChange = (listener: () => void) => {
          copy.listen([`row/${address}`], signal, async (addresses) => {
            // An edit changes no conflict until a node has it, and each typed letter would cost a request.
            if (addresses.includes(address) && !(await copy.get('task', address).catch(() => {}))) listener();
          });
          copy.listen([`conflicts/${address}`], signal, (addresses) => addresses.includes(address) && listener());
        };
        watchConflicts({ ask: () => conflictsOf(id), onChange, onConnection: (listener) => onConnection(listener, signal) }, show, signal);
      });
    },

    async resolve(id, { use = [], discard = [] }) {
      const address = addressOf(id);
      const link = await connected();
      // A rejection can mean that someone else has resolved the conflict.
      await link.api.json(`${pathOf(address)}/conflicts`, { use: use.map(({ id }) => id), discard: discard.map(({ id }) => id) }).finally(() => copy.announce(`conflicts/${address}`));
      if (link.keep.has(name)) await refresh(link, [address]).catch(() => {});
    },
  };
}
