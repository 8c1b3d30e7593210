// In Node.js, at most one `open` holds a copy at a time, and a dead holder never blocks it.

import assert from 'node:assert/strict';
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, mkdirSync, readFileSync, readdirSync, symlinkSync, utimesSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import { Worker } from 'node:worker_threads';
import { CLIENT, folder, releasedPackage, until } from './rig.js';

const HOLDER = `${import.meta.dirname}/lock-holder.js`;
const IN_USE = /has this copy open/;
const CONTAINER = ['unshare', ...(process.getuid?.() ? ['--map-root-user'] : []), '--pid', '--net', '--fork', '--kill-child'];
const OLD = await releasedPackage('0.7');
const { openJournal } = await import(`${CLIENT}/dist/journal.js`);

const isLinux = process.platform === 'linux';
const hasContainers = spawnSync(CONTAINER[0], [...CONTAINER.slice(1), 'true']).status === 0;
if (!hasContainers) console.log('skipped: cannot create network namespaces, in which the lock of the npm package is tested');

/** Controls a running lock-holder.js. Each request resolves to 'done', to the message of an error, or to `undefined` if it has died. */
function control(t, runner, end) {
  const replies = createInterface({ input: runner.stdout })[Symbol.asyncIterator]();
  const ended = once(runner, runner instanceof Worker ? 'exit' : 'close');
  async function ask(command, parameters) {
    runner.stdin.write(`${JSON.stringify({ command, ...parameters })}\n`);
    return (await replies.next()).value;
  }
  const kill = () => (end(), ended);
  t.after(kill);
  return { runner, ended, ask, kill, open: (place, client = CLIENT) => ask('open', { place, client }) };
}

function inProcess(t, prefix = []) {
  const [program, ...parameters] = [...prefix, process.execPath, HOLDER];
  const child = spawn(program, parameters, { stdio: ['pipe', 'pipe', 'inherit'] });
  return control(t, child, () => child.kill('SIGKILL'));
}

function inWorker(t) {
  const worker = new Worker(HOLDER, { stdin: true, stdout: true });
  return control(t, worker, () => worker.terminate());
}

/** Checks that the copy opens, and that closing it leaves nothing of any lock behind. */
async function assertFree(place) {
  await (await openJournal(place)).close(true);
  assert.deepEqual(readdirSync(place), []);
}

const assertHeld = (place) => assert.rejects(openJournal(place).then((storage) => storage.close(false)), IN_USE);

function longFolder() {
  const place = `${folder()}/${'é'.repeat(100)}/${'x'.repeat(200)}`;
  mkdirSync(place, { recursive: true });
  return place;
}

async function withoutFlock(holder) {
  await holder.ask('hideFlock');
  return holder;
}

const starts = {
  process: inProcess,
  worker: inWorker,
  'worker without flock': (t) => withoutFlock(inWorker(t)),
  ...(hasContainers && { container: (t) => inProcess(t, CONTAINER), 'container without flock': (t) => withoutFlock(inProcess(t, CONTAINER)) }),
};
for (const [kind, start] of Object.entries(starts)) {
  test(`a ${kind} holds the copy until it is killed, whatever the length of the path`, async (t) => {
    const [holder, rival, places] = [await start(t), await start(t), [folder(), longFolder()]];
    for (const place of places) {
      assert.equal(await holder.open(place), 'done');
      assert.match(await rival.open(place), IN_USE);
      await assertHeld(place);
    }
    await holder.kill();
    // The end of a container's process can be reported a moment before its files are closed.
    for (const place of places) await (kind.startsWith('container') ? until(() => assertFree(place)) : assertFree(place));
  });
}

test('a second instance of the module and another path to the folder are kept out', async () => {
  const [place, link] = [folder(), `${folder()}/link`];
  symlinkSync(place, link);
  const storage = await openJournal(place);
  await assert.rejects((await import(`${CLIENT}/dist/journal.js?second`)).openJournal(place), IN_USE);
  await assertHeld(link);
  await storage.close(false);
  await assertFree(place);
});

test('a paused holder keeps the copy, and a backup of its folder opens', { skip: !isLinux }, async (t) => {
  const [holder, rival, place, backup] = [inProcess(t), inProcess(t), folder(), folder()];
  await holder.open(place);
  holder.runner.kill('SIGSTOP');
  await assertHeld(place);
  await rival.ask('hideFlock');
  assert.match(await rival.open(place), IN_USE);
  cpSync(place, backup, { recursive: true });
  await assertFree(backup);
});

