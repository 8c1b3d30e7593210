// A collection rests if it was kept until this start, and the option `keep` of `open` lacks it: its documents and its cursor
// remain on the device, but it does not sync. Many apps add such a collection with `mesh.keep` right after each start, and
// would otherwise lose it whenever a connection comes first.

import { DAY_MS, isWithin } from '../waiting.js';

/** How long a collection rests before it is removed, in milliseconds. */
const GRACE_MS = 7 * DAY_MS;
/**
 * No rest ends within this time after `open`, in milliseconds. The app then has time to call `mesh.keep`, even if the clock
 * is wrong or the app has not run for weeks.
 */
export const START_GRACE_MS = 10_000;

/** The records `all` and `resting` of the table `keep`. */
export interface Kept {
  /** By collection, the filters of those that sync. */
  all?: Record<string, string>;
  /** By collection, when its rest began, in milliseconds since 1970. */
  resting?: Record<string, string>;
}

/** Returns a state in which these collections sync, and those of the others rest for which `goesOn` holds. */
function withResting({ all, resting = {} }: Kept, goesOn: (sinceMs: number) => boolean = () => true): Kept {
  const left = Object.entries(resting).filter(([name, since]) => !Object.hasOwn(all ?? {}, name) && goesOn(Number(since)));
  return { all, resting: left.length ? Object.fromEntries(left) : undefined };
}

/** Returns the state after `open`, in which the collections that `keep` lacks begin to rest. */
export function opened({ all = {}, resting }: Kept, keep: Record<string, string>): Kept {
  const now = Object.fromEntries(Object.keys(all).map((name) => [name, `${Date.now()}`]));
  return withResting({ all: keep, resting: { ...resting, ...now } });
}

/** Returns the state in which the collections of `keep` sync, too. */
export const including = ({ all, resting }: Kept, keep: Record<string, string>): Kept =>
  withResting({ all: { ...keep, ...all }, resting });

/** Returns the state without the collections whose grace period is over. */
export const withoutOverdue = (kept: Kept): Kept => withResting(kept, (sinceMs) => isWithin(GRACE_MS, sinceMs));
