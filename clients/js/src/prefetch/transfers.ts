// Downloads the files of a plan.
//
// A node can look for a file among its peers for 30 s before it gives up. So there are two lanes: one for the files that the node has,
// and one for the others.

import { Bell, isWithin, within } from '../waiting.js';
import type { Source, Wanted } from './contracts.js';
import type { Findings } from './plan.js';

/** Shortest and longest pause before a failed download is repeated, in milliseconds. */
const RETRY_MS_MIN = 5_000;
const RETRY_MS_MAX = 600_000;
/** The longest pause is at least this long for each failed file, in milliseconds, so that many lost files cannot drain a data plan. */
const RETRY_MS_PER_FILE = 120_000;
/** How long the first attempt waits for the node to get a file from its peers, in milliseconds. Later attempts wait as `open` does. */
const FIRST_WAIT_MS_MAX = 3_000;
/** Interval at which a paused download checks whether the edits and uploads are through, in milliseconds. */
const PAUSE_MS = 100;

export class Transfers implements Findings {
  readonly sizes = new Map<string, number>();
  readonly failures = new Map<string, { count: number; atMs: number }>();
  begun = new Set<string>();
  #queue = new Map<string, Wanted>();
  #running = new Map<string, { file: Wanted; ended: AbortController; done: Promise<unknown> }>();
  /** The files that the connected node has to get from its peers. */
  #remote = new Set<string>();
  /** The files that the app is opening, once for each call. */
  #opening: string[] = [];
  #bells = [new Bell(), new Bell()];
  /** The node of the last connection. */
  #node?: string;

  /** `onFinding` is called when the plan may have to change, and `onFull` with the size of a file for which the device had no space. */
  constructor(
    private onFinding: () => void,
    private onFull: (size: number) => void,
  ) {}

  /** Call this before reading the stored files for a plan. */
  beginPlan(): void {
    this.begun = new Set(this.#running.keys());
  }

  /** Replaces the queue, and ends the downloads that it lacks. */
  follow(queue = new Map<string, Wanted>()): void {
    this.#queue = queue;
    for (const [hash, { file, ended }] of this.#running) {
      if (queue.has(hash)) file.documents = queue.get(hash)!.documents;
      else ended.abort();
    }
    this.#ring();
  }

  /** Runs `open` for a file that the app needs now, so that the file doesn't cross the link twice. */
  async around<T>(hash: string, open: () => Promise<T>): Promise<T> {
    this.#opening.push(hash);
    try {
      await this.#running.get(hash)?.done;
      return await open();
    } finally {
      this.#opening.splice(this.#opening.indexOf(hash), 1);
      this.#ring();
    }
  }

  /** Downloads until the connection ends. */
  async run(source: Source): Promise<void> {
    // This node may have the files that the last one lacked.
    if (source.node !== this.#node) {
      this.#node = source.node;
      this.#remote.clear();
      for (const failure of this.failures.values()) failure.atMs = 0;
    }
    await Promise.all(this.#bells.map((bell, lane) => this.#runLane(source, bell, lane > 0)));
  }

  #ring(): void {
    for (const bell of this.#bells) bell.ring();
  }

  #next(isRemote: boolean): Wanted | undefined {
    const longestMs = Math.max(RETRY_MS_MAX, RETRY_MS_PER_FILE * this.failures.size);
    for (const [hash, file] of this.#queue) {
      if (this.#remote.has(hash) !== isRemote || this.#opening.includes(hash)) continue;
      const failure = this.failures.get(hash);
      if (!failure || !isWithin(Math.min(RETRY_MS_MIN * 2 ** (failure.count - 1), longestMs), failure.atMs)) return file;
    }
  }

  async #runLane(source: Source, bell: Bell, isRemote: boolean): Promise<void> {
    while (!source.signal.aborted) {
      const file = this.#next(isRemote);
      if (!file) {
        await bell.wait(RETRY_MS_MIN, source.signal);
        continue;
      }
      const [{ hash }, ended] = [file, within(source.signal)];
      const done = this.#transfer(source, file, isRemote, ended).catch(() => {
        if (ended.signal.aborted) return;
        this.failures.set(hash, { count: (this.failures.get(hash)?.count ?? 0) + 1, atMs: Date.now() });
        this.onFinding();
      });
      this.#running.set(hash, { file, ended, done });
      this.begun.add(hash);
      const isForOtherLane = await done;
      ended.abort();
      this.#running.delete(hash);
      if (isForOtherLane) this.#remote.add(hash);
      else this.#remote.delete(hash);
      this.#ring();
    }
  }

  /** Returns `true` if the file belongs in the other lane. */
  async #transfer({ activity, sizeOf, download }: Source, file: Wanted, isRemote: boolean, ended: AbortController): Promise<boolean> {
    const [{ hash }, { signal }] = [file, ended];
    /** The plan has no room for a file that is larger than its reference says. */
    const replan = (size: number): void => {
      this.sizes.set(hash, size);
      this.#queue.delete(hash);
      this.onFinding();
      ended.abort();
    };
    const proceed = async (bytes: number): Promise<void> => {
      // Only a node with the whole file tells its size. Doubling keeps the number of guesses small.
      if (bytes > file.size) replan(2 * bytes);
      while ((activity.isCatchingUp || activity.isSending) && !this.#opening.includes(hash) && !signal.aborted) await new Bell().wait(PAUSE_MS, signal);
      signal.throwIfAborted();
    };
    await proceed(0);
    if (!isRemote) {
      const size = await sizeOf(hash);
      if (size === undefined) return true;
      if (size > file.size) replan(size);
      signal.throwIfAborted();
    }
    const timeoutMs = isRemote && !this.failures.has(hash) ? FIRST_WAIT_MS_MAX : undefined;
    await download(file, { signal, proceed, timeoutMs, onFull: () => this.onFull(file.size) });
    this.#queue.delete(hash);
    this.failures.delete(hash);
    this.onFinding();
    return false;
  }
}
