// Asks a node who it is, and who the client is. A wrong answer gives one person's work to another, so the responses of nodes
// before 0.7, which carry no request id, get further checks here. See `fresh.ts`.

import { type Api, type Schemas, hasStatus, staleError } from '../api.js';
import { same } from '../json.js';
import { Offline, type Refused } from '../types.js';
import { newRequestId, requestIdIn } from './fresh.js';

/** The uptime of a node counts whole seconds, so it must have changed after this time, in milliseconds. */
const UPTIME_MS_MAX = 2_000;
/** Most responses that the client compares to find out who is logged in. */
const ANSWERS_COUNT_MAX = 4;

type Who = Schemas['Who'];
type Request = Parameters<Api['json']>[2];

/** What a token of the formation says about its holder. Empty for a cookie and for the token of a provider. */
export interface Claims {
  sub?: string;
  exp?: number;
  rights?: string;
  roles?: string[];
}

/** By the URL of a node, its last response without a request id, and when the client first saw it. */
const lastInfos = new Map<string, { info: Schemas['NodeInfo']; atMs: number }>();

/** Returns the response, and whether it is known to belong to this request. */
async function read<T>(api: Api, path: string, request?: Request): Promise<[T, boolean]> {
  let isProven = false;
  try {
    const answer = await api.json<T>(path, undefined, { ...request, onHeaders: (headers) => (isProven = !!requestIdIn(headers)) });
    return [answer, isProven];
  } catch (error) {
    throw hasStatus(error, 401) && !isProven ? await confirmed(api, error, request) : error;
  }
}

/**
 * Repeats a rejected login with a POST, which no cache answers, and returns the error that counts. Otherwise, the cached rejection
 * of a revoked token would log out the next person. The node checks the token first, and then rejects the empty query.
 */
async function confirmed(api: Api, rejection: Refused, request?: Request): Promise<unknown> {
  const error: unknown = await api.json('/query', {}, request).catch((cause) => cause);
  if (hasStatus(error, 400)) return staleError(api.url);
  // A node that rejects the origin of the page does so before it reads the token.
  return hasStatus(error, 403) || !(error instanceof Error) ? rejection : error;
}

export async function infoOf(api: Api, request?: Request): Promise<Schemas['NodeInfo']> {
  const [info, isProven] = await read<Schemas['NodeInfo']>(api, '/node', request);
  if (isProven) return info;
  const last = lastInfos.get(api.url);
  if (!last || !same(last.info, info)) lastInfos.set(api.url, { info, atMs: performance.now() });
  // This is the one route on which all nodes ignore the query.
  else if (performance.now() - last.atMs > UPTIME_MS_MAX) return api.json(`/node?_=${newRequestId()}`, undefined, request);
  return info;
}

/** Every node rejects an unknown parameter, so a success comes from a cache that ignores queries. */
async function isCached(api: Api, request?: Request): Promise<boolean> {
  try {
    await api.json(`/login?_test=${newRequestId()}`, undefined, request);
    return true;
  } catch (error) {
    // A gateway may reject the parameter in its own way.
    if (hasStatus(error, 400) || (error instanceof Offline && hasStatus(error.cause, 400, 403, 404))) return false;
    throw error;
  }
}

/** Returns who the node takes the client for. `claims` are those of the token of `api`. */
export async function whoIs(api: Api, { sub, exp, rights, roles = [] }: Claims, request?: Request): Promise<Who> {
  let earlier: Who | undefined;
  for (let count = 0; count < ANSWERS_COUNT_MAX; count++) {
    const [who, isProven] = await read<Who>(api, '/login', request);
    const fitsToken = sub && same([who.name, who.expires ?? exp, who.rights, who.roles], [sub, exp, rights, roles]);
    if (isProven || fitsToken) return who;
    // Unless the node is open to everybody, it takes the name from the token.
    if (sub && who.name !== sub && (who.name || who.rights !== 'admin')) continue;
    // The client cannot read a cookie, so it asks at two URLs, which one cache is unlikely to have both.
    if (same(earlier, who)) {
      if (await isCached(api, request)) break;
      return who;
    }
    earlier = who;
  }
  throw staleError(api.url);
}
