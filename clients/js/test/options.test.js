// Options that the package does not know.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { StartFailed, startNode } from 'peat-mesh/local-node';
import { phone } from './rig.js';

test('unknown option of open logs one warning with the nearest known name', async (t) => {
  const { mock } = t.mock.method(console, 'warn', () => {});
  const known = { nodes: ['http://127.0.0.1:1'], keep: {}, dates: true, token: undefined };
  await phone(t, [], { ...known, joinedits: true, index: {}, catchUp: 1, tokne: 'secret' });
  const names = mock.calls.map(({ arguments: [warning] }) => warning.match(/"\w+"/g).join(' '));
  assert.deepEqual(names, ['"joinedits" "joinEdits"', '"index" "indexes"', '"catchUp" "catchUpMs"', '"tokne" "token"']);
});

test('unknown option of startNode logs a warning', async (t) => {
  const { mock } = t.mock.method(console, 'warn', () => {});
  await assert.rejects(startNode({ secret: '', variable: {} }), StartFailed);
  assert.match(mock.calls[0].arguments[0], /"variable".*"variables"/);
});
