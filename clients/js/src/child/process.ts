// Runs `peat-mesh-node … --child`. The node reports in lines of JSON, and runs until its standard input closes, so it ends with
// this process, however that ends.

import { spawn } from 'node:child_process';
import type { Socket } from 'node:net';
import { createInterface } from 'node:readline';
import { PROGRAM, REMEDY } from './program.js';

/** The binary is missing, or the node cannot start. The message says why, and what to do. */
export class StartFailed extends Error {
  override name = 'StartFailed';
}

export interface Command<Report> {
  program: string;
  /** The arguments before `--child`. */
  words: string[];
  /** Follows the program's name in the message for a program that doesn't know these arguments. */
  tooOld: string;
  cwd?: string;
  env?: Record<string, string | undefined>;
  /** Receives every report, including the first. */
  onReport?(report: Report): void;
}

export interface Child<Report> {
  /** The first report. */
  report: Report;
  /** Resolves with the cause when the node has ended. */
  ended: Promise<string>;
  /** Stops the node, and resolves when it has ended. */
  close(): Promise<void>;
}

/** The exit status for a wrong command line. */
const STATUS_USAGE = 64;
/** How long the node gets to stop before it is killed. It gives requests 10 s, and then its peers 10 s. */
const STOP_MS_MAX = 60_000;

/** Resolves when the node listens. The node does not keep this process alive. */
export async function startChild<Report extends { url: string }>(command: Command<Report>): Promise<Child<Report>> {
  const { program, words, tooOld, cwd, env, onReport } = command;
  // Detached, so that Ctrl-C does not stop the node while this process still finishes its work.
  const child = spawn(program, [...words, '--child'], { cwd, env, stdio: ['pipe', 'pipe', 'inherit'], detached: true });
  const ended = new Promise<string>((settle) => {
    child.on('error', (error) => settle(`${program} cannot be run: ${error.message}; ${REMEDY}`));
    child.on('close', (status, signal) => {
      if (status === STATUS_USAGE) settle(`${program} ${tooOld}; ${REMEDY}`);
      else settle(`${program} has ended with ${signal ?? `status ${status}`}; look for the cause in its standard error`);
    });
  });
  async function close(): Promise<void> {
    const timer = setTimeout(() => child.kill('SIGKILL'), STOP_MS_MAX);
    child.ref();
    child.stdin.destroy();
    await ended;
    clearTimeout(timer);
  }

  const first = new Promise<Line<Report>>((settle) => {
    createInterface(child.stdout).on('line', (text) => {
      const line = parse<Report>(text);
      settle(line);
      if (isReport(line)) onReport?.(line);
    });
  });
  const line = await Promise.race([first, ended.then((cause) => Promise.reject(new StartFailed(cause)))]);
  if (!isReport(line)) {
    await close();
    throw new StartFailed(line?.error ? `the node cannot start: ${line.error}` : `${program} does not answer like ${PROGRAM} and may be another program; ${REMEDY}`);
  }
  for (const handle of [child, child.stdin as Socket, child.stdout as Socket]) handle.unref();
  return { report: line, ended, close };
}

type Line<Report> = Report | { url?: undefined; error?: string } | null;

const isReport = <Report extends { url: string }>(line: Line<Report>): line is Report => line?.url !== undefined;

function parse<Report>(text: string): Line<Report> {
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
}
