//! A larger stack for documents with more than 32,768 changes.
//!
//! When Automerge adds a change, it can recurse once for every 32 changes before that one. Histories that grow by
//! edits need a few levels. A member can build a history that needs thousands, and a stack overflow ends the process.

use std::thread;

use crate::panics;

/// Documents with this many changes need no more stack than a thread has by default.
const CHANGES_COUNT_MAX: u64 = 32 * 1024;
/// Stack for other documents, in bytes for each change. A level of the recursion takes less than 1 KiB.
const CHANGE_BYTES: usize = 64;

/// Runs `work`, which adds to a document with this many changes, on a stack that is large enough.
///
/// # Panics
/// When `work` panics, or the system cannot start a thread.
pub(crate) fn with_room<T: Send>(changes: u64, work: impl FnOnce() -> T + Send) -> T {
    if changes <= CHANGES_COUNT_MAX {
        return work();
    }
    let bytes = usize::try_from(changes).unwrap_or(usize::MAX).saturating_mul(CHANGE_BYTES);
    let done = thread::scope(|scope| {
        let builder = thread::Builder::new().stack_size(bytes);
        let thread =
            builder.spawn_scoped(scope, || panics::caught(work)).map_err(|error| error.to_string())?;
        thread.join().unwrap_or_else(|_| Err("a thread ended without a result".to_owned()))
    });
    done.unwrap_or_else(|reason| panic!("{reason}"))
}
