// How well a node serves this device.

import { type Api, type Schemas, hasStatus, unless } from './api.js';
import type { Link } from './link.js';

/** Interval at which the client asks whether a node is cut off, in milliseconds. */
export const STANDING_EVERY_MS = 20_000;

// The standings, the worst first.
const LACKS_COLLECTION = 0;
const CUT_OFF = 1;
/** It reaches no other hub, but the office and the leaves can still write there. */
export const LONE_HUB = 2;
/** A leaf that sleeps between its syncs, and is not overdue. */
export const ON_SCHEDULE = 2.5;
export const UP_TO_DATE = 3;

/** Returns the standing that counts in the choice of a node. A device stays at a leaf that is on schedule. */
export const rankOf = (standing: number) => (standing === ON_SCHEDULE ? UP_TO_DATE : standing);

export async function standingIn(api: Api, collection: string) {
  try {
    const { complete, on_schedule, lone_hub } = await api.json<Schemas['CollectionSync']>(`/collections/${collection}/sync`);
    return complete ? UP_TO_DATE : on_schedule ? ON_SCHEDULE : lone_hub ? LONE_HUB : CUT_OFF;
  } catch (error) {
    if (hasStatus(error, 409, 422)) return LACKS_COLLECTION;
    unless(400, 403, 404, 500)(error);
    return UP_TO_DATE;
  }
}

/** Returns the worst standing among the kept collections. */
export const standingOf = async (api: Api, keep: Link['keep']) =>
  Math.min(UP_TO_DATE, ...(await Promise.all([...keep.keys()].map((collection) => standingIn(api, collection)))));
