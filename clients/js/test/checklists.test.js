// Two phones and a Python service edit the same checklists at random, while a schema and a lock reject some of the edits. The people press
// Retry and Correct. The seed decides the steps, but not their timing.
//
// Each step writes a field, an item or a word of its own. So whatever the node has shown once must remain, and all must arrive in the end.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import { becomes, installed, phone, startNode, until } from './rig.js';
import { seeded } from './seed.js';

const STEPS = Number(process.env.STEPS ?? 150);
const LISTS = ['a', 'b'];
const COST_MAX = 10_000;
const SCHEMA = { properties: { items: { items: { patternProperties: { '^cost': { maximum: COST_MAX } } } } } };
const RULE = { read: 'true', write: "!doc.locked || auth.name == 'office'" };
const python = installed('python3');

/** Starts office.py, and returns a function that runs one of its commands. */
async function startOffice(t, node) {
  const parameters = [`${import.meta.dirname}/office.py`, `${node.url}/api/v1/documents/lists`, await node.token('office')];
  const child = spawn(python, parameters, { stdio: ['pipe', 'pipe', 'inherit'] });
  t.after(() => child.kill());
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  return async (...command) => {
    child.stdin.write(`${JSON.stringify(command)}\n`);
    return JSON.parse((await lines.next()).value);
  };
}

/** Returns the work of the people that a checklist contains, as one line for each piece. */
function workIn({ items, log }) {
  const fields = items.flatMap(({ id, ...item }) => Object.entries(item).filter(([name]) => /\d$/.test(name)).map(([name, value]) => `${id}.${name}=${value}`));
  const added = items.filter(({ id }) => id.startsWith('new')).map(({ id }) => id);
  return [...fields, ...added, ...(log.$text.match(/<\d+>/g) ?? [])].sort();
}

/** Each cost is derived from the number in the name of its field. */
const rightCost = (name) => 1000 + Number(name.slice('cost'.length));
const wrongCost = (name) => rightCost(name) * 100;
const withField = (items, id, name, value) => items.map((item) => (item.id === id ? { ...item, [name]: value } : item));

