// The client with one node: the copy, edits, files and requests.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { appendFileSync, readdirSync } from 'node:fs';
import { after, test } from 'node:test';
import { Offline, open } from 'peat-mesh';
import { PACKAGE, becomes, folder, phone, shareStorages, startNode, until } from './rig.js';

shareStorages();

const node = await startNode('vehicle');
after(node.stop);

async function person(t, name, keep, rights) {
  const token = await node.token(name, rights);
  const client = await phone(t, [node], { keep, token: () => token });
  await client.synced();
  return client;
}

test('offline edits survive a reload, and merge with those of others', async (t) => {
  await node.put('merge/a', { tags: ['a'], n: { $counter: 0 }, place: { lat: 1, lon: 1 }, old: 1 });
  const anna = await person(t, 'anna', { merge: 'true' });
  await anna.offline();
  for (const tag of 'bc') await anna.docs.update('a', ({ tags, n }) => ({ tags: [...tags, tag], n: { $counter: n.$counter + 1 } }));
  await anna.docs.update('a', { place: { lat: 2 }, old: null });
  await node.patch('merge/a', { tags: ['other', 'a'], n: { $counter: 10 }, place: { lon: 3 } });
  await anna.reload();
  await anna.has({ waiting: 3 });
  assert.equal((await anna.docs.get('a')).$waiting, true);
  // The node takes the edits, but its answer is lost.
  anna.radios[0].set('losing');
  await until(() => anna.radios[0].state === 'off');
  await anna.moveTo(0);
  await becomes(() => anna.read('a'), { tags: ['other', 'a', 'b', 'c'], n: { $counter: 12 }, place: { lat: 2, lon: 3 } });
  assert.deepEqual((await anna.docs.history('a')).map(({ by }) => by).sort(), ['admin', 'admin', 'anna', 'anna', 'anna']);
  assert.equal(anna.radios[0].requests.filter((route) => route === 'edits').length, 3);
});

test('equal edits of two phones both count', async (t) => {
  await node.put('equal/a', { tags: [], n: { $counter: 0 } });
  const phones = [await person(t, 'anna', { equal: 'true' }), await person(t, 'ben', { equal: 'true' })];
  for (const one of phones) {
    await one.offline();
    await one.docs.update('a', ({ tags, n }) => ({ tags: [...tags, 'x'], n: { $counter: n.$counter + 1 } }));
  }
  for (const one of phones) await one.moveTo(0).then(one.synced);
  assert.deepEqual(await node.get('equal/a'), { tags: ['x', 'x'], n: { $counter: 2 } });
});

test('puts, removals and edits without effect stay in order', async (t) => {
  await node.put('order/a', { tags: ['a'] });
  await node.put('order/b', { old: 1 });
  const anna = await person(t, 'anna', { order: 'true' });
  await anna.offline();
  await node.put('order/a', { tags: ['other', 'a'] });
  await anna.docs.put('a', await anna.docs.get('a'));
  await anna.docs.update('a', { tags: ['a', 'b'] });
  await anna.docs.remove('b');
  await anna.docs.put('b', { constructor: 1, nothing: null });
  await anna.docs.update('b', { constructor: null, more: 1 });
  const id = await anna.docs.create({});
  await anna.docs.remove(id);
  await anna.moveTo(0);
  assert.deepEqual((await anna.synced()).refused, []);
  const stored = await Promise.all(['a', 'b', id].map((id) => node.get(`order/${id}`)));
  assert.deepEqual(stored, [{ tags: ['other', 'a', 'b'] }, { nothing: null, more: 1 }, undefined]);
});

