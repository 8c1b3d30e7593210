// Documents that an admin erases while a phone has them, or edits of them.

import assert from 'node:assert/strict';
import { mkdirSync } from 'node:fs';
import { after, test } from 'node:test';
import { becomes, fastClock, folder, phone, shareStorages, startLeaf, startNode, until } from './rig.js';

shareStorages();

const hub = await startNode('hub');
const token = await hub.token('anna');
after(hub.stop);

const DAY_MINUTES = 24 * 60;
const noticesOf = ({ refused }) => refused.map(({ id, change, erased }) => ({ id, change, erased }));
const notice = (id) => ({ id, change: {}, erased: true });
const isStored = async ({ $blob }) => (await hub.call('GET', `/blobs/${$blob}/status`))?.state === 'complete';

/** Answers the next lookups of erasures with 500. */
function failLookups(t, count) {
  const { fetch } = globalThis;
  let left = count;
  t.mock.method(globalThis, 'fetch', async (url, request) => {
    const fails = url.endsWith('/lookup') && JSON.parse(await request.body.text()).only_erasures && left-- > 0;
    return fails ? Response.json({ status: 500, error: 'cannot read the store' }, { status: 500 }) : fetch(url, request);
  });
}

/** Returns a phone that has one order, whose id is the name of its collection. A rule refuses prices. */
async function start(t, id, { hasTruck = false } = {}) {
  const address = `${id}/${id}`;
  await hub.call('PUT', `/rules/${id}`, { read: '!has(doc.hidden)', write: '!has(new.price)' });
  await hub.put(address, { name: 'SECRET' });
  const truck = hasTruck && (await startLeaf(t, hub, id, { own: [id] }));
  const anna = await phone(t, truck ? [truck, hub] : [hub], { keep: { [id]: '!has(doc.done)' } });
  await anna.mesh.login(token);
  await anna.moveTo(0);
  await becomes(() => anna.read(id), { name: 'SECRET' });
  const attach = (text) => anna.docs.attach(new Blob([`${text} ${id}`]));
  return { anna, truck, id, address, attach };
}

test('connected phone drops the copy, confirmed and refused edits, and files', async (t) => {
  const { anna, id, address, attach } = await start(t, 'live');
  await anna.docs.update(id, { note: 'SECRET', photo: await attach('SECRET 1') });
  await anna.docs.update(id, { price: 'SECRET', photo: await attach('SECRET 2') });
  await anna.synced();
  assert.ok(anna.stores('SECRET'));
  await hub.erase(address);
  await until(() => !anna.stores('SECRET'));
  const status = await anna.synced();
  assert.deepEqual(noticesOf(status), [notice(id)]);
  await status.refused[0].retry();
  assert.deepEqual([(await anna.synced()).refused, await hub.get(address)], [[], undefined]);
});

for (const reuse of [undefined, { name: 'next' }]) {
  test(`offline edits and their files are never sent: ${reuse ? 'reused' : 'unused'} id`, async (t) => {
    const { anna, id, address, attach } = await start(t, reuse ? 'reused' : 'unused');
    await anna.offline();
    const photo = await attach('SECRET');
    const logo = await attach('logo');
    await anna.docs.update(id, { note: 'SECRET' });
    await anna.docs.put(id, { name: 'SECRET', photo, logo });
    await anna.docs.put('other', { logo });
    await hub.erase(address);
    if (reuse) await hub.put(address, reuse);
    assert.deepEqual(noticesOf(await anna.moveTo(0).then(anna.synced)), [notice(id), notice(id)]);
    await becomes(() => anna.read(id), reuse);
    assert.deepEqual([await hub.get(address), await isStored(photo), await isStored(logo), anna.stores('SECRET')], [reuse, false, true, false]);
  });
}

test('creation whose answer was lost does not bring the document back', async (t) => {
  const { anna } = await start(t, 'created');
  anna.radios[0].set('losing');
  const id = await anna.docs.create({ done: 'PRIVATE' });
  await until(() => anna.radios[0].state === 'off');
  await hub.erase(`created/${id}`);
  assert.deepEqual(noticesOf(await anna.moveTo(0).then(anna.synced)), [notice(id)]);
  assert.deepEqual([await hub.get(`created/${id}`), anna.stores('PRIVATE')], [undefined, false]);
});

