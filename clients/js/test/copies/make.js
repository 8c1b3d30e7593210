// Freezes the copies that the package of one release leaves on a phone, together with the data of their node. Run it once for a new release:
//
//     PROGRAMS=<folder with the peat-mesh-node of 0.7> node clients/js/test/copies/make.js 0.7
//
// Never make an archive again: it stands for phones that exist. Nothing in it may expire. frozen.js describes its content.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { cpSync, existsSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { Serializer } from 'node:v8';
import { buildRelease } from '../releases.js';
import { folder, phone, startNode } from '../rig.js';
import { samples } from '../storage-contract.js';
import { STORAGES, entriesIn, installBrowserGlobals } from '../storages.js';
import { CHANGES, FIELDS, FIRST, PHOTO, RELEASES, SECRET, archiveOf } from './frozen.js';

const version = process.argv[2];
assert.ok(RELEASES[version] && !existsSync(archiveOf(version)), 'name a release of frozen.js that has no archive yet');
const [client, root, data] = [await buildRelease(version, RELEASES[version]), folder(), folder()];
const node = await startNode('office', { PEAT_FORMATION_SECRET: SECRET, PEAT_DATA_DIR: data });
// The node of 0.2 calls itself 0.1.0.
assert.ok((await node.call('GET', '/node')).version.startsWith(version === '0.2' ? '0.1.' : `${version}.`), `PROGRAMS must have the node of ${version}`);
const token = await node.token('anna', 'read=* write=*', { expires_secs: 36_500 * 86_400 });
const facts = { madeAtMs: Date.now(), copies: {} };
const since = (first) => Number(version) >= first;

function save(name, value) {
  const serializer = new Serializer();
  serializer.writeHeader();
  serializer.writeValue(value);
  writeFileSync(`${root}/${name}.v8`, serializer.releaseBuffer());
}

function freeze(name, storage, place, more = {}) {
  if (storage === 'journal') cpSync(place, `${root}/${name}`, { recursive: true });
  else save(name, Object.fromEntries(entriesIn(place).map(({ key, value }) => [key, value])));
  facts.copies[name] = { storage, ...more };
}

/** Returns a phone that has synced and is offline. Its `finish` freezes the copy. */
async function start(t, name, storage, options) {
  const place = folder();
  const anna = await phone(t, [node], { ...options, name: place, storage, client });
  await anna.mesh.login(token);
  await anna.synced().then(anna.offline);
  return Object.assign(anna, {
    connect: () => anna.moveTo(0).then(anna.synced).then(anna.offline),
    async finish(more) {
      const { waiting } = await anna.status();
      await anna.mesh.close();
      freeze(name, storage, place, { options, waiting, ...more });
    },
  });
}

const forbid = (collection) => node.call('PUT', `/rules/${collection}`, { read: 'true', write: "auth.name == 'admin'" });

async function freezeWork(t, storage) {
  for (const id of ['edited', 'removed', 'untouched', 'typed']) await node.put(`${storage}/${id}`, FIRST);
  await node.put(`${storage}-locked/a`, FIRST);
  await forbid(`${storage}-locked`);
  if (since(0.5)) {
    await node.call('PUT', `/collections/${storage}-permits`, { history: 'latest', ttl: '36500d' });
    await node.put(`${storage}-permits/a`, {});
  }
  const keep = { [storage]: 'true', [`${storage}-locked`]: 'true', ...(since(0.5) && { [`${storage}-permits`]: 'true' }) };
  const anna = await start(t, storage, storage, { keep, ...(since(0.6) && { joinEdits: true, indexes: { [storage]: [{ sort: 'title' }] } }) });
  const { docs } = anna;
  await anna.mesh.collection(`${storage}-locked`).update('a', { note: 'rejected' });
  assert.equal((await anna.connect()).refused.length, 1);

  await docs.update('edited', { note: 'waiting' });
  await docs.update('edited', ({ items }) => ({ items: [...items, { id: 'door' }], visits: { $counter: 3 } }));
  if (since(0.4)) await docs.append('edited', 'tags', 'urgent');
  await docs.remove('removed');
  // From 0.6 on, so many edits of one document are packed.
  if (since(0.6)) for (const field of FIELDS) await docs.update('typed', field);
  const file = await docs.attach(new Blob([PHOTO, storage]));
  await anna.finish({ file, created: await docs.create({ title: 'photo', file }) });
}

/** In IndexedDB, version 0.6 has stored some rejected edits without their base. */
async function freezeRejection(t, name, { document = FIRST, filter = 'true' }, work) {
  if (document) await node.put(`${name}/a`, document);
  await forbid(name);
  const anna = await start(t, name, 'indexeddb', { keep: { [name]: filter }, joinEdits: true });
  const more = await work(anna.docs, async () => (await anna.connect()).refusedDocuments[0]);
  await anna.finish(more);
}

async function freezeRejections(t) {
  for (const [kind, change] of Object.entries(CHANGES)) {
    await freezeRejection(t, kind, {}, async (docs, refusal) => {
      for (const one of [{ note: 'x' }, change]) await docs.update('a', one);
      await refusal();
    });
  }
  for (const [name, filter] of [['put', 'true'], ['filtered-put', "doc.title == 'old'"]]) {
    await freezeRejection(t, name, { filter }, async (docs, refusal) => {
      await docs.put('a', { ...FIRST, note: 'x' });
      // A corrected edit that is refused again loses its base, too.
      await (await refusal()).correct([{ path: ['note'], value: 'y' }]);
      await refusal();
    });
  }
  await freezeRejection(t, 'creation', { document: null }, async (docs, refusal) => {
    const created = await docs.create(FIRST);
    await docs.append(created, 'items', { id: 'door' });
    await (await refusal()).retry();
    await refusal();
    return { created };
  });
  await freezeRejection(t, 'corrected', {}, async (docs, refusal) => {
    await docs.update('a', CHANGES.list);
    await (await refusal()).correct([{ path: ['items', 0, 'ok'], value: false }]);
  });
}

/** Version 0.6 stored values as they came. It could not store functions in IndexedDB, nor a whole value of 0 in the journal. */
async function freezeValues() {
  // IndexedDB stores all the memory that a pooled buffer shares.
  Buffer.poolSize = 0;
  const pairs = samples().filter(([value]) => value !== 0 && !value?.run);
  await installBrowserGlobals();
  for (const [storage, opener] of [['journal', 'openJournal'], ['indexeddb', 'openIndexedDb']]) {
    const place = folder();
    const opened = await (await import(`${client}/dist/${storage}.js`))[opener](place);
    await opened.transact(['t/unused'], () => new Map(pairs.map(([value], at) => [`t/${100 + at}`, value])));
    await opened.close(false);
    freeze(`values-${storage}`, storage, place);
  }
  save('values', pairs.map(([, expected], at) => [`${100 + at}`, expected]));
}

test(`freeze the copies of ${version}`, async (t) => {
  t.after(node.stop);
  for (const storage of STORAGES) await freezeWork(t, storage);
  if (version === '0.6') await freezeRejections(t).then(freezeValues);
  await node.stop();
  cpSync(data, `${root}/node`, { recursive: true });
  writeFileSync(`${root}/facts.json`, JSON.stringify(facts, null, 2));
  execFileSync('tar', ['-czf', archiveOf(version), '--owner=0', '--group=0', '--numeric-owner', '-C', root, '.']);
});
