// The status that the app gets.

import { type Copy, split } from './copy.js';
import type { Logins } from './links/logins.js';
import { claimsOf } from './login.js';
import { authorOf } from './owner.js';
import { byDocument, refusedEditOf } from './refusals.js';
import { rolesOf } from './roles/stored.js';
import type { Connection } from './sync.js';
import type { Tasks } from './tasks.js';
import type { Status } from './types.js';

/** The share of the lifetime of a token from which the status warns. A token that renews does that earlier. */
const WARNING_SHARE = 3 / 4;

/** Returns the status, and the keys of its refused edits. */
export async function statusOf(copy: Copy, known: Tasks, connection: Connection, logins: Logins, hasDates?: boolean): Promise<[Status, string[]]> {
  const { at, live = false, upToDate = false, needsLogin = false, error, errorCode = 'other', syncing, missing, sentBytes, prefetch } = connection;
  const [tasks, uploads, all, denied, [name, next, storedRoles], [login, offered], epoch] = await Promise.all([
    known.read(),
    copy.list('upload'),
    copy.list('refused'),
    copy.list('denied'),
    copy.read('user', ['name', 'offered', 'roles']),
    copy.read('login', ['accepted', 'offered']),
    copy.get('epoch', 'id'),
  ]);
  const user = name ?? null;
  const roles = rolesOf({ name, offered: next, roles: storedRoles }, claimsOf(login?.token));
  const isDenied = (address: string) => denied.some(([collection]) => collection === split(address)[0]);
  const refusals = all.filter(([, refusal]) => !isDenied(refusal.address) && (authorOf(refusal) ?? user) === user);
  const refused = refusals.map((entry) => refusedEditOf(copy, entry, hasDates));
  const waiting = tasks.reduce((sum, [, { edits }]) => sum + edits, uploads.length);
  const { iat = 0, exp = Infinity, renew } = claimsOf(login?.token);
  // A renewed token keeps the `iat` of the first one.
  const startSecs = renew ? exp - renew.secs : iat;
  const loginEnds = Date.now() / 1000 > startSecs + WARNING_SHARE * (exp - startSecs) ? new Date(exp * 1000).toISOString() : null;
  const failedLogin = logins.troubleOf(connection, { user, offered: offered?.token, accepted: login?.token, epoch });
  const cause = error ?? uploads.find(([, upload]) => upload.reason)?.[1].reason ?? null;
  const reason = failedLogin && cause ? `${failedLogin}; ${cause}` : (failedLogin ?? cause);
  const status: Status = { node: at?.url ?? null, live, upToDate, user, roles, needsLogin, loginEnds, error: reason, waiting, refused, refusedDocuments: byDocument(refused) };
  if (reason) status.errorCode = failedLogin ? 'login' : error ? errorCode : 'elsewhere';
  const loginError = connection.loginError ?? failedLogin;
  if (loginError) status.loginError = loginError;
  if (syncing?.length) status.syncing = syncing;
  if (missing?.length) status.missing = missing;
  if (prefetch) status.prefetch = prefetch;
  const own = uploads.filter(([, { collection, by = user }]) => !isDenied(collection) && by === user);
  if (own.length) status.uploads = own.map(([hash, { collection, file }]) => ({ collection, file, sent: sentBytes?.[hash] ?? 0 }));
  return [status, refusals.map(([key]) => key)];
}

/** Returns the status while the storage fails. Its numbers are the last ones that could be read. */
export function withoutStorage(last: Status | undefined, error: string): Status {
  const unknown = { user: null, roles: [], needsLogin: false, loginEnds: null, waiting: 0, refused: [], refusedDocuments: [] };
  return { ...unknown, ...last, node: null, live: false, upToDate: false, error, errorCode: 'storage' };
}
