//! Documents that cannot be sent, because they are unreadable or a change is too large. Each version is reported once.

use std::collections::BTreeMap;

use crate::id::DocId;
use crate::index::fingerprints::HeadsHash;
use crate::limits;
use crate::read::AnswerError;

/// The state in which each document could not be sent, and the time until which it is not read again.
#[derive(Debug, Default)]
pub(crate) struct SendFailures(BTreeMap<DocId, (HeadsHash, u64)>);

impl SendFailures {
    /// Returns whether a read of the document would fail again.
    pub(crate) fn rests(&self, now_ms: u64, doc: &DocId, state: Option<HeadsHash>) -> bool {
        self.0.get(doc).is_some_and(|(at, until_ms)| Some(*at) == state && now_ms < *until_ms)
    }

    /// Records a failed read. Returns whether this version of the document was not reported before.
    pub(crate) fn add(&mut self, now_ms: u64, doc: &DocId, state: HeadsHash, error: &AnswerError) -> bool {
        // A store error can be temporary. A change that is too large stays too large.
        let until_ms = match error {
            AnswerError::TooLarge { .. } => now_ms + limits::UNSENDABLE_REST_MS,
            _ => now_ms,
        };
        if self.0.len() >= limits::UNSENDABLE_COUNT_MAX && !self.0.contains_key(doc) {
            self.0.pop_first();
        }
        let old = self.0.insert(doc.clone(), (state, until_ms));
        old.is_none_or(|(at, _)| at != state)
    }
}
