// Builds the packages of the client and the node. Unlike scripts/package.sh, this needs no tools of Debian and also runs on macOS.

import { spawn } from 'node:child_process';
import { chmodSync, copyFileSync, mkdirSync, statSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';

/**
 * @typedef {object} Build
 * @property {string} work A temporary folder for the results.
 * @property {AbortSignal} signal
 */

/** The client looks for the binary in the package with this name. */
export const NODE_PACKAGE = `peat-mesh-node-${process.platform}-${process.arch}`;

/**
 * Returns the path of the client's tarball.
 * @param {string} clone
 * @param {string} version
 * @param {Build} build
 */
export async function packClient(clone, version, { work, signal }) {
  console.log('Building the client…');
  const cwd = join(clone, 'clients/js');
  const changedAt = (/** @type {string} */ file) => statSync(join(cwd, file), { throwIfNoEntry: false })?.mtimeMs ?? 0;
  if (changedAt('node_modules/.package-lock.json') <= changedAt('package-lock.json')) {
    await run('npm', ['ci', '--include=dev', '--no-audit', '--no-fund', '--loglevel=error'], { cwd, signal });
  }
  // `npm pack` would not build for a user who has set ignore-scripts.
  await run('npm', ['run', '--silent', 'build'], { cwd, signal });
  await run('npm', ['pack', '--ignore-scripts', '--loglevel=error', '--pack-destination', work], { cwd, signal });
  return join(work, `peat-mesh-${version}.tgz`);
}

/**
 * Returns the path of the binary.
 * @param {string} clone
 * @param {Build} build
 * @returns {Promise<string>}
 */
export async function compileNode(clone, { signal }) {
  console.log('Compiling the node. The first time, this takes several minutes…');
  // With the flags of the README's demo, Cargo reuses that build. Its messages name the binary, wherever the target folder is.
  const flags = ['--locked', '--profile', 'demo', '--no-default-features', '--features', 'program', '--bin', 'peat-mesh-node'];
  const remedy = 'install Rust, or name a peat-mesh-node binary with --program';
  const output = await run('cargo', ['build', ...flags, '--message-format=json-render-diagnostics'], { cwd: clone, signal, remedy });
  const messages = output.split('\n').flatMap((line) => (line.startsWith('{') ? [JSON.parse(line)] : []));
  const program = messages.findLast(({ executable }) => executable)?.executable;
  if (!program) throw new Error('cargo did not report a binary; build peat-mesh-node yourself, and name it with --program');
  return program;
}

/**
 * Returns the path of a tarball with this binary.
 * @param {string} program
 * @param {string} version
 * @param {string[]} licenses The files with the licenses of the binary.
 * @param {Build} build
 */
export async function packNode(program, version, licenses, { work, signal }) {
  console.log('Packing the node…');
  const bin = join(work, 'package/bin');
  mkdirSync(bin, { recursive: true });
  copyFileSync(program, join(bin, 'peat-mesh-node'));
  chmodSync(join(bin, 'peat-mesh-node'), 0o755);
  // The tarball goes into the app's repository, so it should be small. The binary works just as well if `strip` is missing.
  await run('strip', ['peat-mesh-node'], { cwd: bin, signal, isQuiet: true }).catch(() => {});
  const manifest = {
    name: NODE_PACKAGE,
    version,
    license: 'Apache-2.0',
    os: [process.platform],
    cpu: [process.arch],
    bin: { 'peat-mesh-node': 'bin/peat-mesh-node' },
    preferUnplugged: true,
  };
  writeFileSync(join(work, 'package/package.json'), `${JSON.stringify(manifest, null, 2)}\n`);
  for (const file of licenses) copyFileSync(file, join(work, 'package', basename(file)));
  const files = ['package.json', 'bin/peat-mesh-node', ...licenses.map((file) => basename(file))];
  const tarball = `${NODE_PACKAGE}-${version}.tgz`;
  await run('tar', ['-czf', tarball, ...files.map((file) => `package/${file}`)], { cwd: work, signal });
  return join(work, tarball);
}

/**
 * Runs a tool until it has ended, and returns its standard output.
 * @param {string} tool
 * @param {string[]} words
 * @param {{ cwd: string, signal: AbortSignal, remedy?: string, isQuiet?: boolean }} options
 * @returns {Promise<string>}
 */
function run(tool, words, { cwd, signal, remedy = 'install it', isQuiet }) {
  return new Promise((resolve, reject) => {
    const child = spawn(tool, words, { cwd, signal, stdio: ['ignore', 'pipe', isQuiet ? 'ignore' : 'inherit'] });
    let output = '';
    child.stdout.setEncoding('utf8').on('data', (text) => (output += text));
    child.on('error', (error) => reject(new Error(`cannot run ${tool}: ${error.message}; ${remedy}`)));
    child.on('close', (status, ending) => {
      if (status === 0) return resolve(output);
      // TypeScript prints its errors to standard output. Cargo's standard output is only for programs.
      if (tool === 'npm') process.stderr.write(output);
      reject(new Error(`\`${[tool, ...words].join(' ')}\` failed in ${cwd} with ${ending ?? `status ${status}`}; see its messages above`));
    });
  });
}
