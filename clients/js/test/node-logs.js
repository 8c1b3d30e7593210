// The output of nodes, which a test file keeps unless it passes. The tests of a file share their nodes, and so one folder.
// Logs are written to their final place as they arrive, so that they survive if the file is killed after a timeout.

import { appendFileSync, existsSync, mkdirSync, readFileSync, readdirSync, rmSync } from 'node:fs';
import { basename, join, resolve } from 'node:path';

const REPOSITORY = join(import.meta.dirname, '../../..');
const ROOT = resolve(REPOSITORY, process.env.TEST_LOGS || join(process.env.CARGO_TARGET_DIR || 'target', 'test-logs'));
/** Whether `node --test` has started this process. */
const HAS_RUNNER = Boolean(process.env.NODE_TEST_CONTEXT);
/** The id of the runner separates simultaneous runs, and lets its reporter find the folder. */
const FOLDER = join(ROOT, `${basename(process.argv[1] ?? 'node')}-${HAS_RUNNER ? process.ppid : process.pid}`);

/** @param {string} folder */
const lineAbout = (folder) => `the logs of this test's nodes are in ${folder}\n`;

/**
 * Adds output to the log of a node.
 * @param {string} name
 * @param {string | Uint8Array} output
 */
export function appendLog(name, output) {
  mkdirSync(FOLDER, { recursive: true });
  appendFileSync(join(FOLDER, `${name.replace(/[^\w-]/g, '-')}.log`), output);
}

/**
 * Deletes the logs if this process exits with status 0. Otherwise, adds the logs that scripts have written below `scratch`.
 * @param {number} status
 * @param {string} scratch
 */
export function finishLogs(status, scratch) {
  if (status === 0) return rmSync(FOLDER, { recursive: true, force: true });
  collect(scratch);
  if (!HAS_RUNNER && existsSync(FOLDER)) process.stderr.write(lineAbout(FOLDER));
}

/** @param {string} folder */
function collect(folder) {
  for (const entry of readdirSync(folder, { withFileTypes: true })) {
    const path = join(folder, entry.name);
    if (entry.isDirectory() && entry.name !== 'node_modules' && !entry.name.startsWith('.')) collect(path);
    else if (entry.isFile() && entry.name.endsWith('.log')) appendLog(basename(entry.name, '.log'), readFileSync(path));
  }
}

/**
 * A reporter for `node --test` that ends with the folders of the failed files. A file that is killed cannot name its own.
 * @param {AsyncIterable<{ type: string }>} events
 */
export default async function* reportLogs(events) {
  let hasFailed = false;
  for await (const { type } of events) hasFailed ||= type === 'test:fail';
  if (!hasFailed || !existsSync(ROOT)) return;
  for (const name of readdirSync(ROOT)) if (name.endsWith(`.js-${process.pid}`)) yield lineAbout(join(ROOT, name));
}