test('phone uses an erased id again, until the next erasure', async (t) => {
  const { anna } = await start(t, 'again');
  await anna.offline();
  await hub.put('again/a', {});
  await hub.erase('again/a');
  await anna.docs.put('a', { n: 'PRIVATE' });
  await anna.docs.update('a', { m: 1 });
  await anna.moveTo(0).then(anna.synced);
  await anna.offline();
  await anna.docs.update('a', { m: 2 });
  assert.deepEqual([(await anna.moveTo(0).then(anna.synced)).refused, await hub.get('again/a')], [[], { n: 'PRIVATE', m: 2 }]);
  await hub.erase('again/a');
  await until(() => !anna.stores('PRIVATE'));
});

test('offline edit survives a cut of the history', async (t) => {
  const { anna, id, address } = await start(t, 'cut');
  await anna.offline();
  await anna.docs.update(id, { note: 1 });
  await hub.patch(address, { name: null });
  await hub.call('POST', `/documents/${address}/erase?keep=current`);
  assert.deepEqual([(await anna.moveTo(0).then(anna.synced)).refused, await hub.get(address)], [[], { note: 1 }]);
});

async function deleteAndPurge(id) {
  const markersCount = async () => (await hub.call('POST', '/lookup', { collection: id, documents: [{ id }] })).documents[0].markers.length;
  const before = await markersCount();
  await hub.call('PUT', `/retention/${id}`, { purge_after: '1s' });
  await hub.call('DELETE', `/documents/${id}/${id}`);
  await becomes(markersCount, before + 1);
}

for (const isPurged of [true, false]) {
  test(`edits that would undo a cut stay refused, also after a retry: ${isPurged ? 'purged' : 'present'} document`, async (t) => {
    const { anna, id, address } = await start(t, isPurged ? 'purged' : 'trimmed');
    await anna.docs.update(id, { tags: ['SECRET'] });
    await anna.synced();
    await anna.offline();
    await anna.docs.update(id, { note: 1 });
    await anna.docs.append(id, 'tags', 'a');
    await anna.docs.put(id, { ...(await anna.read(id)), tags: ['SECRET', 'a', 'b'] });
    await hub.put(address, {});
    await hub.call('POST', `/documents/${address}/erase?keep=current`);
    if (isPurged) await deleteAndPurge(id);
    const wanted = isPurged ? [undefined, 3] : [{ note: 1 }, 2];
    const { refused } = await anna.moveTo(0).then(anna.synced);
    assert.deepEqual([await hub.get(address), refused.length], wanted);
    await becomes(() => anna.read(id), wanted[0]);
    for (const edit of refused) await edit.retry();
    const again = await anna.synced();
    assert.deepEqual([await hub.get(address), again.refused.length], wanted);
  });
}

test('put on top of a retry that a rule refuses undoes no cut', async (t) => {
  const { anna, id, address } = await start(t, 'stacked');
  await anna.docs.put(id, { name: 'SECRET', price: 1 });
  const { refused } = await anna.synced();
  await hub.put(address, {});
  await hub.call('POST', `/documents/${address}/erase?keep=current`);
  await hub.patch(address, { n: 1 });
  await becomes(() => anna.read(id), { n: 1 });
  await anna.offline();
  await refused[0].retry();
  await anna.docs.put(id, { ...(await anna.read(id)), price: undefined, note: 1 });
  assert.deepEqual([(await anna.moveTo(0).then(anna.synced)).refused.length, await hub.get(address)], [1, { n: 1, note: 1 }]);
});

test('edit of a string brings no removed word back, nor does its retry, or an edit on top of that', async (t) => {
  const { anna, id, address } = await start(t, 'worded');
  const extend = () => anna.docs.update(id, ({ name }) => ({ name: `${name} more` }));
  await anna.offline();
  await extend();
  await hub.put(address, { name: 'clean' });
  await hub.call('POST', `/documents/${address}/erase?keep=current`);
  const { refused } = await anna.moveTo(0).then(anna.synced);
  await becomes(() => anna.read(id), { name: 'clean' });
  await anna.offline();
  await refused[0].retry();
  await extend();
  assert.deepEqual([(await anna.moveTo(0).then(anna.synced)).refused.length, await hub.get(address)], [2, { name: 'clean' }]);
});

