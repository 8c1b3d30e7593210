//! The forms that a document has in memory. [`EditableDocument`](editable::EditableDocument) chooses among them.
//!
//! Automerge can do everything, and is the reference. The other forms do frequent work in less time or memory, and must make the
//! same bytes.

pub(crate) mod editable;
pub(crate) mod full;
pub(crate) mod head_state;
pub(crate) mod op_set;
mod reading;
pub(crate) mod single_change;
pub(crate) mod thresholds;

/// Returns the time as a change has it.
fn seconds(now_ms: u64) -> i64 {
    i64::try_from(now_ms / 1000).unwrap_or(i64::MAX)
}

/// The result of work without Automerge.
///
/// A fast path that changes a document takes it by value, and returns it only in `Done`. So no caller can go on with a document
/// that was left half changed.
#[derive(Debug, PartialEq, Eq)]
#[must_use]
pub(crate) enum FastPath<T> {
    Done(T),
    /// The next form must do the work, or name the error.
    Unsupported,
}

impl<T> FastPath<T> {
    pub(crate) fn done(self) -> Option<T> {
        match self {
            Self::Done(result) => Some(result),
            Self::Unsupported => None,
        }
    }
}

impl<T> From<Option<T>> for FastPath<T> {
    fn from(result: Option<T>) -> Self {
        result.map_or(Self::Unsupported, Self::Done)
    }
}

/// The error with which the steps inside a fast path give up.
#[derive(Debug)]
pub(crate) struct Unsupported;
