// What the parts of a connection share.

import type { Api } from './api.js';
import type { Copy } from './copy.js';

export interface Link {
  api: Api;
  /** The name of the node. */
  node: string;
  /** The name of the node and the time of its start. After a restart, it can have another disk. */
  run: string;
  /** Whether the version of the node is before 0.4. */
  cannotErase?: boolean;
  /** Whether the node is known to take `$instant` as an argument of a filter. */
  hasInstants?: boolean;
  /** Whether the node is known to send the deadline with each document. */
  hasDeadlines?: boolean;
  /** Whether a comparison at the node takes `conflicts`. */
  comparesMarks?: boolean;
  /** Whether the node is known to take `rounded_numbers` in an edit. */
  keepsNumbers?: boolean;
  /** Whether the node is known to list the signs of its formation. */
  hasSigns?: boolean;
  user?: string;
  /** Fails once its epoch has ended. */
  copy: Copy;
  /** The filter of each kept collection. */
  keep: Map<string, string>;
  /** Whether the app wants to know which documents have conflicts. */
  conflicts?: boolean;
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