test('random rejections, retries and corrections lose no work, and change no untouched number', { skip: !python }, async (t) => {
  const { storages, label, pick } = seeded(['anna', 'ben']);
  const node = await startNode('office');
  t.after(node.stop);
  await node.call('PUT', '/schemas/lists', SCHEMA);
  await node.call('PUT', '/rules/lists', RULE);
  const office = await startOffice(t, node);
  for (const list of LISTS) await office('create', list, 30);
  const people = [];
  for (const name of ['anna', 'ben']) {
    const token = await node.token(name);
    people.push(Object.assign(await phone(t, [node], { keep: { lists: 'true' }, token: () => token, joinEdits: true, storage: storages[name] }), { name }));
    await people.at(-1).synced();
  }

  const expected = Object.fromEntries(LISTS.map((list) => [list, { work: [], visits: 0, seen: [] }]));
  const pressed = { Retry: 0, Correct: 0 };
  const anyItem = async ({ docs }, list) => pick((await docs.get(list)).items.filter(({ id }) => !id.startsWith('spare'))).id;
  async function type(person, list, name, text, valueOf) {
    // On a working link, each letter would go out before the next one exists.
    await person.offline();
    const id = await anyItem(person, list);
    const hasStamp = pick([true, false]);
    for (let length = 1; length <= text.length; length++) {
      await person.docs.update(list, ({ items }) => ({ items: withField(items, id, name, valueOf(text.slice(0, length))) }));
      if (hasStamp) await person.docs.update(list, { [`${person.name}Stamp`]: `${name} at ${length}` });
    }
    return id;
  }
  async function resolve(person, list) {
    const refused = (await person.status()).refusedDocuments.find(({ id }) => id === list);
    if (!refused) return;
    pressed[refused.violations.length ? 'Correct' : 'Retry']++;
    if (!refused.violations.length) return refused.retry();
    await refused.correct(refused.violations.map(({ path, value }) => {
      const [, , at, name] = path.split('/');
      assert.equal(value, wrongCost(name), `the violation at ${path} shows another value than the one entered`);
      return { path: ['items', Number(at), name], value: rightCost(name) };
    }));
  }
  const steps = {
    async cost(person, list, step) {
      const name = `cost${step}`;
      const id = await type(person, list, name, `${pick([rightCost, wrongCost])(name)}`, Number);
      return `${id}.${name}=${rightCost(name)}`;
    },
    note: async (person, list, step) => `${await type(person, list, `note${step}`, 'fine', String)}.note${step}=fine`,
    async tick(person, list, step) {
      const id = await anyItem(person, list);
      await person.docs.update(list, ({ items }) => ({ items: withField(items, id, `ok${step}`, true) }));
      return `${id}.ok${step}=true`;
    },
    async saveForm(person, list, step) {
      await person.offline();
      const [form, id] = [await person.docs.get(list), await anyItem(person, list)];
      await person.docs.put(list, { ...form, items: withField(form.items, id, `saved${step}`, true) });
      return `${id}.saved${step}=true`;
    },
    async add(person, list, step) {
      const item = { id: `new${step}` };
      await (pick([true, false]) ? person.docs.append(list, 'items', item) : person.docs.update(list, ({ items }) => ({ items: [item, ...items] })));
      return item.id;
    },
    async write(person, list, step) {
      await person.docs.update(list, ({ log }) => ({ log: { $text: `${log.$text}<${step}>` } }));
      return `<${step}>`;
    },
    async count(person, list) {
      await person.docs.increment(list, 'visits');
      expected[list].visits++;
    },
    office: (_, list, step) => office(pick(['add', 'reprice', 'reprice', 'remove', 'lock', 'unlock', 'unlock']), list, step),
    async sync(person) {
      person.radios[0].set('on');
      // A start connects without the pause between attempts.
      await person.reload();
      await person.synced();
    },
    radio: (person) => void person.radios[0].set(pick(['on', 'off', 'losing'])),
    reload: (person) => person.reload(),
    resolve,
  };
  const names = [...Object.keys(steps), 'cost', 'office', 'office', 'sync', 'sync', 'resolve'];

  async function check(list) {
    const work = workIn(await node.get(`lists/${list}`));
    assert.deepEqual(expected[list].seen.filter((piece) => !work.includes(piece)), [], 'confirmed work has disappeared');
    assert.deepEqual(work.filter((piece, at) => !expected[list].work.includes(piece) || piece === work[at + 1]), [], 'this is doubled, or nobody has meant it');
    assert.deepEqual(await office('audit', list, 0), []);
    expected[list].seen = work;
  }

  const log = [];
  try {
    for (let step = 1; step <= STEPS; step++) {
      const [name, person, list] = [pick(names), pick(people), pick(LISTS)];
      log.push(`${step} ${person.name} ${name} ${list}`);
      const piece = await steps[name](person, list, step);
      if (piece) expected[list].work.push(piece);
      for (const one of LISTS) await check(one);
    }
    for (const list of LISTS) await office('unlock', list, 0);
    for (const person of people) {
      await steps.sync(person);
      await until(async () => {
        for (const list of LISTS) await resolve(person, list);
        return !(await person.synced()).refused.length;
      });
    }
    for (const list of LISTS) {
      await check(list);
      const document = await node.get(`lists/${list}`);
      assert.deepEqual([workIn(document), document.visits.$counter], [expected[list].work.sort(), expected[list].visits]);
      for (const person of people) await becomes(async () => workIn(await person.docs.get(list)), workIn(document));
    }
    t.diagnostic(`pressed: ${JSON.stringify(pressed)}`);
  } catch (error) {
    t.diagnostic(`${label}: ${log.join(', ')}`);
    throw error;
  }
});