test('live list follows the filter, and changes need no lookup', async (t) => {
  const anna = await person(t, 'anna', { list: 'doc.kept' });
  let page;
  anna.docs.watch({ where: ({ n }) => n !== 0, sort: 'n', descending: true, skip: 1, limit: 3 }, (shown) => (page = shown));
  const shows = (...expected) => becomes(() => [page.total, page.documents.map(({ $id }) => $id).join('')], expected);
  for (const [id, n] of Object.entries({ a: -1.5, b: 10, c: 9, d: undefined, e: 0 })) await node.put(`list/${id}`, { n, kept: true });
  await shows(4, 'cad');
  await node.patch('list/c', { n: 11, large: 'x'.repeat(300_000) });
  await shows(4, 'bad');
  assert.ok(!anna.radios[0].requests.includes('lookup'));
  await anna.docs.update('b', { kept: false });
  await shows(3, 'ad');
  await anna.offline();
  await node.call('DELETE', '/documents/list/a');
  await anna.moveTo(0);
  await shows(2, 'd');
  await anna.reload({ keep: { list: '!doc.kept' } });
  await anna.synced();
  assert.deepEqual([await anna.read('b'), await anna.read('c')], [{ n: 10, kept: false }, undefined]);
  await anna.mesh.keep({});
  await becomes(() => anna.mesh.collection('list').get('b'), undefined);
});

test('refused edits stay until their retry or discard', async (t) => {
  await node.call('PUT', '/rules/ruled', { read: 'true', write: '!has(new.price)' });
  for (const id of 'ab') await node.put(`ruled/${id}`, {});
  const anna = await person(t, 'anna', { ruled: 'true' });
  await anna.offline();
  await anna.docs.update('a', { price: 1 });
  await anna.docs.update('a', { note: 1 });
  await anna.docs.remove('b');
  await node.patch('ruled/b', { changed: 1 });
  await assert.rejects(anna.mesh.close({ forget: true }), /3 edits wait/);
  await anna.moveTo(0);
  await anna.synced();
  await anna.reload();
  const { refused } = await anna.synced();
  assert.deepEqual(refused.map(({ id, change }) => [id, change]), [['a', { price: 1 }], ['b', null]]);
  assert.match(refused[0].reason, /rule/);
  assert.deepEqual([await anna.read('a'), await anna.read('b')], [{ note: 1 }, { changed: 1 }]);
  await node.call('DELETE', '/rules/ruled');
  await Promise.all([refused[0].retry(), refused[0].retry(), refused[1].discard()]);
  await anna.has({ waiting: 0, refused: [] });
  assert.deepEqual(await node.get('ruled/a'), { note: 1, price: 1 });
});

test('refused items and increments arrive only with their retry', async (t) => {
  await node.call('PUT', '/rules/added', { read: 'true', write: '!has(new.price)' });
  await node.put('added/a', { tags: ['one'], n: { $counter: 0 } });
  const anna = await person(t, 'anna', { added: 'true' });
  const add = (tag, by, more) => anna.docs.update('a', ({ tags, n }) => ({ tags: [...tags, tag], n: { $counter: n.$counter + by }, ...more }));
  const stored = () => node.get('added/a').then(({ tags, n }) => [tags.sort().join(), n.$counter]);
  await anna.offline();
  await add('refused', 100, { price: 1 });
  await add('two', 1);
  await add('three', 1);
  await anna.moveTo(0);
  const { refused } = await anna.synced();
  assert.deepEqual(await stored(), ['one,three,two', 2]);
  await node.call('DELETE', '/rules/added');
  await node.patch('added/a', { tags: ['one', 'two', 'three', 'ben'], n: { $counter: 12 } });
  await until(async () => (await anna.read('a')).n.$counter === 12);
  await refused[0].retry();
  await anna.has({ waiting: 0, refused: [] });
  assert.deepEqual(await stored(), ['ben,one,refused,three,two', 112]);
  await becomes(() => anna.read('a'), await node.get('added/a'));
});

