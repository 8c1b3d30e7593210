// How many documents one answer of a node may have. An answer that breaks is lost as a whole, so it must fit between two breaks of the link.

import type { Api } from './api.js';
import { Offline } from './types.js';
import { DOCUMENTS_COUNT_MAX } from './versions.js';

/** By the URL of a node, because a break ends the session. */
const paces = new Map<string, number>();

export const paceOf = ({ url }: Api): number => paces.get(url) ?? DOCUMENTS_COUNT_MAX;

/** Call this only for work that is stored. Otherwise, each connection could grow to the same answer that never arrives. */
export function speedUp(api: Api): void {
  paces.set(api.url, Math.min(2 * paceOf(api), DOCUMENTS_COUNT_MAX));
}

/** Returns the answer to a request, and lowers the pace if the link breaks. */
export const paced = <T>(api: Api, answer: Promise<T>): Promise<T> =>
  answer.catch((error) => {
    if (error instanceof Offline) paces.set(api.url, Math.ceil(paceOf(api) / 4));
    throw error;
  });
