// How a node takes files over HTTP: with tus, and in forms. And how a link presents them.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { readdirSync, statSync, utimesSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { Upload } from 'tus-js-client';
import { becomes, folder, radio, startNode, until } from './rig.js';

const ORIGIN = 'https://app.example';

/** Starts a node, and returns it with functions for the requests of Anna. */
async function start(variables) {
  const data = folder();
  const node = await startNode('office', { PEAT_DATA_DIR: data, PEAT_HTTP_ORIGINS: ORIGIN, ...variables });
  const [token, admin] = [await node.token('anna'), await node.token('boss', 'admin')];
  const send = (method, path, headers, body) =>
    fetch(`${node.url}/api/v1/${path}`, { method, body, duplex: 'half', headers: { connection: 'close', authorization: `Bearer ${token}`, ...headers } });
  const tus = (method, path, headers, body) => send(method, path, { 'tus-resumable': '1.0.0', ...headers }, body);
  const get = (path, headers) => send('GET', path, { authorization: `Bearer ${admin}`, ...headers });
  return Object.assign(node, {
    anna: token,
    parts: join(data, 'blobs/uploads'),
    send,
    tus,
    fetch: get,
    content: async (hash) => Buffer.from(await (await get(`blobs/${hash}`)).arrayBuffer()),
    create: async (size, headers) => (await tus('POST', 'uploads', { 'upload-length': size, ...headers })).headers.get('location'),
    append: (path, offset, body, headers) => tus('PATCH', path, { 'upload-offset': offset, 'content-type': 'application/offset+octet-stream', ...headers }, body),
    offset: async (path) => (await tus('HEAD', path)).headers.get('upload-offset'),
  });
}

const node = await start();
after(node.stop);
const statusOf = async (response) => (await response).status;

test('tus-js-client uploads over a link that breaks', async () => {
  const [file, link] = [randomBytes(3e6), await radio(node)];
  link.breakEvery = 1e6;
  const { lastResponse } = await new Promise((onSuccess, onError) => {
    const headers = { authorization: `Bearer ${node.anna}` };
    new Upload(file, { endpoint: `${link.url}/api/v1/uploads`, headers, metadata: { filename: 'a.jpg' }, retryDelays: [0, 10, 100], onSuccess, onError }).start();
  });
  assert.ok(link.breaks >= 3);
  assert.ok(file.equals(await node.content(lastResponse.getHeader('peat-blob'))));
});

test('tus-js-client uploads in chunks, with its creation and with POST', async () => {
  for (const file of [randomBytes(2500), Buffer.alloc(0)]) {
    const options = { chunkSize: 1000, uploadDataDuringCreation: true, overridePatchMethod: true, headers: { authorization: `Bearer ${node.anna}` } };
    const { lastResponse } = await new Promise((onSuccess, onError) => new Upload(file, { ...options, endpoint: `${node.url}/api/v1/uploads`, onSuccess, onError }).start());
    assert.deepEqual(await node.content(lastResponse.getHeader('peat-blob')), file);
  }
});

test('requests that break the protocol are refused, and leave no blob', async () => {
  const { count } = await node.call('GET', '/blobs');
  const path = await node.create(4, { 'upload-metadata': 'filename YQ==' });
  assert.equal((await node.tus('HEAD', path)).headers.get('upload-metadata'), 'filename YQ==');
  assert.equal(await statusOf(node.tus('POST', 'uploads', { 'upload-defer-length': 1 })), 400);
  assert.equal((await node.send('HEAD', path)).headers.get('tus-version'), '1.0.0');
  assert.equal(await statusOf(node.append(path, 0, 'ab', { 'tus-resumable': '0.2.2' })), 412);
  assert.equal(await statusOf(node.append(path, 0, 'ab', { 'content-type': 'text/plain' })), 415);
  assert.equal(await statusOf(node.append(path, 0, 'ab')), 204);
  assert.equal(await statusOf(node.append(path, 0, 'ab')), 409);
  assert.equal(await statusOf(node.append(path, 2, 'cde')), 413);
  assert.equal(await statusOf(node.tus('HEAD', path)), 404);
  assert.equal((await node.call('GET', '/blobs')).count, count);
});

