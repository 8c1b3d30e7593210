// The history of a document at a node.

import type { Api, Schemas } from './api.js';
import { pathOf } from './link.js';

/** Returns the changes, the newest first. Each comes before those that it builds on. */
export async function* historyOf(api: Api, address: string) {
  for (let query = ''; ; ) {
    const { changes, next } = await api.json<Schemas['History']>(`${pathOf(address)}/history${query}`);
    yield* changes;
    if (!next) return;
    query = `?before=${next}`;
  }
}

/** Returns whether a change has written a field, a part of it, or an object around it. */
export function touches({ fields }: Schemas['PastChange'], path: string[]) {
  const wanted = `doc.${path.join('.')}.`;
  return fields.some((name) => wanted.startsWith(`${name}.`) || name.startsWith(wanted));
}
