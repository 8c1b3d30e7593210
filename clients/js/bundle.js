// Builds the one file that browsers load.

import { build } from 'esbuild';

await build({ entryPoints: ['src/browser.ts'], outfile: 'dist/peat-mesh.js', bundle: true, minify: true, format: 'esm', target: 'es2022' });
