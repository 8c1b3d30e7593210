//! Lets large documents wait for each other, so that together they need a limited amount of memory.
//!
//! Automerge needs up to 150 bytes for each operation while it loads or changes a document, and keeps about one of them.
//! The memory belongs to the process, so all nodes of a process share the limit. Work on small documents never waits.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, PoisonError};

use crate::limits::{LARGE_WORK_BYTES_MAX, LARGE_WORK_BYTES_MIN};

static SHARED: Budget =
    Budget { state: Mutex::new(BudgetState { used: 0, next: 0, turn: 0 }), changed: Condvar::new() };

/// The memory at which the system ends this process, in bytes.
static PROCESS_BYTES_MAX: AtomicU64 = AtomicU64::new(u64::MAX);

thread_local! {
    /// Replaces [`PROCESS_BYTES_MAX`] in one test.
    #[doc(hidden)]
    pub static TEST_BYTES_MAX: Cell<Option<u64>> = const { Cell::new(None) };
    /// Whether this thread has reserved memory. Then, further work is part of that.
    static HAS_RESERVED: Cell<bool> = const { Cell::new(false) };
    /// How often this thread has waited for memory.
    static WAITS_COUNT: Cell<u64> = const { Cell::new(0) };
}

struct Budget {
    state: Mutex<BudgetState>,
    changed: Condvar,
}

struct BudgetState {
    /// Reserved memory, in bytes.
    used: u64,
    /// The number of the next thread that comes.
    next: u64,
    /// The number of the thread whose turn it is. Threads are served in order, so that the largest work gets its turn.
    turn: u64,
}

/// Sets the memory at which the system ends this process, in bytes. Work that would reach it takes a slower way, or is refused.
pub fn set_process_limit(bytes: u64) {
    PROCESS_BYTES_MAX.store(bytes, Ordering::Relaxed);
}

/// Returns the memory that a process needs for work of this size, in bytes. One half is for everything else.
pub(crate) fn process_bytes(work_bytes: u64) -> u64 {
    work_bytes.saturating_mul(2)
}

/// Returns whether the process has the memory for work of this size.
pub(crate) fn fits(work_bytes: u64) -> bool {
    let bytes_max = TEST_BYTES_MAX.get().unwrap_or_else(|| PROCESS_BYTES_MAX.load(Ordering::Relaxed));
    process_bytes(work_bytes) <= bytes_max
}

/// Runs work that needs about this much memory. First waits until other large work has finished, if there is not enough.
///
/// Work that needs more than the whole limit runs alone. Call this only on threads that may wait.
pub fn with_memory<T>(bytes: u64, work: impl FnOnce() -> T) -> T {
    if bytes < LARGE_WORK_BYTES_MIN || HAS_RESERVED.get() {
        return work();
    }
    let _reserved = SHARED.reserve(bytes.min(LARGE_WORK_BYTES_MAX));
    work()
}

/// Runs work that must not wait for other threads, and limits its own size.
pub fn without_waiting<T>(work: impl FnOnce() -> T) -> T {
    struct Restore(bool);
    impl Drop for Restore {
        fn drop(&mut self) {
            HAS_RESERVED.set(self.0);
        }
    }
    let _before = Restore(HAS_RESERVED.replace(true));
    work()
}

/// Runs work that parses a JSON text, as [`with_memory`] does.
pub fn with_parsed<T>(json: &str, work: impl FnOnce() -> T) -> T {
    with_memory(text_work_bytes(json.as_bytes()), work)
}

/// Returns an estimate of the memory for the parsed values of a JSON text, in bytes.
pub fn text_work_bytes(text: &[u8]) -> u64 {
    let commas = text.iter().filter(|byte| **byte == b',').count();
    text.len() as u64 * 4 + commas as u64 * ELEMENT_WORK_BYTES
}

/// Estimated memory of a value as JSON and as wanted content, in bytes.
const ELEMENT_WORK_BYTES: u64 = 256;

/// Returns how often this thread has waited in [`with_memory`], so that a time limit can leave out the waits.
#[must_use]
pub fn waits_count() -> u64 {
    WAITS_COUNT.get()
}

impl Budget {
    fn reserve(&'static self, bytes: u64) -> Reserved {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let number = state.next;
        state.next += 1;
        while state.turn != number || state.used + bytes > LARGE_WORK_BYTES_MAX {
            WAITS_COUNT.set(WAITS_COUNT.get() + 1);
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
        state.turn += 1;
        state.used += bytes;
        drop(state);
        self.changed.notify_all();
        HAS_RESERVED.set(true);
        Reserved { budget: self, bytes }
    }
}

/// Reserved memory, which is free again when this is dropped.
struct Reserved {
    budget: &'static Budget,
    bytes: u64,
}

impl Drop for Reserved {
    fn drop(&mut self) {
        HAS_RESERVED.set(false);
        self.budget.state.lock().unwrap_or_else(PoisonError::into_inner).used -= self.bytes;
        self.budget.changed.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn large_work_shares_the_memory() {
        let (used, most) = (AtomicU64::new(0), AtomicU64::new(0));
        thread::scope(|scope| {
            for part in 1..=16 {
                let (used, most) = (&used, &most);
                scope.spawn(move || {
                    let bytes = LARGE_WORK_BYTES_MAX / part;
                    with_memory(bytes, || {
                        most.fetch_max(used.fetch_add(bytes, Ordering::SeqCst) + bytes, Ordering::SeqCst);
                        // Part of the same work, so it does not wait for itself.
                        with_memory(LARGE_WORK_BYTES_MAX, thread::yield_now);
                        used.fetch_sub(bytes, Ordering::SeqCst);
                    });
                });
            }
        });
        assert!(most.into_inner() <= LARGE_WORK_BYTES_MAX);
        assert_eq!(with_memory(u64::MAX, || 1), 1, "work above the limit runs alone");
    }

    #[test]
    fn work_that_must_not_wait_passes_a_full_budget() {
        let other = || without_waiting(|| with_memory(LARGE_WORK_BYTES_MAX, waits_count));
        let waits_count = with_memory(u64::MAX, || thread::scope(|scope| scope.spawn(other).join().unwrap()));
        assert_eq!(waits_count, 0);
    }

    #[test]
    fn memory_is_free_again_after_a_panic() {
        for _ in 0..3 {
            let result =
                std::panic::catch_unwind(|| with_memory(LARGE_WORK_BYTES_MAX, || panic!("expected")));
            assert!(result.is_err());
        }
    }
}
