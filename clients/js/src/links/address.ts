// Finds the token in a login link, `https://app.example/#token=…`, even after a router or a mail program has changed it.

import { claimsOf } from '../login.js';

/**
 * A fragment that is a list of parameters. Its groups are the page, what a hash router has put in front (as in `#/` or
 * `#!/`), the parameters before the token, the token, and those after it. The query of a route, as in `#/reset?token=…`,
 * belongs to the app and does not match.
 */
const IN_FRAGMENT = /^([^#]*)#(\?|(?:[!/#]|%2[13Ff])*)(?:([^?]*|[^?=]*=.*)&)?token(?:=|%3[Dd])([^&]*)&?(.*)$/s;
/** A fragment that has moved, as in `#/orders#token=…`, `#/login?next=%2Ftoken%3D…` or `/%23token=…`. */
const MOVED = /(?:(\/|%(?:25)*2[Ff])|#|%(?:25)*23)token(?:=|%(?:25)*3[Dd])(eyJ[\w.-]*)/;
const JWT = /eyJ[\w-]*\.[\w-]+\.[\w-]+/;
const CUT_OFF_JWT = /^eyJ[\w-]*\.?[\w-]*\.?$/;

export interface LoginLink {
  token: string;
  /** The address without the token. */
  rest: string;
}

/** Returns whether a value can be sent as a token. */
export const isSendable = (token: unknown): token is string => typeof token === 'string' && /^[!-~]+$/.test(token);

/** Returns whether a token is certainly not the app's own, or else useless to the app. */
export const isForNodes = (token: string): boolean => !!claimsOf(token).sub || CUT_OFF_JWT.test(token);

/** Removes the line breaks and punctuation that mail programs add to a token. */
function repaired(encoded: string): string {
  const text = new URLSearchParams(`token=${encoded}`).get('token')!;
  const [jwt] = JWT.exec(text.replace(/[\s\u00ad\u200b]/g, '')) ?? [];
  if (claimsOf(jwt).sub) return jwt!;
  // A token beyond repair is offered like any wrong token, so that the status of every tab reports it.
  return isSendable(text) ? text : encodeURI(text) || 'missing';
}

export function linkIn(address: string): LoginLink | undefined {
  const [, page, prefix = '', before, value, after] = IN_FRAGMENT.exec(address) ?? [];
  if (value || (value === '' && !before && !after)) {
    const fragment = prefix.replace(/[#?]|%../g, '') + [before, after].filter(Boolean).join('&');
    return { token: repaired(value), rest: fragment ? `${page}#${fragment}` : page! };
  }
  const moved = MOVED.exec(address)?.[2];
  const token = moved && repaired(moved);
  if (token && isForNodes(token)) return { token, rest: address.replace(MOVED, '$1') };
}

/** Returns the token in a value that the app has passed, which can be a whole link. Throws if there is none. */
export function tokenIn(given: unknown): string {
  const token = (typeof given === 'string' && linkIn(given.trim())?.token) || given;
  if (isSendable(token) && !/^https?:\/\//.test(token)) return token;
  throw new TypeError('this value is neither a token nor a login link');
}
