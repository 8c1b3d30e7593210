// What the parts of a connection share.

import type { Api } from './api.js';
import type { Copy } from './copy.js';

export interface Link {
  api: Api;
  /** The name of the node. */
  node: string;
  /** The name of the node and the time of its start. After a restart, it can have another disk. */
  run: string;
  user?: string;
  /** Fails once its epoch has ended. */
  copy: Copy;
  /** The filter of each kept collection. */
  keep: Map<string, string>;
  /** Whether the app wants to know which documents have conflicts. */
  conflicts?: true;
  /**
   * By address, the version that the socket has reported, or '' for a document that has left. A lookup must not end before it,
   * because a load balancer can send the request to another node.
   */
  reported: Map<string, string>;
  /** The names of the nodes that have sent versions which this node keeps lacking. Only they can tell whether these are lost. */
  sources?: Set<string>;
}

/** Returns the path of a document. Valid names need no encoding. */
export const pathOf = (address: string) => `/documents/${address}`;