test('documents that a rule hides leave the copy', async (t) => {
  for (const [id, owner] of Object.entries({ a: 'anna', b: 'anna', c: 'ben' })) await node.put(`hidden/${id}`, { owner });
  const anna = await person(t, 'anna', { hidden: 'true' });
  await anna.offline();
  await node.call('PUT', '/rules/hidden', { read: 'doc.owner == auth.name' });
  await anna.moveTo(0);
  await node.patch('hidden/b', { owner: 'ben' });
  await becomes(() => Promise.all([...'abc'].map(anna.read)), [{ owner: 'anna' }, undefined, undefined]);
  const headers = { authorization: `Bearer ${await node.token('anna')}`, 'content-type': 'application/json' };
  const body = JSON.stringify({ collection: 'hidden', documents: [{ id: 'c' }, { id: 'never' }] });
  const { documents } = await (await fetch(`${node.url}/api/v1/lookup`, { method: 'POST', headers, body })).json();
  assert.deepEqual({ ...documents[0], id: 'never' }, documents[1]);
});

test('files travel before their edits, and stay for offline use', async (t) => {
  const [anna, reader] = [await person(t, 'anna', { photos: 'true' }), await person(t, 'reader', { photos: 'true' }, 'read=photos')];
  await anna.offline();
  const bytes = randomBytes(1_200_000);
  const photo = await anna.docs.attach(new File([bytes], 'pump.jpg', { type: 'image/jpeg' }));
  await anna.docs.put('a', { photo });
  await anna.reload();
  await anna.has({ waiting: 2 });
  await anna.moveTo(0);
  await becomes(() => reader.read('a'), { photo });
  await reader.docs.open(photo);
  const other = await reader.docs.attach(new Blob(['other']));
  assert.deepEqual((await reader.synced()).refused[0].change, other);
  await reader.offline();
  const blob = await reader.docs.open(photo);
  assert.ok(blob.type === 'image/jpeg' && bytes.equals(Buffer.from(await blob.arrayBuffer())));
  await anna.docs.update('a', { photo: other });
  await becomes(() => node.get('photos/a'), { photo: other });
});

test('device and node compute the same hash for each size', async (t) => {
  const anna = await phone(t, [node], { keep: { photos: 'true' } });
  const headers = { authorization: `Bearer ${await node.token('anna')}` };
  for (const size of [1, 64, 1024, 2048, 3072, 8192, 31 * 1024, 2 << 20]) {
    const checks = [size - 1, size, size + 1].map(async (size) => {
      const body = new Blob([randomBytes(size)]);
      const { hash } = await (await fetch(`${node.url}/api/v1/blobs`, { method: 'POST', headers, body })).json();
      assert.deepEqual(await anna.docs.attach(body), { $blob: hash, size });
    });
    await Promise.all(checks);
  }
});

test('one claim wins, and requests need a node', async (t) => {
  const [anna, ben] = [await person(t, 'anna', { jobs: 'true' }), await person(t, 'ben', { jobs: 'true' })];
  await node.put('jobs/a', { n: 1 });
  const won = await Promise.all([anna.docs.claim('a', 'owner', 'anna'), ben.docs.claim('a', 'owner', 'ben')]);
  assert.notEqual(won[0], won[1]);
  await becomes(() => ben.read('a'), { n: 1, owner: won[0] ? 'anna' : 'ben' });
  const id = await anna.docs.create({ n: 2 });
  for (const one of [anna, anna, ben]) assert.equal(await one.docs.claim(id, 'taken', true), one === anna);
  await anna.reload();
  assert.deepEqual((await anna.docs.search({ filter: 'doc.n < args.n', args: { n: 2 } })).documents.map(({ $id }) => $id), ['a']);
  assert.match((await anna.docs.search({ filter: 'doc.n == "1"' })).notes[0], /doc.n is a number/);
  await assert.rejects(anna.docs.search({ filter: '(' }), { name: 'Refused', status: 400 });
  await anna.offline();
  await assert.rejects(anna.docs.search({ filter: 'true' }), Offline);
  await assert.rejects(anna.docs.claim('a', 'owner', 'anna'), Offline);
  await assert.rejects(anna.docs.history('a'), Offline);
});

