// The entry `peat-mesh/local-node`, only for Node.js: starts a node as a child of this process, with `peat-mesh-node run --child`.

import { resolve } from 'node:path';
import { StartFailed, startChild } from './child/process.js';
import { findProgram } from './child/program.js';
import { warnOfUnknown } from './options/unknown.js';

export { StartFailed };

export interface NodeOptions {
  /** The data folder, which is kept. By default, the node uses a temporary folder, and deletes it when it stops. */
  folder?: string;
  /** The node's name. By default, it is the name in the invitation, the name from the last run, or the machine's name. */
  name?: string;
  /** A formation secret, an invitation or an enrollment line. Without it, the node gets a new secret, and so has no peers. */
  secret?: string;
  /** Further environment variables, such as `PEAT_APPLY_FILE`. The node inherits none of this process's `PEAT_` variables. */
  variables?: Record<string, string>;
  /** The path of `peat-mesh-node`. Default: the binary in the npm package for this platform, or else the one on `PATH`. */
  program?: string;
}

export interface LocalNode {
  url: string;
  /** A token with admin permissions. */
  token: string;
  name: string;
  /** To make another node on this machine sync with this one, pass it this value as `PEAT_STATIC_PEERS`. */
  peer: string;
  folder: string;
  /** Stops the node, and resolves when it has exited. */
  close(): Promise<void>;
}

/**
 * Starts a node whose HTTP API uses a free loopback port, and resolves when it is listening. The node stops when your process exits,
 * and doesn't prevent that exit.
 */
export async function startNode(options: NodeOptions = {}): Promise<LocalNode> {
  warnOfUnknown('startNode', options, { folder: true, name: true, secret: true, variables: true, program: true });
  if (options.secret?.trim() === '') throw new StartFailed('the secret is empty; pass a secret, or leave the option out to start a standalone node');
  const { report, close } = await startChild<Omit<LocalNode, 'close'>>({
    program: options.program ?? findProgram(),
    words: ['run'],
    tooOld: 'is older than version 0.7',
    env: environment(options),
  });
  return { url: report.url, token: report.token, name: report.name, peer: report.peer, folder: report.folder, close };
}

function environment({ folder, name, secret, variables }: NodeOptions): Record<string, string | undefined> {
  // A test must not get the data, the name or the secret of a node that this machine really runs.
  const inherited = Object.entries(process.env).filter(([variable]) => !/^(PEAT_|HOSTNAME$|CREDENTIALS_DIRECTORY$)/.test(variable));
  const given = Object.entries({ PEAT_DATA_DIR: folder === undefined ? undefined : resolve(folder), HOSTNAME: name, PEAT_FORMATION_SECRET: secret });
  return { ...Object.fromEntries(inherited), ...variables, ...Object.fromEntries(given.filter(([, value]) => value !== undefined)) };
}
