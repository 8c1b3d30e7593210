// Builds released versions of the package from the history of the repository.

import { execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

const PACKAGE = join(import.meta.dirname, '..');
/** The releases that today's package must work beside. */
export const COMMITS = { 0.7: 'd5082d9' };

const builds = new Map();

/**
 * Returns a folder with the built package of a version such as '0.7'. Its `dist` has `node.js`, `browser.js` and `peat-mesh.js`.
 * In a clone without the history, this reports a skip and returns `undefined`.
 */
export function releasedPackage(version) {
  if (!COMMITS[version]) throw new Error(`${version} is not a supported release of the package`);
  if (!builds.has(version)) builds.set(version, buildRelease(version, COMMITS[version]));
  return builds.get(version);
}

export async function buildRelease(version, commit) {
  const source = spawnSync('git', ['archive', commit, 'src', 'package.json', 'tsconfig.json'], { cwd: PACKAGE, maxBuffer: Infinity });
  if (source.status !== 0) {
    console.log(`skipped: this clone lacks the history, from which the tests get the package of ${version}`);
    return;
  }
  const folder = mkdtempSync(join(tmpdir(), 'peat-js-release-'));
  process.on('exit', () => rmSync(folder, { recursive: true, force: true }));
  execFileSync('tar', ['-x'], { cwd: folder, input: source.stdout });
  symlinkSync(`${PACKAGE}/node_modules`, `${folder}/node_modules`);
  const { build } = await import('esbuild');
  const common = { absWorkingDir: folder, format: 'esm', target: 'es2022' };
  await Promise.all([
    build({ ...common, entryPoints: ['src/**/*.ts'], outdir: 'dist' }),
    build({ ...common, entryPoints: ['src/browser.ts'], outfile: 'dist/peat-mesh.js', bundle: true }),
  ]);
  return folder;
}
