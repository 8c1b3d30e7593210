// Uploads behind a load balancer that spreads requests over nodes.

import assert from 'node:assert/strict';
import { createHash, randomBytes } from 'node:crypto';
import { createServer, request as forward } from 'node:http';
import { connect } from 'node:net';
import { buffer } from 'node:stream/consumers';
import { after, test } from 'node:test';
import { listen, phone, startNode } from './rig.js';

const pods = [await startNode('pod-0')];
pods.push(await startNode('pod-1', { peer: pods[0] }));
const token = await pods[0].token('anna');
after(() => Promise.all(pods.map((pod) => pod.stop())));

/** Attaches files of these sizes, and returns the bytes sent for each of their bytes. `pick` selects the pod for the nth request of an upload. */
async function cost(t, sizes, { pick = (turn) => turn, refuse, hidden }) {
  let [turn, sentBytes] = [0, 0];
  const server = createServer(async (request, response) => {
    const [{ method, headers, url }, body] = [request, await buffer(request).catch(() => '')];
    const isUpload = /\/(uploads|blobs$)/.test(url);
    if (isUpload) sentBytes += body.length + request.rawHeaders.join(': ').length;
    if (refuse && body.length > 100_000) return refuse(response);
    forward(pods[isUpload ? pick(turn++) % pods.length : 0].url + url, { method, headers, agent: false }, (answer) => {
      delete answer.headers[hidden];
      answer.pipe(response.writeHead(answer.statusCode, answer.headers));
    }).on('error', () => response.destroy()).end(body);
  }).on('upgrade', ({ url, headers }, near) => {
    const far = connect(pods[0].port, '127.0.0.1').on('error', () => {});
    far.write([`GET ${url} HTTP/1.1`, ...Object.entries(headers).map((pair) => pair.join(': ')), '\r\n'].join('\r\n'));
    near.on('error', () => {}).pipe(far).pipe(near);
  });
  const anna = await phone(t, [], { nodes: [`http://127.0.0.1:${await listen(server)}`], keep: { jobs: 'true' }, token: () => token });
  for (const size of sizes) {
    const photo = await anna.docs.attach(new Blob([randomBytes(size)]));
    await anna.docs.create({ photo });
    assert.deepEqual((await anna.synced()).refused, []);
    const found = await Promise.all(pods.map((pod) => pod.call('GET', `/blobs/${photo.$blob}/status`)));
    assert.ok(found.some(({ state }) => state === 'complete'));
  }
  const factor = sentBytes / sizes.reduce((sum, size) => sum + size);
  t.diagnostic(`${factor.toFixed(3)} times the bytes`);
  return factor;
}

for (const [method, balancer] of Object.entries({
  'takes the pods in turn': {},
  'takes any pod': { pick: (turn) => createHash('sha256').update(`${turn}`).digest()[0] },
  'is sticky only at first': { pick: (turn) => (turn < 8 ? 0 : turn) },
  'is sticky, and hides the header with the hash': { pick: () => 0, hidden: 'peat-blob' },
})) {
  test(`files cost about their size at a balancer that ${method}`, async (t) => {
    assert.ok((await cost(t, Array(5).fill([5e4, 3e5, 1e6]).flat(), balancer)) <= 1.15);
  });
}

for (const [fault, refuse] of Object.entries({ refuses: (response) => response.writeHead(413).end(), breaks: (response) => response.destroy() })) {
  test(`file passes a balancer that ${fault} large requests`, (t) => cost(t, [5e5], { refuse }));
}
