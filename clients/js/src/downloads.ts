// Gets a file from a node, and continues after a break.
//
// What has arrived goes into the cache in parts, so that it outlasts a reload. Each part is stored like an opened file of the same
// documents, under a hash of its own. So it leaves with a logout, an erasure or a full cache, as the file would.

import { blake3 } from '@noble/hashes/blake3.js';
import { Api, hasStatus, type Schemas, unless } from './api.js';
import { CACHE_BYTES_MAX, isFull, makeRoom } from './cache.js';
import type { Copy, Table } from './copy.js';
import { bytesIn } from './http/blobs.js';
import type { Link } from './link.js';
import type { Activity, Control, Source, Wanted } from './prefetch/contracts.js';
import { DOCUMENTS_COUNT_MAX, referencesOf } from './prefetch/references.js';
import { type Row, hex } from './row.js';
import { Offline } from './types.js';
import { isWithin } from './waiting.js';

/** The page can react after each piece of a hash, in bytes. */
const PIECE_BYTES = 1 << 20;
/** Interval in which a running download stores what has arrived, in milliseconds. */
const SAVE_EVERY_MS = 1_000;
/** A download that has got some bytes tries again for this long after the last one, in milliseconds. */
const PATIENCE_MS = 10_000;
/** Pause after an attempt without progress, in milliseconds. */
const PAUSE_MS = 250;

/** What differs for a file that is downloaded in advance. */
interface InAdvance extends Pick<Control, 'proceed' | 'timeoutMs'> {
  documents: string[];
  storePart(key: string, bytes: Uint8Array<ArrayBuffer>): Promise<void>;
}

export async function hashOf(bytes: Uint8Array) {
  const hash = blake3.create();
  for (let at = 0; at < bytes.length; at += PIECE_BYTES) {
    if (at) await new Promise((resume) => setTimeout(resume));
    hash.update(bytes.subarray(at, at + PIECE_BYTES));
  }
  return hex(hash.digest());
}

/** Returns the addresses of some documents that reference a file, so that the file can leave with their erasure. */
export async function documentsWith(api: Api, hash: string) {
  // The list is sorted by hash and address, and this address comes before any that is in use.
  const { attachments } = await api.json<Schemas['AttachmentPage']>(`/attachments?limit=${DOCUMENTS_COUNT_MAX}&after=${hash}/-/-`);
  return attachments.flatMap((found) => (found.hash === hash ? `${found.collection}/${found.id}` : []));
}

/** The start of a file. */
class Received {
  pieces: Uint8Array<ArrayBuffer>[] = [];
  size = 0;
  documents: string[];
  savedMs = Date.now();
  #savedSize = 0;
  /** How many of the pieces are stored. */
  #savedCount = 0;
  #keys: string[] = [];

  constructor(
    private copy: Copy,
    private hash: string,
    readonly inAdvance?: InAdvance,
  ) {
    this.documents = inAdvance?.documents ?? [];
  }

  add(piece: Uint8Array<ArrayBuffer>) {
    this.pieces.push(piece);
    this.size += piece.length;
  }

  #nextKey = () => hashOf(new TextEncoder().encode(`part ${this.hash} ${this.#savedSize}`));

  async load() {
    for (;;) {
      const key = await this.#nextKey();
      const part = (await this.copy.get('file', key)) && (await this.copy.get('bytes', key));
      if (!part) return;
      this.add(part);
      this.#noteSaved(key);
    }
  }

  #noteSaved(key: string) {
    this.#keys.push(key);
    [this.#savedSize, this.#savedCount] = [this.size, this.pieces.length];
  }

