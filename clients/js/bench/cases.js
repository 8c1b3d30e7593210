// What the benchmark does, and what it measures.

import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { folder, radio } from '../test/rig.js';
import { withBrowser } from './browser.js';
import { PAGE_COUNT } from './page/screen.js';

/** @import { Tab } from './browser.js' */
/** @import { Figures } from './report.js' */
/** @import { Site } from './site.js' */

/** The quiet time before a measurement. */
const BEFORE_MS = 1_000;
/** The quiet time after which no more work is expected, such as that on an index. */
const SETTLED_MS = 3_000;
const BREAK_BYTES = 1e6;
/** After this many breaks, a fill counts as one that never ends. */
const BREAKS_COUNT_MAX = 40;
/** Returns to the list in one run, of which the mean counts. */
const RETURNS_COUNT = 3;
/** Edits in one measurement, of which the mean counts. */
const EDITS_COUNT = 50;
const WAITING_COUNT = 2_000;

/**
 * Returns the CPU time of `work`, in milliseconds.
 * @param {Tab} tab
 * @param {() => Promise<unknown>} work
 */
async function cost({ cpu }, work) {
  const startMs = await cpu.quiet(BEFORE_MS);
  await work();
  return cpu.usedMs() - startMs;
}

/**
 * Checks a list on the screen. Without a search, Dexie has no total.
 * @param {Site} site
 * @param {{ lines: string[], total?: number }} shown
 * @param {string} [text]
 */
function check({ parts }, { lines, total = parts.length }, text = '') {
  const all = parts.filter(({ name }) => name.includes(text)).map(({ id, name }) => `${name} ${id}`).sort();
  assert.deepEqual({ lines, total }, { lines: all.slice(0, PAGE_COUNT), total: all.length });
}

/**
 * Returns the CPU time until a list shows, and checks that list.
 * @param {Site} site
 * @param {Tab} tab
 * @param {string} [text]
 */
async function listCost(site, tab, text) {
  let shown;
  const ms = await cost(tab, async () => (shown = await tab.call('list', text)));
  check(site, shown, text);
  return ms;
}

/**
 * Measures the use of a full copy, in a browser that has just started.
 * @param {Site} site
 * @param {Tab} tab
 * @param {string} url
 * @param {string[]} rows
 */
async function measureUse(site, tab, url, rows) {
  // What a browser sets up for its first page is no cost of a client.
  await tab.goto(new URL('/blank.html', url).href);
  const startMs = await tab.cpu.quiet(SETTLED_MS);
  await tab.goto(url);
  const shown = await tab.call('start', site.token);
  const loadMs = tab.cpu.usedMs() - startMs;
  check(site, shown);
  await tab.call('live');
  const settledMs = (await tab.cpu.quiet(SETTLED_MS)) - startMs;
  /** @type {Figures} */
  const figures = rows.includes('load') ? { loadMs, settledMs } : {};
  if (rows.includes('back')) {
    const [parts, costs] = [site.parts.slice(-RETURNS_COUNT), []];
    for (const { id, name } of parts) {
      assert.deepEqual((await tab.call('detail', id)).lines, [`${name} ${id}`]);
      costs.push(await listCost(site, tab));
    }
    figures.backMs = costs.reduce((sum, ms) => sum + ms) / costs.length;
  }
  if (rows.includes('search')) {
    figures.firstLetterMs = await listCost(site, tab, 'v');
    figures.letterMs = ((await listCost(site, tab, 'va')) + (await listCost(site, tab, 'val'))) / 2;
  }
  return figures;
}

/**
 * Fills a new profile, and then uses it.
 * @param {Site} site
 * @param {string} client
 * @param {string[]} rows
 * @returns {Promise<Figures>}
 */
export async function measureLists(site, client, rows) {
  const [profile, link] = [folder(), await radio(site.node)];
  const url = `${link.url}/${client}/index.html`;
  const fill = await withBrowser(profile, async (tab) => {
    await tab.goto(url);
    const startMs = await tab.cpu.quiet(SETTLED_MS);
    link.sentBytes = link.receivedBytes = 0;
    await tab.call('start', site.token);
    await tab.call('fill');
    const fillMs = (await tab.cpu.quiet(SETTLED_MS)) - startMs;
    check(site, await tab.call('shown'));
    return { fillMs, fillBytes: link.sentBytes + link.receivedBytes };
  });
  const use = rows.some((row) => row !== 'fill') && (await withBrowser(profile, (tab) => measureUse(site, tab, url, rows)));
  rmSync(profile, { recursive: true, maxRetries: 5 });
  return { ...(rows.includes('fill') && fill), ...use };
}

/**
 * Fills a new profile over a link on which all connections break again and again.
 * @param {Site} site
 * @returns {Promise<Figures>}
 */
export function measureBreaks(site) {
  return withBrowser(folder(), async (tab) => {
    const link = await radio(site.node);
    await tab.goto(`${link.url}/ours/index.html`);
    Object.assign(link, { sentBytes: 0, receivedBytes: 0, breakEvery: BREAK_BYTES, isTotal: true });
    const givenUp = new Promise((resolve) => (link.onBreak = () => link.breaks >= BREAKS_COUNT_MAX && resolve(false)));
    await tab.call('start', site.token);
    const isLive = await Promise.race([tab.call('fill').then(() => true), givenUp]);
    link.set('off');
    await tab.cpu.quiet(SETTLED_MS);
    const shown = await tab.call('shown');
    if (isLive) check(site, shown);
    return { brokenBytes: link.sentBytes + link.receivedBytes, breaks: link.breaks, missing: site.parts.length - shown.total };
  });
}

/**
 * Measures offline edits, each until the status counts it.
 * @param {Site} site
 * @param {'spread' | 'single'} kind Whether each edit has its own document, or all have the same.
 * @returns {Promise<Figures>}
 */
export function measureEdits(site, kind) {
  const ids = (count, from = 0) => Array.from({ length: count }, (_, at) => site.stock[kind === 'spread' ? from + at : 0].id);
  return withBrowser(folder(), async (tab) => {
    const link = await radio(site.node);
    await tab.goto(`${link.url}/ours/index.html`);
    await tab.call('connect', site.token, 'stock');
    await tab.call('live');
    // Otherwise, only the first measurement would pay for compiling the code.
    await tab.call('edit', ids(EDITS_COUNT));
    await tab.call('reaches', { waiting: 0 });
    link.set('off');
    await tab.call('reaches', { node: null });
    const editCost = async (waiting) => {
      await tab.call('reaches', { waiting });
      await tab.cpu.quiet(SETTLED_MS);
      return (await cost(tab, () => tab.call('edit', ids(EDITS_COUNT), waiting))) / EDITS_COUNT;
    };
    const noneMs = await editCost(0);
    await tab.call('edit', ids(WAITING_COUNT - EDITS_COUNT, EDITS_COUNT));
    return { [`${kind}NoneMs`]: noneMs, [`${kind}WaitingMs`]: await editCost(WAITING_COUNT) };
  });
}
