// Makes sure that the response to a GET comes from the node, although a service worker or a proxy may cache in spite of all headers.
//
// Each request has an id in `Accept`, which a node repeats in `Content-Type`. If a response lacks that id, the client asks again at
// a URL that the cache has not seen. It uses the plain URL otherwise, so that it fills no cache.
//
// A response without any id proves nothing: a proxy may have rewritten `Content-Type`, or a cache may have kept what another client
// got. The client uses it only after a further request has shown that the node is responding.

import type { components } from '../openapi.js';
import { Bell } from '../waiting.js';

/** Most attempts to get past a cache. */
const ATTEMPTS_COUNT_MAX = 4;
/** How long a request waits for the caches of service workers, in milliseconds. */
const EVICT_MS_MAX = 1_000;
/** The uptime of a node counts whole seconds, so it has changed after this time, in milliseconds. */
const UPTIME_MS = 1_050;
/** The errors that say something about the login or the data. Any other error only fails its request. */
const TELLING_STATUSES = [401, 403, 404, 409, 422];

export interface Read {
  /** The URL of the node. */
  node: string;
  /** The path below `/api/v1`, with its query. */
  path: string;
  signal: AbortSignal;
  /** Sends a GET, or a POST if there is a body. */
  send(url: string, accept?: string, body?: Blob): Promise<Response>;
}

type NodeError = components['schemas']['Error'];

/** Spring's gateway has the fields of a node, and `path`. */
export const isNodeError = (body: NodeError | undefined, status: number): body is NodeError =>
  typeof body?.error === 'string' && body.status === status && !('path' in body);

const newId = (): string => crypto.getRandomValues(new Uint32Array(2)).join('');

const withParameter = (url: string, name: string): string => `${url}${url.includes('?') ? '&' : '?'}${name}=${newId()}`;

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

/** Returns whether the client would take a response for a statement of the node, unlike the page of a proxy. */
async function isTelling(response: Response, path: string): Promise<boolean> {
  const { ok, status, headers } = response;
  if (ok) return !!headers.get('content-type')?.includes('json');
  return path !== '/node' && TELLING_STATUSES.includes(status) && isNodeError(await response.clone().json().catch(() => {}), status);
}

/** Returns the response to use in place of one without an id. Returns nothing unless a further request rules out a cache. */
async function confirmed({ node, path, signal, send }: Read, url: string, response: Response): Promise<Response | undefined> {
  const api = `${node}/api/v1`;
  const textOf = (given: Response) => given.clone().text();
  const ask = async (address: string, body?: Blob) => {
    if (!body) await evict(address, signal);
    return send(address, undefined, body);
  };
  // A response that is left unread would block its connection.
  await textOf(response);
  if (response.status === 401) {
    // No cache answers a POST. The node checks the origin of the page, then the token, and then rejects the empty query.
    const posted = await ask(`${api}/query`, new Blob(['{}'], { type: 'application/json' }));
    return posted.status === 401 ? posted : posted.status === 403 ? response : undefined;
  }
  if (!/^\/(node|uploads|blobs)\b/.test(path)) {
    // The node rejects an unknown parameter, while a cache that ignores queries repeats its response.
    const { status } = await ask(withParameter(api + path, '_test'));
    return status !== response.status && status >= 400 && status < 500 ? response : undefined;
  }
  // These routes accept any parameter, but a cache cannot make the uptime of the node advance.
  const isInfo = path === '/node';
  const askForInfo = () => ask(url === api + path ? url : withParameter(`${api}/node`, '_'));
  const before = await textOf(isInfo ? response : await askForInfo());
  await new Bell().wait(UPTIME_MS, signal);
  const later = await askForInfo();
  if (later.ok && (await textOf(later)) !== before) return isInfo ? later : response;
}

/** Sends a GET. Returns nothing if a cache keeps answering in place of the node. */
export async function readFresh(read: Read): Promise<Response | undefined> {
  const { node, path, signal, send } = read;
  const plain = `${node}/api/v1${path}`;
  for (let attempt = 0; attempt < ATTEMPTS_COUNT_MAX; attempt++) {
    const [id, url] = [newId(), attempt ? withParameter(plain, '_') : plain];
    if (attempt) await evict(url, signal);
    const response = await send(url, `*/*; peat-request=${id}`);
    const answeredId = /peat-request=(\w+)/.exec(response.headers.get('content-type') ?? '')?.[1];
    // The content of a file never changes, so only an error can be outdated. The app may want the file in its cache.
    if (answeredId === id || (response.ok && /^\/blobs\/\w+$/.test(path))) return response;
    if (!answeredId && !isForOtherUrl(response, url)) {
      if (!(await isTelling(response, path))) {
        // A cached 401 of a gateway would lock out every later token.
        if (attempt || response.status !== 401) return response;
      } else if (attempt || path === '/node') {
        // `/node` is first confirmed at its plain URL, because a gateway may let only that pass without a token.
        const fresh = await confirmed(read, url, response);
        if (fresh || attempt) return fresh;
      }
    }
    response.body?.cancel().catch(() => {});
  }
}
