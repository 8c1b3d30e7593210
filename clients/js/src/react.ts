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
 * Returns a live page of a collection, or `undefined` until the hook has read the copy. A document that hasn't changed keeps its
 * identity between renders. As with `useMemo`, `dependencies` lists the values that `query.where` uses.
 *
 * When the query changes, the hook returns `undefined` again. With `keepPrevious`, it returns the previous page of the same collection
 * until it has read the new one.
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

/**
 * Returns a live document, or `undefined` until the hook has read the copy. Returns `null` if the document isn't in the copy, or if
 * `id` is `undefined`.
 */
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
 * Returns which leaves have a document that you got from `useList` or `useDocument`. The hook keeps asking the hub until all of them
 * have it. It returns `undefined` while the document has waiting edits, or while no hub responds.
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
 * Returns the live conflicts of a document that you got from `useList` or `useDocument`. The result is `undefined` until a node has
 * responded, and while the device is offline. If `$hasConflicts` is `false`, the hook returns an empty list without a request, even
 * offline.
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
 * Returns a URL for a file, which you can use as the `src` of an image or for a download. The result is `undefined` until this device
 * or a node has the file.
 *
 * Only raster images, audio and video keep their media type, because an HTML or SVG file would run its scripts with your app's login.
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

/** Returns the live status, or `undefined` until the hook has read the copy. */
export function useStatus(mesh: Mesh): Status | undefined {
  return useReports((show) => mesh.status(show), [mesh]);
}
