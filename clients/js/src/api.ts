// HTTP requests to one node.

import { bodyOf, bytesIn } from './http/blobs.js';
import { isNodeError, readFresh } from './http/fresh.js';
import { wellFormed } from './json.js';
import type { components } from './openapi.js';
import { Offline, Refused } from './types.js';
import { within } from './waiting.js';

export type Schemas = components['schemas'];

/** Longest time without a part of the response, in milliseconds. */
const SILENCE_MS_MAX = 30_000;
/** A request gets more time for its body, as if the link had this speed. */
const BYTES_PER_MS_MIN = 2;

interface Request {
  method?: string;
  headers?: Record<string, string>;
  timeoutMs?: number;
  credentials?: 'omit';
  /** The media type with which a node answers. The login page of a proxy has status 200, too. */
  type?: string;
  /** Gets the body of a successful response instead of the caller, piece by piece. */
  onPiece?: (piece: Uint8Array<ArrayBuffer>, status: number) => Promise<void>;
  onHeaders?: (headers: Headers) => void;
}

export const hasStatus = (error: unknown, ...statuses: number[]): error is Refused =>
  error instanceof Refused && statuses.includes(error.status);

/** Returns whether a node has refused the token, or a gateway in front of it. */
export const isUnauthorized = (error: unknown): error is Error => hasStatus(error, 401) || (error instanceof Offline && hasStatus(error.cause, 401));

/** Returns a handler that throws all errors but those with these statuses. */
export const unless = (...statuses: number[]) => (error: unknown): undefined => {
  if (!hasStatus(error, ...statuses)) throw error;
};

export const reasonOf = (error: unknown) => (error instanceof Error ? error.message : String(error));

const jsonIn = (content: Blob) => bytesIn(content).then((bytes) => JSON.parse(new TextDecoder().decode(bytes))).catch(() => {});

/** Returns the remedy for a node that does not allow the origin of this page. A browser reports that like a node that is away. */
function originHint(url: string): string {
  const page: Location | undefined = globalThis.location;
  // With a scheme such as capacitor:, `page.origin` can be "null".
  const origin = page?.host && `${page.protocol}//${page.host}`;
  if (!origin || globalThis.navigator?.onLine === false || `${url}/`.startsWith(`${origin}/`)) return '';
  return `; if the node is running, check that its PEAT_HTTP_ORIGINS has ${origin}`;
}

export class Api {
  constructor(
    readonly url: string,
    readonly token: string | undefined,
    readonly signal: AbortSignal,
  ) {}

  /** Sends a GET, or a POST if there is a body. */
  async json<T>(path: string, body?: object, request: Request = {}): Promise<T> {
    const sent = body instanceof Blob ? body : body && new Blob([wellFormed(JSON.stringify(body))], { type: 'application/json' });
    const answer = await jsonIn(await this.bytes(path, sent, request));
    if (answer) return answer;
    throw new Offline(`the response from ${this.url} was cut off`);
  }

  async bytes(path: string, body?: Blob, { method, headers, credentials, onPiece, onHeaders, type = 'application/json', timeoutMs = SILENCE_MS_MAX }: Request = {}): Promise<Blob> {
    const request = within(this.signal);
    const limit = (ms: number) => setTimeout(() => request.abort(), ms);
    let timer: ReturnType<typeof limit> | undefined;
    let response: Response | undefined;
    const parts = [];
    const isExpected = () => response?.ok && response.headers.get('content-type')?.toLowerCase().startsWith(type);
    const send = async (url: string, accept?: string, sent = body) => {
      clearTimeout(timer);
      timer = limit(timeoutMs + (sent?.size ?? 0) / BYTES_PER_MS_MIN);
      return fetch(url, {
        method: method ?? (sent ? 'POST' : 'GET'),
        headers: { ...(accept && { accept }), ...(sent?.type && { 'content-type': sent.type }), ...headers, ...(this.token && { authorization: `Bearer ${this.token}` }) },
        body: sent && (await bodyOf(sent)),
        credentials,
        cache: 'no-store',
        signal: request.signal,
      });
    };
    try {
      response = await (method || body ? send(`${this.url}/api/v1${path}`) : readFresh({ node: this.url, path, signal: request.signal, send }));
      if (response) onHeaders?.(response.headers);
      const reader = response?.body?.getReader();
      for (let part; (part = (await reader?.read())?.value); ) {
        clearTimeout(timer);
        if (onPiece && isExpected()) await onPiece(part, response!.status);
        else parts.push(part);
        timer = limit(timeoutMs);
      }
    } catch (cause) {
      throw new Offline(`cannot reach ${this.url}${response || request.signal.aborted ? '' : originHint(this.url)}`, { cause });
    } finally {
      clearTimeout(timer);
      request.abort();
    }
    if (!response) throw new Offline(`a cache answers in place of ${this.url}; make the service worker or the proxy pass on all requests to /api/`);
    const content = new Blob(parts);
    const { status, statusText } = response;
    if (status === 204 || isExpected()) return content;
    const error: Schemas['Error'] | undefined = await jsonIn(content);
    if (isNodeError(error, status)) throw new Refused(status, error.error, error);
    const cause = new Refused(status, statusText);
    if (status !== 413) throw new Offline(`the node at ${this.url} is unavailable: a proxy or another server answered ${status} ${statusText}`.trim(), { cause });
    throw new Refused(status, `a proxy in front of ${this.url} refused the request as too large (413); raise its limit, such as client_max_body_size of nginx`);
  }
}
