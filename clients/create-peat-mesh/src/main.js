#!/usr/bin/env node
// The command line of `create-peat-mesh`.

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { parseArgs } from 'node:util';
import { checkFolder, writeApp } from './app.js';
import { gatherPackages } from './packages.js';

const USAGE = `Creates an offline-first app with peat-mesh, Vite, React and TypeScript.

Usage: create-peat-mesh FOLDER [--packages FOLDER] [--program FILE]

  --packages FOLDER   where the packages of scripts/package.sh are. By default, they are taken
                      from the folder of this command's own package, or built in the clone.
  --program FILE      a peat-mesh-node binary for this machine, instead of a packed or a new one`;
/** The same status as the node's for a wrong command line. */
const STATUS_USAGE = 64;

/**
 * @param {string} problem
 * @returns {never}
 */
function rejectUsage(problem) {
  console.error(`create-peat-mesh: ${problem}\n\n${USAGE}`);
  process.exit(STATUS_USAGE);
}

function readArguments() {
  try {
    return parseArgs({
      allowPositionals: true,
      options: { packages: { type: 'string' }, program: { type: 'string' }, help: { type: 'boolean', short: 'h' } },
    });
  } catch (error) {
    rejectUsage(/** @type {Error} */ (error).message);
  }
}

/**
 * Returns the argument of `cd` for a POSIX shell.
 * @param {string} folder
 */
function quoted(folder) {
  const path = folder.startsWith('-') ? `./${folder}` : folder;
  return /^[\w./-]+$/.test(path) ? path : `'${path.replaceAll("'", "'\\''")}'`;
}

const { values, positionals } = readArguments();
if (values.help) {
  console.log(USAGE);
  process.exit();
}
const [given] = positionals;
if (!given || positionals.length > 1) rejectUsage('name one folder for the app, such as my-app');
const folder = resolve(given);

// With these listeners, a signal stops the build and still lets the cleanup below run.
const interruption = new AbortController();
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.on(signal, () => interruption.abort());

const work = mkdtempSync(join(tmpdir(), 'create-peat-mesh-'));
try {
  // The build can take minutes, so a wrong folder must show before it.
  checkFolder(folder);
  const packages = await gatherPackages({ ...values, work, signal: interruption.signal });
  interruption.signal.throwIfAborted();
  writeApp(folder, packages);
  const steps = [...(folder === process.cwd() ? [] : [`cd ${quoted(given)}`]), 'npm install', 'npm run dev'];
  console.log(`\nCreated your app in ${folder}. To start it, run:\n\n${steps.map((step) => `  ${step}\n`).join('')}`);
  // The development server works there, and the apostrophe may be in the name of the user's home folder.
  if (folder.includes("'")) console.warn('Move the app before you run `npm run build`: Workbox cannot build a service worker in a path with an apostrophe.');
} catch (error) {
  console.error(`create-peat-mesh: ${interruption.signal.aborted ? 'interrupted; no app was created' : /** @type {Error} */ (error).message}`);
  process.exitCode = 1;
} finally {
  rmSync(work, { recursive: true, force: true });
}
