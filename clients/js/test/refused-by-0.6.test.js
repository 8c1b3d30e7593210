// Refused edits in an IndexedDB that the package of 0.6 has written. It has stored some of them without their base.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { CLIENT, becomes, phone, releasedPackage, startNode } from './rig.js';

const client = await releasedPackage('0.6');
const skip = !client;
const node = await startNode('office');
after(node.stop);
const token = await node.token('anna');
const FIRST = { items: [{ id: 'roof' }], log: { $text: 'a' }, visits: { $counter: 1 }, title: 'old' };
const THEIRS = { items: [{ id: 'roof' }, { id: 'lift' }], log: { $text: 'a ben' }, visits: { $counter: 5 }, title: 'new' };
let collectionCount = 0;

/** Returns an offline phone of 0.6 whose edits a rule forbids. `upgrade` lifts the rule, lets a colleague write, and loads today's package. */
async function start(t, document, filter = 'true') {
  const collection = `jobs${collectionCount++}`;
  const address = `${collection}/a`;
  if (document) await node.put(address, document);
  await node.call('PUT', `/rules/${collection}`, { read: 'true', write: "auth.name == 'admin'" });
  const anna = await phone(t, [node], { keep: { [collection]: filter }, token: () => token, joinEdits: true, storage: 'indexeddb', client });
  await anna.synced().then(anna.offline);
  const refusal = async () => (await anna.moveTo(0).then(anna.synced).then(anna.offline)).refusedDocuments[0];
  async function upgrade(theirs) {
    await node.call('DELETE', `/rules/${collection}`);
    if (theirs) await node.put(address, theirs);
    await anna.reload({ client: CLIENT });
    return refusal();
  }
  const lacksBase = () => Object.entries(anna.records()).some(([key, { edit }]) => key.startsWith('refused/') && 'base' in edit && !edit.base);
  return { anna, docs: anna.docs, address, refusal, upgrade, lacksBase };
}

const CHANGES = {
  list: { items: [{ id: 'roof', ok: true }] },
  text: { log: { $text: 'a anna' } },
  counter: { visits: { $counter: 2 } },
};
for (const [kind, change] of Object.entries(CHANGES)) {
  test(`retry of a ${kind} without its base keeps it listed, and sends the plain edit`, { skip }, async (t) => {
    const { docs, address, refusal, upgrade, lacksBase } = await start(t, FIRST);
    for (const one of [{ note: 'x' }, change]) await docs.update('a', one);
    await refusal();
    assert.ok(lacksBase());
    await (await upgrade(THEIRS)).retry();
    const { code, reason, edits } = await refusal();
    assert.deepEqual([await node.get(address), code, edits.map((edit) => edit.change)], [{ ...THEIRS, note: 'x' }, 'other', [change]]);
    assert.match(reason, /enter the change again/);
  });
}

test('correction of a list without its base keeps the corrected value listed, and corrects the plain edit', { skip }, async (t) => {
  const { docs, address, refusal, upgrade } = await start(t, FIRST);
  for (const one of [{ note: 'x' }, CHANGES.list]) await docs.update('a', one);
  await refusal();
  await (await upgrade(THEIRS)).correct([{ path: ['note'], value: 'y' }, { path: ['items', 0, 'ok'], value: false }]);
  const { fields } = await refusal();
  assert.deepEqual([await node.get(address), fields], [{ ...THEIRS, note: 'y' }, [{ path: ['items'], value: [{ id: 'roof', ok: false }] }]]);
});

for (const [where, filter] of [['in the copy', 'true'], ['that has left the copy', "doc.title == 'old'"]]) {
  for (const method of ['retry', 'correct']) {
    test(`${method} of a put without its base leaves a document ${where} alone`, { skip }, async (t) => {
      const { docs, address, refusal, upgrade, lacksBase } = await start(t, FIRST, filter);
      await docs.put('a', { ...FIRST, note: 'x' });
      // A corrected edit that is refused again loses its base, too.
      await (await refusal()).correct([{ path: ['note'], value: 'y' }]);
      await refusal();
      assert.ok(lacksBase());
      let refused = await upgrade(THEIRS);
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
  test(`creation that was refused twice arrives with its later edits after ${method}`, { skip }, async (t) => {
    const { anna, docs, address, refusal, upgrade, lacksBase } = await start(t);
    const id = await docs.create(FIRST);
    await docs.append(id, 'items', { id: 'door' });
    await (await refusal()).retry();
    await refusal();
    assert.ok(lacksBase());
    await (await upgrade())[method]([]);
    assert.equal(await refusal(), undefined);
    const expected = { ...FIRST, items: [{ id: 'roof' }, { id: 'door' }] };
    assert.deepEqual([await node.get(address.replace(/a$/, id)), await anna.read(id)], [expected, expected]);
  });
}

test('waiting edits whose base is undefined go on, and merge', { skip }, async (t) => {
  const { anna, docs, address, upgrade } = await start(t, FIRST);
  await docs.update('a', CHANGES.list);
  await (await anna.moveTo(0).then(anna.synced).then(anna.offline)).refusedDocuments[0].correct([{ path: ['items', 0, 'ok'], value: false }]);
  const [edit] = anna.records()[`row/${address}`].edits;
  assert.ok('base' in edit && !edit.base);
  assert.equal(await upgrade(THEIRS), undefined);
  await becomes(() => node.get(address), { ...THEIRS, items: [{ id: 'roof', ok: false }, { id: 'lift' }] });
});
