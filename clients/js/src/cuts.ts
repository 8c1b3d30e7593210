// Removes what `erase --keep-current` or a retention has removed at the nodes: confirmed edits, and files that only the past references.

import { unless } from './api.js';
import { makeRoom } from './cache.js';
import { byCollection } from './copy.js';
import { documentsOf, hasMore } from './erasures.js';
import { hashesIn } from './json.js';
import type { Link } from './link.js';
import { type Question, lookUp } from './versions.js';

const questionsOf = (addresses: string[]): Question[] => addresses.map((address) => [address, []]);

/** Returns the markers of those documents that have any, and the files that these documents reference now. */
async function markedAmong(link: Link, all: string[]): Promise<[Map<string, string[]>, string[]]> {
  const [marked, hashes] = [new Map<string, string[]>(), [] as string[]];
  for (const [, addresses] of byCollection([...new Set(all)], (address) => address)) {
    const look = async () => {
      // Few documents have markers, and only their content is worth its bytes.
      const found = await lookUp(link, questionsOf(addresses));
      const some = addresses.filter((_, at) => found[at]!.markers);
      for (const [at, { behind, markers, document }] of (await lookUp(link, questionsOf(some), 'true')).entries()) {
        if (!behind && markers) marked.set(some[at]!, markers);
        hashes.push(...hashesIn(document));
      }
    };
    await look().catch(unless(400, 403, 409, 413, 422, 500));
  }
  return [marked, hashes];
}

/** Checks these documents. The key that it writes in the end makes the storage of Node drop its old lines. */
export async function checkCuts(link: Link, addresses: string[]): Promise<void> {
  const [{ copy }, wanted] = [link, new Set(addresses)];
  const receipts = (await copy.list('receipt')).filter(([, { address }]) => wanted.has(address));
  const files = (await copy.list('file')).filter(([, file]) => documentsOf(file).some((address) => wanted.has(address)));
  const [marked, hashes] = await markedAmong(link, [...receipts.map(([, { address }]) => address), ...files.flatMap(([, file]) => documentsOf(file))]);
  // A node cannot tell whether it has lost an edit from before a marker, so its receipt is of no use.
  const spent = receipts.filter(([, { address, version, markers }]) => hasMore(marked.get(address), markers?.[version]));
  const removed = copy.write((write) => {
    for (const [key] of spent) write('receipt', key, undefined);
    write('sweep', 'cuts', Date.now());
  });
  // A full device must still sync.
  await removed.catch(() => {});
  const suspects = files.filter(([, file]) => documentsOf(file).every((address) => marked.has(address)));
  if (!suspects.length) return;
  const needed = new Set([...hashes, ...hashesIn([await copy.list('row'), await copy.list('receipt')])]);
  await makeRoom(copy, (bytes) => bytes, suspects.filter(([hash]) => !needed.has(hash)));
}
