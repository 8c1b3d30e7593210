// Tokens: from a login link, from the app, or exchanged for the login of a provider.

import { Api, type Schemas, hasStatus, unless } from './api.js';
import type { Copy, StoredLogin, Write } from './copy.js';
import type { Link } from './link.js';
import { handOver, isForeign, ownerOf, unpark } from './owner.js';
import { type Credentials, type Options, Refused } from './types.js';
import { Bell } from './waiting.js';

/** How long a connection waits for the token of the app, in milliseconds. A later token starts a new attempt. */
const ASK_MS_MAX = 2_000;
/** Pause after a renewal that has failed, in milliseconds. */
const RENEW_EVERY_MS = 60_000;

/** Returns the token of a login link, and removes it from the address bar. */
export function takeLinkToken() {
  const fragment = new URLSearchParams(globalThis.document?.location.hash.slice(1));
  const token = fragment.get('token');
  if (token) {
    fragment.delete('token');
    history.replaceState(history.state, '', Object.assign(new URL(location.href), { hash: fragment }));
  }
  return token;
}

/** Returns the claims of a token of the formation, unchecked. */
export function claimsOf(token = ''): { sub?: string; iat?: number; exp?: number } {
  try {
    const bytes = Uint8Array.from(atob(token.split('.')[1]!.replace(/-/g, '+').replace(/_/g, '/')), (byte) => byte.charCodeAt(0));
    const claims = JSON.parse(new TextDecoder().decode(bytes));
    if (claims.iss === 'peat-mesh') return claims;
  } catch {}
  return {};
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

/** Removes all tokens and documents. Later edits belong to `author`, or else to the next person who logs in. */
export function logOut(copy: Copy, author?: string) {
  return handOver(copy, undefined, (write) => {
    write('user', 'cookie', 'set');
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

/** Gives the copy to the person whom a node has accepted. Returns the copy in the epoch of this person. */
async function become(before: Copy, { name, open }: Schemas['Who']) {
  let copy = before;
  if (!open && (await isForeign(copy, name ?? ''))) {
    // Edits of one person must not reach a node under the name of another, or without one.
    if (!name) throw new Refused(401, 'the login has ended');
    copy = await handOver(copy, name);
  }
  // A node that needs no token names nobody.
  await unpark(copy, name ?? (await ownerOf(copy)));
  if (name) {
    await copy.write((write) => {
      write('user', 'name', name);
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

  constructor(
    private options: Options,
    private onToken: () => void,
  ) {}

  /** Finds a token that the node accepts. Rejects with status 401 if there is none. */
  async enter(copy: Copy, url: string, signal: AbortSignal) {
    const [offered, accepted] = await copy.read('login', ['offered', 'accepted']);
    const [name, hasCookie] = await copy.read('user', ['name', 'cookie']);
    let refusal = new Refused(401, 'the app has not provided a token');
    let isRevoked = false;
    const attempt = async (login: Partial<StoredLogin> | undefined) => {
      const api = new Api(url, login?.token, signal);
      try {
        return login && { api, who: await api.json<Schemas['Who']>('/login') };
      } catch (error) {
        if (!hasStatus(error, 401)) throw error;
        refusal = error;
        if (error.details?.revoked) isRevoked = true;
      }
    };
    if (this.#name && name !== this.#name) this.#name = this.#given = undefined;
    if (hasCookie && new URL(url).hostname === globalThis.location?.hostname) {
      await new Api(url, undefined, signal).bytes('/login', undefined, { method: 'DELETE' }).catch(unless(403, 404, 405));
      await copy.write((write) => write('user', 'cookie', undefined));
    }
    let entry = await attempt(offered);
    if (entry) await accept(copy, { ...offered!, name: entry.who.name }, true);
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
    if (!entry) throw refusal;
    const own = await become(copy, entry.who);
    this.#name = entry.who.name ?? undefined;
    return { ...entry, copy: own };
  }

  /** Renews an exchanged token, or that of a link, if it is time. The present one stays while that fails. */
  async renew({ api, copy }: Link, who: Schemas['Who']) {
    const accepted = await copy.get('login', 'accepted');
    const dueSecs = accepted?.renew_after ?? (accepted && accepted.token === api.token && who.renew_after);
    if (!dueSecs || Date.now() < Math.max(dueSecs * 1000, this.#renewAtMs)) return false;
    const extend = async () => {
      const login = await api.json<StoredLogin>('/login/extend', {});
      await accept(copy, { token: login.token, name: login.name });
      return login;
    };
    const renewed = await (accepted!.renew_after ? this.#exchange(copy, api.url, api.signal, accepted, true) : extend()).catch(() => {});
    // If the clock of this device is ahead, the new token is due at once.
    if ((renewed?.renew_after ?? 0) * 1000 <= Date.now()) this.#renewAtMs = Date.now() + RENEW_EVERY_MS;
    return !!renewed;
  }

  async #exchange(copy: Copy, url: string, signal: AbortSignal, old?: StoredLogin, isValid = false) {
    let login: StoredLogin | undefined;
    if (old?.renewal) {
      try {
        login = await new Api(url, undefined, signal).json('/login/renew', { renewal: old.renewal });
      } catch (error) {
        if (!(error instanceof Refused)) throw error;
        // The provider has rotated the refresh token, so the one before is spent.
        const renewal = error.details?.renewal as string | undefined;
        if (renewal) await accept(copy, { ...old, renewal });
        // While the token is valid, an outage of the provider is no reason for a dialog.
        if (isValid && error.status >= 500) throw error;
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
  async #ask(signal: AbortSignal) {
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
    await bell.wait(ASK_MS_MAX, signal);
    answered = this.onToken;
    return this.#given;
  }
}
