// The package in the usual setup for tests of React components: Vitest with jsdom.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { cpSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { PACKAGE, PROGRAMS, WAIT_MS_MAX, folder } from './rig.js';

/** Covers what crosses between jsdom and Node.js: files in one piece and in several, a reload, and a compressed request. */
const FILES_TEST = `
  import { expect, onTestFinished, test, vi } from 'vitest';
  import { open } from 'peat-mesh';
  import { startNode } from 'peat-mesh/local-node';

  const textOf = (blob) => new Promise((done) => Object.assign(new FileReader(), { onload: ({ target }) => done(target.result) }).readAsText(blob));

  test.each(['this jsdom', 'an older jsdom'])('files reach another phone with %s', async (version) => {
    if (version !== 'this jsdom') for (const method of ['arrayBuffer', 'bytes', 'text']) delete Blob.prototype[method];
    const node = await startNode();
    onTestFinished(node.close);
    async function start(name) {
      const mesh = await open({ nodes: [node.url], token: () => node.token, keep: { tasks: 'true' }, name: node.folder + name });
      onTestFinished(() => mesh.close());
      const synced = () => new Promise((done) => mesh.status(({ waiting, live }) => live && waiting === 0 && done()));
      return { mesh, synced, tasks: mesh.collection('tasks') };
    }
    const texts = ['small', 'large'.repeat(100_000)];
    const anna = await start('/anna');
    const files = await Promise.all(texts.map((text) => anna.tasks.attach(new File([text], 'a.txt', { type: 'text/plain' }))));
    await anna.tasks.put('pump', { files });
    await anna.synced();
    await anna.mesh.close();
    for (const name of ['/anna', '/ben']) {
      const { synced, tasks } = await start(name);
      await synced();
      const blobs = await Promise.all((await tasks.get('pump')).files.map(tasks.open));
      expect(await Promise.all(blobs.map(textOf))).toEqual(texts);
    }

    const { Api } = await import('./node_modules/peat-mesh/dist/api.js');
    const { postCompressed } = await import('./node_modules/peat-mesh/dist/gzip.js');
    const { mock } = vi.spyOn(globalThis, 'fetch');
    await postCompressed(new Api(node.url, node.token, new AbortController().signal), '/lookup', { collection: 'tasks', documents: Array(400).fill({ id: 'pump' }) });
    expect(mock.calls.findLast(([url]) => url.endsWith('/lookup'))[1].headers['content-encoding']).toBe('gzip');
  });`;

test('test of the README and files work under Vitest with jsdom', () => {
  const app = folder();
  // A copy, because Vitest treats a linked package as source code of the app.
  for (const name of ['package.json', 'dist']) cpSync(`${PACKAGE}/${name}`, `${app}/node_modules/peat-mesh/${name}`, { recursive: true });
  for (const name of ['vitest', 'jsdom', 'ws', '@noble']) symlinkSync(`${PACKAGE}/node_modules/${name}`, `${app}/node_modules/${name}`);
  const [, example] = readFileSync(`${PACKAGE}/README.md`, 'utf8').match(/## Test with a real node\n.*?```js\n(.*?)```/s);
  // These are the two changes that the README names.
  writeFileSync(`${app}/tasks.test.mjs`, example.replace("'node:test'", "'vitest'").replace('t.after(', 't.onTestFinished('));
  writeFileSync(`${app}/files.test.mjs`, FILES_TEST);
  mkdirSync(`${app}/tmp`);
  const words = [`${PACKAGE}/node_modules/vitest/vitest.mjs`, 'run', '--environment=jsdom', `--testTimeout=${WAIT_MS_MAX}`];
  const env = { PATH: PROGRAMS, TMPDIR: `${app}/tmp`, NO_COLOR: '1' };
  const { status, stdout, stderr } = spawnSync(process.execPath, words, { cwd: app, env, encoding: 'utf8' });
  assert.equal(status, 0, stdout + stderr);
  assert.match(stdout, /Tests +3 passed/);
});
