// What arrives and what is listed after a node has rejected joined edits, and how many requests that takes.

import assert from 'node:assert/strict';
import { after, test } from 'node:test';
import { phone, shareStorages, startNode, until } from './rig.js';

shareStorages();
const node = await startNode('office');
after(node.stop);
const token = await node.token('anna');
const cost = { maximum: 10_000 };
const SCHEMA = { properties: { cost, price: cost, text: { maxLength: 5 }, items: { items: { properties: { cost, note: { maxLength: 5 } } } } } };
const STATES = "new.state == doc.state || [doc.state, new.state] in [['open', 'started'], ['started', 'done'], ['done', 'review'], ['review', 'reviewed']]";
const ITEMS = [{ id: 'roof' }, { id: 'stairs', cost: 40 }, { id: 'door' }];
let collectionCount = 0;

/** Returns an offline phone with the document `a`. `sync` sends its edits, and returns the node's document and the refused fields. */
async function start(t, document, { write, joinEdits = true, filter = 'true' } = {}) {
  const collection = `jobs${collectionCount++}`;
  const address = `${collection}/a`;
  await node.put(address, document);
  await node.call('PUT', `/schemas/${collection}`, SCHEMA);
  if (write) await node.call('PUT', `/rules/${collection}`, { read: 'true', write });
  const anna = await phone(t, [node], { keep: { [collection]: filter }, token: () => token, joinEdits });
  await anna.synced().then(anna.offline);
  async function sync() {
    const { refused } = await anna.moveTo(0).then(anna.synced);
    await anna.offline();
    return [await node.get(address), refused.map(({ fields }) => fields.map(({ path, value }) => `${path.join('.')}=${JSON.stringify(value)}`).join(' '))];
  }
  const update = (change) => anna.docs.update('a', change);
  const setItem = (id, change) => update(({ items }) => ({ items: items.map((item) => (item.id === id ? { ...item, ...change } : item)) }));
  return { anna, collection, address, sync, update, setItem };
}

/** Returns what an input contains after each letter. */
const typed = (text) => [...text].map((_, at) => text.slice(0, at + 1));
const COSTS = [4, null, ...typed('25000').map(Number)];

for (const [cause, write, name] of [['schema', undefined, 'cost'], ['rule', '!has(new.sum) || new.sum <= 10000', 'sum']]) {
  test(`value that a ${cause} rejects leaves no part of itself, and the other updates arrive`, async (t) => {
    const { sync, update } = await start(t, { [name]: 40 }, { write });
    await update({ before: 1 });
    for (const value of COSTS) await update({ [name]: value });
    await update({ after: 1 });
    assert.deepEqual(await sync(), [{ [name]: 40, before: 1, after: 1 }, [`${name}=25000`]]);
  });

  test(`updates between the letters do not let a part of a value pass a ${cause}`, async (t) => {
    const { sync, update } = await start(t, { [name]: 40 }, { write });
    for (const [at, value] of COSTS.entries()) for (const change of [{ [name]: value }, { position: `km ${at}` }]) await update(change);
    assert.deepEqual(await sync(), [{ [name]: 40, position: 'km 6' }, [`${name}=25000`]]);
  });

  test(`flag that the first letter has set is rejected by a ${cause} together with the value`, async (t) => {
    const { sync, update } = await start(t, {}, { write });
    for (const text of typed('25000')) await update({ [name]: Number(text), edited: true });
    assert.deepEqual(await sync(), [{}, [`${name}=25000 edited=true`]]);
  });

  test(`document outside the copy gets no part of a value that a ${cause} rejects`, async (t) => {
    const { sync, update } = await start(t, { [name]: 40, old: 1 }, { write, filter: 'false' });
    await update({ old: null });
    for (const value of COSTS) await update({ [name]: value });
    assert.deepEqual(await sync(), [{ [name]: 40 }, [`${name}=25000`]]);
  });
}

