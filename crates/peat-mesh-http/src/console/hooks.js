// Hooks that load data from the node, and keep it up to date.
import { useEffect, useMemo, useRef, useState } from "./preact.js";
import { apiUrl, call, parse } from "./api.js";

/** Events of this time are passed on together, so that a flood of changes does not block the page. In milliseconds. */
const EVENTS_MS = 100;
/** Longest wait of a hidden page before it looks whether it is visible again, in milliseconds. */
const HIDDEN_MS = 1000;
/** Wait before a stream that the node has refused is opened again, in milliseconds. */
const REOPEN_MS = 5000;

/** Returns a reference to the value of the last rendering, for code that runs later. */
export function useNewest(value) {
  const newest = useRef();
  newest.current = value;
  return newest;
}

/** Requests a path regularly while the page is visible. Returns the newest value, the error of the last request, and a function that asks now. A change of `cause` asks now, too. */
export function usePoll(path, everyMs, request = call, cause) {
  const [state, setState] = useState({});
  const [turn, setTurn] = useState(0);
  useEffect(() => {
    let timer, ended = false;
    const ask = async () => {
      if (!document.hidden) {
        let next;
        try {
          next = { value: await request("GET", path) };
        } catch (error) {
          next = { error };
        }
        if (ended) return;
        setState(last => ({ value: next.value ?? last.value, error: next.error }));
      }
      timer = setTimeout(ask, document.hidden ? Math.min(everyMs, HIDDEN_MS) : everyMs);
    };
    ask();
    return () => { ended = true; clearTimeout(timer); };
  }, [path, everyMs, turn, cause]);
  return [state.value, state.error, () => setTurn(turn => turn + 1)];
}

/** Calls `load` with an abort signal whenever `inputs` change. Returns the newest value, the last error, and a function that loads again. */
export function useLoaded(load, inputs) {
  const [state, setState] = useState({});
  const { abort, again } = useMemo(() => {
    const abort = new AbortController();
    // One call runs and at most one waits, so results arrive in order, however slow the node is.
    let last = Promise.resolve(), isWaiting = false;
    const run = async () => {
      isWaiting = false;
      try {
        const value = await load(abort.signal);
        if (!abort.signal.aborted) setState({ value });
      } catch (error) {
        if (!abort.signal.aborted) setState(state => ({ ...state, error }));
      }
    };
    const again = () => {
      if (!isWaiting) last = last.then(run);
      isWaiting = true;
      return last;
    };
    return { abort, again };
  }, inputs);
  useEffect(() => {
    again();
    return () => abort.abort();
  }, [abort]);
  return [state.value, state.error, again];
}

/** Loads the member `list` of a path with a query, and further pages with `more`. `update` applies a function to the state. */
export function usePages(path, list, { cursor = "after", version } = {}) {
  const [state, setState] = useState({ items: [] });
  // Updates during a request can be newer than its result.
  const missed = useRef();
  const [, error, again] = useLoaded(async signal => {
    const updates = missed.current = [];
    try {
      const page = await call("GET", path, undefined, {}, signal);
      setState(updates.reduce((state, change) => change(state), { items: page[list], page, loadedCount: page[list].length }));
    } finally {
      if (missed.current === updates) missed.current = undefined;
    }
  }, [path, version]);
  const more = state.page?.next && (async () => {
    const page = await call("GET", `${path}&${cursor}=${encodeURIComponent(state.page.next)}`);
    setState(now => now.page === state.page ? { ...now, items: [...now.items, ...page[list]], page, loadedCount: now.loadedCount + page[list].length } : now);
  });
  const update = change => {
    missed.current?.push(change);
    setState(state => state.page ? change(state) : state);
  };
  return { ...state, error, more, again, update };
}

/** Follows a live query, and calls `listen` with lists of its events. The action `live` reports the start. */
export function useEvents(path, listen) {
  const newest = useNewest(listen);
  const [turn, setTurn] = useState(0);
  useEffect(() => {
    const [source, events] = [new EventSource(apiUrl(path)), []];
    let timer, reopening;
    const add = event => {
      if (events.push(event) === 1) timer = setTimeout(() => newest.current(events.splice(0)), EVENTS_MS);
    };
    source.onmessage = message => add(parse(message.data));
    source.addEventListener("live", () => add({ action: "live" }), { once: true });
    source.addEventListener("reset", () => add({ action: "reset" }));
    // Browsers reconnect after a broken connection, but not after an error status, such as that of a starting node.
    source.onerror = () => { if (source.readyState === EventSource.CLOSED) reopening = setTimeout(setTurn, REOPEN_MS, turn + 1); };
    return () => { source.close(); clearTimeout(timer); clearTimeout(reopening); };
  }, [path, turn]);
}
