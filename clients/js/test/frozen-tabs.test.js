// A visible tab takes over when the tab that syncs for it is frozen, and only then.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { copyFileSync } from 'node:fs';
import { test } from 'node:test';
import { becomes, releasedPackage, until } from './rig.js';
import { startSite, tabOf } from './tabs.js';

const { browser, node, files } = await startSite();
const devtools = await browser.newBrowserCDPSession();
const token = await node.token('anna');
const released = await releasedPackage('0.7');
if (released) copyFileSync(`${released}/dist/peat-mesh.js`, `${files}/released.js`);

/** Opens the app in a window that Playwright does not control, because Playwright keeps its pages from freezing. */
async function visit(browserContextId, address = '') {
  const { targetId } = await devtools.send('Target.createTarget', { url: `${node.url}/${address}`, browserContextId, newWindow: true });
  const { sessionId } = await devtools.send('Target.attachToTarget', { targetId });
  const waiting = [];
  devtools.on('Target.receivedMessageFromTarget', (event) => {
    const { id, result, error } = JSON.parse(event.message);
    if (event.sessionId === sessionId) waiting[id - 1]?.({ ...result, error });
  });
  async function send(method, params) {
    const { result, exceptionDetails, error } = await new Promise((resolve, reject) => {
      const message = JSON.stringify({ id: waiting.push(resolve), method, params });
      devtools.send('Target.sendMessageToTarget', { sessionId, message }).catch(reject);
    });
    assert.ifError(error ?? exceptionDetails);
    return result?.value;
  }
  const tab = tabOf((expression) => send('Runtime.evaluate', { expression, awaitPromise: true, returnByValue: true }));
  await until(() => tab.run(() => location.protocol === 'http:' && document.readyState === 'complete'));
  return { ...tab, setState: (state) => send('Page.setWebLifecycleState', { state }) };
}

/** Runs in a tab. Makes `tick()` stand for one second of its intervals, exposes its last channel, and counts the locks that it steals. */
function takeClock() {
  const [{ setInterval }, { request }, intervals] = [window, LockManager.prototype, []];
  window.setInterval = (work, ms) => (ms === 1000 ? -intervals.push(work) : setInterval(work, ms));
  window.tick = () => intervals.forEach((work) => work());
  window.BroadcastChannel = class extends BroadcastChannel {
    constructor(name) {
      window.channel = super(name);
    }
  };
  window.steals = 0;
  LockManager.prototype.request = function (name, options, work) {
    window.steals += !!options.steal;
    return request.call(this, name, options, work);
  };
}

/**
 * Runs in a tab. A test can freeze it at any moment, and a transaction that is open then would block the storage of all tabs.
 * This ends such transactions, but not those that the tab begins while it is frozen.
 */
function freezeBetweenTransactions() {
  const [{ transaction }, open] = [IDBDatabase.prototype, new Set()];
  IDBDatabase.prototype.transaction = function (...given) {
    const begun = transaction.apply(this, given);
    for (const end of ['complete', 'abort']) begun.addEventListener(end, () => open.delete(begun));
    open.add(begun);
    return begun;
  };
  document.addEventListener('freeze', () => open.forEach((begun) => {
    try {
      begun.abort();
    } catch {
      // It is being committed, which needs nothing more from this tab.
    }
  }));
}

/** Returns a visible tab, and a later one with this script that syncs for it. */
async function pair(t, script) {
  const { browserContextId: context } = await devtools.send('Target.createBrowserContext');
  t.after(() => devtools.send('Target.disposeBrowserContext', { browserContextId: context }));
  const visible = await visit(context, `#token=${token}`);
  await visible.run(takeClock).then(() => visible.open());
  await visible.has({ upToDate: true });
  const syncing = await visit(context);
  await syncing.run(freezeBetweenTransactions).then(() => syncing.open(script));
  await syncing.run(({ mesh }) => mesh.collection('jobs').create({}));
  for (const tab of [syncing, visible]) {
    await tab.has({ upToDate: true, waiting: 0 });
    await tab.run(({ mesh }) => new Promise((reported) => {
      window.shown = [];
      mesh.status(({ upToDate, errorCode }) => {
        window.errorCode = errorCode;
        reported(upToDate === window.shown.at(-1) || window.shown.push(upToDate));
      });
    }));
  }
  return { visible, syncing, seen: () => visible.run(() => ({ shown: window.shown, steals: window.steals })) };
}

test('visible tab leaves the lock to an idle tab', async (t) => {
  const { visible, seen } = await pair(t);
  await visible.run(async () => {
    for (let second = 0; second < 10; second++) {
      await new Promise((answered) => {
        window.channel.onmessage = answered;
        window.tick();
      });
    }
  });
  assert.deepEqual(await seen(), { shown: [true], steals: 1 });
});

for (const [version, script] of [['the same version', '/client.js'], ['0.7', released && '/released.js']]) {
  test(`visible tab takes over from a frozen tab of ${version}, and can read and write`, { skip: !script }, async (t) => {
    const { visible, syncing, seen } = await pair(t, script);
    const id = randomUUID();
    await syncing.run(({ mesh, id }) => new Promise((reported) => {
      mesh.collection('jobs').watchOne(id, (job) => reported((window.n = job?.n)));
    }), { id });
    await syncing.setState('frozen');
    // Until the visible tab can connect, it must not claim to be up to date.
    await visible.run(() => {
      const [{ fetch }, mayConnect] = [window, new Promise((resolve) => (window.connect = resolve))];
      window.fetch = (...request) => mayConnect.then(() => fetch(...request));
    });
    await node.put(`jobs/${id}`, { n: 1 });
    await becomes(() => visible.run(() => window.tick()).then(seen), { shown: [true, false], steals: 2 });
    await visible.run(() => window.connect());
    await visible.has({ upToDate: true });
    await visible.run(({ mesh, id }) => mesh.collection('jobs').update(id, ({ n }) => ({ n: n + 1 })), { id });
    await becomes(() => node.get(`jobs/${id}`), { n: 2 });

    await syncing.setState('active');
    await becomes(() => visible.run(() => window.tick()).then(() => syncing.run(() => window.n)), 2);
    await syncing.has({ upToDate: true });
  });
}

test('visible tab does not stay up to date while a frozen tab blocks the storage', async (t) => {
  const { visible, syncing, seen } = await pair(t);
  await syncing.run(() => new Promise((begun) => {
    // Without the patch of this test, this transaction remains open when the tab freezes.
    const request = indexedDB.open('peat-mesh');
    request.onsuccess = () => {
      const transaction = Object.assign(request.result.transaction('values', 'readwrite'), { abort() {} });
      const keepOpen = () => (transaction.objectStore('values').get('none').onsuccess = () => begun(void keepOpen()));
      keepOpen();
    };
  }));
  await syncing.setState('frozen');
  await becomes(() => visible.run(() => window.tick()).then(seen), { shown: [true, false], steals: 2 });
  // The error comes much later, when the storage counts as lost.
  assert.equal(await visible.run(() => window.errorCode), undefined);
});