for (const [name, query, enters] of [['kept', '?keep=current', false], ['entered', '?keep=current', true], ['renewed', '', false]]) {
  test(`offline edits of content from after an erasure bring a purged document back: ${name}`, async (t) => {
    const { anna, id, address } = await start(t, name);
    if (enters) {
      await hub.patch(address, { hidden: true });
      await becomes(() => anna.read(id), undefined);
    }
    await hub.call('POST', `/documents/${address}/erase${query}`);
    await hub.put(address, { name: 'next' });
    await becomes(() => anna.read(id), { name: 'next' });
    await anna.offline();
    for (const change of [{ a: 1 }, { b: 2 }]) await anna.docs.update(id, change);
    await deleteAndPurge(id);
    assert.deepEqual([(await anna.moveTo(0).then(anna.synced)).refused, await hub.get(address)], [[], { name: 'next', a: 1, b: 2 }]);
  });
}

test('truck that has not heard of the erasure does not fill the copy again', async (t) => {
  const { anna, truck, id, address } = await start(t, 'apart', { hasTruck: true });
  await truck.setOnline(false);
  await hub.erase(address);
  await anna.moveTo(1);
  await anna.moveTo(0);
  await truck.patch(address, { note: 1 });
  await truck.put(`${address}:later`, {});
  await becomes(() => anna.read(`${id}:later`), {});
  assert.equal(anna.stores('SECRET'), false);
});

test('retry of a lost edit does not bring an erased document back', async (t) => {
  const { anna, truck, id, address, attach } = await start(t, 'lost', { hasTruck: true });
  await truck.setOnline(false);
  await anna.docs.put(id, { done: 'SECRET', photo: await attach('SECRET') });
  await anna.synced();
  await hub.patch(address, { done: true });
  await truck.replaceDisk();
  const lost = await until(async () => (await anna.status()).refused[0] ?? false);
  await anna.moveTo(1);
  await hub.erase(address);
  anna.radios[1].requests = [];
  await lost.retry();
  await anna.synced();
  assert.deepEqual([await hub.get(address), anna.stores('SECRET')], [undefined, false]);
  assert.deepEqual(anna.radios[1].requests.filter((route) => ['edits', 'blobs', 'uploads'].includes(route)), []);
});

test('edits and files of a document that has left the copy go within a day', async (t) => {
  const skip = fastClock(t);
  const { anna, id, address, attach } = await start(t, 'left');
  const office = await phone(t, [hub], { keep: { left: 'true' }, token: () => token });
  const [plan, map] = await Promise.all(['SECRET plan', 'road map'].map((text) => office.docs.attach(new Blob([text]))));
  await office.synced();
  await office.docs.update(id, { plan });
  await office.docs.put('other', { map });
  await office.synced();
  for (const file of [plan, map]) await anna.docs.open(file);
  await anna.docs.update(id, { done: 'SECRET', photo: await attach('SECRET') });
  await becomes(() => anna.read(id), undefined);
  await hub.erase(address);
  skip(DAY_MINUTES);
  await until(() => !anna.stores('SECRET'));
  assert.ok(anna.stores('road map'));
});

/** Stores a document with a new file at the hub, and returns the file. */
async function putFile(address, text) {
  const response = await fetch(`${hub.url}/api/v1/blobs`, { method: 'POST', body: text, headers: { authorization: `Bearer ${token}` } });
  const file = { $blob: (await response.json()).hash };
  await hub.put(address, { file });
  return file;
}

test('opened files of documents outside the copy stay, until an erasure or a cut removes them', async (t) => {
  const skip = fastClock(t);
  const { anna } = await start(t, 'cache');
  const files = {};
  for (const id of ['kept', 'deleted', 'erased', 'cut', 'current']) files[id] = await putFile(`manuals/${id}`, `manual ${id}`);
  for (const file of Object.values(files)) await anna.docs.open(file);
  await hub.call('DELETE', '/documents/manuals/deleted');
  await hub.erase('manuals/erased');
  await hub.put('manuals/cut', {});
  for (const id of ['cut', 'current']) await hub.call('POST', `/documents/manuals/${id}/erase?keep=current`);
  skip(DAY_MINUTES);
  await until(() => !anna.stores('manual cut'));
  await anna.offline();
  const opened = await Promise.all(Object.values(files).map((file) => anna.docs.open(file).then((blob) => blob.text(), () => [])));
  assert.deepEqual(opened.flat(), ['manual kept', 'manual deleted', 'manual current']);
});

