// The entry `peat-mesh/local-node`, only for Node.js: starts a node as a child of this process, with `peat-mesh-node run --child`.

import { resolve } from 'node:path';
import { StartFailed, startChild } from './child/process.js';
import { findProgram } from './child/program.js';
import { warnOfUnknown } from './options/unknown.js';

export { StartFailed };

export interface NodeOptions {
  /** The data folder, which is kept. Default: a temporary one, which the node deletes when it ends. */
  folder?: string;
  /** Default: the name in the invitation, that of the last run, or that of the machine. */
  name?: string;
  /** A formation secret, an invitation or an enrollment line. Without it, the node is alone. */
  secret?: string;
  /** Further settings, such as `PEAT_APPLY_FILE`. The node inherits no `PEAT_` variable. */
  variables?: Record<string, string>;
  /** The path of `peat-mesh-node`. Default: that of the npm package for this platform, or else the one on `PATH`. */
  program?: string;
}

export interface LocalNode {
  url: string;
  /** The token of an admin. */
  token: string;
  name: string;
  /** The entry for `PEAT_STATIC_PEERS` of another node on this machine. */
  peer: string;
  folder: string;
  /** Stops the node, and resolves when it has ended. */
  close(): Promise<void>;
}

/** Starts a node on a free port of loopback, and resolves when it listens. The node does not keep this process alive. */
export async function startNode(options: NodeOptions = {}): Promise<LocalNode> {
  warnOfUnknown('startNode', options, { folder: true, name: true, secret: true, variables: true, program: true });
  if (options.secret?.trim() === '') throw new StartFailed('the secret is empty; leave it out for a node that is alone');
  const { report, close } = await startChild<Omit<LocalNode, 'close'>>({
    program: options.program ?? findProgram(),
    words: ['run'],
    tooOld: 'is older than version 0.5',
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
