// What a client may do with a collection.

import type { Schemas } from './api.js';

export type Rights = Pick<Schemas['Who'], 'open' | 'rights'>;

export function may({ open, rights }: Rights, right: 'read' | 'write', collection: string): boolean {
  const words = rights.split(' ');
  const patterns = words.find((word) => word.startsWith(`${right}=`))?.split('=')[1]!.replace(/\./g, '\\.').replace(/\*/g, '.*').replace(/,/g, '|');
  return open || words.includes('admin') || new RegExp(`^(${patterns ?? ''})$`).test(collection);
}
