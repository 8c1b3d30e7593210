// The live lists of one collection. They share what they have read, so another screen or the next letter of a search reads nothing again.

import { type Copy, split } from './copy.js';
import { Deadlines } from './expiry/deadlines.js';
import { type IndexState, type Load, type Stored, type StoredIndex, keyed } from './indexes.js';
import { type List, merged } from './list.js';
import type { Keyed, Sorting } from './sorting.js';
import { coalesced } from './waiting.js';
import { docOf } from './watch.js';

/** With more rows to read, one read of the whole collection is faster. */
const READS_COUNT_MAX = 5_000;
/** How long the documents stay in memory after the last list has ended, in milliseconds. */
const LINGER_MS = 300_000;
/** Most orders of the whole collection that stay in memory. */
const ORDERS_COUNT_MAX = 4;

/** What the lists have read in one epoch. */
class Shared {
  /** By id. Until `isWhole`, only those of pages. */
  documents = new Map<string, Stored>();
  isWhole = false;
  /** By the name of the sorting, the last used one last. */
  orders = new Map<string, { sorting: Sorting; entries: Keyed[] }>();
  /** Valid until a row changes. */
  indexStates = new Map<StoredIndex, IndexState | undefined>();
  /** Whether changed rows are being read. */
  isBehind = false;
  /** The ids of the rows that were written since. */
  changed = new Set<string>();

  constructor(readonly epoch?: string) {}

  sorted(sorting: Sorting): Keyed[] {
    const { orders, documents } = this;
    const order = orders.get(sorting.name) ?? { sorting, entries: keyed([...documents.values()], sorting).sort(sorting.compare) };
    orders.delete(sorting.name);
    orders.set(sorting.name, order);
    if (orders.size > ORDERS_COUNT_MAX) orders.delete(orders.keys().next().value!);
    return order.entries;
  }
}

export class Lists {
  #lists = new Set<List>();
  #shared?: Shared;
  #lingering?: ReturnType<typeof setTimeout>;
  #update: () => void;

  constructor(
    private copy: Copy,
    private collection: string,
    private indexes: StoredIndex[],
    private closed: AbortSignal,
  ) {
    // After a failed read, nothing tells which changes are missing.
    this.#update = coalesced(() => this.#serve().catch((error) => (this.#forget(), Promise.reject(error))), closed);
    copy.listen([`row/${collection}/`], closed, (addresses) => {
      for (const address of addresses) this.#shared?.changed.add(split(address)[1]);
      this.#update();
    });
    copy.listen(['epoch/'], closed, () => (this.#forget(), this.#update()));
    closed.addEventListener('abort', this.#forget);
    for (const index of indexes) {
      index.inMemory = (epoch) => {
        const shared = this.#shared;
        if (shared?.isWhole && shared.epoch === epoch && !shared.isBehind && !shared.changed.size) return shared.sorted(index.sorting);
      };
    }
  }

  /** Keeps a list up to date until `signal` aborts. */
  add(list: List, signal: AbortSignal): void {
    clearTimeout(this.#lingering);
    this.#lists.add(list);
    if (list.query.hideExpired) list.deadlines = new Deadlines(this.#update, signal);
    signal.addEventListener('abort', () => {
      this.#lists.delete(list);
      if (!this.#lists.size && !this.closed.aborted) this.#lingering = setTimeout(this.#forget, LINGER_MS);
    });
    this.#update();
  }

  #forget = (): void => {
    if (this.closed.aborted) clearTimeout(this.#lingering);
    this.#shared = undefined;
    for (const list of this.#lists) list.matching = undefined;
  };

  #read: Load = async (ids) => (ids.length ? await this.copy.read('row', ids.map((id) => `${this.collection}/${id}`)) : []).map((row, at) => docOf<object>(ids[at]!, row));

  async #serve(): Promise<void> {
    // A list that begins later must see the writes before its start, so it waits for the next run.
    const lists = [...this.#lists];
    if (!lists.length && !this.#shared) return;
    // The message of a logout in another tab can still be on its way.
    const epoch = await this.copy.get('epoch', 'id');
    if (this.#shared && (this.#shared.epoch !== epoch || this.#shared.changed.size > READS_COUNT_MAX)) this.#forget();
    if (!this.#lists.size && !this.#shared) return;
    const shared = (this.#shared ??= new Shared(epoch));
    shared.isBehind = true;
    await this.#follow(shared);
    shared.isBehind = false;
    const isOpen = (list: List): boolean => shared === this.#shared && this.#lists.has(list);
    const report = (list: List, pageOf: () => [number, Keyed[]]): void => {
      try {
        if (isOpen(list)) list.report(...pageOf());
      } catch (error) {
        console.error(error);
      }
    };
    const others: List[] = [];
    for (const list of lists) {
      const page = !shared.isWhole && (await this.#indexedPage(shared, list));
      if (page) report(list, () => page);
      else others.push(list);
    }
    if (!shared.isWhole && others.some(isOpen)) await this.#readWhole(shared);
    for (const list of others) {
      report(list, () => {
        const { sorting, skip, limit } = list;
        list.matching ??= list.select(shared.sorted(sorting), shared.documents.values());
        const shown = list.deadlines?.unexpired(list.matching) ?? list.matching;
        return [shown.length, shown.slice(skip, skip + limit)];
      });
    }
  }

  /** Reads and sorts only the rows that have changed. */
  async #follow({ changed, documents, indexStates, isWhole, orders }: Shared): Promise<void> {
    const ids = [...changed];
    changed.clear();
    if (ids.length) indexStates.clear();
    const gone = new Set(ids.flatMap((id) => documents.get(id) ?? []));
    for (const id of ids) documents.delete(id);
    if (!isWhole || !ids.length) return;
    const added = (await this.#read(ids)).filter((document) => !!document);
    for (const document of added) documents.set(document.$id, document);
    for (const order of orders.values()) order.entries = merged(order.entries, gone, keyed(added, order.sorting), order.sorting);
    for (const list of this.#lists) list.matching &&= merged(list.matching, gone, list.select(keyed(added, list.sorting), added), list.sorting);
  }

  async #readWhole(shared: Shared): Promise<void> {
    shared.documents.clear();
    for (const [address, row] of await this.copy.list('row', `${this.collection}/`)) {
      const document = docOf<object>(split(address)[1], row);
      if (document) shared.documents.set(document.$id, document);
    }
    shared.isWhole = true;
  }

  async #indexedPage({ documents, indexStates }: Shared, { sorting, skip, limit, deadlines, query: { where } }: List): Promise<[number, Keyed[]] | undefined> {
    // An index has no deadlines, so it cannot tell how many documents have expired.
    if (where || deadlines || !(skip >= 0 && limit >= 0 && limit <= READS_COUNT_MAX)) return;
    const index = this.indexes.find((one) => one.sorting.name === sorting.name);
    if (index && !indexStates.has(index)) indexStates.set(index, await index.read());
    const state = index && indexStates.get(index);
    return state && index.page(state, skip, limit, async (ids) => {
      for (const document of await this.#read(ids.filter((id) => !documents.has(id)))) if (document) documents.set(document.$id, document);
      return ids.map((id) => documents.get(id));
    });
  }
}
