// What a node has of a collection. An invitation can limit a node to the ids with some prefixes.

import { type Api, type Schemas, unless } from './api.js';
import { type Copy, split } from './copy.js';
import type { Link } from './link.js';
import { Refused } from './types.js';

/** A missing list means all ids. */
type Part = Pick<Schemas['WriteRights'], 'prefixes' | 'write_prefixes' | 'has_history'>;

/** The answers of each connection, by collection. */
const known = new WeakMap<Api, Map<string, Part>>();

/** Makes the next calls ask the node again. A restart can change its invitation, and only a client with a socket notices that. */
export const forgetParts = (api: Api) => void known.delete(api);

/** Stores what `create` and edits need to know while the node is away. */
export async function notePrefixes(copy: Copy, url: string, node: string, collection: string, { prefixes, write_prefixes: writable }: Part) {
  const prefix = writable?.includes(node) ? node : (writable?.[0] ?? '');
  const noted = copy.transact([['prefix', `${url} ${collection}`], ['leaf', node]], (write, [known, isLeaf]) => {
    if (!isLeaf && (prefixes || prefix)) write('leaf', node, true);
    if (known === prefix) return;
    write('prefix', `${url} ${collection}`, prefix);
    if (prefix === node) write('prefix', `${url} *`, node);
  });
  // A full device must still sync.
  await noted.catch(() => {});
}

export async function partOf({ api, copy, node }: Link, collection: string): Promise<Part> {
  const parts = known.get(api) ?? new Map<string, Part>();
  known.set(api, parts);
  if (parts.has(collection)) return parts.get(collection)!;
  try {
    const part = (await api.json<Part>(`/rights/${collection}`).catch(unless(409))) ?? {};
    const isLatest = part.has_history === false || undefined;
    // Edits that are made offline need to know that. A node without the collection cannot tell.
    if (part.has_history != null && isLatest !== (await copy.get('latest', collection))) await copy.write((write) => write('latest', collection, isLatest));
    await notePrefixes(copy, api.url, node, collection, part);
    parts.set(collection, part);
    return part;
  } catch (error) {
    // The request that follows shows the cause of a refusal.
    if (!(error instanceof Refused) || error.status > 500) throw error;
    return {};
  }
}

/** Returns whether a list has the prefix of a document: its id up to the first colon. */
export const covers = (prefixes: string[] | null | undefined, address: string) => !prefixes || prefixes.includes(split(address)[1].split(':')[0]!);

/** Returns why the edits of a document must wait for another node, if they must. */
export async function whyOutside(link: Link, address: string) {
  if (covers((await partOf(link, split(address)[0])).write_prefixes, address)) return;
  return `the invitation of ${link.node} does not let it write document ${address}`;
}
