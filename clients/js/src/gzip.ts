// Compresses long lists of ids. They would be a fifth of the bytes of a first sync, in the slower direction of a radio link.

import type { Api } from './api.js';

/** Smallest body that is compressed, in characters. */
const COMPRESSED_CHARS_MIN = 4096;

/** The connections on which a compressed request has failed. A gateway that checks JSON can refuse it in any way. */
const plainOnly = new WeakSet<Api>();

/** Posts a request that changes nothing, so that it can be repeated without compression. */
export async function postCompressed<T>(api: Api, path: string, body: object): Promise<T> {
  const text = JSON.stringify(body);
  if (text.length >= COMPRESSED_CHARS_MIN && !plainOnly.has(api)) {
    try {
      const packed = new Blob([await new Response(new Response(text).body!.pipeThrough(new CompressionStream('gzip'))).arrayBuffer()]);
      return await api.json<T>(path, packed, { headers: { 'content-type': 'application/json', 'content-encoding': 'gzip' } });
    } catch {
      plainOnly.add(api);
    }
  }
  return api.json<T>(path, body);
}
