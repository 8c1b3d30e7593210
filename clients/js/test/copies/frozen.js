// Opens the copies that released packages have left on phones. make.js has written an archive for each release, which contains:
//
// - `node`: the data folder of the node of that release, with which the phones have synced.
// - for each copy, the folder of its journal, or the records of its IndexedDB in V8's serialization, which keeps `undefined`.
// - `facts.json`: the time, and for each copy its storage, the options of its app, and what the package has reported.

import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { deserialize } from 'node:v8';
import { folder, phone, startNode } from '../rig.js';

/** Version 0.1 had no npm package. */
export const RELEASES = { 0.2: 'd925518', 0.3: '89ddaa7', 0.4: '277f507', 0.5: 'f36768d', 0.6: '94a8ccb', 0.7: 'd5082d9' };

// These values are part of the archives.
export const SECRET = btoa('the copies on phones still open!');
export const FIRST = { items: [{ id: 'roof' }], log: { $text: 'a' }, visits: { $counter: 1 }, title: 'old' };
export const CHANGES = {
  list: { items: [{ id: 'roof', ok: true }] },
  text: { log: { $text: 'a anna' } },
  counter: { visits: { $counter: 2 } },
};
export const FIELDS = Array.from({ length: 140 }, (_, n) => ({ [`f${n}`]: n }));
export const PHOTO = Uint8Array.from({ length: 50_000 }, (_, n) => n);

/** What a colleague has made of `FIRST` while the phone was offline. */
export const THEIRS = { items: [{ id: 'roof' }, { id: 'lift' }], log: { $text: 'a ben' }, visits: { $counter: 5 }, title: 'new' };

export const archiveOf = (version) => `${import.meta.dirname}/${version}.tar.gz`;

/** Unpacks the archive of a release, and returns its facts. */
export function unpack(version) {
  const root = folder();
  execFileSync('tar', ['-xzf', archiveOf(version), '-C', root]);
  return { root, ...JSON.parse(readFileSync(`${root}/facts.json`)), load: (name) => deserialize(readFileSync(`${root}/${name}.v8`)) };
}

/** Starts today's node on the data of a release. The clocks of its phones show `ageMs` after the time of the archive. */
export async function thaw(t, version, ageMs) {
  const { root, madeAtMs, copies, load } = unpack(version);
  const node = await startNode('office', { PEAT_FORMATION_SECRET: SECRET, PEAT_DATA_DIR: `${root}/node` });
  t.after(node.stop);
  const { now } = Date;
  const aheadMs = madeAtMs + ageMs - now();
  Date.now = () => now() + aheadMs;
  t.after(() => (Date.now = now));

  /** Opens a copy with today's package, offline. The app passes no token, so the phone uses its stored login. */
  function open(name) {
    const { storage, options } = copies[name];
    const copy = storage === 'journal' ? { name: `${root}/${name}` } : { records: load(name) };
    return phone(t, [node], { ...options, ...copy, storage, isOffline: true });
  }
  return { node, copies, open };
}