  async save() {
    const { documents } = this;
    // No erasure could reach a part without documents.
    if (documents.length && this.size > this.#savedSize && this.size <= CACHE_BYTES_MAX) {
      const [key, bytes] = [await this.#nextKey(), await bytesIn(new Blob(this.pieces.slice(this.#savedCount)))];
      if (!this.inAdvance) await makeRoom(this.copy);
      const saved = this.inAdvance?.storePart(key, bytes) ?? this.copy.transact([], (write) => {
        write('bytes', key, bytes);
        write('file', key, { size: bytes.length, at: Date.now(), documents });
      }, 'cache');
      // A device without space continues from its memory.
      await saved.then(() => this.#noteSaved(key), () => {});
    }
    this.savedMs = Date.now();
  }

  async clear() {
    const keys = this.#keys.splice(0);
    [this.pieces, this.size, this.#savedSize, this.#savedCount] = [[], 0, 0, 0];
    if (keys.length) await this.copy.write((write) => keys.forEach((key) => (write('file', key, undefined), write('bytes', key, undefined)))).catch(() => {});
  }
}

/** Requests the rest of a file. */
async function receive({ api }: Link, hash: string, received: Received) {
  // Before the file, because a break would take this answer, too, and no part could be stored. If it never comes, the next sweep asks again.
  if (!received.documents.length) received.documents = await documentsWith(api, hash).catch(() => []);
  await received.inAdvance?.proceed(received.size);
  let isFirst = true;
  const onPiece = async (piece: Uint8Array<ArrayBuffer>, status: number) => {
    // A proxy can ignore the range.
    if (isFirst && status !== 206) await received.clear();
    isFirst = false;
    received.add(piece);
    await received.inAdvance?.proceed(received.size);
    if (!isWithin(SAVE_EVERY_MS, received.savedMs)) await received.save();
  };
  const headers = received.size ? { range: `bytes=${received.size}-` } : undefined;
  await api.bytes(`/blobs/${hash}`, undefined, { type: 'application/octet-stream', headers, onPiece, timeoutMs: received.inAdvance?.timeoutMs });
}

/** Returns a file, and some documents that have its reference. `size` is that of the reference. */
export async function download(first: Link, connected: () => Promise<Link>, hash: string, size: unknown, inAdvance?: InAdvance) {
  const received = new Received(first.copy, hash, inAdvance);
  await received.load();
  let [furthest, progressMs, isJoined] = [received.size, 0, false];
  for (let link: Link | undefined = first; ; link = undefined) {
    // Fails after a logout: the next person must not get the file of the one before.
    await first.copy.get('epoch', 'id');
    try {
      link ??= await connected();
      isJoined ||= received.size > 0;
      await receive(link, hash, received);
      break;
    } catch (error) {
      // The break came after the last byte.
      if (hasStatus(error, 416)) break;
      if (hasStatus(error, 403, 404)) await received.clear();
      else await received.save().catch(() => {});
      if (!(error instanceof Offline || hasStatus(error, 502, 503)) || link?.api.signal.aborted) throw error;
      if (received.size > furthest) [furthest, progressMs] = [received.size, Date.now()];
      else if (isWithin(PATIENCE_MS, progressMs)) await new Promise((resume) => setTimeout(resume, PAUSE_MS));
      else throw error;
    }
  }
  const blob = new Blob(received.pieces);
  await received.clear();
  // A proxy can end a part as if it were the whole. But the size in a reference can be wrong or missing.
  if ((isJoined || blob.size !== size) && (await hashOf(await bytesIn(blob))) !== hash) throw new Offline(`the download from ${first.api.url} is cut off`);
  return { blob, documents: received.documents };
}

/** Stores a prefetched file or a part of it, unless its documents have left. An erasure that came during the download would never remove it. */
async function storePrefetched(copy: Copy, { hash, documents: known }: Wanted, key: string, bytes: Uint8Array<ArrayBuffer>) {
  await copy.transact([['file', key], ...known.map((address): [Table, string] => ['row', address])], (write, [present, ...rows]) => {
    if (present) return;
    const documents = known.filter((_, at) => referencesOf(rows[at] as Row | undefined).some(([other]) => other === hash));
    if (!documents.length) throw new Error(`no document on this device references the file ${hash}`);
    write('bytes', key, bytes);
    write('file', key, { size: bytes.length, at: Date.now(), documents, prefetched: 'downloaded', partOf: key === hash ? undefined : hash });
  }, false);
}

/** Returns a connection as prefetching sees it. */
export const sourceOf = (link: Link, activity: Activity): Source => ({
  node: link.node,
  signal: link.api.signal,
  activity,
  async sizeOf(hash) {
    const status = await link.api.json<Schemas['BlobStatus']>(`/blobs/${hash}/status`).catch(unless(403, 404));
    return status?.state === 'complete' ? (status.size ?? 0) : undefined;
  },
  async download(file, { signal, onFull, ...control }) {
    const { api, copy } = link;
    if (await copy.get('file', file.hash)) return;
    const own = { ...link, api: new Api(api.url, api.token, signal) };
    const store: InAdvance['storePart'] = (key, bytes) => storePrefetched(copy, file, key, bytes).catch((error) => {
      if (isFull(error)) onFull();
      throw error;
    });
    // A download that has lost its place in the plan has no space for its part.
    const storePart: InAdvance['storePart'] = (key, bytes) => (signal.aborted && !api.signal.aborted ? Promise.reject(signal.reason) : store(key, bytes));
    const { blob } = await download(own, async () => own, file.hash, file.size, { ...control, documents: file.documents, storePart });
    await store(file.hash, await bytesIn(blob));
  },
});
