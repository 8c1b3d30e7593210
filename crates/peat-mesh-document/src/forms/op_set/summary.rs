//! Lets one node find out whether it has had the history of another one, without getting that history.
//!
//! Heads are enough until a marker removes their changes. A marker names writes by their numbers, so a summary does that, too.

use bytes::Bytes;

use super::{MarkedHistory, OpSet};
use crate::DocumentError;
use crate::heads::Heads;
use crate::marker::MarkerId;
use crate::repeats::is_blank_actor;

/// The writes of a history, each as the digest of its actor and its number.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HistorySummary {
    /// The last write of each actor.
    pub last: Vec<([u8; 8], u64)>,
    /// The markers of the history.
    pub markers: Vec<MarkerId>,
}

impl HistorySummary {
    /// Returns the summary of a stored document. Can wait for memory.
    ///
    /// # Errors
    /// When the document cannot be read.
    pub fn of(stored: &[Bytes]) -> Result<Self, DocumentError> {
        OpSet::with_loaded(stored, |op_set| Ok(MarkedHistory::of(&op_set, None)?.summary()))
    }

    /// Returns whether a stored document has the history with this summary and these heads, or has markers that remove it.
    ///
    /// # Errors
    /// When the document cannot be read.
    pub fn is_covered_by(&self, heads: &Heads, stored: &[Bytes]) -> Result<bool, DocumentError> {
        OpSet::with_loaded(stored, |op_set| {
            let heads = heads.as_slice();
            let found = Vec::from_iter(op_set.changes.iter().filter(|change| heads.contains(&change.hash)));
            // Anyone can compute a blank, and would learn which fields a document has.
            let has_heads =
                found.len() == heads.len() && found.iter().any(|it| !is_blank_actor(op_set.actor(it.actor)));
            Ok(has_heads || MarkedHistory::of(&op_set, None)?.removes(self))
        })
    }
}
