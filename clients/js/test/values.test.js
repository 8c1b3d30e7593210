// What goes in comes out: dates, containers, nulls, and the replacement of a document outside the filter.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { becomes, phone, startNode, until } from './rig.js';

const node = await startNode('office');
after(node.stop);
const token = await node.token('anna');

const NOON = '2026-03-01T12:00:00.000Z';
const noon = new Date(NOON);
const stamp = { $timestamp: NOON };

/**
 * @param {import('node:test').TestContext} t
 * @param {Record<string, string>} keep
 * @param {object} [options]
 */
async function start(t, keep, options) {
  const anna = await phone(t, [node], { keep, token: () => token, ...options });
  await anna.synced();
  return anna;
}

test('with the option, dates are timestamps at the node, and dates in the app', async (t) => {
  const anna = await start(t, { dated: 'true' }, { dates: true });
  await anna.docs.put('a', { due: noon, tagged: { $timestamp: noon }, text: NOON, never: new Date(NaN) });
  await anna.docs.append('a', 'visits', { at: noon });
  await anna.docs.update('a', ({ due }) => ({ next: new Date(due.getTime()) }));
  await anna.docs.claim('a', 'taken', noon);
  const all = (/** @type {unknown} */ time) => ({ due: time, tagged: time, text: NOON, never: null, visits: [{ at: time }], next: time, taken: time });
  assert.deepEqual(await node.get('dated/a'), all(stamp));
  await becomes(() => anna.read('a'), all(noon));
  assert.deepEqual((await anna.docs.search({ filter: 'doc.due < now()' })).documents[0].due, noon);
  await assert.rejects(anna.docs.put('b', { due: new Date(8e15) }), RangeError);
  await assert.rejects(anna.docs.update('a', { due: new Date(NaN) }), /JSON cannot store/);

  await anna.offline();
  await anna.docs.update('a', (document) => document);
  await anna.has({ waiting: 0 });
  await anna.reload({ dates: false });
  await anna.docs.update('a', { plain: noon });
  assert.deepEqual(await anna.read('a'), { ...all(stamp), plain: NOON });
});

test('watches filter and sort by dates, report a changed one, and share unchanged documents', async (t) => {
  const anna = await start(t, { watched: 'true' }, { dates: true });
  await anna.offline();
  for (const [id, ms] of Object.entries({ a: 3000, b: 2000, c: 0 })) await anna.docs.put(id, { due: new Date(ms) });
  let page, one;
  anna.docs.watch({ where: ({ due }) => due.getTime() > 0, sort: 'due' }, ({ documents }) => (page = documents));
  anna.docs.watchOne('a', (document) => (one = document), { optimistic: true });
  await becomes(() => [page?.map(({ $id }) => $id), one?.due], [['b', 'a'], new Date(3000)]);
  const [unchanged] = page;
  const stored = anna.docs.update('a', ({ due }) => ({ due: new Date(due.getTime() - 2000) }));
  assert.deepEqual(one.due, new Date(1000));
  await stored;
  await becomes(() => page.map(({ due }) => due), [new Date(1000), new Date(2000)]);
  assert.equal(page[1], unchanged);
});

/** @param {{ search(query: object): Promise<{ documents: { $id: string }[] }> }} docs */
const dueAtNoon = async (docs, filter = 'doc.due <= args.t', t = /** @type {unknown} */ (noon)) =>
  (await docs.search({ filter, args: { t } })).documents.map(({ $id }) => $id);

test('date in args finds timestamps and texts', async (t) => {
  for (const [id, due] of Object.entries({ stamp, text: NOON, later: '2027' })) await node.put(`asked/${id}`, { due });
  const { docs } = await start(t, { asked: 'true' });
  assert.deepEqual(await dueAtNoon(docs), ['stamp', 'text']);
  assert.deepEqual(await dueAtNoon(docs, 'doc.due in args.t', new Set([noon])), ['stamp', 'text']);
  assert.deepEqual(await dueAtNoon(docs, undefined, { $timestamp: noon }), ['stamp']);
});

