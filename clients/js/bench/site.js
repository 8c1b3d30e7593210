// A node that has the catalog, and serves the pages.

import { cpSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { PACKAGE, folder, startNode } from '../test/rig.js';
import { catalog } from './catalog.js';

/** @typedef {Awaited<ReturnType<typeof startSite>>} Site */

/** Documents in one request. */
const IMPORT_COUNT = 2_000;
/** Documents in the collection `stock`, which takes the edits, so that the catalog stays the same. */
const STOCK_COUNT = 2_000;

/**
 * @param {number} partsCount
 * @param {string} [oldBundle]
 */
export async function startSite(partsCount, oldBundle) {
  const [files, parts, stock] = [folder(), catalog(partsCount), catalog(STOCK_COUNT)];
  const json = JSON.stringify(parts);
  const packed = gzipSync(json);
  writeFileSync(join(files, 'parts.bin'), packed);
  writeFileSync(join(files, 'blank.html'), '<!doctype html><link rel="icon" href="data:,"><pre>blank</pre>');
  const bundles = { ours: join(PACKAGE, 'dist/peat-mesh.js'), dexie: join(PACKAGE, 'node_modules/dexie/dist/modern/dexie.min.mjs'), old: oldBundle };
  for (const [client, bundle] of Object.entries(bundles)) {
    if (!bundle) continue;
    cpSync(bundle, join(files, client, 'library.js'));
    cpSync(join(import.meta.dirname, 'page', client === 'dexie' ? 'dexie.js' : 'peat-mesh.js'), join(files, client, 'app.js'));
    for (const name of ['index.html', 'screen.js']) cpSync(join(import.meta.dirname, 'page', name), join(files, client, name));
  }
  const node = await startNode('office', { PEAT_HTTP_FILES: files });
  for (const [collection, all] of Object.entries({ parts, stock })) {
    for (let at = 0; at < all.length; at += IMPORT_COUNT) {
      await node.call('POST', '/import', all.slice(at, at + IMPORT_COUNT).map(({ id, ...document }) => ({ collection, id, document })));
    }
  }
  return { node, token: await node.token('anna'), parts, stock, jsonBytes: json.length, gzipBytes: packed.length };
}
