// Tokens: from a login link, from the app, or exchanged for the login of a provider.

import { Api, type Schemas, hasStatus, isUnauthorized } from './api.js';
import type { Copy, Entries, StoredLogin, Write } from './copy.js';
import { whoIs } from './http/identity.js';
import { same } from './json.js';
import type { Link } from './link.js';
import { handOver, isForeign, ownerOf, unpark } from './owner.js';
import type { Rights } from './rights.js';
import { rolesRecord } from './roles/stored.js';
import { type Credentials, type Options, Refused } from './types.js';
import { Bell } from './waiting.js';

/** How long a connection waits for the token of the app, in milliseconds. A later token starts a new attempt. */
const ASK_MS_MAX = 2_000;
/** How long `open` waits for it, in milliseconds. */
const OPEN_MS_MAX = 1_000;
/** The share of the lifetime of a link after which nodes renew it. */
const RENEW_SHARE = 1 / 10;
/** How long a renewal waits for another node than the connected one, in milliseconds. */
const RENEW_MS_MAX = 5_000;
/** Pause after a renewal that has failed, in milliseconds. */
const RENEW_EVERY_MS = 60_000;
/** How long a connection waits to learn the rights of visitors, in milliseconds. */
const VISITORS_MS_MAX = 5_000;

/** A node asks for a login, and the device has no token to show. So no login has failed. */
export class NoToken extends Refused {}

/** What a token says about its holder. */
export interface Claims {
  iss?: string;
  sub?: string;
  iat?: number;
  exp?: number;
  roles?: string[];
  renew?: { secs: number; until: number };
}

function payloadOf(token = ''): Claims {
  try {
    const bytes = Uint8Array.from(atob(token.split('.')[1]!.replace(/-/g, '+').replace(/_/g, '/')), (byte) => byte.charCodeAt(0));
    return { ...JSON.parse(new TextDecoder().decode(bytes)) };
  } catch {
    return {};
  }
}

/** Returns the claims of a token of the formation, unchecked. */
export function claimsOf(token?: string) {
  const claims = payloadOf(token);
  return claims.iss === 'peat-mesh' ? claims : {};
}

/** Returns what stands for the person in the token of a provider. Only a node knows their name. */
export function subjectOf(token?: string) {
  const { iss, sub } = payloadOf(token);
  return sub && iss !== 'peat-mesh' ? `${iss} ${sub}` : undefined;
}

/** Gives the copy to the person in a token of the app, without a node. */
async function follow(copy: Copy, token: string) {
  const subject = subjectOf(token);
  const person = subject ?? claimsOf(token).sub;
  if (!person) return;
  const store = (write: Write) => {
    write('user', 'offered', person);
    write('user', 'subject', subject);
  };
  const known = await copy.get('user', 'subject');
  if (subject ? known && known !== subject : await isForeign(copy, person)) return handOver(copy, person, store);
  const owner = await ownerOf(copy);
  if (owner && (known || !subject)) return;
  // Only a node can tell whether this is the owner. Until then, the documents stay, and the earlier edits and files keep their author.
  await copy.renew([['row', ''], ['upload', '']], (write, [rows, uploads]) => {
    for (const [address, row] of rows as Entries<'row'>) {
      if (row.edits.length) write('row', address, { ...row, edits: row.edits.map((edit) => ({ ...edit, by: edit.by ?? owner })) });
    }
    for (const [hash, upload] of uploads as Entries<'upload'>) write('upload', hash, { ...upload, by: upload.by ?? owner });
    store(write);
  }).catch(console.error);
}

/** Stores a token for the next connection. The copy and later edits belong to its person, even before a node has checked it. */
export async function offer(copy: Copy, token: string) {
  const name = claimsOf(token).sub;
  const store = (write: Write) => {
    write('login', 'offered', { token });
    if (name) write('user', 'offered', name);
  };
  await (name && (await isForeign(copy, name)) ? handOver(copy, name, store) : copy.renew([], store));
}

/** Removes all tokens and documents. Later edits belong to `author`, or else are rejected unless a node takes them from visitors. */
export function logOut(copy: Copy, author?: string) {
  return handOver(copy, undefined, (write) => {
    write('user', 'cookie', 'set');
    write('user', 'out', 'set');
    write('user', 'offered', author);
  });
}

function accept(copy: Copy, login: StoredLogin, wasOffered = false) {
  return copy.write((write) => {
    write('login', 'accepted', login);
    write('login', `signer/${login.token.split('.')[0]}`, { token: login.token, name: login.name });
    if (wasOffered) write('login', 'offered', undefined);
  });
}

/** Stores what a node allows without a login, so that visitors can also write while it is away. */
async function noteVisitors(copy: Copy, url: string, rights?: Rights) {
  // A full device must still connect.
  if (!same(rights, await copy.get('visitor', url))) await copy.write((write) => write('visitor', url, rights)).catch(() => {});
}

