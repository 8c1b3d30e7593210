// Asks a node who it is, and who the client is.

import type { Api, Schemas } from '../api.js';

type Request = Parameters<Api['json']>[2];

/** The status reports this error with the code `upgrade`. */
export class OutdatedNode extends Error {}

/** Rejects if the node is too old for this package. Each connection begins with this request, so such a node receives no edits. */
export async function infoOf(api: Api, request?: Request): Promise<Schemas['NodeInfo']> {
  const info = await api.json<Schemas['NodeInfo']>('/node', undefined, request);
  if (/^0\.[0-6]\./.test(info.version)) throw new OutdatedNode(`the node at ${api.url} runs version ${info.version}; upgrade it to 0.7 or later`);
  return info;
}

/** Returns who the node takes the client for. */
export const whoIs = (api: Api, request?: Request): Promise<Schemas['Who']> => api.json('/login', undefined, request);