test('upload belongs to its caller', async () => {
  const key = { 'idempotency-key': 'photo' };
  const [path, ben] = [await node.create(4, key), { authorization: `Bearer ${await node.token('ben')}` }];
  await node.append(path, 0, 'ab');
  for (const method of ['HEAD', 'GET', 'DELETE']) assert.equal(await statusOf(node.tus(method, path, ben)), 404);
  assert.equal(await statusOf(node.append(path, 2, 'xx', ben)), 404);
  assert.notEqual(await node.create(4, { ...key, ...ben }), path);
  assert.equal(await node.create(4, { ...key, authorization: `Bearer ${await node.token('anna')}` }), path);
  assert.equal(await node.offset(path), '2');
  assert.equal(await statusOf(node.tus('POST', 'uploads', { 'upload-length': 1, authorization: `Bearer ${await node.token('eve', 'read=*')}` })), 403);
});

test('key of a finished upload gives its blob, until that is deleted', async () => {
  const key = { 'idempotency-key': 'finished' };
  const path = await node.create(4, key);
  const hash = (await node.append(path, 0, 'done')).headers.get('peat-blob');
  const again = async () => (await node.tus('POST', 'uploads', { 'upload-length': 4, ...key })).json();
  assert.deepEqual(await again(), { id: path.split('/')[1], size: 4, offset: 4, hash });
  await node.call('DELETE', `/blobs/${hash}`);
  assert.deepEqual(await again(), { id: path.split('/')[1], size: 4, offset: 0 });
  await node.append(path, 0, 'done');
  assert.equal(`${await node.content(hash)}`, 'done');
});

test('finished upload starts again once its blob is deleted or erased', async () => {
  const path = await node.create(4);
  const hash = (await node.append(path, 0, 'gone')).headers.get('peat-blob');
  assert.equal(await node.offset(path), '4');
  await node.call('DELETE', `/blobs/${hash}`);
  assert.equal(await statusOf(node.append(path, 4, '')), 409);
  await node.append(path, 0, 'gone');
  await node.put('jobs/gone', { photo: { $blob: hash } });
  await node.erase('jobs/gone');
  assert.equal(await node.offset(path), '0');
  await node.append(path, 0, 'gone');
  assert.equal(`${await node.content(hash)}`, 'gone');
});

test('client that returns takes its upload from its silent connection', async (t) => {
  const [path, silent] = [await node.create(6), connect(node.port, '127.0.0.1')];
  t.after(() => silent.destroy());
  const head = [`authorization: Bearer ${node.anna}`, 'host: localhost', 'tus-resumable: 1.0.0', 'upload-offset: 0', 'content-length: 6', 'content-type: application/offset+octet-stream'];
  let answer = '';
  silent.on('data', (text) => (answer += text)).write(`PATCH /api/v1/${path} HTTP/1.1\r\n${head.join('\r\n')}\r\n\r\nabc`);
  await becomes(() => node.offset(path), '3');
  await until(() => assert.match(answer, /^HTTP\/1.1 409/));
  assert.equal(`${await node.content((await node.append(path, 3, 'def')).headers.get('peat-blob'))}`, 'abcdef');
});

test('unfinished uploads count against the limit, outlast a crash, and expire', async (t) => {
  const small = await start({ PEAT_BLOB_MAX_BYTES: '100KB' });
  t.after(small.stop);
  const fits = async (size) => (await statusOf(small.tus('POST', 'uploads', { 'upload-length': size }))) === 201;
  assert.deepEqual([await fits(200_000), await fits(90_000), await fits(90_000)], [false, true, true]);
  const file = randomBytes(50_000);
  const [kept, old, removed] = [await small.create(50_000), await small.create(50_000), await small.create(50_000)];
  for (const path of [kept, old, removed]) assert.equal(await statusOf(small.append(path, 0, file.subarray(0, 20_000))), 204);
  assert.equal(await statusOf(small.send('POST', 'blobs', {}, file)), 507);
  assert.equal(await statusOf(small.tus('DELETE', removed)), 204);
  assert.deepEqual([await fits(50_000), await fits(70_000)], [true, false]);

  await small.crash();
  assert.deepEqual([await small.offset(old), await fits(70_000)], ['20000', false]);
  await small.stop();
  const [oldPart, yesterday] = [join(small.parts, old.split('/')[1]), new Date(Date.now() - 25 * 3_600_000)];
  utimesSync(oldPart, statSync(oldPart).atime, yesterday);
  writeFileSync(join(small.parts, 'damaged'), 'x');
  await small.crash();
  await becomes(() => statusOf(small.tus('HEAD', old)), 404);
  assert.ok(await fits(70_000));
  assert.deepEqual(await small.content((await small.append(kept, 20_000, file.subarray(20_000))).headers.get('peat-blob')), file);
  assert.deepEqual(readdirSync(small.parts), []);
});

