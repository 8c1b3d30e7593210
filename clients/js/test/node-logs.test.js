// The rig itself: a test file that fails keeps the logs of its nodes.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { readFileSync, readdirSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { folder } from './rig.js';

/** How each file ends. The runner stops a file with SIGTERM after a timeout. */
const ENDS = {
  passes: '',
  fails: 'throw new Error()',
  'times-out': "process.kill(process.pid, 'SIGTERM'); await new Promise((resolve) => setTimeout(resolve, 60_000))",
  'is-killed': "await node.stop(); process.kill(process.pid, 'SIGKILL')",
};

for (const [name, end] of Object.entries(ENDS)) {
  test(`file that ${name.replace('-', ' ')} keeps ${end ? 'all runs of its node' : 'no logs'}`, () => {
    const [place, logs] = [folder(), folder()];
    writeFileSync(`${place}/package.json`, '{"type":"module"}');
    writeFileSync(`${place}/${name}.test.js`, `
      import { writeFileSync } from 'node:fs';
      import { test } from 'node:test';
      import { folder, startNode } from ${JSON.stringify(import.meta.resolve('./rig.js'))};
      test('example', async (t) => {
        const node = await startNode('truck');
        t.after(node.stop);
        await node.crash();
        writeFileSync(folder() + '/hub.log', 'from a script');
        ${end};
      });`);
    const env = { ...process.env, NODE_TEST_CONTEXT: undefined, TEST_LOGS: logs, TMPDIR: place };
    const parameters = ['--test', `--test-reporter=${import.meta.dirname}/node-logs.js`, `${name}.test.js`];
    const { status, stdout } = spawnSync(process.execPath, parameters, { cwd: place, env, encoding: 'utf8' });
    const kept = readdirSync(logs);
    if (!end) return assert.deepEqual([status, stdout, kept], [0, '', []]);
    assert.deepEqual([status, stdout, kept.length], [1, `the logs of this test's nodes are in ${logs}/${kept[0]}\n`, 1]);
    assert.equal(readFileSync(`${logs}/${kept[0]}/truck.log`, 'utf8').match(/Broker listening/g).length, 2);
    if (name !== 'is-killed') assert.equal(readFileSync(`${logs}/${kept[0]}/hub.log`, 'utf8'), 'from a script');
  });
}
