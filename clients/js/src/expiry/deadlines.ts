// Hides the expired documents of one list, and notices when the clock passes a deadline.

import type { Keyed } from '../sorting.js';

/**
 * Longest time between two looks at the clock, in milliseconds. One long timer would be late after the device has slept or its clock
 * has been set, and would fire immediately for a deadline that is more than 24 days away.
 */
const CHECK_MS_MAX = 1_000;
/** The next look waits this many times the duration of a selection, so that a long list with many deadlines cannot drain the battery. */
const REST_FACTOR = 100;

export class Deadlines {
  /** The last selection is right from the first of these times until just before the second, in milliseconds since 1970. */
  #fromMs = -Infinity;
  #untilMs = Infinity;
  #timer?: ReturnType<typeof setTimeout>;

  /** Calls `onOutdated` when `unexpired` would select other documents, until `signal` aborts. */
  constructor(
    private onOutdated: () => void,
    private signal: AbortSignal,
  ) {
    signal.addEventListener('abort', () => clearTimeout(this.#timer));
  }

  /** A document with waiting edits remains, because the person's work must not vanish, and because an edit can set a new deadline. */
  unexpired(entries: Keyed[]): Keyed[] {
    const [nowMs, startMs] = [Date.now(), performance.now()];
    [this.#fromMs, this.#untilMs] = [-Infinity, Infinity];
    const selected = entries.filter(([{ $expiresAt, $waiting }]) => {
      const deadlineMs = $expiresAt && !$waiting ? Date.parse($expiresAt as string) : NaN;
      const isExpired = deadlineMs <= nowMs;
      if (isExpired) this.#fromMs = Math.max(this.#fromMs, deadlineMs);
      else if (deadlineMs < this.#untilMs) this.#untilMs = deadlineMs;
      return !isExpired;
    });
    this.#schedule(nowMs, REST_FACTOR * (performance.now() - startMs));
    return selected;
  }

  #schedule(nowMs: number, restMs = 0): void {
    clearTimeout(this.#timer);
    const hasDeadlines = this.#fromMs > -Infinity || this.#untilMs < Infinity;
    const leftMs = this.#untilMs > nowMs ? this.#untilMs - nowMs : Infinity;
    if (hasDeadlines && !this.signal.aborted) this.#timer = setTimeout(this.#check, Math.min(Math.max(leftMs, restMs), CHECK_MS_MAX));
  }

  #check = (): void => {
    const nowMs = Date.now();
    this.#schedule(nowMs);
    if (nowMs < this.#fromMs || nowMs >= this.#untilMs) this.onOutdated();
  };
}