/** Deletes the cookie that a logout has left. Returns `false` if a gateway lets this request pass only with another token. */
async function dropCookie(copy: Copy, api: Api) {
  try {
    await api.bytes('/login', undefined, { method: 'DELETE' });
  } catch (error) {
    if (isUnauthorized(error)) return false;
    // A proxy can forbid the method, too.
    if (!hasStatus((error as Error).cause ?? error, 403, 404, 405)) throw error;
  }
  await copy.write((write) => write('user', 'cookie', undefined));
  return true;
}

/** Gives the copy to the person whom a node has accepted. Returns the copy in the epoch of this person. */
async function become(before: Copy, { name, open, roles }: Schemas['Who'], subject?: string) {
  let copy = before;
  if (name && subject && subject === (await ownerOf(copy))) await copy.write((write) => write('user', 'offered', name));
  if (!open && (await isForeign(copy, name ?? ''))) {
    // Edits of one person must not reach a node under the name of another, or without one.
    if (!name) throw new Refused(401, 'the login has ended');
    copy = await handOver(copy, name);
  }
  if (name && subject) await unpark(copy, subject);
  await unpark(copy, name ?? (await ownerOf(copy)));
  if (name) {
    await copy.write((write) => {
      write('user', 'name', name);
      write('user', 'roles', rolesRecord(name, roles));
      if (subject) write('user', 'subject', subject);
      write('user', 'offered', undefined);
    });
  }
  return copy;
}

export class Login {
  /** The last answer of the app. Only exchanged tokens are stored. */
  #given?: Exclude<Credentials, string>;
  /** The person of the last connection. */
  #name?: string;
  #isAsking = false;
  #renewAtMs = 0;
  /** The epoch in which `open` has asked the app. In a later one, that answer can be the token of a person who has left. */
  #openedIn?: string;
  /** The URLs that have answered `#askForVisitors`. */
  #asked = new Set<string>();
  /** A revoked token is deleted, so later attempts would only find that there is no token. */
  #revocation?: Refused;

  /** `onAccepted` is called when a node has accepted a link or the token of `login`, before the copy names its user. */
  constructor(
    private options: Options,
    private onToken: () => void,
    private onAccepted: () => void,
  ) {}

  /** Asks the app who its user is, before it can read the copy. */
  async open(copy: Copy, signal: AbortSignal) {
    if (!this.options.token || this.options.exchange) return;
    const given = await this.#ask(signal, OPEN_MS_MAX);
    if (given) await follow(copy, given.token);
    this.#openedIn = await copy.get('epoch', 'id');
  }