test('mistakes of the app name their cause, and hold up nothing', async (t) => {
  const anna = await person(t, 'anna', { good: 'true' });
  await anna.reload({ keep: { good: 'true', bad: 'doc.a ==' } });
  await assert.rejects(anna.docs.put('a/b', {}), /is no id/);
  await assert.rejects(anna.docs.create([]), /plain object/);
  await assert.rejects(anna.docs.create({ photo: new Blob([]) }), /attach/);
  await assert.rejects(anna.docs.create({ text: 'x'.repeat(5 << 20) }), RangeError);
  await anna.docs.create({ broken: { $counter: 'one' } });
  await anna.docs.update('missing', { n: 1 });
  await anna.mesh.collection('bad').create({});
  await anna.docs.put('a', {});
  assert.equal((await anna.has({ waiting: 0 })).refused.length, 2);
  await until(async () => assert.match((await anna.status()).error, /^collection bad: /));
  assert.deepEqual(await node.get('good/a'), {});
});

test('busy node and a proxy with a small limit lose no edit', async (t) => {
  const anna = await person(t, 'anna', { busy: 'true' });
  await anna.offline();
  for (const id of 'abc') await anna.docs.put(id, { text: id.repeat(id === 'b' ? 2000 : 1) });
  let isBusy = true;
  const send = fetch;
  t.mock.method(globalThis, 'fetch', async (url, request) => {
    if (!url.endsWith('/edits')) return send(url, request);
    if (request.body.size > 1000) return new Response('<html>', { status: 413 });
    const { operations } = JSON.parse(await request.body.text());
    return isBusy ? Response.json({ results: operations.map(() => ({ status: 503, error: 'busy' })) }) : send(url, request);
  });
  await anna.moveTo(0);
  await anna.has({ live: true, waiting: 2, error: 'busy' });
  isBusy = false;
  assert.deepEqual((await anna.synced()).refused.map(({ id }) => id), ['b']);
  assert.deepEqual(await node.get('busy/c'), { text: 'c' });
});

test('client without the right to read can write', async (t) => {
  const sensor = await person(t, 'sensor', {}, 'write=readings');
  const readings = sensor.mesh.collection('readings');
  const id = await readings.create({ n: 1 });
  await readings.update(id, { n: 2 });
  await sensor.has({ waiting: 0, refused: [] });
  assert.deepEqual([await node.get(`readings/${id}`), await readings.get(id)], [{ n: 2 }, undefined]);
});

test('collection without history merges offline edits, and expires', async (t) => {
  await node.call('PUT', '/collections/positions', { history: 'latest' });
  await node.put('positions/a', { lat: 0 });
  const anna = await person(t, 'anna', { positions: 'true' });
  await anna.reload({ catchUpMs: Infinity });
  await anna.offline();
  for (let lat = 1; lat <= 12; lat++) await anna.docs.update('a', { lat });
  await node.patch('positions/a', { fuel: 5 });
  anna.radios[0].set('losing');
  await until(() => anna.radios[0].state === 'off');
  await anna.moveTo(0);
  await becomes(() => anna.read('a'), { lat: 12, fuel: 5 });
  // The result of a repeated edit has the fields of others, which the next edit must not undo.
  await anna.offline();
  await anna.docs.update('a', { lat: 13 });
  anna.radios[0].set('losing');
  await until(() => anna.radios[0].state === 'off');
  await node.patch('positions/a', { fuel: 6 });
  await anna.docs.put('a', { lat: 14, fuel: 5 });
  await anna.moveTo(0);
  await becomes(() => anna.read('a'), { lat: 14, fuel: 6 });
  await node.patch('positions/a?ttl=500ms', { fuel: 4 });
  await becomes(() => anna.read('a'), undefined);
  await anna.has({ waiting: 0, refused: [] });
});

test('folder survives kill -9, has one owner, and can be forgotten', async (t) => {
  const options = { name: folder(), nodes: [node.url], keep: { killed: 'true' } };
  const program = `import { open } from 'peat-mesh';
    await (await open(${JSON.stringify(options)})).collection('killed').put('a', { n: 1 });
    process.kill(process.pid, 'SIGKILL');`;
  assert.equal(spawnSync(process.execPath, ['--input-type=module', '-e', program], { cwd: PACKAGE }).signal, 'SIGKILL');
  appendFileSync(`${options.name}/copy.jsonl`, '[["row/killed/b",{"ba');
  const anna = await phone(t, [], { ...options, storage: 'journal', token: () => node.token('anna') });
  await assert.rejects(open(options), /has this copy open/);
  await anna.synced();
  assert.deepEqual(await node.get('killed/a'), { n: 1 });
  await anna.reload();
  await anna.mesh.close({ forget: true });
  assert.deepEqual(readdirSync(options.name), []);
});

