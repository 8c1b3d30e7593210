// Keeps track of logins that have failed while the previous person is still logged in. Unless the app learns of that, the
// next person works under the previous person's name.

import { reasonOf } from '../api.js';
import { claimsOf, subjectOf } from '../login.js';
import type { Storage } from '../platform.js';
import type { Connection } from '../sync.js';
import type { Credentials, Options } from '../types.js';
import { tokenIn } from './address.js';
import { dropLink } from './page.js';

/** What the copy knows about logins. */
export interface StoredLogins {
  user: string | null;
  /** The last token of a link or of `login`, until a node accepts it. */
  offered?: string;
  accepted?: string;
  epoch?: string;
}

/** Returns a result of the option `token` in a form that can be sent. An empty result stands for a visitor, or for no token yet. */
function checkedCredentials(given: Credentials): Credentials {
  const checked = (token: string): string => token && tokenIn(typeof token === 'string' ? token.trim() : token);
  if (given && typeof given === 'object' && 'token' in given) return { ...given, token: checked(given.token) };
  return checked(given as string);
}

export class Logins {
  /** Pending while the token of a link is being stored, and rejected if that has failed. */
  #storing?: Promise<void>;
  #storeFailure?: string;
  /** Why the last call of the option `token` has given no token. */
  #askFailure?: { reason: string; hasThrown: boolean };
  /** The person in the last token that this tab has stored, until a node accepts a token of theirs. */
  #awaited?: string;
  #isOffline = false;

  /** `onChange` is called when the result of `troubleOf` may have changed. */
  constructor(private onChange: () => void) {}

  /** Returns the option `token`, with a check of its results. */
  checking({ token, exchange }: Options): Options['token'] {
    return token && (async () => {
      let hasThrown = true;
      try {
        const given = await token();
        hasThrown = false;
        this.#askFailure = undefined;
        return checkedCredentials(given);
      } catch (error) {
        // A stored login is meant to outlast a dead zone, and an exchanged one an outage of its provider.
        const isExpected = hasThrown && (exchange || this.#isOffline);
        if (!isExpected) this.#askFailure = { reason: `the option token has failed: ${reasonOf(error)}`, hasThrown };
        throw error;
      } finally {
        this.onChange();
      }
    });
  }

  /** Returns the storage for the app's writes, which wait for the login of a link, and reject if that could not be stored. */
  guarding(storage: Storage): Storage {
    const transact: Storage['transact'] = (keys, change) =>
      this.#storing ? this.#storing.then(() => storage.transact(keys, change)) : storage.transact(keys, change);
    return { ...storage, transact };
  }

  /** Follows the login of a link, which has no caller that could see it reject. */
  ofLink(login: Promise<void>): Promise<void> {
    const stored = login.then(() => void (this.#storing = undefined), (cause: unknown) => {
      this.#storeFailure = `cannot store the login of a link: ${reasonOf(cause)}; free some space and reload the app`;
      this.onChange();
      throw new Error(this.#storeFailure, { cause });
    });
    return (this.#storing = stored);
  }

  /** Forgets earlier failures after a login or logout in any tab. `token` is that of a login in this tab. */
  reset(token?: string): void {
    if (this.#storeFailure) {
      dropLink();
      this.#storing = undefined;
    }
    this.#storeFailure = this.#askFailure = undefined;
    this.#awaited = claimsOf(token).sub;
    this.onChange();
  }

  noteConnection({ at, errorCode }: Connection): void {
    if (claimsOf(at?.token).sub === this.#awaited) this.#awaited = undefined;
    this.#isOffline = errorCode === 'offline';
    // `open` calls the function before it knows whether the device is offline.
    if (this.#isOffline && this.#askFailure?.hasThrown) this.#askFailure = undefined;
  }

  /** Returns why the last login has failed, if it has. */
  troubleOf({ at, error, needsLogin }: Connection, { user, offered, accepted, epoch }: StoredLogins): string | undefined {
    if (this.#storeFailure) return this.#storeFailure;
    // Each token begins an epoch, so a connection of this epoch has tried the last token.
    const isConnected = !!at && at.epoch === epoch;
    // A token with a name has changed the user already. Any other token leaves that to a node.
    const personIn = (token?: string): string | undefined => subjectOf(token) ?? token;
    const isNameless = !!offered && !claimsOf(offered).sub && personIn(offered) !== personIn(accepted);
    if (isConnected ? isNameless || (this.#awaited && this.#awaited !== user) : isNameless && user && error) {
      return `no node has accepted the last login link or token, so edits still belong to ${user ?? 'a visitor'}; log in again`;
    }
    if (isConnected || needsLogin || !this.#askFailure?.hasThrown) return this.#askFailure?.reason;
  }
}