test('sets, maps, bytes and half an emoji reach the node', async (t) => {
  const anna = await start(t, { kinds: 'true' });
  const [half, bytes] = ['👍'.slice(0, 1), new Uint8Array(200_000).fill(255)];
  await anna.docs.put('a', { tags: new Set(['a']), parts: new Map([[7, new Set()]]), bytes, [half]: `👍${half}\\ud83d\\${half}`, own: Buffer.of(1) });
  await anna.docs.update('a', { parts: new Map([['valve', 2]]) });
  await assert.rejects(anna.docs.update('a', { parts: new Map([['valve', NaN]]) }), /JSON cannot store/);
  await assert.rejects(anna.docs.put('b', { parts: new Map([[{}, 1]]) }), /keys of a Map/);
  const wanted = {
    tags: ['a'],
    parts: { 7: [], valve: 2 },
    bytes: { $bytes: Buffer.from(bytes).toString('base64') },
    '\ufffd': '👍\ufffd\\ud83d\\\ufffd',
    own: { type: 'Buffer', data: [1] },
  };
  assert.deepEqual([await anna.read('a'), (await anna.synced()).refused, await node.get('kinds/a')], [wanted, [], wanted]);
});

test('spread document keeps its nulls, and a new null removes its field', async (t) => {
  await node.put('nulls/a', { driver: null, place: { zip: null }, old: 1, spare: null });
  const anna = await start(t, { nulls: 'true' });
  await anna.docs.update('a', (order) => ({ ...order, place: { ...order.place, town: 'Ulm' }, old: null }));
  await anna.docs.update('a', { ...(await anna.docs.get('a')), done: true });
  await anna.docs.update('a', { spare: null });
  await anna.synced();
  assert.deepEqual(await node.get('nulls/a'), { driver: null, place: { zip: null, town: 'Ulm' }, done: true });
});

for (const history of ['full', 'latest']) {
  test(`put replaces a document outside the filter, with history ${history}`, async (t) => {
    await node.call('PUT', `/collections/${history}`, { history });
    const old = { open: false, old: 1, tags: ['a'] };
    await node.put(`${history}/never`, old);
    await node.put(`${history}/patched`, old);
    await node.put(`${history}/left`, { ...old, open: true });
    const anna = await start(t, { [history]: 'doc.open' });
    await node.patch(`${history}/left`, { open: false });
    await becomes(() => anna.read('left'), undefined);
    await anna.offline();
    await anna.docs.update('patched', { note: 1 });
    const ids = ['never', 'left', 'patched', 'new'];
    for (const id of ids) await anna.docs.put(id, id === 'patched' ? { open: true } : { open: true, tags: ['a'] });
    await anna.moveTo(0).then(anna.synced);
    for (const id of ids) assert.deepEqual(await node.get(`${history}/${id}`), id === 'patched' ? { open: true } : { open: true, tags: ['a'] }, id);
  });
}

test('two offline creators of one id merge, although they have a filter', async (t) => {
  const phones = [await start(t, { shared: 'doc.open' }), await start(t, { shared: 'doc.open' })];
  for (const [at, one] of phones.entries()) await one.offline().then(() => one.docs.put('a', { open: true, [at]: 1 }));
  for (const one of phones) await one.moveTo(0).then(one.synced);
  assert.deepEqual(await node.get('shared/a'), { open: true, 0: 1, 1: 1 });
});

test('put whose answer is lost does not replace the later changes of others', async (t) => {
  const anna = await start(t, { again: 'doc.open' });
  anna.radios[0].set('losing');
  await anna.docs.put('a', { open: true });
  await until(() => anna.radios[0].state === 'off');
  await node.patch('again/a', { open: false, note: 1 });
  await anna.moveTo(0).then(anna.synced);
  assert.deepEqual(await node.get('again/a'), { open: false, note: 1 });
});
