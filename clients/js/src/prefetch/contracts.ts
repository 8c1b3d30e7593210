// What prefetching needs from the copy and from a connection.
//
// A prefetched file is stored like an opened one, with a mark. So logouts and erasures remove it, even in tabs of older versions,
// which ignore the mark.

import type { Row } from '../row.js';

export interface PrefetchMarks {
  /**
   * Set if the file counts toward `maxBytes`, and not toward the cache of opened files. An `adopted` file was opened or attached first,
   * so it returns to that cache in the end, whereas a `downloaded` one is deleted.
   */
  prefetched?: 'downloaded' | 'adopted';
  /** For a part of an unfinished download, the hash of the whole file. */
  partOf?: string;
}

export type StoredFiles = [hash: string, file: PrefetchMarks & { size: number }][];

/** A file that documents in the copy reference. */
export interface Wanted {
  hash: string;
  /** In bytes. The writer of a reference chooses this number, so it can be wrong. */
  size: number;
  /** The addresses of some of those documents. */
  documents: string[];
}

/** The most bytes of prefetched files that may still fit, as the device showed when it last ran out of space, and when that was. */
export interface Ceiling {
  bytes: number;
  atMs: number;
  /** How long the ceiling applies, in milliseconds. */
  holdMs: number;
}

/** The stored copy. */
export interface Shelf {
  /** Returns all rows if `addresses` is missing. */
  rows(addresses?: string[]): Promise<[address: string, row: Row | undefined][]>;
  files(): Promise<StoredFiles>;
  /** Sets or removes the mark of those of these files that are still stored. */
  mark(hashes: string[], prefetched?: 'adopted'): Promise<void>;
  /** Deletes those of these files that were downloaded in advance, unless an edit needs them. */
  remove(hashes: string[]): Promise<unknown>;
  ceiling(): Promise<Ceiling | undefined>;
  storeCeiling(ceiling: Ceiling): Promise<void>;
  /** `onFull` is called when any other write, in any tab, has found the device full. */
  listen(listeners: { onRows(addresses: string[]): void; onFiles(): void; onEpoch(): void; onFull(): void }, signal: AbortSignal): void;
}

export interface Control {
  signal: AbortSignal;
  /** Longest wait for the next bytes, in milliseconds. */
  timeoutMs?: number;
  /** Gets the number of bytes that have arrived. The download pauses until this resolves, and ends if it rejects. */
  proceed(bytes: number): Promise<void>;
  /** Called if the device has no space for the file or a part of it. */
  onFull(): void;
}

/** What a connection is doing besides prefetching. */
export interface Activity {
  isCatchingUp: boolean;
  /** Whether edits or files are on their way. Those that wait for another node or a login don't count. */
  isSending: boolean;
}

/** The connection to one node. */
export interface Source {
  node: string;
  /** Aborts when the connection ends. */
  signal: AbortSignal;
  activity: Activity;
  /** Returns the size of a file in bytes if the node has all of it. */
  sizeOf(hash: string): Promise<number | undefined>;
  /** Stores a file, unless the device has it. Rejects if none of its `documents` references it any more. */
  download(file: Wanted, control: Control): Promise<void>;
}
