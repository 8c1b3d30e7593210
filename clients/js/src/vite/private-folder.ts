// Keeps Vite from serving `.peat-mesh`, which contains the node's secret.
// `server.fs.deny` can't do that: setting it replaces Vite's default list, and `server.fs.strict: false` turns it off.

import { unescape } from 'node:querystring';
import type { Connect } from 'vite';

/** Matches the folder and everything in it. Some file systems ignore case. */
export const PRIVATE_PATH = /(^|[/\\])\.peat-mesh([/\\]|$)/iu;

const REASON = 'peat-mesh: Vite does not serve .peat-mesh, because that folder contains the secret of the development node';

/** Covers static files, which Vite serves without asking plugins. */
export const rejectPrivateUrls: Connect.NextHandleFunction = (request, response, next) => {
  if (!PRIVATE_PATH.test(decoded(request.url ?? ''))) return next();
  response.writeHead(403, { 'content-type': 'text/plain' }).end(REASON);
};

/** Covers modules, whose URL may not name the folder, as with an alias or a symbolic link. */
export function rejectPrivateModule(id: string): void {
  if (PRIVATE_PATH.test(id)) throw new Error(REASON);
}

/** Decodes repeatedly, because a request passes through several parts of Vite that each decode it. */
function decoded(url: string): string {
  for (let next = unescape(url); next !== url; next = unescape(url)) url = next;
  return url;
}
