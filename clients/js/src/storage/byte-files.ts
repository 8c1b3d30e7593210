// The files in which the journal keeps bytes, one for each key.
//
// A file is named after its key. Bytes that replace others must not overwrite them before the
// transaction is committed, so they wait under a spare name. The journal records that name, and the file is renamed after the commit.

import { randomUUID } from 'node:crypto';
import * as fs from 'node:fs/promises';
import { join } from 'node:path';
import { discard, rename, replace } from './durable.js';

/** File systems allow 255 bytes, which must include the suffix of a partial file. */
const NAME_CHARS_MAX = 240;

/** Stands for bytes in a file. */
export class InFile {
  constructor(public spareName?: string) {}
}

/** Returns the name of the file for a key, or `undefined` if the key cannot be a file name. */
function nameOf(key: string): string | undefined {
  const name = /\p{Surrogate}/u.test(key) ? undefined : encodeURIComponent(key);
  return name && name.length <= NAME_CHARS_MAX ? name : undefined;
}

export class ByteFiles {
  constructor(readonly folder: string) {}

  #pathOf(key: string, { spareName }: InFile): string {
    return join(this.folder, spareName ?? nameOf(key)!);
  }

  read(key: string, file: InFile): Promise<Uint8Array> {
    return fs.readFile(this.#pathOf(key, file));
  }

  /** Returns the file for the next bytes of a key. No encoded key contains `=`, so a spare name is never the name of a key. */
  reserve(key: string, isReplacing: boolean): InFile {
    return new InFile(isReplacing || !nameOf(key) ? `spare=${randomUUID()}` : undefined);
  }

  write(key: string, file: InFile, bytes: Uint8Array): Promise<void> {
    return replace(this.#pathOf(key, file), bytes);
  }

  remove(key: string, file: InFile): Promise<void> {
    return discard(this.#pathOf(key, file));
  }

  /** Gives a committed file the name of its key. If that fails, the file remains readable under its spare name. */
  async settle(key: string, file: InFile): Promise<void> {
    const name = nameOf(key);
    if (!file.spareName || !name) return;
    const spare = this.#pathOf(key, file);
    await rename(spare, join(this.folder, name)).catch(() => {});
    // The file can have moved although the folder could not be synced, and it can have moved before a restart.
    if (await fs.access(spare).then(() => false, ({ code }) => code === 'ENOENT')) file.spareName = undefined;
  }

  /** Finishes the transactions that were committed before a crash, and removes the files of all others. */
  async recover(values: Map<string, unknown>): Promise<void> {
    await fs.mkdir(this.folder, { recursive: true, mode: 0o700 });
    const used = new Set<string>();
    for (const [key, value] of values) {
      if (!(value instanceof InFile)) continue;
      await this.settle(key, value);
      // Not every file system preserves the case of a name.
      used.add(this.#pathOf(key, value).toLowerCase());
    }
    const paths = (await fs.readdir(this.folder)).map((name) => join(this.folder, name));
    for (const path of paths) if (!used.has(path.toLowerCase())) await discard(path);
  }
}
