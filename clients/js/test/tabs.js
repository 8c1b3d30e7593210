// Tabs of an app in Chromium, which a node serves.

import assert from 'node:assert/strict';
import { copyFileSync, writeFileSync } from 'node:fs';
import { after } from 'node:test';
import { status } from './chaos.js';
import { CLIENT, findChromium, folder, startChromium, startNode, until } from './rig.js';

/** Starts a browser, and a node that serves an empty page and the package as `/client.js`. Ends the process without Chromium. */
export async function startSite() {
  const browser = await startChromium(findChromium() || process.exit());
  const files = folder();
  copyFileSync(`${CLIENT}/dist/peat-mesh.js`, `${files}/client.js`);
  writeFileSync(`${files}/index.html`, '<!doctype html>');
  const node = await startNode('office', { PEAT_HTTP_FILES: files });
  after(() => Promise.all([browser.close(), node.stop()]));

  /** Returns a browser profile in which no page may throw. */
  async function device(t) {
    const [context, errors] = [await browser.newContext(), []];
    context.on('weberror', (thrown) => errors.push(thrown.error()));
    t.after(() => context.close().then(() => assert.deepEqual(errors, [])));
    return context;
  }

  /** Loads the page at `address`, without opening the copy. */
  async function visit(context, address = '') {
    const page = await context.newPage();
    await page.goto(`${node.url}/${address}`);
    const tab = tabOf((script) => page.evaluate(script));
    return { ...tab, page, reload: () => page.reload().then(() => tab.open()) };
  }
  return { browser, node, files, device, visit };
}

/** Returns the functions that tests use on a tab, in which `evaluate` runs a script. */
export function tabOf(evaluate) {
  const run = (work, input = {}) => evaluate(`(${work})({ ...${JSON.stringify(input)}, mesh: window.mesh })`);
  const open = (script = '/client.js') => run(async ({ script }) => {
    window.mesh = await (await import(script)).open({ nodes: [location.origin], keep: { jobs: 'true' } });
  }, { script });
  const has = (wanted) => until(async () => {
    const now = await run(status);
    assert.deepEqual(now, { ...now, ...wanted });
  });
  return { run, open, has };
}
