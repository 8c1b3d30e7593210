// HTTP requests to one node.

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
}

export const hasStatus = (error: unknown, ...statuses: number[]): error is Refused =>
  error instanceof Refused && statuses.includes(error.status);

/** Returns a handler that throws all errors but those with these statuses. */
export const unless = (...statuses: number[]) => (error: unknown): undefined => {
  if (!hasStatus(error, ...statuses)) throw error;
};

export const reasonOf = (error: unknown) => (error instanceof Error ? error.message : String(error));

export class Api {
  constructor(
    readonly url: string,
    readonly token: string | undefined,
    readonly signal: AbortSignal,
  ) {}

  /** Sends a GET, or a POST if there is a body. */
  async json<T>(path: string, body?: object, request: Request = {}): Promise<T> {
    const sent = body && new Blob([JSON.stringify(body)], { type: 'application/json' });
    return JSON.parse(await (await this.bytes(path, sent, request)).text());
  }

  async bytes(path: string, body?: Blob, { method, headers, timeoutMs = SILENCE_MS_MAX }: Request = {}): Promise<Blob> {
    const request = within(this.signal);
    const limit = (ms: number) => setTimeout(() => request.abort(), ms);
    let timer = limit(timeoutMs + (body?.size ?? 0) / BYTES_PER_MS_MIN);
    let response: Response;
    const parts = [];
    try {
      response = await fetch(`${this.url}/api/v1${path}`, {
        method: method ?? (body ? 'POST' : 'GET'),
        headers: { ...headers, ...(this.token && { authorization: `Bearer ${this.token}` }) },
        body,
        cache: 'no-store',
        signal: request.signal,
      });
      const reader = response.body?.getReader();
      for (let part; (part = (await reader?.read())?.value); ) {
        parts.push(part);
        clearTimeout(timer);
        timer = limit(timeoutMs);
      }
    } catch (cause) {
      throw new Offline(`cannot reach ${this.url}`, { cause });
    } finally {
      clearTimeout(timer);
      request.abort();
    }
    const content = new Blob(parts);
    if (response.ok) return content;
    // The errors of proxies are no JSON.
    const error: Schemas['Error'] | undefined = await content.text().then(JSON.parse).catch(() => {});
    throw new Refused(response.status, error?.error ?? `${this.url} has answered with status ${response.status}`, error);
  }
}
