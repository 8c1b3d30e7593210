// Makes sure that the response to a GET comes from the node, although a service worker or a proxy may cache in spite of all headers.
//
// Each request has an id in `Accept`, which a node repeats in `Content-Type`. If a response has the id of another request, the
// client asks again at a URL that the cache has not seen. It uses the plain URL otherwise, so that it fills no cache.
//
// Nodes before 0.7 repeat no id and reject unknown query parameters, but they skip empty ones. So each request to such a node ends
// in a different number of `&`.

import { Bell } from '../waiting.js';

/** Most requests for one response. */
const ATTEMPTS_COUNT_MAX = 4;
/** Most `&` at the end of a URL. It is a prime, so that every step length passes through all counts before it repeats one. */
const PADDING_COUNT_MAX = 251;
/** How long a request waits for the caches of service workers, in milliseconds. */
const EVICT_MS_MAX = 1_000;

/** How a request changes its URL: not at all, with the parameter `_`, or with empty parameters. */
type Variant = 'plain' | 'unique' | 'padded';

export interface Read {
  /** The URL of the node. */
  node: string;
  /** The path below `/api/v1`, with its query. */
  path: string;
  signal: AbortSignal;
  send(url: string, accept: string): Promise<Response>;
}

/** The URLs of the nodes whose last response had no id. */
const nodesWithoutIds = new Set<string>();
/** Random, so that two devices behind one proxy rarely use the same URLs. */
const paddingStep = 1 + Math.floor(Math.random() * (PADDING_COUNT_MAX - 1));
let paddingCount = Math.floor(Math.random() * PADDING_COUNT_MAX);

export const newRequestId = (): string => crypto.getRandomValues(new Uint32Array(2)).join('');

/** Returns the id of the request that a node has answered with these headers. */
export const requestIdIn = (headers: Headers): string | undefined => /peat-request=(\w+)/.exec(headers.get('content-type') ?? '')?.[1];

function urlOf(plain: string, variant: Variant, id: string): string {
  if (variant === 'plain') return plain;
  const start = plain + (plain.includes('?') ? '&' : '?');
  if (variant === 'unique') return `${start}_=${id}`;
  paddingCount = (paddingCount + paddingStep) % PADDING_COUNT_MAX;
  return start + '&'.repeat(paddingCount + 1);
}

/** Removes the responses for a path from the caches of service workers. That also keeps changing URLs from piling up there. */
async function evict(url: string, signal: AbortSignal): Promise<void> {
  const done = new Bell();
  const remove = async () => {
    for (const name of await caches.keys()) await (await caches.open(name)).delete(url, { ignoreSearch: true, ignoreVary: true });
  };
  // Node.js has no `caches`, and neither has a page without HTTPS.
  remove().then(done.ring, done.ring);
  await done.wait(EVICT_MS_MAX, signal);
}

/** A service worker that ignores queries returns a response that still has the URL of its own request. */
const isForOtherUrl = (response: Response, url: string) =>
  !!response.url && !response.redirected && new URL(response.url).search !== new URL(url).search;

/** Sends a GET. Returns nothing if a cache keeps answering in place of the node. */
export async function readFresh({ node, path, signal, send }: Read): Promise<Response | undefined> {
  // The content of a file never changes, so only an error can be outdated. The app may want the file in its cache.
  const isFile = /^\/blobs\/\w+$/.test(path);
  // Gateways let `/node` pass without a token, possibly by its exact URL. Its other forms and the test for a cache are unique already.
  let mayPad = !isFile && !/^\/node\b|[?&]_/.test(path);
  let variant: Variant = mayPad && nodesWithoutIds.has(node) ? 'padded' : 'plain';
  for (let attempt = 0; attempt < ATTEMPTS_COUNT_MAX; attempt++) {
    const id = newRequestId();
    const url = urlOf(`${node}/api/v1${path}`, variant, id);
    if (variant !== 'plain' || !(mayPad || isFile)) await evict(url, signal);
    const response = await send(url, `*/*; peat-request=${id}`);
    const { ok, status, headers } = response;
    const [answeredId, isJson] = [requestIdIn(headers), headers.get('content-type')?.includes('json')];
    if (answeredId === id) {
      nodesWithoutIds.delete(node);
      return response;
    }
    if (answeredId) {
      variant = 'unique';
    } else if (isForOtherUrl(response, url) && !(isFile && ok)) {
      if (mayPad) variant = 'padded';
    } else if (variant === 'padded' && (status === 400 || (!isJson && [403, 414].includes(status)))) {
      // A firewall rejects the empty parameters, or a proxy has rewritten them.
      [variant, mayPad] = ['plain', false];
    } else {
      if (ok && isJson) nodesWithoutIds.add(node);
      // The node is older than expected, or a cache has kept what another client got.
      const isDoubtful = variant === 'unique' ? status === 400 : variant === 'plain' && isJson && (ok || status === 401);
      if (!mayPad || !isDoubtful) return response;
      variant = 'padded';
    }
    response.body?.cancel().catch(() => {});
  }
}
