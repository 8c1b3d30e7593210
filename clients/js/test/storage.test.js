// The contract of the storages, on the journal, on fake-indexeddb and in Chromium. It also has the faults that only files can have.

import assert from 'node:assert/strict';
import { cpSync, readFileSync, readdirSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import { after, test } from 'node:test';
import { interceptFiles } from './file-steps.js';
import { CLIENT, findChromium, folder, listen, releasedPackage, startChromium } from './rig.js';
import { breakIndexedDbStep, cases, transaction } from './storage-contract.js';
import { installBrowserGlobals } from './storages.js';

const { BEFORE, CHANGE, TABLES, LISTED_BEFORE, LISTED_AFTER } = transaction;
const OLD = await releasedPackage('0.7');
const names = Object.keys(cases).filter((name) => OLD || !name.includes('0.7'));
const { openJournal } = await import(`${CLIENT}/dist/journal.js`);
const full = () => Object.assign(new Error('the disk is full'), { code: 'ENOSPC' });
const write = (storage, entries) => storage.transact([], () => new Map(entries));

/** Even steps fail before a call has had any effect, and odd steps after it has had its whole effect. */
function breakFileStep(step) {
  let left = step;
  const restore = interceptFiles(async (call, name) => {
    if (left-- === 0) throw full();
    const result = await call();
    if (name !== 'open' && left-- === 0) throw full();
    return result;
  });
  return () => (restore(), left < 0);
}

await installBrowserGlobals();
for (const [storage, opener, breakStep] of [['journal', 'openJournal', breakFileStep], ['indexeddb', 'openIndexedDb', breakIndexedDbStep]]) {
  for (const name of names) {
    test(`${name} (${storage})`, async () => {
      const place = folder();
      const openWith = (client) => async () => (await import(`${client}/dist/${storage}.js`))[opener](place);
      await (await cases[name]({ open: openWith(CLIENT), openOld: openWith(OLD), breakStep })).close(true);
    });
  }
}

const chromium = findChromium();
if (chromium) {
  const folders = { new: `${CLIENT}/dist`, old: `${OLD}/dist`, test: import.meta.dirname };
  const site = createServer(({ url }, response) => {
    const [, top, path] = /^\/(new|old|test)(\/.*\.js)$/.exec(url) ?? [];
    response.setHeader('content-type', top ? 'text/javascript' : 'text/html').end(top ? readFileSync(folders[top] + path) : '<!doctype html>');
  });
  let starting;
  async function startPage() {
    const page = await (await startChromium(chromium)).newPage();
    await page.goto(`http://127.0.0.1:${await listen(site)}`);
    return page;
  }
  after(async () => (await starting)?.context().browser().close());
  for (const name of names) {
    test(`${name} (Chromium)`, async () => (await (starting ??= startPage())).evaluate(async (name) => {
      const { cases, breakIndexedDbStep } = await import('/test/storage-contract.js');
      const openWith = (client) => async () => (await import(`/${client}/indexeddb.js`)).openIndexedDb(name);
      await (await cases[name]({ open: openWith('new'), openOld: openWith('old'), breakStep: breakIndexedDbStep })).close(true);
    }, name));
  }
}

/** Opens a journal that has the values from before the transaction. */
async function prepared() {
  const place = folder();
  const storage = await openJournal(place);
  await write(storage, BEFORE);
  return { place, storage };
}

/** Returns the content of a closed journal, and checks that it has no files besides those of its bytes. */
async function contentOf(place) {
  const storage = await openJournal(place);
  const lists = await storage.read(TABLES);
  await storage.close(false);
  const files = lists[0].filter(([, value]) => value instanceof Uint8Array).map(([key]) => `bytes%2F${key}`);
  assert.deepEqual(readdirSync(`${place}/copy-files`).sort(), files);
  return lists;
}

test('a crash at any step leaves the journal with all of a transaction or none of it', async () => {
  const { place, storage } = await prepared();
  const crashes = [];
  const restore = interceptFiles(async (call) => {
    const result = await call();
    crashes.push(folder());
    for (const name of ['copy.jsonl', 'copy-files']) cpSync(`${place}/${name}`, `${crashes.at(-1)}/${name}`, { recursive: true });
    return result;
  });
  await write(storage, CHANGE).finally(restore);
  await storage.close(false);
  const isCommitted = crashes.map((crash) => readFileSync(`${crash}/copy.jsonl`, 'utf8').includes('t/new'));
  assert.deepEqual([isCommitted[0], isCommitted.at(-1)], [false, true]);
  for (const [at, crash] of crashes.entries()) assert.deepEqual(await contentOf(crash), isCommitted[at] ? LISTED_AFTER : LISTED_BEFORE);
});

test('a failed transaction frees its space immediately, and a full disk still allows deletions', async () => {
  const { place, storage } = await prepared();
  const files = readdirSync(`${place}/copy-files`);
  let restore = interceptFiles((call, name) => (name === 'appendFile' ? Promise.reject(full()) : call()));
  await assert.rejects(write(storage, CHANGE).finally(restore), { code: 'ENOSPC' });
  assert.deepEqual(readdirSync(`${place}/copy-files`), files);
  restore = interceptFiles((call, name) => (name === 'writeFile' ? Promise.reject(full()) : call()));
  await write(storage, [['bytes/gone', undefined]]).finally(restore);
  assert.equal(readdirSync(`${place}/copy-files`).length, files.length - 1);
  await storage.close(false);
});

test('a failed line that cannot be cut off leaves the journal when the disk works again', async () => {
  const { place, storage } = await prepared();
  let isBroken = false;
  const restore = interceptFiles(async (call, name) => {
    const result = isBroken || (await call());
    if ((isBroken ||= name === 'appendFile')) throw full();
    return result;
  });
  await assert.rejects(write(storage, CHANGE).finally(restore), { code: 'ENOSPC' });
  await storage.close(false);
  assert.deepEqual(await contentOf(place), LISTED_BEFORE);
});

test('a journal that was deleted while it was open is written again in full', async () => {
  const { place, storage } = await prepared();
  rmSync(`${place}/copy.jsonl`);
  await assert.rejects(write(storage, CHANGE), { code: 'ENOENT' });
  await write(storage, CHANGE);
  await storage.close(false);
  assert.deepEqual(await contentOf(place), LISTED_AFTER);
});
