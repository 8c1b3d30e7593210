// Aggregates that a node computes for a phone.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { after, test } from 'node:test';
import { Offline } from 'peat-mesh';
import ts from 'typescript';
import { PACKAGE, folder, phone, startNode } from './rig.js';

const node = await startNode('office');
after(node.stop);

test('aggregate counts documents that the phone does not keep, and takes and returns dates', async (t) => {
  const dueOf = (n) => new Date(Date.UTC(2030, 0, 1 + n));
  await node.fill('orders', 5, (n) => ({ depot: n < 2 ? 'north' : 'south', price: n, due: { $timestamp: dueOf(n).toISOString() } }));
  const anna = await phone(t, [node], { keep: { orders: 'false' }, dates: true, token: () => node.token('anna') });
  const { aggregate } = anna.docs;
  assert.deepEqual(await aggregate({ functions: ['count'] }), { groups: [{ count: 5 }] });
  const query = { functions: ['count', 'sum(doc.price)', 'max(doc.due)'], group: ['doc.depot'], filter: 'doc.due < args.end', args: { end: dueOf(4) } };
  assert.deepEqual((await aggregate({ ...query, order: '-sum(doc.price)', limit: 1 })).groups, [
    { 'doc.depot': 'south', count: 2, 'sum(doc.price)': 5, 'max(doc.due)': dueOf(3) },
  ]);
  assert.deepEqual((await aggregate({ functions: ['count', 'sum(doc.price)', 'avg(doc.price)'], filter: 'false' })).groups, [
    { count: 0, 'sum(doc.price)': 0, 'avg(doc.price)': null },
  ]);
  assert.ok((await aggregate({ functions: ['count'], filter: "doc.due < '2031'" })).notes.length);

  await assert.rejects(aggregate({ functions: [] }), TypeError);
  await assert.rejects(aggregate({ functions: ['median(doc.price)'] }), { name: 'Refused', status: 400 });
  await anna.offline();
  await assert.rejects(aggregate(query), Offline);
});

test('types know the names in a group, and the results of open and useStatus still accept mocks', () => {
  const app = `${folder()}/app.mts`;
  writeFileSync(app, `
    import { type Mesh, type Status, open } from '${PACKAGE}/dist/browser.js';
    import { useStatus } from '${PACKAGE}/dist/react.js';
    const mesh = await open({ nodes: [], keep: {} });
    const { groups: [group] } = await mesh.collection('orders').aggregate!({ functions: ['count', 'avg(doc.price)'], group: ['doc.depot'] });
    const values: [number, number | null, unknown, string[]?] = [group.count, group['avg(doc.price)'], group['doc.depot'], useStatus(mesh)!.roles];
    // @ts-expect-error
    group['sum(doc.price)'];
    declare const mock: Mesh;
    declare const status: Status;
    const mocks: [typeof mesh, typeof open, typeof useStatus] = [mock, async () => mock, () => status];`);
  const program = ts.createProgram([app], { strict: true, skipLibCheck: true, module: ts.ModuleKind.NodeNext, types: [] });
  assert.deepEqual(ts.getPreEmitDiagnostics(program).map(({ messageText }) => messageText), []);
});
