// Notices when the tab that syncs is frozen. Such a tab keeps its lock, and the other tabs keep showing its last state.
//
// A tab with an older package cannot show that it is awake, so a visible tab takes over from it in any case. The two do not
// fight, because the older tab takes the lock back only when it becomes visible again.

import { holdChanges, openChannel } from './channel.js';

/** Interval at which a visible tab asks whether the tab that syncs is awake, in milliseconds. */
const ASK_EVERY_MS = 1_000;
/**
 * After this many questions without an answer, that tab counts as frozen. Counting questions instead of time keeps a tab
 * that was suspended itself from blaming the other one.
 */
const MISSES_COUNT_MAX = 3;

/** This tab's part in the competition for the lock, which has the name of the channel between the tabs. */
export interface Candidate {
  isSyncing(): boolean;
  takeOver(): void;
}

/** Answers the questions of other tabs, and takes over from a tab that does not answer, until `closed` aborts. */
export function watchSyncingTab(tabs: BroadcastChannel, candidate: Candidate, closed: AbortSignal): void {
  if (closed.aborted) return;
  const questions = openChannel(`awake? ${tabs.name}`);
  let missesCount = 0;
  let release: (() => void) | undefined;

  questions.addEventListener('message', ({ data }) => {
    if (data === 'answer') missesCount = 0;
    else if (candidate.isSyncing()) questions.postMessage('answer');
  });

  /** Every tab that is awake waits for the lock, so nobody misses the changes until one does. */
  async function releaseIfAwaited(): Promise<void> {
    const { pending } = await navigator.locks.query();
    if (closed.aborted || !pending?.some(({ name }) => name === tabs.name)) return;
    release?.();
    release = undefined;
  }

  const timer = setInterval(() => {
    if (release) releaseIfAwaited().catch(console.error);
    if (globalThis.document?.hidden !== false || candidate.isSyncing()) {
      missesCount = 0;
    } else if (missesCount++ < MISSES_COUNT_MAX) {
      questions.postMessage('question');
    } else {
      missesCount = 0;
      release ??= holdChanges(tabs);
      candidate.takeOver();
    }
  }, ASK_EVERY_MS);
  closed.addEventListener('abort', () => {
    clearInterval(timer);
    questions.close();
  });
}
