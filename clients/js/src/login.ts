// Tokens: from a login link, from the app, or exchanged for the login of a provider.

import { Api, type Schemas, hasStatus } from './api.js';
import { type Copy, type StoredLogin, withoutRefused } from './copy.js';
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

/** Returns the name in a token of the formation, unchecked. */
function nameIn(token: string): string | undefined {
  try {
    const bytes = Uint8Array.from(atob(token.split('.')[1]!.replace(/-/g, '+').replace(/_/g, '/')), (byte) => byte.charCodeAt(0));
    const { iss, sub } = JSON.parse(new TextDecoder().decode(bytes));
    return iss === 'peat-mesh' ? sub : undefined;
  } catch {}
}

const addressesOfTasks = async (copy: Copy) => (await copy.list('task')).map(([address]) => address);

/** Stores a token for the next connection. Later edits belong to its person, even before a node has checked it. */
export async function offer(copy: Copy, token: string) {
  const [[user, by = user], name] = [await copy.read('user', ['name', 'offered']), nameIn(token)];
  if (name && by && name !== by) {
    await copy.changeRows(await addressesOfTasks(copy), (row) => ({ ...row, edits: row.edits.map((edit) => ({ by, ...edit })) }));
  }
  await copy.write((write) => {
    write('login', 'offered', { token });
    if (name) write('user', 'offered', name);
  });
}

export class Login {
  /** The last answer of the app. Only exchanged tokens are stored. */
  #given?: Exclude<Credentials, string>;
  #isAsking = false;
  #renewAtMs = 0;

  constructor(
    private copy: Copy,
    private options: Options,
    private onToken: () => void,
  ) {}

  /** Finds a token that the node accepts. Rejects with status 401 if there is none. */
  async enter(url: string, signal: AbortSignal) {
    let refusal = new Refused(401, 'the app has not provided a token');
    const attempt = async (login: Partial<StoredLogin> | undefined) => {
      const api = new Api(url, login?.token, signal);
      try {
        return login && { api, who: await api.json<Schemas['Who']>('/login') };
      } catch (error) {
        if (!hasStatus(error, 401)) throw error;
        refusal = error;
      }
    };
    const [offered, last] = await this.copy.read('login', ['offered', 'accepted']);
    const name = (await this.#newAuthor()) ?? last?.name;
    const accepted = last?.name === name ? last : undefined;
    let entry = await attempt(offered);
    if (entry) await this.#accept({ ...offered!, name: entry.who.name }, offered);
    entry ??= await attempt(accepted);
    // The token of an invited node is valid only there, so an earlier one of the same person can fit.
    for (const [, earlier] of await this.copy.list('login', 'signer/')) {
      if (earlier.name === name && earlier.token !== accepted?.token) entry ??= await attempt(earlier);
    }
    if (this.options.exchange) entry ??= await attempt(await this.#exchange(url, signal, accepted));
    else if (this.options.token) entry ??= (await attempt(this.#given)) ?? (await attempt(await this.#ask(signal)));
    // A cookie, or a node that needs no token.
    else if (!offered && !accepted) entry ??= await attempt({});
    if (!entry) throw refusal;
    // A new link ends the attempt.
    signal.throwIfAborted();
    await this.#become(entry.who);
    return entry;
  }

  /** Renews an exchanged token if it is time. The present one stays while that fails. */
  async renew({ url, signal }: Api) {
    const accepted = await this.copy.get('login', 'accepted');
    if (!accepted?.renew_after || Date.now() < Math.max(accepted.renew_after * 1000, this.#renewAtMs)) return false;
    const renewed = await this.#exchange(url, signal, accepted, true).catch(() => {});
    // If the clock of this device is ahead, the new token is due at once.
    if ((renewed?.renew_after ?? 0) * 1000 <= Date.now()) this.#renewAtMs = Date.now() + RENEW_EVERY_MS;
    return !!renewed;
  }

  async #exchange(url: string, signal: AbortSignal, old?: StoredLogin, isValid = false) {
    let login: StoredLogin | undefined;
    if (old?.renewal) {
      try {
        login = await new Api(url, undefined, signal).json('/login/renew', { renewal: old.renewal });
      } catch (error) {
        // While the token is valid, an outage of the provider is no reason for a dialog.
        if (!(error instanceof Refused) || (isValid && error.status >= 500)) throw error;
      }
    }
    if (!login) {
      const given = this.#given ?? (await this.#ask(signal));
      this.#given = undefined;
      login = given && (await new Api(url, given.token, signal).json('/login/exchange', { refresh_token: given.refreshToken }));
    }
    if (login) await this.#accept(login);
    return login;
  }

  #accept(login: StoredLogin, offered?: StoredLogin) {
    return this.copy.transact([['login', 'offered']], (write, [present]) => {
      write('login', 'accepted', login);
      write('login', `signer/${login.token.split('.')[0]}`, { token: login.token, name: login.name });
      if (offered && (present as StoredLogin | undefined)?.token === offered.token) write('login', 'offered', undefined);
    });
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

  /** Returns the name in the offered token, if edits of this person wait. The login of the person before is of no use then. */
  async #newAuthor() {
    const name = await this.copy.get('user', 'offered');
    const rows = name ? await this.copy.read('row', await addressesOfTasks(this.copy)) : [];
    return rows.some((row) => row?.edits.some(({ by = name }) => by === name)) ? name : undefined;
  }

  /** Edits of one person must not reach a node under the name of another. */
  async #become({ name, open }: Schemas['Who']) {
    const [user, before = user] = await this.copy.read('user', ['name', 'offered']);
    if (open || !(name || before)) return;
    if (!name) throw new Refused(401, `the login of ${before} has ended`);
    await this.copy.changeRows(await addressesOfTasks(this.copy), (row, address, write) =>
      withoutRefused(write, address, row, ({ by = before }) => (by && by !== name ? `${by} made this edit, but ${name} is logged in now` : undefined)),
    );
    await this.copy.write((write) => {
      write('user', 'name', name);
      write('user', 'offered', undefined);
    });
  }
}
