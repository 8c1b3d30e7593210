// Hooks for React.

import { type DependencyList, useMemo, useSyncExternalStore } from 'react';
import type { Collection, Conflict, Delivery, Doc, File, Mesh, Page, Query, Status } from './types.js';

/** Shortest and longest pause between two requests for a delivery or a file, in milliseconds. */
const POLL_MS_MIN = 500;
const POLL_MS_MAX = 10_000;

/** Always the same list, so that it can be a dependency of a hook. */
const NO_CONFLICTS: Conflict[] = [];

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
 * After a change of the query, the page is `undefined` again. With `keepPrevious`, the last page of the same collection stays until the new one is read.
 */
export function useList<T extends object>(
  collection: Collection<T>,
  query: Query<T> = {},
  dependencies: DependencyList = [],
  { keepPrevious }: { keepPrevious?: boolean } = {},
): Page<T> | undefined {
  const { where, sort, descending, order, skip, limit, hideExpired } = query;
  const selection = [!where, sort, descending, order, !hideExpired, ...dependencies];
  // React needs the same number of dependencies in each render.
  const clearing = selection.map((value) => (keepPrevious ? null : value));
  return useReports((show) => collection.watch(query, show), [collection, ...clearing], [skip, limit, ...selection]);
}

/** Returns a live document; `undefined` until the copy is read, and `null` if the copy lacks it or `id` is `undefined`. */
export function useDocument<T extends object>(collection: Collection<T>, id: string | undefined): Doc<T> | null | undefined {
  const report = useReports<Doc<T> | null>((show) => {
    if (id === undefined) return () => {};
    return collection.watchOne(id, (document) => show(document ?? null), { optimistic: true });
  }, [collection, id]);
  return id === undefined ? null : report;
}

/** Repeats `ask` with growing pauses, until `take` returns `true`. That gets `undefined` for a failure. Returns a function that stops this. */
function poll<T>(ask: () => Promise<T>, take: (answer: T | undefined) => boolean) {
  let timer: ReturnType<typeof setTimeout> | undefined;
  let isStopped = false;
  async function attempt(pauseMs: number) {
    const answer = await ask().catch(() => undefined);
    if (!isStopped && !take(answer)) timer = setTimeout(() => attempt(Math.min(2 * pauseMs, POLL_MS_MAX)), pauseMs);
  }
  void attempt(POLL_MS_MIN);
  return () => {
    isStopped = true;
    clearTimeout(timer);
  };
}

/**
 * Returns which leaves have a document of `useList` or `useDocument`, and asks again until all have it.
 * `undefined` while edits of the document wait, or no hub answers.
 */
export function useDelivery<T extends object>(collection: Collection<T>, document: Doc<T> | null | undefined): Delivery | undefined {
  return useReports<Delivery | undefined>((show) => {
    if (!document || document.$waiting) return () => {};
    return poll(() => collection.delivery(document.$id), (delivery) => {
      show(delivery);
      return !!delivery && delivery.delivered === delivery.count;
    });
  }, [collection, document]);
}

/**
 * Returns the live conflicts of a document of `useList` or `useDocument`; `undefined` until a node has answered, and while offline.
 * If `$hasConflicts` is `false`, the list is empty without a request, even offline.
 */
export function useConflicts<T extends object>(collection: Collection<T>, document: Doc<T> | null | undefined): Conflict[] | undefined {
  const hasNone = document?.$hasConflicts === false;
  // The collection follows the documents in the copy. A result of `search` only changes when the app passes another one.
  const foundContent = document?.$nodes ? '' : JSON.stringify(document);
  const conflicts = useReports<Conflict[] | undefined>((show) => {
    if (!document || hasNone) return () => {};
    if (collection.watchConflicts) return collection.watchConflicts(document.$id, show);
    // A mock can lack that method.
    return poll(() => collection.conflicts(document.$id), (answer) => (show(answer), !!answer));
  }, [collection, document?.$id, hasNone], [foundContent]);
  return hasNone ? NO_CONFLICTS : conflicts;
}

/**
 * Returns a URL of a file, for the `src` of an image or for a download; `undefined` until the device or a node has the file.
 * Only raster images, audio and video keep their type, because a page or an SVG would run its scripts with the login of the app.
 */
export function useFile<T extends object>(collection: Collection<T>, file: File | null | undefined): string | undefined {
  return useReports<string>((show) => {
    if (!file) return () => {};
    const type = /^(image|audio|video)\/[\w.-]+$/.test(file.type ?? '') ? file.type : 'application/octet-stream';
    let url: string | undefined;
    const stop = poll(() => collection.open({ ...file, type }), (blob) => {
      if (blob) show((url = URL.createObjectURL(blob)));
      return !!blob;
    });
    return () => {
      stop();
      if (url) URL.revokeObjectURL(url);
    };
  }, [collection, file?.$blob, file?.type]);
}

/** Returns the live status; `undefined` until the copy is read. */
export function useStatus(mesh: Mesh): Status | undefined {
  return useReports((show) => mesh.status(show), [mesh]);
}
