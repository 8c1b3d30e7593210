// The entry `peat-mesh/local-node`, only for Node.js: starts a node as a child of this process, with `peat-mesh-node run --child`.
// The node prints one line of JSON, and runs until its standard input closes. So it ends with this process, however that ends.

import { spawn } from 'node:child_process';
import { createRequire } from 'node:module';
import type { Socket } from 'node:net';
import { dirname, join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { warnOfUnknown } from './options/unknown.js';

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

/** The program is missing, or the node cannot start. The message has the cause and the remedy. */
export class StartFailed extends Error {
  override name = 'StartFailed';
}

const PROGRAM = 'peat-mesh-node';
const PACKAGE = `${PROGRAM}-${process.platform}-${process.arch}`;
const REMEDY =
  `on Linux, install the npm package ${PROGRAM}-linux-${process.arch}, which \`scripts/package.sh\` builds in a clone of peat-mesh, ` +
  'or run `cargo install --locked --path .` there';
/** The exit status for a wrong command line, which `--child` is for a program before 0.5. */
const STATUS_USAGE = 64;
/** How long the node gets to stop before it is killed. It gives requests 10 s, and then its peers 10 s. */
const STOP_MS_MAX = 60_000;

/** Starts a node on a free port of loopback, and resolves when it listens. The node does not keep this process alive. */
export async function startNode(options: NodeOptions = {}): Promise<LocalNode> {
  warnOfUnknown('startNode', options, { folder: true, name: true, secret: true, variables: true, program: true });
  if (options.secret?.trim() === '') throw new StartFailed('the secret is empty; leave it out for a node that is alone');
  const program = options.program ?? findProgram();
  // Detached, so that Ctrl-C does not stop the node while this process still finishes its work.
  const child = spawn(program, ['run', '--child'], { env: environment(options), stdio: ['pipe', 'pipe', 'inherit'], detached: true });
  const ended = new Promise<string>((settle) => {
    child.on('error', (error) => settle(`${program} cannot be run: ${error.message}; ${REMEDY}`));
    child.on('close', (status, signal) => {
      if (status === STATUS_USAGE) settle(`${program} is older than version 0.5; ${REMEDY}`);
      else settle(`${program} has ended with ${signal ?? `status ${status}`}; see its standard error`);
    });
  });
  async function close(): Promise<void> {
    const timer = setTimeout(() => child.kill('SIGKILL'), STOP_MS_MAX);
    child.ref();
    child.stdin.destroy();
    await ended;
    clearTimeout(timer);
  }

  const line = new Promise<string>((settle) => createInterface(child.stdout).once('line', settle));
  const report = await Promise.race([line.then(parse), ended.then((cause) => Promise.reject(new StartFailed(cause)))]);
  if (report?.url === undefined) {
    await close();
    throw new StartFailed(report?.error ? `the node cannot start: ${report.error}` : `${program} does not answer like ${PROGRAM}; ${REMEDY}`);
  }
  for (const handle of [child, child.stdin as Socket, child.stdout as Socket]) handle.unref();
  return { url: report.url, token: report.token, name: report.name, peer: report.peer, folder: report.folder, close };
}

type Report = Omit<LocalNode, 'close'> | { url?: undefined; error?: string };

function parse(line: string): Report | null {
  try {
    return JSON.parse(line);
  } catch {
    return null;
  }
}

function findProgram(): string {
  // If this package is linked, its own path does not lead to the packages of the app.
  for (const from of [import.meta.url, resolve('package.json')]) {
    try {
      return join(dirname(createRequire(from).resolve(`${PACKAGE}/package.json`)), 'bin', PROGRAM);
    } catch {
      continue;
    }
  }
  return PROGRAM;
}

function environment({ folder, name, secret, variables }: NodeOptions): Record<string, string | undefined> {
  // A test must not get the data, the name or the secret of a node that this machine really runs.
  const inherited = Object.entries(process.env).filter(([variable]) => !/^(PEAT_|HOSTNAME$|CREDENTIALS_DIRECTORY$)/.test(variable));
  const given = Object.entries({ PEAT_DATA_DIR: folder === undefined ? undefined : resolve(folder), HOSTNAME: name, PEAT_FORMATION_SECRET: secret });
  return { ...Object.fromEntries(inherited), ...variables, ...Object.fromEntries(given.filter(([, value]) => value !== undefined)) };
}
