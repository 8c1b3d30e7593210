// The creator, with small stand-ins for the client, the node and Cargo. app.test.js runs an app made from the real packages.

import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, existsSync, mkdirSync, mkdtempSync, readFileSync, readdirSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { basename, dirname, join } from 'node:path';
import { text } from 'node:stream/consumers';
import { after, test } from 'node:test';

const CREATOR = join(import.meta.dirname, '..');
const readJson = (file) => JSON.parse(readFileSync(file, 'utf8'));
const { version } = readJson(`${CREATOR}/package.json`);
const NODE = `peat-mesh-node-${process.platform}-${process.arch}`;
const FOREIGN_NODE = 'peat-mesh-node-aix-ppc64';
const LEFTOVERS = ['node_modules/left', 'dist/left', '.peat-mesh/secret', '.env.local', '.npmrc'];

const root = realpathSync(mkdtempSync(join(tmpdir(), 'peat-create-')));
after(() => rmSync(root, { recursive: true, force: true }));
const folder = () => mkdtempSync(join(root, 'x '));

/** A registry that has no packages, and records what npm asks for. */
const asked = [];
const registry = createServer((request, response) => (asked.push(request.url), response.writeHead(404).end('{}')));
await once(registry.listen(0, '127.0.0.1').unref(), 'listening');

const temporary = folder();
const env = {
  PATH: process.env.PATH,
  HOME: folder(),
  TMPDIR: temporary,
  NODE_DISABLE_COMPILE_CACHE: '1',
  npm_config_registry: `http://127.0.0.1:${registry.address().port}`,
  npm_config_audit: 'false',
  npm_config_update_notifier: 'false',
};

function write(file, content) {
  mkdirSync(dirname(file), { recursive: true });
  writeFileSync(file, typeof content === 'string' ? content : JSON.stringify(content), { mode: 0o755 });
  return file;
}

async function finished(child) {
  const [output, errors, [status]] = await Promise.all([text(child.stdout), text(child.stderr), once(child, 'close')]);
  return { status, output: output + errors };
}

const run = (cwd, [tool, ...words], variables) => finished(spawn(tool, words, { cwd, env: { ...env, ...variables } }));

async function succeeds(...command) {
  const { status, output } = await run(...command);
  assert.equal(status, 0, output);
  return output;
}

/** Returns a clone with the real creator, a template in which somebody has worked, and a tiny client. */
function createClone() {
  const clone = folder();
  const creator = `${clone}/clients/create-peat-mesh`;
  cpSync(CREATOR, creator, { recursive: true, filter: (path) => !['node_modules', '.peat-mesh'].includes(basename(path)) });
  for (const file of LEFTOVERS) write(`${creator}/template/${file}`, '');
  for (const file of ['Cargo.toml', 'THIRD-PARTY-NOTICES']) write(`${clone}/${file}`, '');
  write(`${clone}/clients/js/package.json`, { name: 'peat-mesh', version, scripts: { build: 'echo > built.js' } });
  write(`${clone}/clients/js/package-lock.json`, { name: 'peat-mesh', version, lockfileVersion: 3, packages: { '': { name: 'peat-mesh', version } } });
  return { clone, creator };
}

