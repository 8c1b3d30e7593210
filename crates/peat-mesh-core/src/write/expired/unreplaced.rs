//! Tells the expired writes that matter from those that don't.
//!
//! A position that expires unsent is no loss once the device has written a newer one to the same document. A reading with an id
//! of its own is never written again, and so is lost. A leaf therefore remembers the documents whose writes have expired, and
//! forgets each of them at its next write.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::ExpiredWrites;
use crate::id::DocId;

/// How long an application has to replace an expired write, in milliseconds. After booting, a GPS receiver can need 13 minutes.
const REPLACE_WITHIN_MS: u64 = 15 * 60_000;
/// Most documents that are remembered. Earlier ones count as lost, even if they are written again.
const DOCUMENTS_COUNT_MAX: usize = 512;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct ExpiredDocument {
    /// The hash of its id. The id itself must not outlast an erasure.
    hash: u64,
    /// When the leaf has found it expired, in milliseconds since 1970.
    found_ms: u64,
    /// As [`ExpiredWrites::met_ms`].
    met_ms: Option<u64>,
}

/// The recent expired writes that no newer write has replaced.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct UnreplacedWrites {
    /// The oldest one is first.
    documents: VecDeque<ExpiredDocument>,
    /// The writes whose documents are not known.
    others: ExpiredWrites,
}

/// The expired writes of a leaf that no newer write has replaced.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LostWrites {
    writes: ExpiredWrites,
    /// When the first of them has waited long enough for a newer write, in milliseconds since 1970.
    from_ms: u64,
}

impl LostWrites {
    /// Returns their number, or 0 while all of them have only just expired. `now_ms` is the time of the node.
    #[must_use]
    pub fn count(self, now_ms: u64) -> u64 {
        if now_ms >= self.from_ms { self.writes.recent_count(now_ms) } else { 0 }
    }
}

fn hash(doc: &DocId) -> u64 {
    let hash = blake3::Hasher::new()
        .update(doc.keyspace().as_bytes())
        .update(b"/")
        .update(doc.key().as_bytes())
        .finalize();
    u64::from_be_bytes(std::array::from_fn(|at| hash.as_bytes()[at]))
}

impl UnreplacedWrites {
    /// Starts from the count of version 0.6, which doesn't know which writes were replaced.
    pub(super) fn of_unknown_documents(others: ExpiredWrites) -> Self {
        Self { documents: VecDeque::new(), others }
    }

    pub(super) fn count(&self) -> u64 {
        self.others.count + self.documents.len() as u64
    }

    pub(super) fn add(&mut self, doc: &DocId, now_ms: u64) {
        self.documents.push_back(ExpiredDocument { hash: hash(doc), found_ms: now_ms, met_ms: None });
        if self.documents.len() > DOCUMENTS_COUNT_MAX
            && let Some(ExpiredDocument { met_ms, .. }) = self.documents.pop_front()
        {
            self.others = ExpiredWrites { count: self.others.count + 1, met_ms };
        }
    }

    /// Forgets a document that the leaf has written again.
    pub(super) fn replace(&mut self, doc: &DocId) {
        if !self.documents.is_empty() {
            let hash = hash(doc);
            self.documents.retain(|document| document.hash != hash);
        }
    }

    /// Forgets the writes that have been reported for long enough. `has_hub` tells whether a hub gets the leaf's writes now.
    pub(super) fn follow(&mut self, now_ms: u64, has_hub: bool) {
        let met_ms = has_hub.then_some(now_ms);
        self.documents.retain_mut(|document| {
            // After the clock has gone back, the write would otherwise wait until the wrong time comes again.
            document.found_ms = document.found_ms.min(now_ms);
            document.met_ms = document.met_ms.or(met_ms);
            ExpiredWrites { count: 1, met_ms: document.met_ms }.recent_count(now_ms) > 0
        });
        self.others = match self.others.recent_count(now_ms) {
            0 => ExpiredWrites::default(),
            count => ExpiredWrites { count, met_ms: self.others.met_ms.or(met_ms) },
        };
    }

    pub(super) fn lost(&self) -> LostWrites {
        let first = self.documents.front().filter(|_| self.others.count == 0);
        let met_ms = self.documents.back().map_or(self.others.met_ms, |last| last.met_ms);
        LostWrites {
            writes: ExpiredWrites { count: self.count(), met_ms },
            from_ms: first.map_or(0, |first| first.found_ms + REPLACE_WITHIN_MS),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::REPORTED_MS;
    use super::*;

    fn doc(number: usize) -> DocId {
        format!("p~/{number}").parse().unwrap()
    }

    #[test]
    fn writes_beyond_the_remembered_documents_stay_lost() {
        let mut writes = UnreplacedWrites::default();
        (0..DOCUMENTS_COUNT_MAX + 2).for_each(|number| writes.add(&doc(number), 1));
        (0..DOCUMENTS_COUNT_MAX + 2).for_each(|number| writes.replace(&doc(number)));
        assert_eq!(writes.lost().count(1), 2);
    }

    #[test]
    fn count_of_an_older_version_is_lost_until_it_has_been_reported_for_a_week() {
        let mut writes = UnreplacedWrites::of_unknown_documents(ExpiredWrites { count: 3, met_ms: None });
        writes.follow(REPORTED_MS, false);
        writes.follow(2 * REPORTED_MS, true);
        assert_eq!([3 * REPORTED_MS - 1, 3 * REPORTED_MS].map(|ms| writes.lost().count(ms)), [3, 0]);
    }

    #[test]
    fn clock_that_goes_back_does_not_hide_a_lost_write() {
        let mut writes = UnreplacedWrites::default();
        writes.add(&doc(1), 100 * REPORTED_MS);
        writes.follow(0, true);
        assert_eq!([0, REPLACE_WITHIN_MS].map(|ms| writes.lost().count(ms)), [0, 1]);
    }
}
