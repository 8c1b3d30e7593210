// Lets a test step into the calls with which the package changes files.

import fs from 'node:fs/promises';
import { syncBuiltinESMExports } from 'node:module';

const NAMES = ['appendFile', 'link', 'mkdir', 'open', 'rename', 'rm', 'rmdir', 'writeFile'];

/** Runs each such call through `around(call, name, parameters)`, until the returned function is called. */
export function interceptFiles(around) {
  const originals = Object.fromEntries(NAMES.map((name) => [name, fs[name]]));
  for (const name of NAMES) fs[name] = async (...parameters) => around(() => originals[name](...parameters), name, parameters);
  syncBuiltinESMExports();
  return () => {
    Object.assign(fs, originals);
    syncBuiltinESMExports();
  };
}