test('opened file of an erased document without history leaves within a day, unless another document has it', async (t) => {
  const skip = fastClock(t);
  await hub.call('PUT', '/collections/cameras', { history: 'latest' });
  const { anna } = await start(t, 'snapshots');
  const files = {};
  for (const id of ['kept', 'moved', 'erased']) files[id] = await putFile(`cameras/${id}`, `camera ${id}`);
  for (const file of Object.values(files)) await anna.docs.open(file);
  await hub.put('cameras/other', { file: files.moved });
  for (const id of ['moved', 'erased']) await hub.erase(`cameras/${id}`);
  await until(() => anna.stores('sweep/at'));
  skip(DAY_MINUTES);
  await until(() => !anna.stores('camera erased'));
  await anna.offline();
  const opened = await Promise.all(Object.values(files).map((file) => anna.docs.open(file).then((blob) => blob.text(), () => [])));
  assert.deepEqual(opened.flat(), ['camera kept', 'camera moved']);
});

test('opened file whose documents the node has not named finds them within a day', async (t) => {
  const skip = fastClock(t);
  const { anna } = await start(t, 'unplaced');
  const files = [await putFile('plans/kept', 'plan kept'), await putFile('plans/erased', 'plan erased')];
  const { fetch } = globalThis;
  const failing = t.mock.method(globalThis, 'fetch', (url, request) => (url.includes('/attachments') ? Promise.reject(new TypeError()) : fetch(url, request)));
  for (const file of files) await anna.docs.open(file);
  await anna.offline();
  failing.mock.restore();
  await hub.erase('plans/erased');
  skip(DAY_MINUTES);
  await anna.moveTo(0);
  await until(() => !anna.stores('plan erased'));
  assert.ok(anna.stores('plan kept'));
});

test('cut removes earlier content, confirmed edits and earlier files from the folder', async (t) => {
  const { anna, id, address, attach } = await start(t, 'scrubbed');
  await anna.docs.update(id, { note: 'SECRET', photo: await attach('SECRET'), logo: await attach('logo') });
  await anna.docs.update(id, { name: 'clean', note: null, photo: null });
  await anna.synced();
  await hub.call('POST', `/documents/${address}/erase?keep=current`);
  await until(() => !anna.stores('SECRET'));
  assert.deepEqual([anna.stores('logo scrubbed'), (await anna.synced()).refused], [true, []]);
});

test('deleted document leaves the folder, and with its purge the confirmed edits of it', async (t) => {
  const skip = fastClock(t);
  const { anna, id, address } = await start(t, 'retained');
  await anna.docs.update(id, { note: 'PRIVATE' });
  await anna.synced();
  // The first daily check would clean the folder, too.
  await until(() => anna.stores('sweep/at'));
  await hub.call('PUT', `/retention/${id}`, { purge_after: '1s' });
  await hub.call('DELETE', `/documents/${address}`);
  await until(() => !anna.stores('SECRET'));
  await until(async () => !!(await hub.call('POST', '/lookup', { collection: id, documents: [{ id }] })).documents[0].markers);
  skip(DAY_MINUTES);
  await until(() => !anna.stores('PRIVATE'));
});

test('folder that cannot be rewritten after a cut still takes edits', async (t) => {
  const name = folder();
  await hub.put('cramped/a', { n: 0 });
  const anna = await phone(t, [hub], { name, storage: 'journal', keep: { cramped: 'true' }, token: () => token });
  await anna.synced();
  mkdirSync(`${name}/copy.jsonl.part`);
  await hub.call('POST', '/documents/cramped/a/erase?keep=current');
  await until(() => anna.stores('sweep/cuts'));
  await anna.docs.update('a', { n: 1 });
  await becomes(() => hub.get('cramped/a'), { n: 1 });
});

