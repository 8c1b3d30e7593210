// Files on this device: those that wait for their upload, and a cache of all others.

import { type Api, hasStatus } from './api.js';
import { blake3 } from './blake3.js';
import type { Copy } from './copy.js';
import { hashesIn } from './json.js';
import type { Link } from './link.js';
import { newId } from './row.js';
import type { File } from './types.js';
import { DAY_MS } from './waiting.js';

/** Size of the cache, in bytes. The oldest files go first. */
const CACHE_BYTES_MAX = 256 << 20;

export async function attach(copy: Copy, collection: string, blob: Blob): Promise<File> {
  const bytes = new Uint8Array(await blob.arrayBuffer());
  const { size, type, name } = blob as globalThis.File;
  const file = { $blob: await blake3(bytes), size, ...(name && { name }), ...(type && { type }) };
  await makeRoom(copy);
  await copy.write((write) => {
    write('bytes', file.$blob, bytes);
    write('file', file.$blob, { size, at: Date.now() });
    write('upload', file.$blob, { collection, file });
  });
  return file;
}

export async function openFile(copy: Copy, { $blob: hash, type }: File, connected: () => Promise<Api>): Promise<Blob> {
  // Other clients write the reference, and it becomes a path.
  if (!/^[0-9a-f]{64}$/.test(hash)) throw new TypeError(`${hash} is not the hash of a file`);
  const stored = await copy.get('bytes', hash);
  if (stored) return new Blob([stored], { type });
  const blob = await (await connected()).bytes(`/blobs/${hash}`);
  if (blob.size <= CACHE_BYTES_MAX) {
    const bytes = new Uint8Array(await blob.arrayBuffer());
    await makeRoom(copy);
    const cached = copy.write((write) => {
      write('bytes', hash, bytes);
      write('file', hash, { size: blob.size, at: Date.now() });
    });
    // A device without space can still show the file.
    await cached.catch(console.warn);
  }
  return blob.slice(0, blob.size, type);
}

/** Uploads one file, except for collections that are held. Returns `false` if none waits. */
export async function uploadNext({ api, copy, node }: Link, isHeld: (collection: string) => boolean) {
  const next = (await copy.list('upload')).find(([, { collection }]) => !isHeld(collection));
  if (!next) return false;
  const [hash, { collection, file }] = next;
  const bytes = await copy.get('bytes', hash);
  let reason = bytes ? undefined : 'the file is no longer on this device';
  try {
    if (bytes) await api.bytes('/blobs', new Blob([bytes]));
  } catch (error) {
    if (!hasStatus(error, 403, 413, 507)) throw error;
    reason = error.message;
  }
  await copy.write((write) => {
    write('upload', hash, undefined);
    write('file', hash, { size: file.size, at: Date.now(), node: reason ? undefined : node });
    if (reason) write('refused', newId(), { address: `${collection}/${hash}`, file, reason });
  });
  return true;
}

/** Returns whether an edit can follow its files. Repeats an upload to another node, and an old one, which the node may have deleted. */
export async function areUploaded({ copy, node }: Link, collection: string, change: unknown) {
  for (const hash of hashesIn(change)) {
    if (await copy.get('upload', hash)) return false;
    const file = await copy.get('file', hash);
    if (file?.node && (file.node !== node || Date.now() - file.at > DAY_MS)) {
      await copy.write((write) => write('upload', hash, { collection, file: { $blob: hash, size: file.size } }));
      return false;
    }
  }
  return true;
}

/** Marks files as referenced at a node, so that later edits do not upload them again. */
export async function confirmFiles(copy: Copy, changes: unknown) {
  for (const hash of new Set(hashesIn(changes))) {
    const file = await copy.get('file', hash);
    if (file?.node) await copy.write((write) => write('file', hash, { ...file, node: undefined }));
  }
}

/** Shrinks the cache. Files of waiting and refused edits stay. */
async function makeRoom(copy: Copy) {
  const files = await copy.list('file');
  let excess = files.reduce((sum, [, { size }]) => sum + size, -CACHE_BYTES_MAX);
  if (excess <= 0) return;
  const rows = await copy.read('row', (await copy.list('task')).map(([address]) => address));
  const needed = new Set(hashesIn([rows, await copy.list('upload'), await copy.list('refused')]));
  await copy.write((write) => {
    for (const [hash, { size }] of files.sort(([, one], [, other]) => one.at - other.at)) {
      if (excess <= 0 || needed.has(hash)) continue;
      excess -= size;
      write('file', hash, undefined);
      write('bytes', hash, undefined);
    }
  });
}
