// Two phones edit the same documents while radios, nodes and pages fail at random. The seed decides the steps, but not their timing.
//
// The checker of the simulator judges the history. Each phone counts as a node there, so it must keep the promises of one.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { PROGRAMS, becomes, content, radio, reaches, until } from './rig.js';
import { seeded } from './seed.js';

const STEPS = Number(process.env.STEPS ?? 200);

// These run on a phone.
const get = ({ mesh, id }) => mesh.collection('chaos').get(id);
const list = ({ mesh, limit }) => new Promise((show) => mesh.collection('chaos').watch({ sort: 'shared', limit }, ({ documents }) => show(documents.map(({ $id }) => $id))));
const create = ({ mesh, value }) => mesh.collection('chaos').create(value);
const remove = ({ mesh, id }) => mesh.collection('chaos').remove(id);
async function edit({ mesh, id, change, added }) {
  let over;
  await mesh.collection('chaos').update(id, (document) => ({ ...change, marks: (over = document).marks.concat(added) }));
  return over;
}
async function attach({ mesh, id, size }) {
  const photos = mesh.collection('photos');
  const photo = await photos.attach(new Blob([new Uint8Array(size).map((_, at) => (at + size) % 251)]));
  await photos.put(id, { photo });
  return photo;
}
/** Returns whether a photo has its content, or the reason why it does not open. */
const check = ({ mesh, photo }) =>
  mesh.collection('photos').open(photo).then(
    async (blob) => blob.size === photo.size && new Uint8Array(await blob.arrayBuffer()).every((byte, at) => byte === (at + photo.size) % 251),
    (error) => `${error}`,
  );
export const status = ({ mesh }) =>
  new Promise((resolve) => {
    const stop = mesh.status((status) => (stop(), resolve(JSON.parse(JSON.stringify(status)))));
  });

/**
 * `start(options, token, storage)` returns a phone with `run(work, input)` and `reload()`. Unless it `isPatient`, a phone also writes to a node
 * that is behind. That gives up the causal order which the checker demands, so then the test only looks for lost fields.
 */
