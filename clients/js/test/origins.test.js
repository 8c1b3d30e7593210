// A page behind a proxy: the status tells a rejected origin from a proxy that passes no WebSocket.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { createServer, request } from 'node:http';
import { connect } from 'node:net';
import { after, test } from 'node:test';
import { status } from './chaos.js';
import { CLIENT, findChromium, listen, startChromium, startNode, until } from './rig.js';

const browser = await startChromium(findChromium() || process.exit());
const node = await startNode('office');
after(() => Promise.all([browser.close(), node.stop()]));

/** Returns the error of a page behind a proxy that sets the node's `Host` for the paths that begin with `rewritten`. */
async function errorBehind(t, { rewritten, passesSockets }) {
  const headersOf = ({ url, headers }) => (url.startsWith(rewritten) ? { ...headers, host: `127.0.0.1:${node.port}` } : headers);
  const proxy = createServer((asked, response) => {
    if (asked.url === '/') return response.setHeader('content-type', 'text/html').end('<!doctype html>');
    if (asked.url === '/client.js') return response.setHeader('content-type', 'text/javascript').end(readFileSync(`${CLIENT}/dist/peat-mesh.js`));
    const relay = (answer) => answer.pipe(response.writeHead(answer.statusCode, answer.headers));
    asked.pipe(request(node.url + asked.url, { method: asked.method, headers: headersOf(asked) }, relay).on('error', () => response.destroy()));
  });
  proxy.on('upgrade', (asked, near) => {
    if (!passesSockets) return near.destroy();
    const far = connect(node.port, '127.0.0.1').on('error', () => near.destroy());
    far.write(`GET ${asked.url} HTTP/1.1\r\n${Object.entries(headersOf(asked)).map((header) => `${header.join(': ')}\r\n`).join('')}\r\n`);
    near.on('error', () => far.destroy()).pipe(far).pipe(near);
  });
  const page = await browser.newPage();
  t.after(() => page.close());
  await page.goto(`http://127.0.0.1:${await listen(proxy)}/#token=${await node.token('anna')}`);
  await page.evaluate(async () => void (window.mesh = await (await import('/client.js')).open({ nodes: [location.origin], keep: { jobs: 'true' } })));
  const { error, errorCode } = await until(() => page.evaluate(`(${status})({ mesh })`).then((now) => !!now.error && now));
  assert.equal(errorCode, 'websocket');
  return error;
}

for (const rewritten of ['/api', '/api/v1/ws']) {
  test(`status names the origin if a proxy changes Host for ${rewritten}`, async (t) => {
    assert.match(await errorBehind(t, { rewritten, passesSockets: true }), /rejects the origin of this page.*PEAT_HTTP_ORIGINS.*Host/);
  });
}

test('status names the WebSocket if a proxy keeps Host but passes none', async (t) => {
  assert.match(await errorBehind(t, { rewritten: '/other', passesSockets: false }), /answers HTTP, but no WebSocket/);
});
