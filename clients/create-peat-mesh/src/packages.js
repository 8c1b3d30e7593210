// Decides where the app's copies of the client and the node come from. They never come from a registry.

import { existsSync, readFileSync, readdirSync, statSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { NODE_PACKAGE, compileNode, packClient, packNode } from './build.js';

/**
 * @typedef {object} Packages
 * @property {string} client The path of the client's tarball.
 * @property {Record<string, string>} nodes The paths of the node's tarballs by package name, one for each platform.
 */

const CREATOR = fileURLToPath(new URL('..', import.meta.url));
const CLONE = resolve(CREATOR, '../..');
const IS_IN_CLONE = CREATOR === join(CLONE, 'clients/create-peat-mesh/') && existsSync(join(CLONE, 'Cargo.toml'));
const LICENSES = [join(CREATOR, 'LICENSE'), ...(IS_IN_CLONE ? [join(CLONE, 'THIRD-PARTY-NOTICES')] : [])];
/** @type {string} */
const VERSION = JSON.parse(readFileSync(join(CREATOR, 'package.json'), 'utf8')).version;

/**
 * @param {import('./build.js').Build & { packages?: string, program?: string }} options
 * @returns {Promise<Packages>}
 */
export async function gatherPackages({ packages, program, ...build }) {
  if (program !== undefined && !statSync(program, { throwIfNoEntry: false })?.isFile()) {
    throw new Error(`${resolve(program)} is not a file; give --program the path of a peat-mesh-node binary`);
  }
  if (packages === undefined && IS_IN_CLONE) {
    // The quick step comes first, so that its failure doesn't waste the long one.
    const client = await packClient(CLONE, VERSION, build);
    return { client, nodes: { [NODE_PACKAGE]: await packNode(program ?? (await compileNode(CLONE, build)), VERSION, LICENSES, build) } };
  }

  const folder = resolve(packages ?? folderOfOwnTarball());
  const found = packagesIn(folder);
  if (program !== undefined) found.nodes[NODE_PACKAGE] = await packNode(program, VERSION, LICENSES, build);
  if (!found.nodes[NODE_PACKAGE]) {
    throw new Error(`${folder} has no ${NODE_PACKAGE}-${VERSION}.tgz; put that package there, or name a binary for this machine with --program`);
  }
  return found;
}

/**
 * Includes the nodes for other machines, so that the app also runs for a colleague with another processor.
 * @param {string} folder
 * @returns {Packages}
 */
function packagesIn(folder) {
  const ending = `-${VERSION}.tgz`;
  const client = join(folder, `peat-mesh${ending}`);
  if (!existsSync(client)) throw new Error(`${client} is missing; put the packages of scripts/package.sh there, or name their folder with --packages`);
  const names = readdirSync(folder).flatMap((file) => (file.endsWith(ending) ? [file.slice(0, -ending.length)] : []));
  const nodes = names.filter((name) => /^peat-mesh-node-\w+-\w+$/.test(name)).sort();
  return { client, nodes: Object.fromEntries(nodes.map((name) => [name, join(folder, name + ending)])) };
}

/** npx installs this package in a folder of its own, whose package.json names the tarball. Without that, the current folder is the best guess. */
function folderOfOwnTarball() {
  const installation = resolve(CREATOR, '../..');
  const manifest = join(installation, 'package.json');
  /** @type {string | undefined} */
  const source = existsSync(manifest) ? JSON.parse(readFileSync(manifest, 'utf8')).dependencies?.['create-peat-mesh'] : undefined;
  return source?.startsWith('file:') ? dirname(resolve(installation, source.slice('file:'.length))) : '.';
}
