// The part of a collection that a node has. An invitation can limit a node to the ids with some prefixes.

import type { Api, Schemas } from './api.js';
import { split } from './copy.js';
import type { Link } from './link.js';
import { Refused } from './types.js';

/** A missing list means all ids. Older nodes have neither. */
type Part = Pick<Schemas['WriteRights'], 'prefixes' | 'write_prefixes'>;

/** The answers of each connection, by collection. */
const known = new WeakMap<Api, Map<string, Part>>();

/** Makes the next calls ask the node again. A restart can change its invitation, and only a client with a socket notices that. */
export const forgetParts = (api: Api) => void known.delete(api);

export async function partOf(api: Api, collection: string): Promise<Part> {
  const parts = known.get(api) ?? new Map<string, Part>();
  known.set(api, parts);
  try {
    if (!parts.has(collection)) parts.set(collection, await api.json(`/rights/${collection}`));
  } catch (error) {
    // The request that follows shows the cause of a refusal.
    if (!(error instanceof Refused) || error.status > 500) throw error;
    if (error.status === 404) parts.set(collection, {});
  }
  return parts.get(collection) ?? {};
}

/** Returns whether a list has the prefix of a document: its id up to the first colon. */
export const covers = (prefixes: string[] | null | undefined, address: string) => !prefixes || prefixes.includes(split(address)[1].split(':')[0]!);

/** Returns why the edits of a document must wait for another node, if they must. */
export async function whyOutside({ api, node }: Link, address: string) {
  if (covers((await partOf(api, split(address)[0])).write_prefixes, address)) return;
  return `the invitation of ${node} does not let it write document ${address}; the edit waits for another node`;
}
