//! Writes the operations of an edit, as several changes if there are many.
//!
//! Automerge keeps each operation in memory until its change is complete. All changes of an edit travel and are stored together,
//! so no reader sees only some of them. All but the last one have the message [`PART`], so the history does not list them.

use std::ops::{Deref, DerefMut};

use automerge::transaction::{CommitOptions, OwnedTransaction, Transactable};
use automerge::{Automerge, AutomergeError};

use crate::limits::PART_OPERATIONS_COUNT_MAX;

/// The message of a change that is continued by the next one. Part of the format: never change it.
pub(super) const PART: &str = "peat:part";

/// Returns whether a later change of the same write follows the change with this message.
pub(super) fn is_continued(message: Option<&str>) -> bool {
    message == Some(PART) || super::repeats::is_for_next(message)
}

/// An edit under way.
pub(super) struct Pen {
    tx: OwnedTransaction,
    /// The time of all changes, in seconds.
    time: i64,
}

impl Pen {
    pub(super) fn new(doc: Automerge, time: i64) -> Result<Self, AutomergeError> {
        Ok(Self { tx: doc.into_transaction(None, None)?, time })
    }

    /// Completes a part of the edit if it has enough operations. Call this before an operation, so that the last part is never
    /// empty.
    pub(super) fn pause(&mut self) -> Result<(), AutomergeError> {
        if self.tx.pending_ops() >= PART_OPERATIONS_COUNT_MAX {
            let tx = std::mem::replace(&mut self.tx, Automerge::new().into_transaction(None, None)?);
            let (doc, ..) = tx.commit_with(CommitOptions::default().with_time(self.time).with_message(PART));
            self.tx = doc.into_transaction(None, None)?;
        }
        Ok(())
    }

    /// Ends the edit. Returns the document, and whether the edit has changed it.
    pub(super) fn finish(self, message: Option<String>) -> (Automerge, bool) {
        let mut options = CommitOptions::default().with_time(self.time);
        options.message = message;
        let (doc, last, _) = self.tx.commit_with(options);
        (doc, last.is_some())
    }

    /// Removes the unfinished part of the edit.
    pub(super) fn undo(self) -> Automerge {
        self.tx.rollback().0
    }
}

impl Deref for Pen {
    type Target = OwnedTransaction;

    fn deref(&self) -> &OwnedTransaction {
        &self.tx
    }
}

impl DerefMut for Pen {
    fn deref_mut(&mut self) -> &mut OwnedTransaction {
        &mut self.tx
    }
}
