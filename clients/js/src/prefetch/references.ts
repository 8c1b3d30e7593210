// Keeps track of the files that the documents in the copy reference, without reading all rows after each change.

import { referencesIn } from '../json.js';
import type { Row } from '../row.js';
import type { Shelf, Wanted } from './contracts.js';

/** Most documents that the device notes for a downloaded file. */
export const DOCUMENTS_COUNT_MAX = 4;

type Reference = [hash: string, size: number];

/** Includes waiting edits, because they can copy a reference from a document that the device doesn't keep. */
export function referencesOf(row?: Row): Reference[] {
  if (!row || row.isHidden) return [];
  const found = referencesIn([row.base, row.branch?.values, row.edits.map(({ change }) => change)]);
  return found.map(({ $blob, size }) => [$blob, typeof size === 'number' ? Math.max(size, 0) : 0]);
}

export class References {
  #byAddress = new Map<string, Reference[]>();
  /** Missing if all rows must be read. */
  #changed?: Set<string>;

  note(addresses: string[]): void {
    for (const address of addresses) this.#changed?.add(address);
  }

  forget(): void {
    this.#changed = undefined;
  }

  /** Returns the files by hash. Call `forget` if this rejects. */
  async read(shelf: Shelf): Promise<Map<string, Wanted>> {
    const addresses = this.#changed && [...this.#changed];
    this.#changed = new Set();
    if (!addresses) this.#byAddress.clear();
    for (const [address, row] of await shelf.rows(addresses)) {
      const references = referencesOf(row);
      if (references.length) this.#byAddress.set(address, references);
      else this.#byAddress.delete(address);
    }
    const wanted = new Map<string, Wanted>();
    for (const [address, references] of this.#byAddress) {
      for (const [hash, size] of references) {
        const file = wanted.get(hash) ?? { hash, size, documents: [] };
        // The node corrects a size that is too small, whereas one that is too large could keep the file from being requested.
        file.size = Math.min(file.size, size);
        if (file.documents.length < DOCUMENTS_COUNT_MAX && !file.documents.includes(address)) file.documents.push(address);
        wanted.set(hash, file);
      }
    }
    return wanted;
  }
}
