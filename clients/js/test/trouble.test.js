// When something goes wrong: refusals that an app can put into words, and the codes of the status.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { openJournal } from '../dist/journal.js';
import { checked, start as startMesh } from '../dist/mesh.js';
import { becomes, folder, phone, shareStorages, startNode, until } from './rig.js';

shareStorages();

const node = await startNode('office');
after(node.stop);
const token = await node.token('anna');

/**
 * Returns an offline phone that has the document `a`, which a rule protects once it is closed.
 * @param {import('node:test').TestContext} t
 * @param {string} collection
 * @param {object} document
 */
async function start(t, collection, document) {
  await node.call('PUT', `/rules/${collection}`, { read: 'true', write: '!has(doc.closed) || auth.name == "admin"' });
  await node.put(`${collection}/a`, document);
  const anna = await phone(t, [node], { keep: { [collection]: 'true' }, token: () => token, dates: true });
  await anna.synced();
  await anna.offline();
  return anna;
}

test('keystrokes in an input become one refused edit, with few requests', async (t) => {
  const anna = await start(t, 'typed', {});
  const note = 'The valve leaks at the flange. '.repeat(3);
  for (let length = 1; length <= note.length; length++) await anna.docs.update('a', { note: note.slice(0, length) });
  await node.patch('typed/a', { closed: true });
  const { refused } = await anna.moveTo(0).then(anna.synced);
  assert.deepEqual(refused.map(({ change }) => change), [{ note }]);
  assert.ok(anna.radios[0].requests.filter((route) => route === 'edits').length < 20);
});

test('refused edits of a document are one entry with the last value of each field', async (t) => {
  const anna = await start(t, 'joined', { checks: [{ id: 1 }, { id: 2 }], log: { $text: '' }, old: 1 });
  const due = new Date(0);
  for (const $text of ['g', 'ga', 'gas']) await anna.docs.update('a', { log: { $text } });
  await anna.docs.update('a', { place: { town: 'Ulm' }, old: null, due });
  await anna.docs.update('a', ({ checks }) => ({ checks: checks.with(1, { id: 2, ok: false }) }));
  for (const tag of 'xy') await anna.docs.append('a', 'tags', tag);
  await anna.docs.update('missing', { n: 1 });
  await node.patch('joined/a', { closed: true });
  await anna.moveTo(0).then(anna.synced);
  await anna.reload();
  const { refusedDocuments } = await anna.synced();
  assert.deepEqual(refusedDocuments.map(({ id, action, code }) => [id, action, code]), [['a', 'update', 'forbidden'], ['missing', 'update', 'deleted']]);
  assert.deepEqual(refusedDocuments[0].fields.map(({ path, value }) => [path, value]), [
    [['log'], { $text: 'gas' }],
    [['old'], undefined],
    [['place', 'town'], 'Ulm'],
    [['due'], due],
    [['checks', 1, 'ok'], false],
    [['tags', 0], 'x'],
    [['tags', 1], 'y'],
  ]);

  await node.patch('joined/a', { closed: null });
  await Promise.all([refusedDocuments[0].retry(), refusedDocuments[1].discard()]);
  await anna.has({ waiting: 0, refused: [], refusedDocuments: [] });
  const { checks, log, tags, place } = await node.get('joined/a');
  assert.deepEqual([checks, log, tags, place], [[{ id: 1 }, { id: 2, ok: false }], { $text: 'gas' }, ['x', 'y'], { town: 'Ulm' }]);
});

test('violation has the refused value, and a removal its own code', async (t) => {
  await node.call('PUT', '/schemas/counted', { properties: { parts: { items: { properties: { 'a/b': { minimum: 1 } } } } } });
  await node.put('counted/b', {});
  const anna = await start(t, 'counted', { parts: [] });
  await anna.docs.append('a', 'parts', { 'a/b': -3 });
  await anna.docs.remove('b');
  await node.patch('counted/b', { n: 1 });
  const [invalid, removal] = (await anna.moveTo(0).then(anna.synced)).refusedDocuments;
  assert.deepEqual([invalid.code, invalid.violations.map(({ path, value }) => [path, value])], ['invalid', [['/parts/0/a~1b', -3]]]);
  assert.deepEqual([removal.action, removal.code, removal.fields], ['remove', 'changed', []]);
});

test('each error of the status has a code', async (t) => {
  const anna = await start(t, 'coded', {});
  await anna.has({ errorCode: 'offline' });
  await anna.moveTo(0);
  assert.ok(!('errorCode' in (await anna.has({ error: null }))));
  await anna.reload({ keep: { coded: 'doc.a ==' } });
  await anna.has({ errorCode: 'collection' });
  const narrow = await node.token('ben', 'read=other');
  for (const [given, errorCode] of [['wrong', 'login'], [narrow, 'denied']]) {
    await (await phone(t, [node], { keep: { coded: 'true' }, token: () => given })).has({ errorCode });
  }
});

for (const fault of ['fails', 'hangs']) {
  test(`storage that ${fault} ends upToDate, and the copy catches up when it works again`, async (t) => {
    await node.put(`${fault}/a`, { n: 1 });
    const settings = checked({ name: folder(), nodes: [node.url], keep: { [fault]: 'true' }, token: () => token });
    const journal = await openJournal(settings.name);
    /** @type {(() => void)[] | undefined} */
    let held;
    const faulty = (/** @type {'read' | 'transact'} */ method) => async (/** @type {unknown[]} */ ...given) => {
      if (held && fault === 'fails') throw new Error('connection lost');
      if (held) await new Promise((resume) => held.push(resume));
      return journal[method](...given);
    };
    const { default: Socket } = await import('ws');
    const storage = { read: faulty('read'), transact: faulty('transact'), close: journal.close };
    const mesh = await startMesh(settings, { storage, socket: (url) => new Socket(url), lead: (closed, sync) => sync(closed) });
    t.after(() => mesh.close());
    t.mock.method(console, 'error', () => {});
    let status, shown;
    mesh.status((now) => (status = now));
    mesh.collection(fault).watchOne('a', (document) => (shown = document?.n));
    await until(() => !!status?.upToDate && shown === 1);

    held = [];
    await node.patch(`${fault}/a`, { n: 2 });
    await becomes(() => [status.errorCode, status.upToDate, status.user], ['storage', false, 'anna']);
    const waiting = held;
    held = undefined;
    waiting.forEach((resume) => resume());
    await becomes(() => [status.error, status.upToDate, shown], [null, true, 2]);
  });
}
