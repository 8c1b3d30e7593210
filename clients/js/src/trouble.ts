// Finds out when the storage fails, and gives each error of the status its code.

import { type Api, hasStatus, isUnauthorized, reasonOf } from './api.js';
import { ForeignNode } from './formation/check.js';
import { OutdatedNode } from './http/identity.js';
import type { Storage } from './platform.js';
import { type ErrorCode, Offline, Refused } from './types.js';

/** The storage counts as lost if it answers none of its open requests for this long, in milliseconds. */
const SILENCE_MS_MAX = 20_000;
/** How long a failure counts although other requests succeed, in milliseconds. Otherwise, one broken record would make the status flicker. */
const FAILURE_MS_MIN = 5_000;

/** A node answers requests, but no WebSocket. */
class NoWebSocket extends Error {}

/** Finds out why a WebSocket has not opened, which browsers do not tell. Rejects if the node cannot be reached at all. */
export async function whyNoWebSocket(api: Api, timeoutMs: number): Promise<Error> {
  await api.json('/node', undefined, { timeoutMs });
  // A node checks the origin of a POST just like that of a WebSocket, and answers 405 if the origin is allowed.
  // The path is that of the WebSocket, because a proxy can have separate settings for it.
  const answer = await api.bytes('/ws', undefined, { method: 'POST', timeoutMs }).catch((error: unknown) => error);
  const advice = hasStatus(answer, 403)
    ? `rejects the origin of this page: ${answer.message}; a proxy in front of it must not change the header Host`
    : 'answers HTTP, but no WebSocket; a proxy in front of it must pass on the headers Upgrade and Connection';
  return new NoWebSocket(`${api.url} ${advice}`);
}

/** The errors keep their types, because apps test for `QuotaExceededError`. */
const storageErrors = new WeakSet<object>();

export const errorCodeOfStatus = (status: number): ErrorCode => (status === 401 ? 'login' : status === 507 ? 'full' : 'node');

/** Returns the code for the cause that has ended a connection. */
export function errorCodeOf(error: unknown): ErrorCode {
  if (storageErrors.has(error as object)) return 'storage';
  if (error instanceof ForeignNode) return 'formation';
  if (error instanceof OutdatedNode) return 'upgrade';
  if (isUnauthorized(error)) return 'login';
  if (error instanceof Offline) return 'offline';
  if (error instanceof Refused) return error.status === 403 ? 'denied' : errorCodeOfStatus(error.status);
  return error instanceof NoWebSocket ? 'websocket' : 'other';
}

/** Returns the storage under observation. `report` gets the cause when reads fail or hang, and nothing when they work again. */
export function observed(storage: Storage, report: (failure?: string) => void): Storage {
  let openCount = 0;
  let failedAtMs: number | undefined;
  let timer: ReturnType<typeof setTimeout> | undefined;

  function fail(cause: string) {
    failedAtMs = performance.now();
    report(`the storage of this device has failed: ${cause}; reload the app`);
  }

  function restartTimer() {
    clearTimeout(timer);
    if (openCount) timer = setTimeout(() => fail('it does not respond'), SILENCE_MS_MAX);
  }

  async function observe<T>(request: Promise<T>, onError: (error: unknown) => void): Promise<T> {
    if (!openCount++) restartTimer();
    try {
      const result = await request;
      if (performance.now() - (failedAtMs ?? Infinity) > FAILURE_MS_MIN) {
        failedAtMs = undefined;
        report();
      }
      return result;
    } catch (error) {
      onError(error);
      throw error;
    } finally {
      openCount--;
      restartTimer();
    }
  }

  const blame = (error: unknown) => typeof error === 'object' && error && storageErrors.add(error);

  return {
    read: (keys) =>
      observe(storage.read(keys), (error) => {
        blame(error);
        fail(reasonOf(error));
      }),
    transact(keys, change) {
      // `change` runs the code of the app, whose errors are not those of the storage.
      let isChanging = false;
      const request = storage.transact(keys, (values) => {
        isChanging = true;
        const writes = change(values);
        isChanging = false;
        return writes;
      });
      return observe(request, (error) => isChanging || blame(error));
    },
    close: (forget) => storage.close(forget),
  };
}