test('parked edits go while another person is logged in', async (t) => {
  const skip = fastClock(t);
  const { anna, id, address, attach } = await start(t, 'parked');
  await anna.offline();
  await anna.docs.update(id, { photo: await attach('SECRET') });
  const logo = await attach('logo');
  await anna.docs.put('other', { logo });
  await anna.mesh.login(await hub.token('ben'));
  await hub.erase(address);
  skip(DAY_MINUTES);
  await anna.moveTo(0);
  await until(() => !anna.stores('SECRET'));
  await anna.has({ refused: [] });
  await anna.mesh.login(token);
  assert.deepEqual([noticesOf(await anna.synced()), await isStored(logo)], [[notice(id)], true]);
});

for (const [name, query] of [['recut', '?keep=current'], ['refilled', '']]) {
  test(`later edits stay on the phone at a node that lacks them, and their loss is noticed: erase${query}`, async (t) => {
    const { anna, truck, id, address } = await start(t, name, { hasTruck: true });
    await hub.call('POST', `/documents/${address}/erase${query}`);
    await hub.put(address, { name: 'next' });
    await becomes(() => anna.read(id), { name: 'next' });
    await truck.setOnline(false);
    await anna.offline();
    await anna.docs.update(id, { a: 1 });
    await anna.docs.update(id, { b: 2 });
    await anna.moveTo(0).then(anna.synced);
    await anna.moveTo(1);
    assert.deepEqual(await anna.read(id), { name: 'next', a: 1, b: 2 });
    await truck.replaceDisk();
    await anna.moveTo(0);
    await becomes(async () => (await anna.status()).refused.map(({ change }) => change), [{ a: 1 }, { b: 2 }]);
    for (const lost of (await anna.status()).refused) await lost.retry();
    await becomes(() => hub.get(address), { name: 'next', a: 1, b: 2 });
  });
}

test('confirmed edit that a cut has removed from the history is not lost', async (t) => {
  const { anna, id, address } = await start(t, 'twice');
  for (const n of [1, 2]) {
    await anna.docs.update(id, { n });
    await anna.synced();
    await hub.patch(address, { name: n });
    await hub.call('POST', `/documents/${address}/erase?keep=current`);
    await hub.patch(address, { m: n });
    await becomes(() => anna.read(id), { name: n, n, m: n });
  }
  assert.deepEqual((await anna.synced()).refused, []);
});

for (const isParked of [false, true]) {
  test(`${isParked ? 'parked' : 'refused'} edit outlasts the erasure of another document with its id`, async (t) => {
    const skip = fastClock(t);
    const { anna, truck, id, address, attach } = await start(t, isParked ? 'twin' : 'double', { hasTruck: true });
    await truck.setOnline(false);
    await hub.put(`${address}:x`, { name: 'other' });
    await hub.erase(`${address}:x`);
    await truck.put(`${address}:x`, { n: 1 });
    await becomes(() => anna.read(`${id}:x`), { n: 1 });
    await anna.offline();
    const photo = await attach('photo');
    await anna.docs.update(`${id}:x`, isParked ? { photo } : { price: 1 });
    if (isParked) {
      await anna.mesh.login(await hub.token('ben'));
    } else {
      await anna.moveTo(0).then(anna.synced);
      await anna.offline();
      // The comparison must be the first to ask.
      failLookups(t, 1);
    }
    await truck.setOnline(true);
    await becomes(() => hub.get(`${address}:x`), { n: 1 });
    skip(DAY_MINUTES);
    await anna.moveTo(1);
    if (!isParked) return assert.deepEqual((await anna.synced()).refused.map(({ change }) => change), [{ price: 1 }]);
    await anna.mesh.login(token);
    await anna.has({ user: 'anna' });
    assert.deepEqual((await anna.synced()).refused, []);
    await becomes(() => hub.get(`${address}:x`), { n: 1, photo });
    assert.ok(await isStored(photo));
  });
}

test('put whose answer was lost does not bring the document back, also under an id that was erased before', async (t) => {
  const { anna } = await start(t, 'chosen');
  for (const notices of [[notice('17')], [notice('17'), notice('17')]]) {
    anna.radios[0].set('losing');
    await anna.docs.put('17', { done: 'PRIVATE' });
    await until(() => anna.radios[0].state === 'off');
    await anna.offline();
    await hub.erase('chosen/17');
    assert.deepEqual(noticesOf(await anna.moveTo(0).then(anna.synced)), notices);
    assert.deepEqual([await hub.get('chosen/17'), anna.stores('PRIVATE')], [undefined, false]);
  }
});