test('other items of a list arrive, also those edited between the letters, and merge with those of a colleague', async (t) => {
  const { address, sync, setItem, update } = await start(t, { items: ITEMS });
  await update(({ items }) => ({ items: [...items, { id: 'lift', cost: null }] }));
  for (const [at, value] of COSTS.entries()) {
    await setItem('lift', { cost: value });
    await setItem(at % 2 ? 'roof' : 'door', { [`ok${at}`]: true });
  }
  await node.patch(address, { items: ITEMS.with(1, { id: 'stairs', cost: 50 }) });
  const items = [{ id: 'roof', ok1: true, ok3: true, ok5: true }, { id: 'stairs', cost: 50 }, { id: 'door', ok0: true, ok2: true, ok4: true, ok6: true }, { id: 'lift', cost: null }];
  assert.deepEqual(await sync(), [{ items }, ['items.3.cost=25000']]);
});

test('one call of update arrives whole or not at all', async (t) => {
  const { sync, update } = await start(t, {});
  for (const change of [{ a: 1, cost: 70 }, { b: 1, cost: 25000 }, { note: 'o', price: 25000 }, { note: 'ok' }]) await update(change);
  const [document, refused] = await sync();
  assert.deepEqual([document, refused.length], [{ a: 1, cost: 70, note: 'ok' }, 2]);
});

test('text that grows too long leaves no part of itself', async (t) => {
  const { sync, update } = await start(t, { text: { $text: '' } });
  for (const $text of typed('too long')) await update({ text: { $text } });
  assert.deepEqual(await sync(), [{ text: { $text: '' } }, ['text={"$text":"too long"}']]);
});

test('other updates arrive although the first response was lost', async (t) => {
  const { anna, sync, setItem } = await start(t, { items: ITEMS });
  await setItem('roof', { ok: true });
  for (const value of COSTS) await setItem('door', { cost: value });
  anna.radios[0].set('losing');
  await until(() => anna.radios[0].state === 'off');
  assert.deepEqual(await sync(), [{ items: ITEMS.with(0, { id: 'roof', ok: true }) }, ['items.2.cost=25000']]);
});

test('steps that a rule needs go one by one, even if they look like typing', async (t) => {
  const { sync, update } = await start(t, { state: 'open' }, { write: STATES });
  await update({ state: 'started' });
  for (const value of COSTS) await update({ cost: value });
  for (const state of ['done', 'review', 'reviewed']) await update({ state });
  assert.deepEqual(await sync(), [{ state: 'reviewed' }, ['cost=25000']]);
});

test('typed value does not go letter by letter if a lock ends right after the rejection', async (t) => {
  const { anna, address, sync, update } = await start(t, { locked: true }, { write: "!doc.locked || auth.name == 'admin'" });
  for (const text of typed('250')) await update({ cost: Number(text) });
  const { fetch } = globalThis;
  t.mock.method(globalThis, 'fetch', async (url, request) => {
    const response = await fetch(url, request);
    if (url.endsWith('/edits')) await node.patch(address, { locked: false });
    return response;
  });
  assert.deepEqual(await sync(), [{ locked: false }, ['cost=250']]);
  await (await anna.status()).refusedDocuments[0].retry();
  assert.deepEqual(await sync(), [{ locked: false, cost: 250 }, []]);
});

for (const [trouble, answer] of [['a gateway blocks', () => new Response('', { status: 404 })], ['the link never carries', () => Promise.reject(new TypeError('fetch failed'))]]) {
  test(`rejection is listed although ${trouble} the trial of its steps`, async (t) => {
    const { sync, update } = await start(t, { sum: 0 }, { write: 'new.sum <= 100' });
    for (const text of typed('250')) await update({ sum: Number(text) });
    const { fetch } = globalThis;
    t.mock.method(globalThis, 'fetch', async (url, request) => (url.endsWith('/batch') ? answer() : fetch(url, request)));
    assert.deepEqual(await sync(), [{ sum: 0 }, ['sum=250']]);
  });
}

