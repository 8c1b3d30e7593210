// Follows the conflicts of one document, which only a node knows.

import { same } from '../json.js';
import { type Conflict, Refused } from '../types.js';

/**
 * Pause before the next request while there are conflicts, or after a failure, in milliseconds. The copy misses some changes, such as
 * late work for a moved document if the app lacks the option `conflicts`.
 */
const POLL_MS = 5_000;

export interface ConflictSource {
  ask(): Promise<Conflict[]>;
  /** Calls `listener` when the document may have other conflicts than before. */
  onChange(listener: () => void): void;
  /** Calls `listener` when a connection or a login begins or ends. */
  onConnection(listener: () => void): void;
}

/** Reports the conflicts whenever they change, until `signal` aborts. It reports `undefined` when they become unknown. */
export function watchConflicts({ ask, onChange, onConnection }: ConflictSource, show: (conflicts?: Conflict[]) => void, signal: AbortSignal): void {
  let timer: ReturnType<typeof setTimeout> | undefined;
  let shown: Conflict[] | undefined | null = null;
  let askedCount = 0;
  /** The responses up to this one are outdated. Requests overlap, so that one on a dead connection doesn't delay the next. */
  let outdatedCount = 0;

  function report(conflicts?: Conflict[]): void {
    try {
      if (!same(conflicts, shown)) show((shown = conflicts));
    } catch (error) {
      // This can run in the middle of a logout, which must go on.
      console.error(error);
    }
  }

  async function update(): Promise<void> {
    if (signal.aborted) return;
    const number = ++askedCount;
    let isFinal = false;
    const conflicts = await ask().catch((error) => void (isFinal = error instanceof Refused && [403, 404].includes(error.status)));
    if (number <= outdatedCount || signal.aborted) return;
    outdatedCount = number;
    clearTimeout(timer);
    if (conflicts ? conflicts.length : !isFinal) timer = setTimeout(update, POLL_MS);
    report(conflicts);
  }

  signal.addEventListener('abort', () => clearTimeout(timer));
  onChange(update);
  onConnection(() => {
    // A response that is on its way may be meant for the previous person.
    outdatedCount = askedCount;
    void update();
    report();
  });
  void update();
}