test('put that the node has refused outlasts an erasure of its id', async (t) => {
  const { anna } = await start(t, 'untied');
  await anna.docs.put('17', { price: 1 });
  await anna.synced();
  await hub.put('untied/17', {});
  await becomes(() => anna.read('17'), {});
  await hub.erase('untied/17');
  await becomes(() => anna.read('17'), undefined);
  assert.deepEqual((await anna.synced()).refused.map(({ change }) => change), [{ price: 1 }]);
});

test('creation whose answer was lost waits while the node fails to look it up', async (t) => {
  const { anna } = await start(t, 'failing');
  anna.radios[0].set('losing');
  const id = await anna.docs.create({ done: 'PRIVATE' });
  await until(() => anna.radios[0].state === 'off');
  await anna.offline();
  await hub.erase(`failing/${id}`);
  failLookups(t, 2);
  assert.deepEqual(noticesOf(await anna.moveTo(0).then(anna.synced)), [notice(id)]);
  assert.equal(await hub.get(`failing/${id}`), undefined);
});

for (const method of ['create', 'put']) {
  test(`${method} whose answer was lost does not bring the document back without the right to read`, async (t) => {
    const name = `unread-${method}`;
    const writer = await hub.token('sensor', `write=${name}`);
    const sensor = await phone(t, [hub], { keep: {}, token: () => writer });
    const docs = sensor.mesh.collection(name);
    await sensor.synced();
    sensor.radios[0].set('losing');
    const id = await (method === 'put' ? docs.put('17', { n: 'PRIVATE' }).then(() => '17') : docs.create({ n: 'PRIVATE' }));
    await until(() => sensor.radios[0].state === 'off');
    await sensor.offline();
    await hub.erase(`${name}/${id}`);
    const status = await sensor.moveTo(0).then(sensor.synced);
    assert.deepEqual([await hub.get(`${name}/${id}`), sensor.stores('PRIVATE'), noticesOf(status)], [undefined, false, [notice(id)]]);
    await docs.put(id, { n: 'next' });
    await becomes(() => hub.get(`${name}/${id}`), { n: 'next' });
  });
}

test('writer learns the erasures of its collection, and nothing else', async () => {
  await hub.put('box/reused', {});
  await hub.erase('box/reused');
  for (const id of ['reused', 'present']) await hub.put(`box/${id}`, { n: 1 });
  const request = { collection: 'box', filter: 'true', conflicts: true, documents: ['reused', 'present', 'absent'].map((id) => ({ id })) };
  async function ask(rights, only_erasures) {
    const headers = { authorization: `Bearer ${await hub.token('sensor', rights)}`, 'content-type': 'application/json' };
    return (await fetch(`${hub.url}/api/v1/lookup`, { method: 'POST', headers, body: JSON.stringify({ ...request, only_erasures }) })).json();
  }
  const [{ erasures }] = (await ask('read=box')).documents;
  const blank = (id) => ({ id, behind: false, version: null, document: null });
  for (const rights of ['write=box', 'read=box']) assert.deepEqual((await ask(rights, true)).documents, [{ ...blank('reused'), erasures }, blank('present'), blank('absent')]);
  assert.deepEqual([(await ask('write=box')).status, (await ask('write=other', true)).status], [403, 403]);
});

test('erasure of another document with its id costs a notice and the waiting edit, but no confirmed one, at a node that lacks it', async (t) => {
  const { anna, truck, id, address } = await start(t, 'unknown', { hasTruck: true });
  await truck.setOnline(false);
  await hub.put(`${address}:x`, { name: 'other' });
  await hub.erase(`${address}:x`);
  await anna.docs.put(`${id}:x`, { n: 1 });
  await anna.synced();
  await anna.offline();
  await anna.docs.update(`${id}:x`, { m: 1 });
  assert.deepEqual(noticesOf(await anna.moveTo(1).then(anna.synced)), [notice(`${id}:x`)]);
  await truck.setOnline(true);
  await becomes(() => anna.read(`${id}:x`), { n: 1 });
});