  /** Finds a token that the node accepts. Rejects with status 401 if there is none. */
  async enter(copy: Copy, url: string, signal: AbortSignal) {
    const [offered, accepted] = await copy.read('login', ['offered', 'accepted']);
    const [next, name, hasCookie] = await copy.read('user', ['offered', 'name', 'cookie']);
    const isCookieLeft = hasCookie && new URL(url).hostname === globalThis.location?.hostname && !(await dropCookie(copy, new Api(url, undefined, signal)));
    let refusal: Refused = new NoToken(401, 'the app has not provided a token; an admin can create one with `peat-mesh-node token create`');
    let isRevoked = false;
    const attempt = async (login: Partial<StoredLogin> | undefined) => {
      // That cookie would log the person before in again.
      if (isCookieLeft && !login?.token) return;
      const api = new Api(url, login?.token, signal);
      try {
        return login && { api, who: await whoIs(api) };
      } catch (error) {
        if (!isUnauthorized(error)) throw error;
        refusal = new (login!.token ? Refused : NoToken)(401, error.message, (error as Refused).details);
        if (refusal.details?.revoked) [isRevoked, this.#revocation] = [true, refusal];
        if (error instanceof Refused && !login!.token) await noteVisitors(copy, url);
      }
    };
    if (this.#name && name !== this.#name) this.#name = this.#given = undefined;
    if (this.#openedIn && this.#openedIn !== copy.epoch) this.#openedIn = this.#given = undefined;
    // The stored tokens can be those of the person before.
    let entry = next && next === subjectOf(this.#given?.token) ? await attempt(this.#given) : undefined;
    if (!entry && (entry = await attempt(offered))) {
      this.onAccepted();
      await accept(copy, { ...offered!, name: entry.who.name }, true);
    }
    entry ??= await attempt(accepted);
    // The token of an invited node is valid only there, so an earlier one of the same person can fit.
    for (const [, earlier] of await copy.list('login', 'signer/')) {
      if (earlier.name === accepted?.name && earlier.token !== accepted?.token) entry ??= await attempt(earlier);
    }
    try {
      if (this.options.exchange) entry ??= await attempt(await this.#exchange(copy, url, signal, accepted));
      else if (this.options.token) entry ??= (await attempt(this.#given)) ?? (await attempt(await this.#ask(signal)));
      // A cookie, or a node that needs no token.
      else if (!offered && !accepted) entry ??= await attempt({});
    } finally {
      // The device may be in other hands, and a node that is apart would still accept the token.
      if (!entry && isRevoked && (name || offered)) await logOut(copy, await ownerOf(copy));
    }
    if (!entry) throw (refusal instanceof NoToken && this.#revocation) || refusal;
    this.#revocation = undefined;
    if (isCookieLeft) await dropCookie(copy, entry.api);
    if (!entry.who.name) await noteVisitors(copy, url, { open: entry.who.open, rights: entry.who.rights });
    // Other apps do not connect without a login, so a visitor's edit would only wait for the next person.
    else if (!this.options.token && !this.options.exchange) await this.#askForVisitors(copy, url, signal);
    const own = await become(copy, entry.who, subjectOf(entry.api.token));
    this.#openedIn = undefined;
    this.#name = entry.who.name ?? undefined;
    return { ...entry, copy: own };
  }

  /** Renews an exchanged token, or that of a link, if it is time. The present one stays while that fails. */
  async renew({ api, copy }: Link, who: Schemas['Who']) {
    const accepted = await copy.get('login', 'accepted');
    const { exp = 0, renew: terms } = claimsOf(api.token);
    const dueSecs = accepted?.renew_after ?? (accepted && accepted.token === api.token && (who.renew_after ?? (terms && exp < terms.until && exp - Math.floor((1 - RENEW_SHARE) * terms.secs))));
    if (!dueSecs || Date.now() < Math.max(dueSecs * 1000, this.#renewAtMs)) return false;
    const extend = async () => {
      // Only a node with the key of the token renews it, which a leaf lacks.
      for (const url of who.renew_after ? [api.url] : this.options.nodes.filter((url) => url !== api.url)) {
        const request = url === api.url ? {} : { timeoutMs: RENEW_MS_MAX };
        const login = await new Api(url, api.token, api.signal).json<StoredLogin>('/login/extend', {}, request).catch(() => {});
        if (!login) continue;
        await accept(copy, { token: login.token, name: login.name });
        return login;
      }
    };
    const renewed = await (accepted!.renew_after ? this.#exchange(copy, api.url, api.signal, accepted, true) : extend()).catch(() => {});
    // If the clock of this device is ahead, the new token is due at once.
    if ((renewed?.renew_after ?? 0) * 1000 <= Date.now()) this.#renewAtMs = Date.now() + RENEW_EVERY_MS;
    return !!renewed;
  }

  /** Learns the rights of visitors while a person is logged in, once for each start, because the logout can happen offline. */
  async #askForVisitors(copy: Copy, url: string, signal: AbortSignal) {
    if (this.#asked.has(url)) return;
    try {
      const { name, open, rights } = await whoIs(new Api(url, undefined, signal), { credentials: 'omit', timeoutMs: VISITORS_MS_MAX });
      if (!name) await noteVisitors(copy, url, { open, rights });
    } catch (error) {
      // The connection goes on, and the next one asks again.
      if (!isUnauthorized(error)) return;
      if (error instanceof Refused) await noteVisitors(copy, url);
    }
    this.#asked.add(url);
  }

  async #exchange(copy: Copy, url: string, signal: AbortSignal, old?: StoredLogin, isValid = false) {
    let login: StoredLogin | undefined;
    if (old?.renewal) {
      try {
        login = await new Api(url, undefined, signal).json('/login/renew', { renewal: old.renewal });
      } catch (error) {
        if (error instanceof Refused) {
          // The provider has rotated the refresh token, so the one before is spent.
          const renewal = error.details?.renewal as string | undefined;
          if (renewal) await accept(copy, { ...old, renewal });
          // While the token is valid, an outage of the provider is no reason for a dialog.
          if (isValid && error.status >= 500) throw error;
        } else if (isValid || !isUnauthorized(error)) {
          throw error;
        }
      }
    }
    if (!login) {
      const given = this.#given ?? (await this.#ask(signal));
      this.#given = undefined;
      login = given && (await new Api(url, given.token, signal).json('/login/exchange', { refresh_token: given.refreshToken }));
    }
    if (login) await accept(copy, login);
    return login;
  }

  /** Asks the app, which can show a dialog for any time. */
  async #ask(signal: AbortSignal, ms = ASK_MS_MAX) {
    if (this.#isAsking) return;
    this.#isAsking = true;
    this.#given = undefined as Exclude<Credentials, string> | undefined;
    const bell = new Bell();
    let answered = bell.ring;
    void Promise.resolve()
      .then(this.options.token)
      .then((given) => (this.#given = typeof given === 'string' ? { token: given } : given), console.warn)
      .then(() => {
        this.#isAsking = false;
        answered();
      });
    await bell.wait(ms, signal);
    answered = this.onToken;
    return this.#given;
  }
}