test('draft that was corrected offline is not refused', async (t) => {
  await node.call('PUT', '/rules/drafts', { read: 'true', write: 'new.hours >= 0' });
  await node.put('drafts/a', { hours: 0 });
  const anna = await person(t, 'anna', { drafts: 'true' });
  await anna.offline();
  const ids = ['a', await anna.docs.create({ hours: -2, text: 'valve' })];
  await anna.docs.update('a', { hours: -2, text: 'valve' });
  for (const id of ids) {
    await anna.docs.increment(id, 'parts', 3);
    await anna.docs.update(id, { hours: 2 });
  }
  await anna.moveTo(0);
  assert.deepEqual((await anna.synced()).refused, []);
  for (const id of ids) assert.deepEqual(await node.get(`drafts/${id}`), { hours: 2, text: 'valve', parts: { $counter: 3 } });
});

test('corrected draft passes although a later edit is refused', async (t) => {
  await node.call('PUT', '/rules/sheets', { read: 'true', write: 'new.hours >= 0' });
  const anna = await person(t, 'anna', { sheets: 'true' });
  await anna.offline();
  const id = await anna.docs.create({ hours: -1 });
  for (const hours of [-2, 3, -4]) await anna.docs.update(id, { hours });
  await anna.moveTo(0);
  assert.deepEqual((await anna.synced()).refused.map(({ change }) => change), [{ hours: -4 }]);
  assert.deepEqual(await node.get(`sheets/${id}`), { hours: 3 });
});

test('value that JSON lacks becomes null, and is an error where that would remove a field', async (t) => {
  const anna = await person(t, 'anna', { numbers: 'true' });
  await anna.docs.put('a', { n: 1 });
  const twice = { m: NaN };
  for (const n of [NaN, Infinity, new Date(NaN), twice]) {
    for (const change of [{ list: [twice], n }, () => ({ n })]) await assert.rejects(anna.docs.update('a', change), /JSON cannot store/);
  }
  await assert.rejects(anna.docs.claim('a', 'free', NaN), /JSON cannot store/);
  await anna.docs.update('a', { list: [NaN, twice] });
  await anna.docs.append('a', 'list', Infinity);
  await anna.docs.put('b', { n: NaN });
  const id = await anna.docs.create({ at: new Date(NaN), twice });
  await anna.synced();
  assert.deepEqual(await Promise.all(['a', 'b', id].map((id) => node.get(`numbers/${id}`))), [
    { n: 1, list: [null, { m: null }, null] },
    { n: null },
    { at: null, twice: { m: null } },
  ]);
});

test('edit that breaks the schema is refused with the paths of its own wrong fields', async (t) => {
  await node.call('PUT', '/schemas/typed', { required: ['to'], properties: { count: { minimum: 1 }, tags: { items: { type: 'string' } } } });
  await node.put('typed/a', { to: 'Ulm' });
  const anna = await person(t, 'anna', { typed: 'true' });
  await anna.offline();
  await anna.docs.update('a', { to: null, count: 0 });
  await anna.docs.append('a', 'tags', 7);
  const corrected = await anna.docs.create({ count: 1 });
  await anna.docs.update(corrected, { to: 'Kiel' });
  const { refused } = await anna.moveTo(0).then(anna.synced);
  assert.deepEqual(refused.map(({ violations }) => violations.map(({ path }) => path)), [['/count', '/to'], ['/tags/0']]);
  assert.deepEqual(await node.get(`typed/${corrected}`), { count: 1, to: 'Kiel' });
  await assert.rejects(anna.docs.claim('a', 'count', 0), ({ details }) => details.violations[0].path === '/count');
});