test('numbered steps arrive up to the one that a rule rejects', async (t) => {
  const { sync, update } = await start(t, { stage: 0 }, { write: 'new.stage == doc.stage + 1 && new.stage < 4' });
  for (const stage of [1, 2, 3, 4]) await update({ stage });
  assert.deepEqual(await sync(), [{ stage: 3 }, ['stage=4']]);
});

for (const [where, edit, sent] of [
  ['a plain field', () => ({ note: 'x' }), { note: 'x' }],
  ['a list', ({ items }) => ({ items: [...items, 1] }), { items: [1] }],
]) {
  test(`update of ${where} arrives with a value that a rejected update had set before`, async (t) => {
    for (const write of [undefined, "auth.name == 'admin' || new.by == auth.name && new.cost <= 10000"]) {
      const { sync, update } = await start(t, { cost: 7, by: 'ben', items: [] }, { write });
      for (const text of typed('25000')) await update({ cost: Number(text), by: 'anna' });
      await update((document) => ({ ...edit(document), by: 'anna' }));
      const [document, refused] = await sync();
      assert.deepEqual([document, refused.length], [{ cost: 7, by: 'anna', items: [], ...sent }, 1]);
    }
  });
}

test('form that repeats a rejected value still delivers its other fields, and nothing of the rejected call', async (t) => {
  const { sync, update } = await start(t, { cost: 7, old: 1 });
  await update({ cost: 25000, approved: true, old: null });
  await update((form) => ({ ...form, note: 'x' }));
  assert.deepEqual((await sync())[0], { cost: 7, old: 1, note: 'x' });
});

test('update that repeats a rejected value arrives without it', async (t) => {
  const { sync, update } = await start(t, { cost: 7 });
  for (const change of [{ cost: 25000, costEdited: true }, { cost: 25000, note: 'x' }]) await update(change);
  assert.deepEqual(await sync(), [{ cost: 7, note: 'x' }, ['cost=25000 costEdited=true']]);
});

test('long note arrives under a rule that counts each update', async (t) => {
  for (const padding of [0, 20_000]) {
    const items = [{ id: 'x'.repeat(padding) }];
    const { sync, update } = await start(t, { rev: 0, items }, { write: 'new.rev == doc.rev + 1' });
    for (const remark of typed('x'.repeat(30))) await update(({ rev }) => ({ rev: rev + 1, items: [{ ...items[0], remark }] }));
    assert.deepEqual(await sync(), [{ rev: 30, items: [{ ...items[0], remark: 'x'.repeat(30) }] }, []]);
  }
});

test('no part of a value arrives if each letter sorts the list, or if another list grows in between', async (t) => {
  const items = [{ id: 'a', cost: 1 }, { id: 'b', cost: 30 }, { id: 'c', cost: 300 }];
  const sorted = await start(t, { items });
  for (const cost of typed('25000').map(Number)) {
    await sorted.update((now) => ({ items: now.items.map((item) => (item.id === 'a' ? { ...item, cost } : item)).sort((one, other) => one.cost - other.cost) }));
  }
  assert.deepEqual((await sorted.sync())[0], { items });
  const tracked = await start(t, { items, track: [] });
  for (const cost of typed('25000').map(Number)) await tracked.setItem('a', { cost }).then(() => tracked.update(({ track }) => ({ track: [...track, 1] })));
  assert.deepEqual(await tracked.sync(), [{ items, track: [1, 1, 1, 1, 1] }, ['items.0.cost=25000']]);
});

test('updates that are only valid together arrive although a rejected one lies between them', async (t) => {
  const { sync, setItem, update } = await start(t, { items: ITEMS });
  await update(({ items }) => ({ items: [...items, { id: 'lift', note: 'too long' }] }));
  await setItem('stairs', { cost: 25000 });
  await setItem('lift', { note: 'ok' });
  assert.deepEqual(await sync(), [{ items: [...ITEMS, { id: 'lift', note: 'ok' }] }, ['items.1.cost=25000']]);
});

