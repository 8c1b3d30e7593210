// Files on this device: those that wait for their upload, and those that were opened.

import type { Schemas } from './api.js';
import { CACHE_BYTES_MAX, makeRoom } from './cache.js';
import { AUTHOR, type Copy, authorIn } from './copy.js';
import { download, hashOf } from './downloads.js';
import { bytesIn } from './http/blobs.js';
import { hashesIn, isHash } from './json.js';
import { type Link, pathOf } from './link.js';
import { newId } from './row.js';
import { isErased } from './sweep.js';
import { type File, Refused } from './types.js';
import { sendPiece } from './uploads.js';
import { DAY_MS, isOverdue, isWithin } from './waiting.js';

/** Pause before a node gets a file again that it has refused, in milliseconds. */
const REFUSED_PAUSE_MS = 600_000;
/** How long the device offers an attached file to other nodes, in milliseconds. */
const OFFER_MS_MAX = 30 * DAY_MS;

export async function attach(copy: Copy, collection: string, blob: Blob): Promise<File> {
  const owner = (await copy.author(collection))[0];
  const check = (now: unknown[]) => {
    if (owner && !now.includes(owner)) throw new Error(`cannot attach the file: ${owner} is logged out`);
  };
  const bytes = await bytesIn(blob);
  const { size, type, name } = blob as globalThis.File;
  const file = { $blob: await hashOf(bytes), size, ...(name && { name }), ...(type && { type }) };
  await makeRoom(copy);
  await copy.transact(AUTHOR, (write, people) => {
    check(authorIn(people, collection));
    write('bytes', file.$blob, bytes);
    write('file', file.$blob, { size, at: Date.now() });
    write('upload', file.$blob, { collection, file });
  });
  // A large file takes a while to store, and the edit that follows would belong to the next person.
  check(await copy.author(collection));
  return file;
}

export async function openFile(copy: Copy, { $blob: hash, size, type }: File, connected: () => Promise<Link>): Promise<Blob> {
  // Other clients write the reference, and it becomes a path.
  if (!isHash(hash)) throw new TypeError(`${hash} is not the hash of a file`);
  // The bytes of a parked file have no record.
  const stored = (await copy.get('file', hash)) && (await copy.get('bytes', hash));
  if (stored) return new Blob([stored], { type });
  const link = await connected();
  const { blob, documents } = await download(link, connected, hash, size);
  if (blob.size <= CACHE_BYTES_MAX) {
    const bytes = await bytesIn(blob);
    await makeRoom(copy);
    const cached = link.copy.transact([], (write) => {
      write('bytes', hash, bytes);
      write('file', hash, { size: blob.size, at: Date.now(), documents });
    }, 'cache');
    // A device without space can still show the file.
    await cached.catch(console.warn);
  }
  return blob.slice(0, blob.size, type);
}

/**
 * Sends a piece of the smallest file, except for collections that are held. Returns `false` if none waits.
 * A file is refused once all nodes have refused it.
 */
export async function uploadNext(link: Link, nodes: string[], isHeld: (collection: string) => boolean) {
  const { api, copy, node } = link;
  const next = (await copy.list('upload')).sort(([, one], [, other]) => one.file.size - other.file.size).find(
    ([, { collection, refusals }]) => !isHeld(collection) && !isWithin(REFUSED_PAUSE_MS, refusals?.[api.url]),
  );
  if (!next) return false;
  if (await isErased(link, next[0])) return true;
  const [outcome, at] = [await sendPiece(link, next[0]), Date.now()];
  if (!outcome) return true;
  const [hash, { collection, file, refusals: earlier, since = at }] = next;
  const [{ reason }, refusals] = [outcome, { ...earlier, [api.url]: at }];
  await copy.write((write) => {
    if (reason && !isOverdue(since) && nodes.some((url) => !refusals[url])) {
      return write('upload', hash, { collection, file, refusals, since, reason: `a file waits for another node than ${node}: ${reason}` });
    }
    const refused = newId();
    write('upload', hash, undefined);
    write('file', hash, { size: file.size, at, ...(reason ? { refused } : { node: link.run }) });
    if (reason) write('refused', refused, { address: `${collection}/${hash}`, file, reason });
  });
  return true;
}

/**
 * Returns whether an edit can follow its files, or why it never can. Repeats an upload to another node, and an old one, which the node
 * may have deleted.
 */
export async function areUploaded({ copy, run }: Link, collection: string, change: unknown, base: unknown): Promise<boolean | string> {
  const known = new Set(hashesIn(base));
  for (const hash of hashesIn(change)) {
    if (known.has(hash)) continue;
    if (await copy.get('upload', hash)) return false;
    const file = await copy.get('file', hash);
    if (!file?.refused && (!file?.node || (file.node === run && Date.now() - file.at < DAY_MS))) continue;
    // The refusal passes from the file to its edit, whose retry uploads the file again.
    const refusal = file.refused && (await copy.get('refused', file.refused));
    await copy.write((write) =>
      refusal ? write('refused', file.refused!, undefined) : write('upload', hash, { collection, file: { $blob: hash, size: file.size } }),
    );
    return refusal ? `a file that this edit references was rejected: ${refusal.reason}` : false;
  }
  return true;
}

/** Marks files as referenced at a node, so that later edits do not upload them again. */
export async function confirmFiles({ copy }: Link, address: string, changes: unknown) {
  for (const hash of new Set(hashesIn(changes))) {
    const file = await copy.get('file', hash);
    if (file?.node) await copy.write((write) => write('file', hash, { size: file.size, at: file.at, address, holders: [file.node!] }));
  }
}

/**
 * Gives the node the attached files that it lacks, if it has their documents. The node that got them first can be lost.
 * New files go first: `sendNew` is `uploadNext`.
 */
export async function offerFiles(link: Link, sendNew: () => Promise<boolean>) {
  const { api, copy, node, run } = link;
  for (const [hash, { address, holders = [], at }] of await copy.list('file')) {
    if (!address || holders.includes(run) || Date.now() - at > OFFER_MS_MAX) continue;
    try {
      if (!hashesIn(await api.json(pathOf(address))).includes(hash)) continue;
      const { state } = await api.json<Schemas['BlobStatus']>(`/blobs/${hash}/status`);
      // An erasure can take the file away in between.
      while (state !== 'complete' && (await copy.get('file', hash))) {
        if (!(await sendNew()) && ((await isErased(link, hash)) || (await sendPiece(link, hash)))) break;
      }
    } catch (error) {
      // The node lacks the document, or does not show it.
      if (error instanceof Refused) continue;
      throw error;
    }
    const others = holders.filter((holder) => holder.split(' ')[0] !== node);
    await copy.transact([['file', hash]], (write, [file]) => file && write('file', hash, { ...(file as { size: number; at: number }), holders: [...others, run] }));
  }
}
