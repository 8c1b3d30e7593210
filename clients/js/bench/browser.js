// Chromium with a profile on disk. An incognito window would keep IndexedDB in memory.

import assert from 'node:assert/strict';
import { setTimeout as pause } from 'node:timers/promises';
import { chromium } from 'playwright-core';
import { findChromium } from '../test/rig.js';
import { startMeter } from './cpu.js';

/**
 * @typedef {object} Tab
 * @property {(url: string) => Promise<unknown>} goto
 * @property {(name: string, ...given: unknown[]) => Promise<any>} call Calls a function that the app of the page exports.
 * @property {ReturnType<typeof startMeter>} cpu
 */

/** Longest call of a function of the page. */
const CALL_MS_MAX = 900_000;
const FLAGS = ['--disable-gpu', '--no-proxy-server', '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1'];

/**
 * Runs a browser until `work` ends.
 * @template T
 * @param {string} profile
 * @param {(tab: Tab) => Promise<T>} work
 */
export async function withBrowser(profile, work) {
  const executablePath = findChromium();
  assert.ok(executablePath, 'the benchmark needs Chromium; install it');
  const context = await chromium.launchPersistentContext(profile, { executablePath, args: FLAGS, locale: 'en-US' });
  let cpu;
  try {
    const { processInfo } = await (await context.browser().newBrowserCDPSession()).send('SystemInfo.getProcessInfo');
    cpu = startMeter(processInfo.find(({ type }) => type === 'browser').id);
    const [page] = context.pages();
    page.on('pageerror', console.error);
    const call = (name, ...given) => Promise.race([
      page.evaluate(([name, given]) => window.app[name](...given), [name, given]),
      pause(CALL_MS_MAX, undefined, { ref: false }).then(() => assert.fail(`${name} has not ended after ${CALL_MS_MAX} ms`)),
    ]);
    return await work({ goto: (url) => page.goto(url), call, cpu });
  } finally {
    cpu?.stop();
    await context.close();
  }
}
