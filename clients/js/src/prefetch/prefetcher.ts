// Compares the stored files with the documents after each change, hands the missing files to the downloads, and reports the progress.

import type { PrefetchProgress } from '../types.js';
import { Bell, isWithin } from '../waiting.js';
import { holds, nextCeiling } from './ceiling.js';
import type { Ceiling, Shelf, Source } from './contracts.js';
import { type Plan, planOf } from './plan.js';
import { References, referencesOf } from './references.js';
import { Transfers } from './transfers.js';

/** Shortest and longest pause after a survey, in milliseconds. */
const REST_MS_MIN = 250;
const REST_MS_MAX = 10_000;
/** The pause grows by this many times the duration of the survey, so that constant changes cannot drain the battery. */
const REST_FACTOR = 10;
/** Interval of the surveys without a change, in milliseconds. They notice when other apps have freed space. */
const SURVEY_EVERY_MS = 60_000;
/** How long a file remains after its last reference, in milliseconds. A moved document leaves the copy before it returns under its new id. */
const GRACE_MS = 2_000;

export class Prefetcher {
  #changed = new Bell();
  #transfers = new Transfers(this.#changed.ring, (size) => this.#noteFull(size - 1));
  #references = new References();
  #source?: Source;
  #progress?: PrefetchProgress;
  #ceiling?: Ceiling;
  /** After a write has found the device full, the most bytes that may still fit. The next survey turns this into the ceiling. */
  #leftBytes?: number;
  /** Set when something has happened that makes the result of the running survey wrong, and not just late. */
  #isOverturned = false;
  /** Set when documents may have gained files since the last survey began. */
  #isBehind = false;
  /** The files that `#progress` has counted, by hash. */
  #counted = new Map<string, unknown>();
  /** When each surplus file was first seen as such. */
  #surplusSinceMs = new Map<string, number>();

  constructor(
    private maxBytes: number,
    private shelf: Shelf,
    private spareBytes: () => Promise<number>,
    private onProgress: (progress?: PrefetchProgress) => void,
  ) {}

  /** See `Transfers.around`. */
  around = <T>(hash: string, open: () => Promise<T>): Promise<T> => this.#transfers.around(hash, open);

  /** Downloads until the connection ends. */
  downloadFrom = (source: Source): Promise<void> => this.#transfers.run((this.#source = source));

  /** Plans the downloads while this tab syncs, with or without a connection. */
  async run(signal: AbortSignal): Promise<void> {
    const ring = this.#changed.ring;
    const restart = (): void => {
      this.#references.forget();
      this.#report();
      this.#overturn();
    };
    this.shelf.listen({
      onRows: (addresses) => {
        this.#references.note(addresses);
        // An app may tell the person to go offline as soon as the status is both live and complete.
        if (this.#source?.activity.isCatchingUp) this.#fallBehind();
        else void this.#checkForNewFiles(addresses);
        ring();
      },
      onFiles: ring,
      onEpoch: restart,
      // The space that an eviction has freed is meant for edits.
      onFull: () => this.#noteFull(0),
    }, signal);
    restart();
    for (let waitMs = 0; ; ) {
      await this.#changed.wait(waitMs, signal);
      if (signal.aborted) return this.#transfers.follow();
      const startMs = performance.now();
      waitMs = await this.#survey().then(
        () => (this.#surplusSinceMs.size ? GRACE_MS : SURVEY_EVERY_MS),
        () => (this.#references.forget(), REST_MS_MAX),
      );
      await new Bell().wait(Math.min(REST_MS_MIN + REST_FACTOR * (performance.now() - startMs), REST_MS_MAX), signal);
    }
  }

  /** The next survey can be seconds away. Falling behind after every change would make the status flicker while someone types. */
  async #checkForNewFiles(addresses: string[]): Promise<void> {
    const rows = await this.shelf.rows(addresses).catch(() => []);
    if (rows.some(([, row]) => referencesOf(row).some(([hash]) => !this.#counted.has(hash)))) this.#fallBehind();
  }

  #fallBehind(): void {
    this.#isBehind = true;
    this.#report(this.#progress);
    this.#changed.ring();
  }

  #overturn(): void {
    this.#isOverturned = true;
    this.#transfers.follow();
    this.#changed.ring();
  }

  #noteFull(leftBytes: number): void {
    this.#leftBytes = Math.min(this.#leftBytes ?? Infinity, leftBytes);
    this.#overturn();
  }

  #report(progress?: PrefetchProgress): void {
    this.onProgress((this.#progress = progress && this.#isBehind ? { ...progress, complete: false } : progress));
  }

  async #survey(): Promise<void> {
    const { shelf, maxBytes } = this;
    this.#isOverturned = this.#isBehind = false;
    const wanted = await this.#references.read(shelf);
    const ceiling = (this.#ceiling ??= await shelf.ceiling());
    const leftBytes = this.#leftBytes;
    const ceilingBytes = leftBytes !== undefined ? -1 : holds(ceiling) ? ceiling.bytes : Infinity;
    this.#transfers.beginPlan();
    const files = await shelf.files();
    // If the system cannot tell, a write will.
    const spareBytes = await this.spareBytes().catch(() => Infinity);
    if (this.#isOverturned) return;
    const plan = planOf(wanted, files, { maxBytes, ceilingBytes, spareBytes }, this.#transfers);
    this.#transfers.follow(plan.queue);
    this.#counted = wanted;
    this.#report(plan.progress);
    // The writes can fail on a full device. The next survey repeats those that still matter.
    if (leftBytes !== undefined) {
      this.#leftBytes = undefined;
      await shelf.storeCeiling((this.#ceiling = nextCeiling(plan.heldBytes + leftBytes, ceiling))).catch(() => {});
    }
    await this.#release(plan).catch(() => {});
    await shelf.mark(plan.adopted, 'adopted').catch(() => {});
  }

  async #release({ surplus }: Plan): Promise<void> {
    this.#surplusSinceMs = new Map([...surplus].map((hash) => [hash, this.#surplusSinceMs.get(hash) ?? Date.now()]));
    const due = [...surplus].filter((hash) => !isWithin(GRACE_MS, this.#surplusSinceMs.get(hash)));
    if (!due.length) return;
    await this.shelf.remove(due);
    await this.shelf.mark(due);
  }
}

/** For an app without the option: hands the prefetched files to the cache of opened files, because nothing else would ever remove them. */
export async function endPrefetching(shelf: Shelf): Promise<void> {
  await shelf.mark((await shelf.files()).flatMap(([hash, { prefetched }]) => (prefetched ? hash : [])));
}
