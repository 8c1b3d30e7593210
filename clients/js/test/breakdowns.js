// Two phones and an office edit orders while radios, the uplink of a leaf and its disk fail at random. The seed decides the steps, but
// not their timing. In the end, and after a retry of what the leaf has lost, each edit must have had exactly its effect.
// The office also erases some orders, of which nothing may remain. And it moves one job from id to id, while phones edit the id that they know,
// and an import puts the job to its old ids again.

import assert from 'node:assert/strict';
import { becomes, fastClock, phone, startLeaf, until } from './rig.js';
import { seeded } from './seed.js';

const STEPS = Number(process.env.STEPS ?? 200);
/** All absences together stay below the week after which a phone stops waiting for a node. */
const ABSENCES_COUNT_MAX = 5;

const newOrder = () => ({ items: [], n: { $counter: 0 } });
const sorted = (order) => order && { ...order, items: order.items?.toSorted() };

export async function breakdowns(t, hub) {
  const { storages, label, pick } = seeded(['anna', 'ben']);
  const skip = fastClock(t);

  const shared = ['van:a', 'van:b', 'van:c'];
  const expected = new Map(shared.map((id) => [id, newOrder()]));
  for (const [id, order] of expected) await hub.put(`orders/${id}`, order);
  const doomed = ['van:u', 'van:v', 'van:w', 'van:x', 'van:y', 'van:z'];
  for (const id of doomed) await hub.put(`orders/${id}`, { name: 'SECRET' });
  const job = { ids: ['van:job-1', 'van:job-2', 'van:job-3'], id: 'van:job-1', order: newOrder(), left: new Map() };
  await hub.put(`orders/${job.id}`, job.order);
  const van = await startLeaf(t, hub, 'van', { own: ['orders'] });
  const phones = [];
  for (const [name, storage] of Object.entries(storages)) {
    const token = await hub.token(name);
    const one = Object.assign(await phone(t, [van, hub], { storage, keep: { orders: 'true' }, token: () => token }), { ids: [...shared] });
    for (const id of shared) await becomes(() => one.read(id), newOrder());
    phones.push(one);
  }
  await van.setOnline(false);

  let [retries, absences] = [0, 0];
  async function retry(one) {
    for (const edit of (await one.status()).refused) await edit.retry().then(() => retries++);
  }
  const editing = (work) => async (one, mark) => {
    const id = pick(one.ids);
    // A document that the leaf has lost can leave the phone at any moment.
    await work(one.docs, id, expected.get(id), mark).catch((error) => assert.match(error.message, /not on this device/));
  };
  const left = new Set(doomed);
  async function erase(id) {
    if (!left.delete(id)) return;
    await hub.erase(`orders/${id}`);
    expected.set(id, pick([undefined, newOrder()]));
    if (expected.get(id)) await hub.put(`orders/${id}`, newOrder());
  }
  async function useLateWork() {
    const path = `/documents/orders/${job.id}/conflicts`;
    const { conflicts } = await hub.call('GET', path);
    // More work on a field changes its conflict, which the office then sees the next time.
    if (conflicts.length) await hub.call('POST', path, { use: conflicts.map(({ id }) => id) }).catch((error) => assert.match(error.message, /"status":412/));
  }
  const steps = {
    async handOver() {
      const to = pick(job.ids.filter((id) => id !== job.id));
      const { version } = await hub.call('POST', `/documents/orders/${job.id}/move`, { to });
      job.left.set(job.id, await hub.get(`orders/${to}?version=${version}`)).delete(to);
      job.id = to;
    },
    async importAgain(_, mark) {
      const [id, order] = pick([...job.left]) ?? [];
      if (id) await hub.put(`orders/${id}`, { ...order, [mark]: (job.order[mark] = true) });
    },
    async longAbsence(one) {
      await one.offline();
      if (absences++ < ABSENCES_COUNT_MAX) skip(25 * 60);
    },
    async work(one, mark) {
      const copies = await Promise.all(job.ids.map(one.read));
      const id = job.ids.find((_, at) => copies[at] && !copies[at].moved_to) ?? job.ids[0];
      const made = pick([
        () => one.docs.update(id, () => ({ [mark]: true })).then(() => (job.order[mark] = true)),
        () => one.docs.append(id, 'items', mark).then(() => job.order.items.push(mark)),
        () => one.docs.increment(id, 'n').then(() => job.order.n.$counter++),
      ]);
      await made().catch((error) => assert.match(error.message, /not on this device/));
    },
    useLateWork,
    erase: () => erase(pick(doomed)),
    async confide(one, mark) {
      const change = pick([{ [mark]: 'SECRET' }, { items: [`SECRET ${mark}`] }]);
      // An order without a name is a later one with the same id.
      await one.docs.update(pick(doomed), ({ name }) => (name ? change : {})).catch((error) => assert.match(error.message, /not on this device/));
    },
    note: editing((docs, id, model, mark) => docs.update(id, () => ({ [mark]: true })).then(() => (model[mark] = true))),
    add: editing((docs, id, model, mark) => docs.append(id, 'items', mark).then(() => model.items.push(mark))),
    count: editing((docs, id, model) => docs.increment(id, 'n').then(() => model.n.$counter++)),
    async create(one) {
      one.ids.push(await one.docs.create(newOrder()));
      expected.set(one.ids.at(-1), newOrder());
    },
    async dispatch(_, mark) {
      const id = pick(shared);
      await hub.call('POST', '/batch', { operations: [{ op: 'patch', collection: 'orders', id, patch: [{ op: 'add', path: '/items/-', value: mark }] }] });
      expected.get(id).items.push(mark);
    },
    radio: (one) => pick(one.radios).set(pick(['on', 'off', 'losing'])),
    arrive: (one) => one.moveTo(pick([0, 0, 1])),
    reload: (one) => one.reload(),
    uplink: () => van.setOnline(pick([true, false, false])),
    disk: () => van.replaceDisk(),
    rest: () => skip(6),
    retry,
  };
  const weights = { note: 15, add: 15, count: 12, create: 3, dispatch: 6, radio: 8, arrive: 18, reload: 4, uplink: 8, disk: 3, rest: 5, retry: 3, confide: 15, erase: 3, handOver: 5, work: 20, useLateWork: 3, importAgain: 4, longAbsence: 2 };
  const deck = Object.entries(weights).flatMap(([name, weight]) => Array(weight).fill(name));
  for (let step = 0; step < STEPS; step++) await steps[pick(deck)](pick(phones), `m${step}`);

  for (const id of doomed) await erase(id);
  await van.setOnline(true);
  for (const one of phones) await one.moveTo(0);
  await until(async () => {
    skip(0.2);
    for (const one of phones) await retry(one);
    for (const one of phones) {
      const { waiting, error } = await one.status();
      // The last move can cut off the hub's answer to an edit that adds. Only the hub knows whether it has counted that edit.
      if (/may have it/.test(error)) one.radios[1].set('on');
      assert.equal(waiting, 0, `${label}: ${error}`);
    }
    await useLateWork();
    for (const [id, order] of [...expected, [job.id, job.order]]) {
      const copies = await Promise.all([hub.get(`orders/${id}`), ...phones.map((one) => one.read(id))]);
      assert.deepEqual({ [id]: copies.map(sorted) }, { [id]: copies.map(() => sorted(order)) });
    }
    for (const one of phones) assert.equal(one.stores('SECRET'), false);
  });
  t.diagnostic(`${retries} retries`);
}