export async function chaos(nodes, { isPatient, isInBrowser }, start) {
  const { seed, storages, label, pick } = seeded(isInBrowser ? [] : ['ben', 'anna']);

  // One step runs at a time, so a request and its response can be recorded together.
  const lines = [];
  function record({ name }, id, request, response) {
    const op = lines.length;
    lines.push({ type: 'invoke', op, client: name, node: name, doc: `chaos/${id}`, ...request }, { type: 'ok', op, ...response });
  }
  const fetchFrom = async (holder, id) => (holder.run ? content(await holder.run(get, { id })) : holder.get(`chaos/${id}`));
  const shown = new Map();
  async function read(holder, id) {
    const value = await fetchFrom(holder, id);
    record(holder, id, { do: 'get' }, { value });
    const key = `${holder.name} ${id}`;
    for (const name in shown.get(key)) assert.ok(name in value, `${key} has lost ${name}`);
    if (edited.includes(id)) shown.set(key, value);
    return value;
  }

  const [edited, doomed] = [['a', 'b'], ['u', 'v', 'w', 'x', 'y', 'z']];
  for (const id of [...edited, ...doomed]) {
    const value = { born: id, marks: [] };
    await nodes[0].put(`chaos/${id}`, value);
    record(nodes[0], id, { do: 'put', value }, { over: {} });
    await becomes(() => fetchFrom(nodes[1], id), value);
  }
  const phones = [];
  for (const [name, order] of [['anna', nodes], ['ben', nodes.toReversed()]]) {
    const radios = await Promise.all(order.map(radio));
    const options = { nodes: radios.map(({ url }) => url), keep: { chaos: 'true', photos: 'true' }, catchUpMs: isPatient ? undefined : 0 };
    if (name === 'ben') Object.assign(options, { joinEdits: true, indexes: { chaos: [{ sort: 'shared' }] } });
    phones.push({ name, radios, ...(await start(options, await nodes[0].token(name), storages[name])) });
  }
  const isLive = async (phone) => (await phone.run(status)).live;
  for (const phone of phones) await until(() => isLive(phone));

  const marks = [];
  // A collection of their own keeps them out of the history.
  const photos = [];
  const steps = {
    async edit(phone, step) {
      const [id, mark] = [pick(edited), `m${step}`];
      const change = { [mark]: phone.name, [pick(['shared', 'other'])]: step };
      const added = pick([[mark], []]);
      if (!(await read(phone, id))) return;
      const over = content(await phone.run(edit, { id, change, added }));
      record(phone, id, { do: 'put', value: { ...over, ...change, marks: over.marks.concat(added) } }, { over });
      marks.push({ id, mark, added, by: phone.name });
    },
    async create(phone, step) {
      const value = { born: step, marks: [] };
      edited.push(await phone.run(create, { value }));
      record(phone, edited.at(-1), { do: 'put', value }, { over: {} });
    },
    async remove(phone) {
      const id = pick(doomed);
      if (!(await read(phone, id))) return;
      await phone.run(remove, { id });
      record(phone, id, { do: 'delete' });
    },
    async read(phone) {
      for (const id of [...edited, pick(doomed)]) await read(phone, id);
      await read(pick(nodes), pick(edited));
    },
    radio: (phone) => pick(phone.radios).set(pick(['on', 'off', 'losing'])),
    attach: async (phone, step) => photos.push(await phone.run(attach, { id: `p${step}`, size: pick([1e3, 1e5, 6e5]) + step })),
    async open(phone) {
      // Without a link to the node that has the photo, the node of the phone would wait for it.
      const [photo, { node }] = [pick([undefined, ...photos]), await phone.run(status)];
      const holder = nodes.find(({ port }) => port === phone.radios.find(({ url }) => url === node)?.nodePort);
      if (!photo || !holder || (await holder.call('GET', `/blobs/${photo.$blob}/status`)).state !== 'complete') return;
      assert.notEqual(await phone.run(check, { photo }), false);
    },
    patchy: (phone) => Object.assign(pick(phone.radios), { breakEvery: pick([5e4, 2e5, undefined]), isTotal: pick([true, false]) }),
    deadZone: (phone) => phone.radios.forEach((link) => link.set('off')),
    async move(phone) {
      const near = pick(phone.radios);
      phone.radios.forEach((link) => link.set(link === near ? 'on' : 'off'));
      await until(async () => (await phone.run(status)).node === near.url && isLive(phone));
    },
    reload: (phone) => phone.reload(),
    partition: () => nodes[0].setOnline(pick([true, false])),
    crash: () => pick(nodes).crash(),
  };
  const weights = { edit: 40, read: 20, radio: 12, move: 10, reload: 5, partition: 5, deadZone: 3, create: 2, remove: 2, crash: 1, attach: 5, open: 6, patchy: 6 };
  const deck = Object.entries(weights).flatMap(([name, weight]) => Array(weight).fill(name));
  for (let step = 0; step < STEPS; step++) {
    const [name, phone] = [pick(deck), pick(phones)];
    lines.push({ type: 'remark', text: `${phone.name}: ${name}` });
    await steps[name](phone, step);
  }

  await nodes[0].setOnline(true);
  for (const phone of phones) phone.radios.forEach((link) => link.set('on'));
  // Patchy radios remain so, and a photo can need dozens of connections.
  for (const phone of phones) await reaches(() => phone.run(status), { live: true, waiting: 0, refused: [] });
  for (const phone of phones) for (const photo of photos) await becomes(() => phone.run(check, { photo }), true);
  const [holders, ids] = [[...nodes, ...phones], [...edited, ...doomed]];
  for (const id of ids) {
    await until(async () => {
      const [one, other] = await Promise.all(nodes.map((node) => node.call('GET', `/documents/chaos/${id}`)));
      assert.deepEqual(one, other);
      for (const phone of phones) assert.deepEqual(await fetchFrom(phone, id), one?.document);
    });
  }
  // Only a list with a limit uses an index.
  assert.deepEqual(await phones[1].run(list, { limit: ids.length }), await phones[0].run(list));
  lines.push({ type: 'quiet' });
  for (const holder of holders) for (const id of ids) await read(holder, id);
  for (const { id, mark, by } of marks) assert.equal(shown.get(`anna ${id}`)[mark], by);
  if (!isPatient) return;

  const file = join(tmpdir(), `peat-history-${seed}-${process.pid}.jsonl`);
  writeFileSync(file, lines.map((line) => JSON.stringify(line)).join('\n'));
  const verdict = spawnSync(join(PROGRAMS, 'sim'), ['check', file]);
  assert.equal(verdict.status, 0, `${label} ${verdict.error ?? verdict.stdout + verdict.stderr}`);
  rmSync(file);

  // The checker ignores repeats in lists, and authors.
  for (const id of edited) {
    const made = marks.filter((mark) => mark.id === id);
    assert.deepEqual((await fetchFrom(nodes[1], id)).marks.sort(), made.flatMap(({ added }) => added).sort());
    const history = await until(() => phones[0].run(({ mesh, id }) => mesh.collection('chaos').history(id), { id }));
    for (const { mark, by } of made) assert.equal(history.find(({ fields }) => fields.includes(`doc.${mark}`)).by, by);
  }
}