test('without flock, a paused holder keeps the copy, even after contenders have filled its backlog', { skip: !isLinux }, async (t) => {
  const [holder, place] = [inProcess(t), folder()];
  await holder.ask('hideFlock');
  await holder.open(place);
  holder.runner.kill('SIGSTOP');
  await assertHeld(place);
  const path = `${place}/copy.holder/${readdirSync(`${place}/copy.holder`)[0]}`;
  await assert.rejects(async () => {
    for (;;) await once(connect(path).on('connect', function () { this.destroy(); }), 'connect');
  }, { code: 'EAGAIN' });
  await assertHeld(place);
  holder.runner.kill('SIGCONT');
  assert.equal(await holder.ask('close'), 'done');
  await assertFree(place);
});

test('a dead holder does not block the copy when another process has its id', async (t) => {
  const [holder, place] = [inProcess(t), folder()];
  await holder.open(place);
  await holder.kill();
  writeFileSync(`${place}/copy.lock`, readFileSync(`${place}/copy.lock`, 'utf8').replace(/\d+/, process.ppid));
  await assertFree(place);
});

test('exactly one of several contenders takes over from a dead holder', async (t) => {
  const [holder, ...rivals] = [inProcess(t), inProcess(t), inProcess(t), inWorker(t)];
  const places = Array.from({ length: 10 }, folder);
  for (const place of places) await holder.open(place);
  await holder.kill();
  const openHere = (place) => openJournal(place).then((storage) => (t.after(() => storage.close(false)), 'done'), ({ message }) => message);
  for (const place of places) {
    const outcomes = await Promise.all([...rivals.map((rival) => rival.open(place)), openHere(place), openHere(place)]);
    assert.deepEqual(outcomes.filter((outcome) => !IN_USE.test(outcome)), ['done']);
  }
});

test('a contender that dies at any step of taking over does not block the copy', async (t) => {
  const [holder, places] = [inProcess(t), Array.from({ length: 20 }, folder)];
  for (const place of places) await holder.open(place);
  await holder.kill();
  for (let steps = 0, outcome; !outcome; steps++) {
    const contender = inWorker(t);
    await contender.ask('dieAfter', { steps });
    outcome = await contender.open(places[steps]);
    await contender.kill();
    await assertFree(places[steps]);
  }
});

test('the lock does not keep its process alive', async (t) => {
  const holders = [inProcess(t), inProcess(t)];
  await holders[1].ask('forbidSockets');
  for (const holder of holders) {
    assert.equal(await holder.open(folder()), 'done');
    holder.runner.stdin.end();
    assert.deepEqual(await holder.ended, [0, null]);
  }
});

test('without sockets in the file system, a paused holder keeps the copy and a dead one does not', { skip: !isLinux }, async (t) => {
  const [holder, place] = [inProcess(t), folder()];
  await holder.ask('forbidSockets');
  assert.equal(await holder.open(place), 'done');
  holder.runner.kill('SIGSTOP');
  await assertHeld(place);
  await holder.kill();
  await assertFree(place);
});

if (hasContainers) {
  test('without sockets in the file system, the heartbeat of a container keeps others out', async (t) => {
    const [holder, place] = [inProcess(t, CONTAINER), folder()];
    await holder.ask('forbidSockets');
    assert.equal(await holder.open(place), 'done');
    await assertHeld(place);
  });
}

if (OLD) {
  for (const [name, first, second] of [['0.7 keeps this version out', OLD, CLIENT], ['this version keeps 0.7 out', CLIENT, OLD]]) {
    test(`${name} until it closes the copy or dies`, async (t) => {
      const [holder, rival, place] = [inProcess(t), inProcess(t), folder()];
      assert.equal(await holder.open(place, first), 'done');
      // The clock has been set forward since then.
      utimesSync(`${place}/copy.lock`, 1, 1);
      assert.match(await rival.open(place, second), IN_USE);
      await holder.ask('close');
      assert.deepEqual([await rival.open(place, second), await rival.ask('close'), await holder.open(place, first)], ['done', 'done', 'done']);
      await holder.kill();
      assert.deepEqual([await rival.open(place, second), await rival.ask('close')], ['done', 'done']);
      await assertFree(place);
    });
  }

  test('0.7 keeps this version out within one process', async () => {
    const place = folder();
    const old = await (await import(`${OLD}/dist/journal.js`)).openJournal(place);
    await assertHeld(place);
    await old.close(false);
    await assertFree(place);
  });
}

test('a lock file with the id of a running Node.js process blocks the copy until that process ends', async (t) => {
  const [holder, place] = [inProcess(t), folder()];
  await holder.ask('hideFlock');
  writeFileSync(`${place}/copy.lock`, `${holder.runner.pid}`);
  await assertHeld(place);
  await holder.kill();
  await assertFree(place);
});

test('a lock that 0.6 left before a reboot does not block the copy', { skip: !isLinux }, async (t) => {
  const service = spawn('cat');
  t.after(() => service.kill());
  for (const content of [service.pid, process.pid, '']) {
    const place = folder();
    writeFileSync(`${place}/copy.lock`, `${content}`);
    utimesSync(`${place}/copy.lock`, 1, 1);
    await assertFree(place);
  }
});
