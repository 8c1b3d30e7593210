// Sends an attached file to a node in pieces, with tus. The hash is the key of the upload, so the node knows where it continues, also
// after a reload. Where that does not work, as behind some proxies or a load balancer that spreads requests, the file goes in one
// request, and only that request can refuse it.

import { type Api, type Schemas, hasStatus, isUnauthorized, unless } from './api.js';
import type { Link } from './link.js';
import { Offline, Refused } from './types.js';

/** The sizes of a piece, in bytes. A file that fits into the smallest one first tries a single request. */
const PIECE_BYTES_MIN = 32 << 10;
const PIECE_BYTES_FIRST = 256 << 10;
const PIECE_BYTES_MAX = 8 << 20;
/** A piece should take about this long, because a smaller file waits for its end; in milliseconds. */
const PIECE_MS = 2_000;
/** After this many failed requests without progress, the client gives up the pieces. Each failure halves them. */
const FAILURES_COUNT_MAX = 10;
/** After this many broken uploads of a whole file to a node that answers other requests, the file counts as refused there. */
const BREAKS_COUNT_MAX = 3;
/** If this many requests in a row find an upload, its pieces will probably find it, too. */
const PROBES_COUNT = 4;
/** Most attempts to get one piece through a load balancer to the node that has its upload. */
const MISSES_COUNT_MAX = 16;

const TUS = { 'tus-resumable': '1.0.0' };

/** The reason is missing if the node has the file. */
export interface Outcome {
  reason?: string;
}

interface Transfer {
  blob: Blob;
  /** Missing until the node has said where the upload continues. */
  upload?: Schemas['Upload'];
  /** The most bytes that the node has had. */
  furthest: number;
  failures: number;
  pieceBytes: number;
  /** A proxy can hold back a piece until it is complete, or limit its size. So pieces do not grow to a size that has got nowhere. */
  pieceBytesMax: number;
  /** Set once requests have reached different nodes. The file then goes `whole`. If that fails, each piece is `repeated` until it finds its node. */
  spread?: 'whole' | 'repeated';
}

/** The transfers of each session, by hash. */
const sessions = new WeakMap<Link, Map<string, Transfer>>();
/** By the URL of a node, the size with which a transfer starts, in bytes. A break often ends the session, too. */
const firstPieces = new Map<string, number>();
/** The URLs whose requests have all reached the same node. */
const stickyUrls = new Set<string>();

const isBreak = (error: unknown) => error instanceof Offline && error.cause instanceof TypeError;

/** Sends the next piece of a file. Returns nothing while more must follow. */
export async function sendPiece(link: Link, hash: string): Promise<Outcome | undefined> {
  const transfers = sessions.get(link) ?? new Map<string, Transfer>();
  sessions.set(link, transfers);
  let transfer = transfers.get(hash);
  if (!transfer) {
    const bytes = await link.copy.get('bytes', hash);
    if (!bytes) return { reason: 'the file is no longer on this device' };
    transfer = { blob: new Blob([bytes]), furthest: 0, failures: 0, pieceBytes: firstPieces.get(link.api.url) ?? PIECE_BYTES_FIRST, pieceBytesMax: PIECE_BYTES_MAX };
  }
  transfers.set(hash, transfer);
  const outcome = await step(link.api, hash, transfer).catch((error) => {
    transfers.delete(hash);
    throw error;
  });
  if (outcome) transfers.delete(hash);
  return outcome;
}

/** Returns how many bytes the node has of each file that is under way, by hash. */
export const sentBytesOf = (link: Link): Record<string, number> => Object.fromEntries([...(sessions.get(link) ?? [])].map(([hash, { furthest }]) => [hash, furthest]));

async function step(api: Api, hash: string, transfer: Transfer): Promise<Outcome | undefined> {
  if (transfer.failures >= FAILURES_COUNT_MAX) return sendWhole(api, transfer.blob);
  if (transfer.spread !== 'whole') return attempt(api, hash, transfer);
  if (!(await sendWhole(api, transfer.blob)).reason) return {};
  transfer.spread = 'repeated';
}

