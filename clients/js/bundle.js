// Builds the one file that browsers load, and the license notices of the packages in it.

import { readFile, writeFile } from 'node:fs/promises';
import { build } from 'esbuild';

const { metafile, outputFiles } = await build({
  entryPoints: ['src/browser.ts'],
  outfile: 'dist/peat-mesh.js',
  bundle: true,
  minify: true,
  format: 'esm',
  target: 'es2022',
  metafile: true,
  write: false,
});

const folders = new Set(Object.keys(metafile.inputs).flatMap((path) => /^.*node_modules\/(@[^/]+\/)?[^/]+/.exec(path)?.[0] ?? []));
const notices = ['Licenses of the packages in peat-mesh.js\n'];
for (const folder of [...folders].sort()) {
  const { name, version } = JSON.parse(await readFile(`${folder}/package.json`, 'utf8'));
  notices.push(`${name} ${version}\n`, await readFile(`${folder}/LICENSE`, 'utf8'));
}
await writeFile('dist/THIRD-PARTY-NOTICES', notices.join('\n'));

// Last, because the tests take the time of this file for that of the whole build.
for (const { path, contents } of outputFiles) await writeFile(path, contents);
