// What the parts of a connection share.

import type { Api } from './api.js';
import type { Copy } from './copy.js';

export interface Link {
  api: Api;
  /** The name of the node. */
  node: string;
  copy: Copy;
  /** The filter of each kept collection. */
  keep: Map<string, string>;
}

/** Returns the path of a document. Valid names need no encoding. */
export const pathOf = (address: string) => `/documents/${address}`;