/** Returns variables with which `cargo` runs this script. */
const withCargo = (script) => ({ PATH: `${dirname(write(`${folder()}/cargo`, `#!/bin/sh\n${script}\n`))}:${env.PATH}` });

const program = write(`${folder()}/some node`, '#!/bin/sh\necho stand-in\n');
const { clone, creator } = createClone();
const packages = folder();
await succeeds(creator, ['npm', 'pack', '--pack-destination', packages]);
for (const manifest of [{ name: 'peat-mesh' }, { name: NODE }, { name: FOREIGN_NODE, os: ['aix'] }]) {
  const source = dirname(write(`${folder()}/package/package.json`, { ...manifest, version }));
  execFileSync('tar', ['-czf', `${packages}/${manifest.name}-${version}.tgz`, 'package'], { cwd: dirname(source) });
}
const tarball = `${packages}/create-peat-mesh-${version}.tgz`;
const create = (cwd, ...words) => run(cwd, ['node', creator, '--packages', packages, ...words]);

/** Installs only our packages, because the registry has no others. */
async function installOwnPackages(app) {
  const { dependencies, optionalDependencies } = readJson(`${app}/package.json`);
  write(`${app}/package.json`, { dependencies: { 'peat-mesh': dependencies['peat-mesh'] }, optionalDependencies });
  return run(app, ['npm', 'install']);
}

function assertIsClean(app) {
  for (const file of [...LEFTOVERS, '_gitignore']) assert.ok(!existsSync(`${app}/${file}`), file);
  assert.match(readFileSync(`${app}/.gitignore`, 'utf8'), /^node_modules/m);
  assert.doesNotMatch(readFileSync(`${app}/package-lock.json`, 'utf8'), /\.\.\/|peat-mesh"|"resolved"/);
  assert.doesNotMatch(JSON.stringify(readJson(`${app}/package.json`).scripts), /npx|npm (exec|x|create|init)/);
}

test('creator has the version of the client, and packs nothing that work on the template leaves behind', () => {
  assert.equal(version, readJson(`${CREATOR}/../js/package.json`).version);
  const files = execFileSync('tar', ['-tzf', tarball], { encoding: 'utf8' }).split('\n');
  assert.deepEqual(LEFTOVERS.filter((file) => files.includes(`package/template/${file}`)), []);
  assert.ok(files.includes('package/template/package-lock.json'));
});

test('app from the packages installs them from its own git repository, without a registry', async () => {
  const home = folder();
  const output = await succeeds(home, ['npx', '--yes', `file:${tarball}`, 'my-app']);
  assert.match(output, /\n {2}cd my-app\n {2}npm install\n {2}npm run dev\n/);
  assertIsClean(`${home}/my-app`);
  const { name, dependencies, optionalDependencies } = readJson(`${home}/my-app/package.json`);
  const vendored = (name) => `file:vendor/${name}-${version}.tgz`;
  assert.deepEqual([name, dependencies['peat-mesh']], ['my-app', vendored('peat-mesh')]);
  assert.deepEqual(optionalDependencies, { [NODE]: vendored(NODE), [FOREIGN_NODE]: vendored(FOREIGN_NODE) });

  const git = `git -c core.excludesFile='${write(`${home}/ignored`, '*.tgz')}' -c user.name=Anna -c user.email=anna@example.org`;
  await succeeds(`${home}/my-app`, ['sh', '-ec', `${git} init; ${git} add .; ${git} commit -m first; ${git} clone . ../cloned`]);
  rmSync(`${home}/my-app`, { recursive: true });
  assert.equal((await installOwnPackages(`${home}/cloned`)).status, 0);
  assert.deepEqual(readdirSync(`${home}/cloned/node_modules`).filter((name) => name[0] !== '.'), ['peat-mesh', NODE]);
  assert.deepEqual(asked, []);
});

test('mistyped path or missing tarball fails without asking a registry', async () => {
  const home = folder();
  for (const path of ['create-peat-mesh', `create-peat-mesh-${version}`, `create-peat-mesh-${version}.tgz`]) {
    assert.notEqual((await run(home, ['npx', '--yes', `file:${path}`, 'my-app'])).status, 0);
  }
  await create(home, 'my-app');
  rmSync(`${home}/my-app/vendor`, { recursive: true });
  assert.notEqual((await installOwnPackages(`${home}/my-app`)).status, 0);
  assert.deepEqual(asked, []);
});

test('app from a clone gets a new build of the client, and the binary that Cargo reports', async () => {
  const home = folder();
  const cargo = withCargo(`echo "$PWD $*" > '${home}/command'; echo '{"executable":null}'; echo '${JSON.stringify({ executable: program })}'; echo '{}'`);
  await succeeds(home, ['node', creator, 'my-app'], cargo);
  const [, flags] = /cargo run (--profile demo .*?) -- /.exec(readFileSync(`${CREATOR}/../../README.md`, 'utf8'));
  assert.ok(readFileSync(`${home}/command`, 'utf8').startsWith(`${clone} build --locked ${flags} `));
  assertIsClean(`${home}/my-app`);
  await installOwnPackages(`${home}/my-app`);
  assert.ok(existsSync(`${home}/my-app/node_modules/peat-mesh/built.js`));
  assert.equal(await succeeds(home, [`${home}/my-app/node_modules/.bin/peat-mesh-node`]), 'stand-in\n');

  await succeeds(dirname(program), ['node', creator, `${home}/other`, '--program', basename(program)], withCargo('exit 1'));
  assert.ok(existsSync(`${home}/other/vendor/${NODE}-${version}.tgz`));
});

test('odd folder names give a valid package name, and a cd command that works', async () => {
  const home = folder();
  for (const [given, name] of [["Anna's Äpp $HOME", 'anna-s-app-home'], ['deep/er/.hidden', 'hidden'], ['点検', 'app'], ['-x', 'x']]) {
    const { status, output } = await create(home, '--', given);
    assert.equal(status, 0, output);
    assert.equal(await succeeds(home, ['sh', '-ec', `${/cd .*/.exec(output)[0]}; pwd`]), `${home}/${given}\n`);
    assert.equal(readJson(`${home}/${given}/package.json`).name, name);
    assert.equal(/apostrophe/.test(output), given.includes("'"));
  }
  assert.doesNotMatch((await create(folder(), '.')).output, /\bcd /);
});

test('wrong arguments are explained, and change nothing', async () => {
  const home = folder();
  write(`${home}/full/.keep`, 'mine');
  const withoutNode = folder();
  cpSync(`${packages}/peat-mesh-${version}.tgz`, `${withoutNode}/peat-mesh-${version}.tgz`);
  const cases = [
    [['full'], 1, /full is not empty/],
    [['full/.keep'], 1, /is a file/],
    [['app: two'], 1, /contains ":"/],
    [['app', '--program', 'missing'], 1, /missing is not a file/],
    [['app', '--packages', 'nowhere'], 1, /peat-mesh-.*tgz is missing/],
    [['app', '--packages', withoutNode], 1, /has no peat-mesh-node-.*--program/],
    [[], 64, /name one folder/],
    [['my', 'app'], 64, /name one folder/],
    [['app', '--force'], 64, /Usage/],
  ];
  for (const [words, expected, message] of cases) {
    const { status, output } = await create(home, ...words);
    assert.equal(status, expected, output);
    assert.match(output, message);
  }
  assert.deepEqual(readdirSync(home, { recursive: true }), ['full', 'full/.keep']);
});

test('failed or interrupted run leaves nothing behind', async () => {
  const home = folder();
  const failed = await run(home, ['node', creator, 'new/app'], withCargo('exit 101'));
  assert.deepEqual([failed.status, /`cargo build .*status 101/.test(failed.output)], [1, true]);
  // The stand-in signals the creator, and then waits until the creator stops it.
  const interrupted = await run(home, ['node', creator, 'new/app'], withCargo('kill -INT $PPID; exec tail -f /dev/null'));
  assert.deepEqual([interrupted.status, /interrupted/.test(interrupted.output)], [1, true]);

  // This fails after most files have been written.
  const broken = createClone().creator;
  write(`${broken}/template/package.json`, '{');
  mkdirSync(`${home}/empty`);
  for (const app of ['new/app', 'empty']) assert.equal((await run(home, ['node', broken, app, '--packages', packages])).status, 1);
  assert.deepEqual(readdirSync(home, { recursive: true }), ['empty']);
  assert.deepEqual(readdirSync(temporary).filter((name) => name.startsWith('create-peat-mesh')), []);
});
