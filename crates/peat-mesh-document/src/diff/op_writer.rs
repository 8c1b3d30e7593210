//! Writes the operations of an edit, as several changes if there are many.
//!
//! Automerge keeps each operation in memory until its change is complete. All changes of an edit travel and are stored together,
//! so no reader sees only some of them. All but the last one have the message [`PART`], so the history does not list them.

use std::collections::BTreeMap;
use std::ops::Range;

use automerge::transaction::{CommitOptions, OwnedTransaction, Transactable};
use automerge::{Automerge, AutomergeError, ObjId, ObjType, Prop};

use crate::json::value::{self, WantedContent};
use crate::limits::PART_OPERATIONS_COUNT_MAX;

/// The message of a change that is continued by the next one. Part of the format: never change it.
pub(crate) const PART: &str = "peat:part";

/// Returns whether a later change of the same write follows the change with this message.
pub(crate) fn is_continued(message: Option<&str>) -> bool {
    message == Some(PART) || crate::repeats::is_for_next(message)
}

/// An edit under way. It must touch each list or text from the end to the start, and each key once, or once more after a delete.
pub(crate) trait OpWriter {
    /// Completes a part of the edit if it has enough operations. Call this before an operation, so that the last part is never
    /// empty.
    fn pause(&mut self) -> Result<(), AutomergeError>;

    /// Writes a value with all its content under a key, or over a list element.
    fn put(&mut self, parent: &ObjId, prop: Prop, content: &WantedContent) -> Result<(), AutomergeError>;

    /// Writes an empty object under a key, or over a list element.
    fn put_object(&mut self, parent: &ObjId, prop: Prop, kind: ObjType) -> Result<ObjId, AutomergeError>;

    fn increment(&mut self, parent: &ObjId, prop: Prop, by: i64) -> Result<(), AutomergeError>;

    fn delete(&mut self, parent: &ObjId, prop: Prop) -> Result<(), AutomergeError>;

    fn insert(&mut self, list: &ObjId, at: usize, items: &[WantedContent]) -> Result<(), AutomergeError>;

    fn insert_object(&mut self, list: &ObjId, at: usize, kind: ObjType) -> Result<ObjId, AutomergeError>;

    fn insert_chars(&mut self, text: &ObjId, at: usize, chars: &str) -> Result<(), AutomergeError>;

    fn delete_chars(&mut self, text: &ObjId, chars: Range<usize>) -> Result<(), AutomergeError>;

    /// Returns how many characters the edit has compared so far.
    fn compared_chars(&mut self) -> &mut usize;
}

/// An edit of a document that Automerge has loaded.
pub(crate) struct AutomergeWriter {
    tx: OwnedTransaction,
    /// The time of all changes, in seconds.
    time: i64,
    compared_chars: usize,
}

impl AutomergeWriter {
    pub(crate) fn new(doc: Automerge, time: i64) -> Result<Self, AutomergeError> {
        Ok(Self { tx: doc.into_transaction(None, None)?, time, compared_chars: 0 })
    }

    /// Writes all fields of a document that has no changes yet.
    pub(crate) fn put_root(&mut self, want: &BTreeMap<String, WantedContent>) -> Result<(), AutomergeError> {
        self.tx.init_root_from_hydrate(&value::automerge_map(want))
    }

    /// Ends the edit. Returns the document, and whether the edit has changed it.
    pub(crate) fn finish(self, message: Option<String>) -> (Automerge, bool) {
        let mut options = CommitOptions::default().with_time(self.time);
        options.message = message;
        let (doc, last, _) = self.tx.commit_with(options);
        (doc, last.is_some())
    }

    /// Removes the unfinished part of the edit.
    pub(crate) fn undo(self) -> Automerge {
        self.tx.rollback().0
    }
}

impl OpWriter for AutomergeWriter {
    fn pause(&mut self) -> Result<(), AutomergeError> {
        if self.tx.pending_ops() >= PART_OPERATIONS_COUNT_MAX {
            let tx = std::mem::replace(&mut self.tx, Automerge::new().into_transaction(None, None)?);
            let (doc, ..) = tx.commit_with(CommitOptions::default().with_time(self.time).with_message(PART));
            self.tx = doc.into_transaction(None, None)?;
        }
        Ok(())
    }

    fn put(&mut self, parent: &ObjId, prop: Prop, content: &WantedContent) -> Result<(), AutomergeError> {
        match content {
            WantedContent::Scalar(scalar) => self.tx.put(parent, prop, scalar.to_automerge()),
            _ => self.tx.batch_create_object(parent, prop, &content.to_automerge(), false).map(drop),
        }
    }

    fn put_object(&mut self, parent: &ObjId, prop: Prop, kind: ObjType) -> Result<ObjId, AutomergeError> {
        self.tx.put_object(parent, prop, kind)
    }

    fn increment(&mut self, parent: &ObjId, prop: Prop, by: i64) -> Result<(), AutomergeError> {
        self.tx.increment(parent, prop, by)
    }

    fn delete(&mut self, parent: &ObjId, prop: Prop) -> Result<(), AutomergeError> {
        self.tx.delete(parent, prop)
    }

    fn insert(&mut self, list: &ObjId, at: usize, items: &[WantedContent]) -> Result<(), AutomergeError> {
        self.tx.splice(list, at, 0, items.iter().map(WantedContent::to_automerge))
    }

    fn insert_object(&mut self, list: &ObjId, at: usize, kind: ObjType) -> Result<ObjId, AutomergeError> {
        self.tx.insert_object(list, at, kind)
    }

    fn insert_chars(&mut self, text: &ObjId, at: usize, chars: &str) -> Result<(), AutomergeError> {
        self.tx.splice_text(text, at, 0, chars)
    }

    fn delete_chars(&mut self, text: &ObjId, chars: Range<usize>) -> Result<(), AutomergeError> {
        self.tx.splice_text(text, chars.start, chars.len().cast_signed(), "")
    }

    fn compared_chars(&mut self) -> &mut usize {
        &mut self.compared_chars
    }
}