test('correction keeps a value that the person has replaced since, and a later lock does not hide the violation', async (t) => {
  const { anna, address, sync, update } = await start(t, { signed: false }, { write: "!doc.signed || auth.name == 'admin'" });
  for (const change of [{ cost: 25000, remark: 'first' }, { remark: 'second' }, { signed: true }]) await update(change);
  await sync();
  const { code, violations, correct } = (await anna.status()).refusedDocuments[0];
  assert.deepEqual([code, violations.map(({ value }) => value)], ['invalid', [25000]]);
  await node.patch(address, { signed: false });
  await correct([{ path: ['cost'], value: 250 }]);
  assert.deepEqual(await sync(), [{ signed: false, cost: 250, remark: 'second' }, []]);
});

for (const joinEdits of [true, false]) {
  const mode = joinEdits ? 'joined' : 'single';

  test(`locked checklist rejects ${mode} edits in a few requests, and takes them all after a retry`, async (t) => {
    const items = Array.from({ length: 20 }, (_, id) => ({ id }));
    const { anna, address, sync, setItem } = await start(t, { items, signed: false }, { write: "!doc.signed || auth.name == 'admin'", joinEdits });
    for (const { id } of items) for (const note of typed('fine')) await setItem(id, { note });
    await node.patch(address, { signed: true });
    const { requests } = anna.radios[0];
    requests.length = 0;
    const [, refused] = await sync();
    assert.deepEqual(refused.slice(-20), items.map(({ id }) => `items.${id}.note="fine"`));
    assert.equal(requests.filter((route) => route === 'edits').length, 1);
    await node.patch(address, { signed: false, items: [{ id: 'new' }, ...items] });
    await (await anna.status()).refusedDocuments[0].retry();
    assert.deepEqual(await sync(), [{ items: [{ id: 'new' }, ...items.map(({ id }) => ({ id, note: 'fine' }))], signed: false }, []]);
  });

  test(`steps of ${mode} edits that a lock has rejected arrive after a retry`, async (t) => {
    const { anna, address, sync, update } = await start(t, { state: 'open', locked: true }, { write: `auth.name == 'admin' || !doc.locked && (${STATES})`, joinEdits });
    for (const state of ['started', 'done']) await update({ state });
    await sync();
    await node.patch(address, { locked: false });
    await (await anna.status()).refusedDocuments[0].retry();
    assert.deepEqual(await sync(), [{ state: 'done', locked: false }, []]);
  });

  test(`rule that depends on the new content rejects a long note of ${mode} edits in a few requests`, async (t) => {
    const { anna, sync, setItem } = await start(t, { items: ITEMS }, { write: 'new.items == doc.items', joinEdits });
    for (const note of typed('x'.repeat(60))) await setItem('door', { remark: note });
    assert.deepEqual(await sync(), [{ items: ITEMS }, [`items.2.remark="${'x'.repeat(60)}"`]]);
    assert.ok(anna.radios[0].requests.filter((route) => route === 'edits').length <= 2);
  });

  test(`violation of ${mode} edits names the item that the person edited`, async (t) => {
    const { anna, address, sync, setItem } = await start(t, { items: ITEMS }, { joinEdits });
    await setItem('stairs', { cost: 25000 });
    await setItem('door', { note: 'too long' });
    await node.patch(address, { items: ITEMS.slice(1) });
    await sync();
    const { violations, correct } = (await anna.status()).refusedDocuments[0];
    assert.deepEqual(violations.map(({ path, value }) => [path, value]), [['/items/1/cost', 25000], ['/items/2/note', 'too long']]);
    await correct([{ path: ['items', 1, 'cost'], value: 250 }, { path: ['items', 2, 'note'], value: 'ok' }]);
    assert.deepEqual(await sync(), [{ items: [{ id: 'stairs', cost: 250 }, { id: 'door', note: 'ok' }] }, []]);
  });
}

