// The files of a phone on a link that breaks.

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { after, test } from 'node:test';
import { Offline } from 'peat-mesh';
import { phone, startNode, until } from './rig.js';

const node = await startNode('office');
after(node.stop);

async function start(t, name) {
  const token = await node.token(name);
  const one = await phone(t, [node], { keep: { jobs: 'true' }, token: () => token });
  await one.synced();
  return Object.assign(one, { link: one.radios[0] });
}

async function attach(one, id, bytes) {
  const photo = await one.docs.attach(new Blob([bytes]));
  await one.docs.put(id, { photo });
  return photo;
}

const assertOpens = async (one, photo, bytes) => assert.ok(bytes.equals(Buffer.from(await (await one.docs.open(photo)).arrayBuffer())));

for (const isTotal of [false, true]) {
  test(`20 MB cross a link that breaks ${isTotal ? 'all connections' : 'a connection'} after each megabyte, for at most 1.3 times their bytes`, async (t) => {
    const [anna, ben, bytes] = [await start(t, 'anna'), await start(t, 'ben'), randomBytes(20e6)];
    for (const { link } of [anna, ben]) Object.assign(link, { breakEvery: 1e6, isTotal, sentBytes: 0, receivedBytes: 0 });
    const photo = await attach(anna, `large-${isTotal}`, bytes);
    assert.deepEqual((await anna.synced()).refused, []);
    await assertOpens(ben, photo, bytes);
    for (const [direction, { link }] of [['up', anna], ['down', ben]]) {
      const factor = (link.sentBytes + link.receivedBytes) / bytes.length;
      t.diagnostic(`${direction}: ${factor.toFixed(3)} times the bytes, ${link.breaks} breaks`);
      assert.ok(link.breaks >= 19 && factor <= 1.3);
    }
  });
}

test('upload and download continue after a reload', async (t) => {
  const [anna, ben, bytes] = [await start(t, 'anna'), await start(t, 'ben'), randomBytes(3e6)];
  for (const { link } of [anna, ben]) Object.assign(link, { breakEvery: 2e6, onBreak: () => link.set('off') });
  const restart = async (one) => {
    await one.reload();
    Object.assign(one.link, { breakEvery: undefined, state: 'on' });
    await one.synced();
  };
  const photo = await attach(anna, 'reloaded', bytes);
  await until(() => anna.link.breaks > 0);
  await restart(anna);
  await assert.rejects(ben.docs.open(photo), Offline);
  await restart(ben);
  await assertOpens(ben, photo, bytes);
  assert.ok(anna.link.sentBytes < 4e6 && ben.link.receivedBytes < 4e6, `${anna.link.sentBytes} and ${ben.link.receivedBytes} bytes`);
});

test('part of a download leaves with the erasure of its document', async (t) => {
  const [anna, ben] = [await start(t, 'anna'), await start(t, 'ben')];
  const photo = await attach(anna, 'erased', Buffer.from('SECRET'.repeat(1e5)));
  await anna.synced();
  await until(() => ben.read('erased').then(Boolean));
  Object.assign(ben.link, { breakEvery: 3e5, onBreak: () => ben.link.set('off') });
  await assert.rejects(ben.docs.open(photo), Offline);
  assert.ok(ben.stores('SECRET'));
  await node.erase('jobs/erased');
  ben.link.set('on');
  await until(() => !ben.stores('SECRET'));
});

test('small file does not wait behind a large one', async (t) => {
  const anna = await start(t, 'anna');
  let small;
  // The link holds back its answers from the first break until the small file is attached.
  Object.assign(anna.link, { breakEvery: 5e5, onBreak: () => (small ??= ((anna.link.held = []), attach(anna, 'small', randomBytes(1e5)).then(anna.link.release))) });
  await attach(anna, 'long', randomBytes(10e6));
  await anna.synced();
  const { documents } = await node.call('GET', '/documents/jobs');
  assert.ok(['small', 'long'].every((id) => documents.some((found) => found.id === id)));
  // The first edit is that of the small file, and the rest of the large one follows it.
  const { requests } = anna.link;
  assert.ok(requests.indexOf('edits') < requests.lastIndexOf('uploads'), `${requests}`);
});
