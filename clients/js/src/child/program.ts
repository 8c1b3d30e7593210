// Finds the binary `peat-mesh-node`.

import { createRequire } from 'node:module';
import { dirname, join, resolve } from 'node:path';

export const PROGRAM = 'peat-mesh-node';
const PACKAGE = `${PROGRAM}-${process.platform}-${process.arch}`;
export const REMEDY =
  `on Linux, install the npm package ${PROGRAM}-linux-${process.arch} from the file that \`scripts/package.sh\` builds in a clone of peat-mesh, ` +
  'or run `cargo install --locked --path .` there';

/** Returns the binary in the npm package for this platform, or else a name to look up on `PATH`. */
export function findProgram(app = '.'): string {
  // If this package is linked, its own path does not lead to the packages of the app.
  for (const from of [import.meta.url, resolve(app, 'package.json')]) {
    try {
      return join(dirname(createRequire(from).resolve(`${PACKAGE}/package.json`)), 'bin', PROGRAM);
    } catch {
      continue;
    }
  }
  return PROGRAM;
}