test('correction of one item keeps the refused value of another item that had the same position', async (t) => {
  const { anna, address, sync, setItem } = await start(t, { items: ITEMS });
  await setItem('stairs', { cost: 25000 });
  await node.patch(address, { items: ITEMS.slice(1) });
  await sync();
  await anna.moveTo(0);
  await until(async () => (await anna.read('a')).items.length === 2);
  await setItem('door', { cost: 30000 });
  for (const wrong of [30000, 25000]) {
    await sync();
    const { violations: [{ value }], correct } = (await anna.status()).refusedDocuments[0];
    assert.equal(value, wrong);
    await correct([{ path: ['items', 1, 'cost'], value: wrong / 100 }]);
  }
  assert.deepEqual(await sync(), [{ items: [{ id: 'stairs', cost: 250 }, { id: 'door', cost: 300 }] }, []]);
});

test('correction keeps the refused value of another item without an id', async (t) => {
  const { anna, sync, update } = await start(t, { items: ['a', 'b', 'c'].map((label) => ({ label })) });
  const setCost = (cost) => update(({ items }) => ({ items: items.with(1, { ...items[1], cost }) }));
  await setCost(25000).then(sync);
  await update(({ items }) => ({ items: items.slice(1) }));
  await setCost(30000).then(sync);
  await (await anna.status()).refusedDocuments[0].correct([{ path: ['items', 1, 'cost'], value: 300 }]);
  assert.deepEqual(await sync(), [{ items: [{ label: 'b' }, { label: 'c', cost: 300 }] }, ['items.1.cost=25000']]);
});

for (const method of ['retry', 'correct']) {
  test(`${method} does not double an added item that a later edit has brought to the node`, async (t) => {
    const { anna, collection, sync, setItem, update } = await start(t, { items: ITEMS }, { joinEdits: false });
    await update(({ items }) => ({ cost: 25000, items: [{ id: 'lift' }, { ...items[0], photos: [{ id: 1 }] }, ...items.slice(1), { id: 'yard' }] }));
    await setItem('lift', { ok: true });
    await setItem('roof', { photos: [{ id: 1, caption: 'leak' }] });
    await sync();
    await node.call('DELETE', `/schemas/${collection}`);
    await (await anna.status()).refusedDocuments[0][method]([]);
    const items = [{ id: 'lift', ok: true }, { id: 'roof', photos: [{ id: 1, caption: 'leak' }] }, ...ITEMS.slice(1), { id: 'yard' }];
    assert.deepEqual(await sync(), [{ cost: 25000, items }, []]);
  });
}

test('retry adds an item although a colleague has added another one with the same id', async (t) => {
  const { anna, collection, address, sync, update } = await start(t, { items: [] });
  await update({ items: [{ id: 1, cost: 25000 }] });
  await node.patch(address, { items: [{ id: 1, cost: 5 }] });
  await sync();
  await node.call('DELETE', `/schemas/${collection}`);
  await (await anna.status()).refusedDocuments[0].retry();
  assert.deepEqual((await sync())[0].items.map(({ cost }) => cost).sort(), [25000, 5]);
});

test('retried creation merges with the document that a colleague has created since', async (t) => {
  const { anna, collection, sync } = await start(t, {}, { write: "auth.name == 'admin'" });
  await anna.docs.put('b', { mine: 1 });
  await sync();
  await node.put(`${collection}/b`, { theirs: 1 });
  await node.call('DELETE', `/rules/${collection}`);
  await anna.moveTo(0);
  await until(async () => !!(await anna.read('b')));
  await (await anna.status()).refusedDocuments[0].retry();
  await sync();
  assert.deepEqual(await node.get(`${collection}/b`), { mine: 1, theirs: 1 });
});
