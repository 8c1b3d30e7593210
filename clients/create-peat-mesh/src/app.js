// Writes the app: a copy of the template that has our packages in `vendor`.

import { copyFileSync, cpSync, mkdirSync, readFileSync, readdirSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { basename, join, parse, sep } from 'node:path';
import { fileURLToPath } from 'node:url';

/** @typedef {import('./packages.js').Packages} Packages */

const TEMPLATE = fileURLToPath(new URL('../template', import.meta.url));
/** What work on the template leaves behind in a clone. `files` in package.json excludes the same, and npm never packs `.npmrc`. */
const NOT_COPIED = /^(node_modules|dist|dev-dist|\.peat-mesh|\.gitignore|\.npmrc|.*\.local|.*\.tsbuildinfo)$/;
/** npm's limit. */
const NAME_LENGTH_MAX = 214;

/**
 * Throws unless an app can be created in this folder.
 * @param {string} folder An absolute path.
 */
export function checkFolder(folder) {
  // Vite reads paths as URLs, and `:` separates the entries of the PATH that npm gives to scripts.
  const [odd] = /[?:\\]/.exec(folder.slice(parse(folder).root.length).replaceAll(sep, '/')) ?? [];
  if (odd) throw new Error(`the path ${folder} contains "${odd}", which Vite or npm cannot handle; choose another folder`);
  const found = statSync(folder, { throwIfNoEntry: false });
  if (found && !found.isDirectory()) throw new Error(`${folder} is a file; choose another name for the app's folder`);
  if (found && readdirSync(folder).length > 0) throw new Error(`${folder} is not empty; choose a new or an empty folder`);
}

/**
 * Creates the whole app, or else leaves everything as it was.
 * @param {string} folder
 * @param {Packages} packages
 */
export function writeApp(folder, packages) {
  checkFolder(folder);
  const firstCreated = mkdirSync(folder, { recursive: true });
  try {
    for (const name of readdirSync(TEMPLATE).filter((name) => !NOT_COPIED.test(name))) {
      cpSync(join(TEMPLATE, name), join(folder, name), { recursive: true });
    }
    // npm leaves files named .gitignore out of a package.
    renameSync(join(folder, '_gitignore'), join(folder, '.gitignore'));
    writeVendor(join(folder, 'vendor'), packages);
    writeManifests(folder, packages);
  } catch (error) {
    const created = firstCreated ? [firstCreated] : readdirSync(folder).map((name) => join(folder, name));
    for (const path of created) rmSync(path, { recursive: true, force: true });
    throw error;
  }
}

/**
 * @param {string} vendor
 * @param {Packages} packages
 */
function writeVendor(vendor, { client, nodes }) {
  mkdirSync(vendor);
  for (const file of [client, ...Object.values(nodes)]) copyFileSync(file, join(vendor, basename(file)));
  writeFileSync(join(vendor, '.gitignore'), '# Commit these packages even if another rule ignores them, because `npm install` needs them.\n!*.tgz\n');
}

/**
 * Refers to our packages only as files. Their names are not registered, so in a registry they could belong to a stranger.
 * @param {string} folder
 * @param {Packages} packages
 */
function writeManifests(folder, { client, nodes }) {
  const vendored = (/** @type {string} */ file) => `file:vendor/${basename(file)}`;
  const name = packageName(folder);
  rewrite(join(folder, 'package.json'), (manifest) => {
    Object.assign(manifest, { name, private: true });
    manifest.dependencies['peat-mesh'] = vendored(client);
    // npm installs the one that fits the machine, and skips the others because they are optional.
    for (const [node, file] of Object.entries(nodes)) (manifest.optionalDependencies ??= {})[node] = vendored(file);
  });

  // The lock file gives the app the versions that the template was tested with. `npm install` adds our packages to it.
  rewrite(join(folder, 'package-lock.json'), (lock) => {
    lock.name = lock.packages[''].name = name;
    delete lock.packages[''].dependencies['peat-mesh'];
    for (const path of Object.keys(lock.packages)) {
      if (path === 'node_modules/peat-mesh' || path.startsWith('../')) delete lock.packages[path];
    }
  });
}

/**
 * @param {string} file
 * @param {(json: Record<string, any>) => void} change
 */
function rewrite(file, change) {
  const json = JSON.parse(readFileSync(file, 'utf8'));
  change(json);
  writeFileSync(file, `${JSON.stringify(json, null, 2)}\n`);
}

/**
 * Turns the folder's name into one that npm accepts.
 * @param {string} folder
 */
function packageName(folder) {
  const letters = basename(folder).normalize('NFKD').replace(/\p{M}/gu, '').toLowerCase();
  return letters.slice(0, NAME_LENGTH_MAX).match(/[a-z0-9]+/g)?.join('-') ?? 'app';
}