async function attempt(api: Api, hash: string, transfer: Transfer): Promise<Outcome | undefined> {
  const { blob, upload, failures } = transfer;
  const isTiny = blob.size <= PIECE_BYTES_MIN && !failures && !upload;
  try {
    if (isTiny) return await api.bytes('/blobs', blob).then(() => ({}));
    if (!upload) await locate(api, hash, transfer);
    else if (upload.offset < blob.size) await append(api, transfer, upload);
    else if (upload.hash === hash) return {};
    // A proxy has hidden the header with the hash, so the client asks again.
    else if (!upload.hash) [transfer.upload, transfer.failures] = [undefined, failures + 1];
    else {
      await api.bytes(`/uploads/${upload.id}`, undefined, { method: 'DELETE', headers: TUS });
      transfer.failures = FAILURES_COUNT_MAX;
    }
  } catch (error) {
    const status = error instanceof Refused ? error.status : undefined;
    if (!(status || error instanceof Offline) || status === 503 || isUnauthorized(error)) throw error;
    transfer.failures = status && (!upload || [403, 507].includes(status)) ? FAILURES_COUNT_MAX : failures + 1;
    transfer.upload = undefined;
    resize(api, transfer, 0.5);
    // If the node is away, this ends the session.
    if (!status) await api.json('/node');
  }
}

/** Starts the upload, or asks where it continues. */
async function locate(api: Api, hash: string, transfer: Transfer) {
  const headers = { ...TUS, 'upload-length': `${transfer.blob.size}`, 'idempotency-key': hash };
  const upload = (transfer.upload = await api.json<Schemas['Upload']>('/uploads', undefined, { method: 'POST', headers }));
  if (upload.hash) return;
  if (!advance(transfer, upload.offset) && transfer.failures) {
    transfer.pieceBytesMax = transfer.pieceBytes;
    stickyUrls.delete(api.url);
  }
  if (!transfer.spread && !(await isSticky(api, upload))) transfer.spread = 'whole';
}

/** Returns whether requests reach the node that has an upload. Asking costs less than a piece that gets lost. */
async function isSticky(api: Api, { id, offset }: Schemas['Upload']) {
  for (let probes = 0; probes < PROBES_COUNT && !stickyUrls.has(api.url); probes++) {
    const found = await api.json<Schemas['Upload']>(`/uploads/${id}`).catch(unless(404));
    if (found?.offset !== offset) return false;
  }
  stickyUrls.add(api.url);
  return true;
}

async function append(api: Api, transfer: Transfer, upload: Schemas['Upload']) {
  const [piece, startMs] = [transfer.blob.slice(upload.offset, upload.offset + transfer.pieceBytes, 'application/offset+octet-stream'), Date.now()];
  const onHeaders = (headers: Headers) => (upload.hash = headers.get('peat-blob') ?? undefined);
  const send = () => api.bytes(`/uploads/${upload.id}`, piece, { method: 'PATCH', headers: { ...TUS, 'upload-offset': `${upload.offset}` }, onHeaders });
  for (let misses = 1, answer; !answer; misses++) {
    answer = await (transfer.spread && misses < MISSES_COUNT_MAX ? send().catch(unless(404, 409)) : send());
  }
  advance(transfer, (upload.offset += piece.size));
  const tookMs = Date.now() - startMs;
  resize(api, transfer, tookMs < PIECE_MS / 2 ? 2 : tookMs > 2 * PIECE_MS ? 0.5 : 1);
}

function resize({ url }: Api, transfer: Transfer, factor: number) {
  transfer.pieceBytes = Math.min(Math.max(transfer.pieceBytes * factor, PIECE_BYTES_MIN), transfer.pieceBytesMax);
  firstPieces.set(url, Math.min(transfer.pieceBytes, PIECE_BYTES_FIRST));
}

/** Notes what the node has, and returns whether that is progress. */
function advance(transfer: Transfer, offset: number) {
  if (offset <= transfer.furthest) return false;
  [transfer.furthest, transfer.failures] = [offset, 0];
  return true;
}

async function sendWhole(api: Api, blob: Blob): Promise<Outcome> {
  try {
    for (let breaks = 0; breaks < BREAKS_COUNT_MAX; breaks++) {
      try {
        return await api.bytes('/blobs', blob).then(() => ({}));
      } catch (error) {
        if (!isBreak(error)) throw error;
      }
      // `fetch` hides a refusal that comes before the end of the body, or without CORS. An empty file shows each cause but the size.
      await api.bytes('/blobs', new Blob());
    }
    return { reason: `${api.url} ends each upload of this file early; check the size limits of the node, and of a proxy in front of it` };
  } catch (error) {
    if (!hasStatus(error, 403, 413, 507)) throw error;
    return { reason: error.message };
  }
}
