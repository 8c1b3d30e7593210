// Hooks for React.

import { type DependencyList, useMemo, useSyncExternalStore } from 'react';
import type { Collection, Delivery, Doc, Mesh, Page, Query, Status } from './types.js';

/** Shortest and longest pause between two questions about a delivery, in milliseconds. */
const DELIVERY_MS_MIN = 500;
const DELIVERY_MS_MAX = 10_000;

/**
 * Returns the last report of a watch, which begins again when a dependency changes. So a render never has the data of earlier ones.
 * After a change of only `paging`, the last report stays until the next one.
 */
function useReports<T>(watch: (show: (value: T) => void) => () => void, dependencies: DependencyList, paging: DependencyList = []): T | undefined {
  const reports = useMemo((): { last?: T } => ({}), dependencies);
  const { subscribe, read } = useMemo(() => {
    const show = (render: () => void) => (value: T) => {
      reports.last = value;
      render();
    };
    return { subscribe: (render: () => void) => watch(show(render)), read: () => reports.last };
  }, [reports, ...paging]);
  return useSyncExternalStore(subscribe, read, read);
}

/**
 * Returns a live page of a collection; `undefined` until the copy is read. Documents that have not changed keep their identity.
 * As for `useMemo`, `dependencies` lists the values that `query.where` uses.
 */
export function useList<T extends object>(collection: Collection<T>, query: Query<T> = {}, dependencies: DependencyList = []): Page<T> | undefined {
  const { where, sort, descending, skip, limit } = query;
  return useReports((show) => collection.watch(query, show), [collection, !where, sort, descending, ...dependencies], [skip, limit]);
}

/** Returns a live document; `undefined` until the copy is read, and `null` if the copy lacks it. */
export function useDocument<T extends object>(collection: Collection<T>, id: string): Doc<T> | null | undefined {
  return useReports((show) => collection.watchOne(id, (document) => show(document ?? null), { optimistic: true }), [collection, id]);
}

/**
 * Returns which leaves have a document of `useList` or `useDocument`, and asks again until all have it.
 * `undefined` while edits of the document wait, or no hub answers.
 */
export function useDelivery<T extends object>(collection: Collection<T>, document: Doc<T> | null | undefined): Delivery | undefined {
  return useReports<Delivery | undefined>((show) => {
    let timer: ReturnType<typeof setTimeout> | undefined;
    let isStopped = false;
    async function ask(id: string, pauseMs: number) {
      const delivery = await collection.delivery(id).catch(() => undefined);
      if (isStopped) return;
      if (!delivery || delivery.delivered < delivery.count) timer = setTimeout(() => ask(id, Math.min(2 * pauseMs, DELIVERY_MS_MAX)), pauseMs);
      show(delivery);
    }
    if (document && !document.$waiting) void ask(document.$id, DELIVERY_MS_MIN);
    return () => {
      isStopped = true;
      clearTimeout(timer);
    };
  }, [collection, document]);
}

/** Returns the live status; `undefined` until the copy is read. */
export function useStatus(mesh: Mesh): Status | undefined {
  return useReports((show) => mesh.status(show), [mesh]);
}
