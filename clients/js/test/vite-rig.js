// Apps with the Vite plugin, run by Vite's command line.

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { appendLog } from './node-logs.js';
import { PACKAGE, PROGRAMS, folder, reservePort, until } from './rig.js';

/** Returns the text of test-users.yaml with these users. */
export const usersFile = (...names) =>
  JSON.stringify({ users: Object.fromEntries(names.map((name) => [name, { roles: ['crew'], read: ['ships'], write: ['ships'] }])) });

/** Returns the text of a config. Both arguments are JavaScript, for further properties and further plugins. */
export const configFile = (settings = '', plugins = '') =>
  `import { peatMesh } from 'peat-mesh/vite';\nexport default { plugins: [peatMesh({ program: 'node.sh' }), ${plugins}], ${settings} };\n`;

/** Creates an app with the users Anna and Ben. Its node records each start. */
export function createApp(files = {}) {
  const root = `${folder()}/my app`;
  mkdirSync(`${root}/node_modules`, { recursive: true });
  for (const name of ['vite', 'vitest']) symlinkSync(`${PACKAGE}/node_modules/${name}`, `${root}/node_modules/${name}`);
  symlinkSync(PACKAGE, `${root}/node_modules/peat-mesh`);
  const write = (name, text) => writeFileSync(`${root}/${name}`, text, { mode: name.endsWith('.sh') ? 0o755 : 0o644 });
  const usual = {
    'package.json': '{"type":"module"}',
    'vite.config.js': configFile(),
    'node.sh': `#!/bin/sh\necho $$ >> starts\nexec '${PROGRAMS}/peat-mesh-node' "$@"\n`,
    'test-users.yaml': usersFile('anna', 'ben'),
    'index.html': '<script type="module" src="/main.js"></script>',
    'main.js': 'document.title = `copy: ${import.meta.env.PEAT_MESH_COPY}`;',
  };
  for (const [name, text] of Object.entries({ ...usual, ...files })) write(name, text);
  /** Returns the process id of each node that was started. */
  const starts = () => (existsSync(`${root}/starts`) ? readFileSync(`${root}/starts`, 'utf8').trim().split('\n').map(Number) : []);
  return { root, write, starts };
}

/** Returns the links in the output of Vite, in their order. */
export const linksIn = (output) => (output.match(/http\S+#token=\S+/g) ?? []).map((link) => new URL(link));

export const tokenOf = (link) => link.hash.slice('#token='.length);

/** Runs Vite, or another tool of this package, until it ends or the test does. */
export function run(test, app, words, tool = 'vite') {
  const child = spawn(`${PACKAGE}/node_modules/.bin/${tool}`, words, { cwd: app.root, env: { PATH: process.env.PATH, NO_COLOR: '1' } });
  let output = '';
  for (const stream of [child.stdout, child.stderr]) {
    stream.setEncoding('utf8').on('data', (text) => {
      output += text;
      appendLog(tool, text);
    });
  }
  // The node shares the standard error of Vite, so this also waits for the end of the node.
  const ended = once(child, 'close').then(([status]) => status);
  const stop = (signal = 'SIGTERM') => (child.kill(signal), ended);
  test.after(() => stop('SIGKILL'));
  return { ended, stop, output: () => output, prints: (pattern) => until(() => pattern.test(output)) };
}

/** Waits until Vite has printed its links. */
export async function printed(vite) {
  await Promise.race([vite.prints(/\/console\S*#token=\S+\n/), vite.ended.then(() => Promise.reject(new Error(vite.output())))]);
  const links = linksIn(vite.output());
  return { ...vite, links, url: `http://127.0.0.1:${links[0].port}` };
}

/** Starts Vite on a port that no other test uses, and waits for its links. */
export async function serve(test, app, { before = [], after = [], port } = {}) {
  return printed(run(test, app, [...before, '--host', '127.0.0.1', '--port', `${port ?? (await reservePort())}`, ...after]));
}
