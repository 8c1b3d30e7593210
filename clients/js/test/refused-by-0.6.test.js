// Refused edits in an IndexedDB that the package of 0.6 has written. It has stored some of them without their base.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { CHANGES, FIRST, THEIRS, thaw } from './copies/frozen.js';
import { becomes } from './rig.js';

const AGE_MS = 365 * 86_400_000;

/** Opens a copy of copies/make.js, whose edits a rule forbids. `connect` lifts the rule, lets a colleague write, and syncs. */
async function start(t, name) {
  const { node, copies, open } = await thaw(t, '0.6', AGE_MS);
  const [anna, address] = [await open(name), `${name}/${copies[name].created ?? 'a'}`];
  const refusal = async () => (await anna.moveTo(0).then(anna.synced).then(anna.offline)).refusedDocuments[0];
  async function connect(theirs) {
    await node.call('DELETE', `/rules/${name}`);
    if (theirs) await node.put(address, theirs);
    return refusal();
  }
  const lacksBase = () => Object.entries(anna.records()).some(([key, { edit }]) => key.startsWith('refused/') && 'base' in edit && !edit.base);
  return { node, anna, address, refusal, connect, lacksBase };
}

for (const [kind, change] of Object.entries(CHANGES)) {
  test(`retry of a ${kind} without its base keeps it listed, and sends the plain edit`, async (t) => {
    const { node, address, refusal, connect, lacksBase } = await start(t, kind);
    assert.ok(lacksBase());
    await (await connect(THEIRS)).retry();
    const { code, reason, edits } = await refusal();
    assert.deepEqual([await node.get(address), code, edits.map((edit) => edit.change)], [{ ...THEIRS, note: 'x' }, 'other', [change]]);
    assert.match(reason, /enter the change again/);
  });
}

test('correction of a list without its base keeps the corrected value listed, and corrects the plain edit', async (t) => {
  const { node, address, refusal, connect } = await start(t, 'list');
  await (await connect(THEIRS)).correct([{ path: ['note'], value: 'y' }, { path: ['items', 0, 'ok'], value: false }]);
  const { fields } = await refusal();
  assert.deepEqual([await node.get(address), fields], [{ ...THEIRS, note: 'y' }, [{ path: ['items'], value: [{ id: 'roof', ok: false }] }]]);
});

for (const [where, name] of [['in the copy', 'put'], ['that has left the copy', 'filtered-put']]) {
  for (const method of ['retry', 'correct']) {
    test(`${method} of a put without its base leaves a document ${where} alone`, async (t) => {
      const { node, address, refusal, connect, lacksBase } = await start(t, name);
      assert.ok(lacksBase());
      let refused = await connect(THEIRS);
      for (let attempt = 0; attempt < 2; attempt++) {
        await refused[method]([]);
        refused = await refusal();
        assert.deepEqual([await node.get(address), refused.edits[0].change.note], [THEIRS, 'y']);
        assert.match(refused.reason, /enter the change again/);
      }
    });
  }
}

for (const method of ['retry', 'correct']) {
  test(`creation that was refused twice arrives with its later edits after ${method}`, async (t) => {
    const { node, anna, address, refusal, connect, lacksBase } = await start(t, 'creation');
    assert.ok(lacksBase());
    await (await connect())[method]([]);
    assert.equal(await refusal(), undefined);
    const expected = { ...FIRST, items: [{ id: 'roof' }, { id: 'door' }] };
    assert.deepEqual([await node.get(address), await anna.read(address.split('/')[1])], [expected, expected]);
  });
}

test('waiting edits whose base is undefined go on, and merge', async (t) => {
  const { node, anna, address, connect } = await start(t, 'corrected');
  const [edit] = anna.records()[`row/${address}`].edits;
  assert.ok('base' in edit && !edit.base);
  assert.equal(await connect(THEIRS), undefined);
  await becomes(() => node.get(address), { ...THEIRS, items: [{ id: 'roof', ok: false }, { id: 'lift' }] });
});
