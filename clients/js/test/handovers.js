// An office hands jobs over and closes reports, while phones with a filter go offline, stay away for days, and save old forms.
// Each edit writes a value of its own. In the end, that value must be in an open job, a report, a conflict or a refusal, unless someone
// who had seen it has replaced it. And after each return, the marks of a phone must equal those of the node.

import assert from 'node:assert/strict';
import { fastClock, phone, until } from './rig.js';
import { seeded } from './seed.js';

const STEPS = Number(process.env.STEPS ?? 200);

const valuesIn = (value) => JSON.stringify(value ?? null).match(/value-\d+/g) ?? [];

export async function handovers(t, hub) {
  const { storages, label, pick } = seeded(['anna', 'ben', 'carl']);
  const skip = fastClock(t);

  // Each job is the list of its ids, the present one last.
  const jobs = [['a-0'], ['b-0'], ['c-0']];
  for (const [id] of jobs) await hub.put(`work/${id}`, { customer: 'Dairy' });
  const isOld = (id) => !jobs.some((ids) => ids.at(-1) === id);
  const conflictsOf = async (id) => (await hub.call('GET', `/documents/work/${id}/conflicts`)).conflicts;
  const phones = [];
  for (const [name, storage] of Object.entries(storages)) {
    const token = await hub.token(name);
    const one = await phone(t, [hub], { storage, keep: { work: '!has(doc.moved_to) && !has(doc.closed)' }, conflicts: true, token: () => token });
    await one.synced();
    phones.push(Object.assign(one, { forms: [], newReports: [], isAway: false }));
  }

  const [reports, written, replaced] = [[], [], new Set()];
  function newValue() {
    written.push(`value-${written.length}`);
    return written.at(-1);
  }
  /** At an old id, writers compete for one field. At the present one, a later write would end the conflicts of that field. */
  const newField = (id) => ({ [pick([true, false]) && id && isOld(id) ? 'note' : `f${written.length}`]: newValue() });
  function replacing(seen, content) {
    for (const value of valuesIn(seen)) if (!valuesIn(content).includes(value)) replaced.add(value);
    return content;
  }
  async function leave(one) {
    await one.offline();
    one.isAway = true;
  }
  async function arrive(one) {
    await one.moveTo(0).then(one.synced);
    Object.assign(one, { isAway: false, newReports: [] });
    for (const id of jobs.map((ids) => ids.at(-1))) {
      await until(async () => assert.deepEqual([id, (await one.docs.get(id)).$hasConflicts], [id, (await conflictsOf(id)).length > 0]));
    }
  }
  const steps = {
    leave,
    arrive,
    async longAbsence(one) {
      await leave(one);
      skip(62 * 60);
      await one.reload();
    },
    async loseAnswer(one) {
      if (!one.isAway || !(await one.status()).waiting) return;
      one.radios[0].set('losing');
      await until(() => one.radios[0].state === 'off');
      await leave(one);
      one.newReports = [];
    },
    async edit(one) {
      const change = (seen) => replacing(seen, { ...seen, ...newField(seen.$id) });
      for (const id of pick(jobs)) await one.docs.update(id, change).catch((error) => assert.match(error.message, /not on this device/));
    },
    async openForm(one) {
      for (const id of pick(jobs)) if (await one.read(id)) one.forms.push([id, await one.read(id)]);
    },
    async saveForm(one) {
      const [id, form] = pick(one.forms.filter(([id]) => isOld(id))) ?? [];
      if (id) await one.docs.put(id, replacing([form, await one.read(id)], { ...form, ...newField(id) }));
    },
    async importAgain() {
      const id = pick(jobs.flat().filter(isOld));
      if (id) await hub.put(`work/${id}`, { customer: 'Dairy', ...newField(id) });
    },
    async handOver(_, step) {
      const ids = pick(jobs);
      await hub.call('POST', `/documents/work/${ids.at(-1)}/move`, { to: `job-${step}` });
      ids.push(`job-${step}`);
    },
    async review() {
      const id = pick(jobs).at(-1);
      const conflicts = await conflictsOf(id);
      const use = conflicts.filter(({ field, value }) => field !== 'doc.note' && value);
      const discard = conflicts.filter((one) => !use.includes(one));
      if (!conflicts.length) return;
      // More work on a field changes its conflict, which the office then sees the next time.
      await hub.call('POST', `/documents/work/${id}/conflicts`, { use: use.map(({ id }) => id), discard: discard.map(({ id }) => id) })
        .then(() => replacing(discard.map(({ value }) => value), {}), (error) => assert.match(error.message, /"status":412/));
    },
    async beginReport(_, step) {
      reports.push(`report-${step}`);
      await hub.put(`work/report-${step}`, { ...newField(), ...pick([{ closed: true }, {}]) });
      for (const one of phones) if (one.isAway) one.newReports.push(`report-${step}`);
    },
    closeReport: () => reports.length && hub.patch(`work/${pick(reports)}`, { ...newField(), closed: true }),
    createReport: (one) => one.newReports.length && one.docs.put(one.newReports.pop(), newField()),
  };
  const weights = { leave: 8, arrive: 8, longAbsence: 5, loseAnswer: 2, edit: 15, openForm: 10, saveForm: 15, importAgain: 6, handOver: 6, review: 8, beginReport: 4, closeReport: 3, createReport: 8 };
  const deck = Object.entries(weights).flatMap(([name, weight]) => Array(weight).fill(name));
  for (let step = 0; step < STEPS; step++) await steps[pick(deck)](pick(phones), step);

  for (const one of [...phones, ...phones]) await arrive(one);
  for (const id of jobs.flat()) assert.equal('moved_to' in (await hub.get(`work/${id}`)), isOld(id), id);
  const kept = [...replaced];
  for (const id of [...jobs.map((ids) => ids.at(-1)), ...reports]) kept.push(await hub.get(`work/${id}`), (await conflictsOf(id)).map(({ value }) => value));
  for (const one of phones) kept.push((await one.status()).refused.map(({ change }) => change));
  const found = new Set(valuesIn(kept));
  assert.deepEqual(written.filter((value) => !found.has(value)), [], label);
  t.diagnostic(`${written.length} edits, of which ${replaced.size} were replaced on purpose`);
}
