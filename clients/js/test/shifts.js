// Three people share two phones, and move between two nodes that are apart most of the time. Nobody waits for a node to catch up.
//
// Each person must see only their own jobs at each moment. In the end, each edit must have had exactly its effect.

import assert from 'node:assert/strict';
import { status } from './chaos.js';
import { becomes, radio, until } from './rig.js';
import { seeded } from './seed.js';

const STEPS = Number(process.env.STEPS ?? 200);
const PEOPLE = ['anna', 'ben', 'cem'];
const RULE = { read: 'doc.tech == auth.name', write: 'new.tech == auth.name && (!has(doc) || doc.tech == auth.name)' };

// These run on a phone.
const list = ({ mesh }) =>
  new Promise((resolve) => {
    const stop = mesh.collection('shifts').watch({}, ({ documents }) => (stop(), resolve(documents)));
  });
const logIn = ({ mesh, token }) => mesh.login(token);
const logOut = ({ mesh }) => mesh.logout();
const put = ({ mesh, id, job }) => (id ? mesh.collection('shifts').put(id, job).then(() => id) : mesh.collection('shifts').create(job));
const note = ({ mesh, id, mark }) => mesh.collection('shifts').update(id, { [mark]: true });
const add = ({ mesh, id, mark }) =>
  mesh.collection('shifts').update(id, ({ items, n }) => ({ items: [...items, { id: mark, done: false }], n: { $counter: n.$counter + 1 } }));
const tick = ({ mesh, id, mark }) =>
  mesh.collection('shifts').update(id, ({ items }) => ({ items: items.map((item) => (item.id === mark ? { ...item, done: true } : item)) }));

const newJob = (tech) => ({ tech, items: [], n: { $counter: 0 } });
const sorted = (job) => job && { ...job, items: job.items.toSorted((one, other) => one.id.localeCompare(other.id)) };

/** `start(options)` returns a phone with `run(work, input)` and `reload()`. */
export async function shifts(nodes, start) {
  const { seed, pick } = seeded();

  await nodes[0].setOnline(true);
  await nodes[0].call('PUT', '/rules/shifts', RULE);
  const [tokens, expected] = [{}, new Map()];
  for (const name of PEOPLE) {
    tokens[name] = await nodes[0].token(name);
    expected.set(name, newJob(name));
    await nodes[0].put(`shifts/${name}`, newJob(name));
    await becomes(() => nodes[1].get(`shifts/${name}`), newJob(name));
  }
  const phones = [];
  for (const order of [nodes, nodes.toReversed()]) {
    const radios = await Promise.all(order.map(radio));
    phones.push({ radios, ...(await start({ nodes: radios.map(({ url }) => url), keep: { shifts: 'true' } })) });
  }
  async function handTo(phone, name) {
    phone.user = name;
    await phone.run(logIn, { token: tokens[name] });
  }
  const reaches = (phone, wanted) => until(async () => {
    const now = await phone.run(status);
    assert.deepEqual(now, { ...now, ...wanted }, `SEED=${seed}: ${JSON.stringify(now)}`);
  });
  for (const phone of phones) {
    await handTo(phone, pick(PEOPLE));
    await reaches(phone, { live: true });
  }
  await nodes[0].setOnline(false);

  let edits = 0;
  const editing = (work) => async (phone, jobs, mark) => {
    const job = pick(jobs);
    if (job) await work(phone, job, expected.get(job.$id), mark).then(() => edits++);
  };
  const steps = {
    note: editing(async (phone, { $id: id }, model, mark) => {
      await phone.run(note, { id, mark });
      model[mark] = true;
    }),
    add: editing(async (phone, { $id: id }, model, mark) => {
      await phone.run(add, { id, mark });
      model.items.push({ id: mark, done: false });
      model.n.$counter++;
    }),
    tick: editing(async (phone, { $id: id, items }, model) => {
      const mark = pick(items)?.id;
      await phone.run(tick, { id, mark });
      for (const item of model.items) item.done ||= item.id === mark;
    }),
    async create(phone, _, mark) {
      if (phone.user) expected.set(await phone.run(put, { id: pick([mark, undefined]), job: newJob(phone.user) }), newJob(phone.user));
    },
    async dispatch(_, __, mark) {
      expected.set(mark, newJob(pick(PEOPLE)));
      await pick(nodes).put(`shifts/${mark}`, expected.get(mark));
    },
    move(phone) {
      const near = pick(phone.radios);
      phone.radios.forEach((link) => link.set(link === near ? pick(['on', 'on', 'losing']) : 'off'));
    },
    // Without this step, the steps could outrun each connection. The node can still be behind.
    async arrive(phone) {
      const near = pick(phone.radios);
      phone.radios.forEach((link) => link.set(link === near ? 'on' : 'off'));
      if (phone.user) await reaches(phone, { node: near.url, live: true });
    },
    handOver: (phone) => handTo(phone, pick(PEOPLE)),
    async logOut(phone) {
      phone.user = undefined;
      await phone.run(logOut);
    },
    reload: (phone) => phone.reload(),
    partition: () => nodes[0].setOnline(pick([true, false, false])),
  };
  const weights = { note: 15, add: 20, tick: 15, create: 5, dispatch: 4, move: 10, arrive: 16, handOver: 7, logOut: 1, reload: 3, partition: 4 };
  const deck = Object.entries(weights).flatMap(([name, weight]) => Array(weight).fill(name));
  for (let step = 0; step < STEPS; step++) {
    const phone = pick(phones);
    const jobs = await phone.run(list);
    assert.deepEqual(jobs.filter(({ tech }) => tech !== phone.user), [], `SEED=${seed}: jobs of others on the phone of ${phone.user}`);
    await steps[pick(deck)](phone, jobs, `m${step}`);
  }
  assert.ok(edits > STEPS / 20, `SEED=${seed}: only ${edits} edits`);

  await nodes[0].setOnline(true);
  for (const phone of phones) {
    phone.radios.forEach((link) => link.set('on'));
    for (const user of PEOPLE) {
      await handTo(phone, user);
      await reaches(phone, { user, live: true, waiting: 0, refused: [] });
    }
  }
  for (const [id, job] of expected) {
    for (const node of nodes) await becomes(async () => sorted(await node.get(`shifts/${id}`)), sorted(job));
    const { changes } = await nodes[0].call('GET', `/documents/shifts/${id}/history`);
    assert.deepEqual(changes.filter(({ by }) => by !== job.tech && by !== 'admin'), []);
  }
}
