// Asks a node for counts, sums and other aggregates.

import type { Api } from '../api.js';
import type { Json } from '../json.js';
import type { Aggregation } from '../types.js';

/** `args` must already be in the form that this node understands. */
export async function aggregate(api: Api, collection: string, { functions, group = [], ...rest }: Aggregation): Promise<{ groups: Json[]; notes?: string[] }> {
  // Without functions, the node would return documents.
  if (!functions?.length) throw new TypeError("aggregate needs functions, as in { functions: ['count', 'sum(doc.price)'] }");
  const request = { ...rest, collection, aggregate: `${functions}`, group: `${group}` || undefined };
  const { groups, notes } = await api.json<{ groups: Json[]; notes?: string[] }>('/query', request);
  return { groups, ...(notes && { notes }) };
}