test('page of an allowed origin can use tus, and a client can ask for the version', async () => {
  const asked = await node.send('OPTIONS', 'uploads', { origin: ORIGIN, 'access-control-request-method': 'POST', 'access-control-request-headers': 'upload-length', authorization: '' });
  assert.deepEqual(['origin', 'headers'].map((name) => asked.headers.get(`access-control-allow-${name}`)), [ORIGIN, 'upload-length']);
  const exposed = (await node.tus('POST', 'uploads', { origin: ORIGIN, 'upload-length': 1 })).headers.get('access-control-expose-headers');
  for (const name of ['location', 'upload-offset', 'upload-length', 'tus-resumable', 'peat-blob']) assert.ok(exposed.includes(name), name);
  assert.equal(await statusOf(node.tus('POST', 'uploads', { origin: 'https://other.example', 'upload-length': 1 })), 403);
  assert.match((await node.send('OPTIONS', 'uploads')).headers.get('tus-extension'), /^creation,/);
});

const formOf = (...fields) => fields.reduce((form, field) => (form.append(...field), form), new FormData());

test('form with one file stores that file', async () => {
  const file = randomBytes(3e6);
  const response = await node.send('POST', 'blobs', {}, formOf(['note', 'before'], ['file', new Blob([file]), 'a.pdf'], ['chunks', '1']));
  const { hash, size } = await response.json();
  assert.deepEqual([response.status, size], [201, file.length]);
  assert.ok(file.equals(await node.content(hash)));
});

test('other forms and parts of a file are refused, and leave no blob', async () => {
  const { count } = await node.call('GET', '/blobs');
  const [file, type] = [['file', new Blob(['a part']), 'a.pdf'], { 'content-type': 'multipart/form-data; boundary=edge' }];
  for (const [reason, body, headers, query = ''] of [
    [/several files/, formOf(file, file)],
    [/no file/, formOf(['note', 'text'])],
    [/no boundary/, 'x', { 'content-type': 'multipart/form-data' }],
    [/incomplete/, '--edge\r\nContent-Disposition: form-data; name="f"; filename="a"\r\n\r\ncut off', type],
    [/dztotalchunkcount/, formOf(file, ['dztotalchunkcount', '2'])],
    [/resumableTotalChunks/, 'a part', {}, '?resumableTotalChunks=3'],
    [/Content-Range/, 'a part', { 'content-range': 'bytes 0-5/12' }],
    [/Upload-Offset/, 'a part', { 'upload-offset': 6 }],
    [/uploads/, undefined, { 'tus-resumable': '1.0.0', 'upload-length': 6 }],
  ]) {
    const { status, error } = await (await node.send('POST', `blobs${query}`, headers, body)).json();
    assert.equal(status, 400, `${reason}`);
    assert.match(error, reason);
  }
  // The node can close the connection before the client has read the refusal.
  assert.ok([400, 'closed'].includes(await statusOf(node.send('POST', 'blobs', {}, formOf(['note', 'x'.repeat(3e6)], file))).catch(() => 'closed')));
  assert.equal((await node.call('GET', '/blobs')).count, count);
  assert.equal(await statusOf(node.send('POST', 'blobs', { 'content-range': 'bytes 0-4/5' }, 'whole')), 201);
});

test('link gives a file its name, and only a type that runs no script', async () => {
  const { hash } = await (await node.send('POST', 'blobs', {}, '<script>alert(1)</script>')).json();
  const headersOf = async (query, more) => {
    const { headers } = await node.fetch(`blobs/${hash}?${new URLSearchParams(query)}`, more);
    return ['content-type', 'content-disposition', 'cache-control', 'x-content-type-options'].map((name) => headers.get(name));
  };
  const [bytes, cached] = ['application/octet-stream', 'private, max-age=3600'];
  assert.deepEqual(await headersOf({ v: 2 }), [bytes, null, 'private, no-cache', 'nosniff']);
  const link = { name: 'Tür "1"\r\n.pdf', type: 'application/PDF' };
  const shown = ['application/pdf', "inline; filename*=UTF-8''T%C3%BCr%20%221%22%0D%0A.pdf", cached, 'nosniff'];
  assert.deepEqual([await headersOf(link), await headersOf(link, { range: 'bytes=1-' })], [shown, shown]);
  for (const type of ['text/html', 'image/svg+xml', 'text/javascript', 'application/xml', 'image/png, text/html', '']) {
    assert.deepEqual(await headersOf({ type }), [bytes, 'attachment', cached, 'nosniff'], type);
  }
  assert.equal((await headersOf({ type: 'image/png;,text/html' }))[0], 'image/png');
});
