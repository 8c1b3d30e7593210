//! The *backlog* of a leaf: the many writes since its hub's last confirmation, which it sends before both ends compare them.
//!
//! A reconciliation pays for each new document with fingerprints of its neighbors, so it gets dearer as the store grows. A backlog
//! costs only its documents, and arrives in the order of the writes. It proves nothing: the next reconciliation finds what it has missed.
//!
//! The hub's news must not wait for a long backlog. So both ends *leave out* its keyspaces, and compare the rest at once. Probes always
//! have all documents, so that never counts as being in sync. An end that left out less than its peer would take documents for missing.
//! So each end names its set, and ranges count only while the two are equal.

use std::collections::BTreeSet;

use super::Session;
use crate::index::fingerprints::{Fingerprints, Prefix, ScopedFingerprints};
use crate::read::{BacklogRange, BacklogSurvey};
use crate::wire::Frame;

#[derive(Debug, Default)]
pub(crate) struct SessionBacklog {
    /// `None` at a hub, and at a leaf without a backlog.
    pub(crate) state: Option<Box<BacklogState>>,
    /// The keyspaces that this node leaves out.
    pub(crate) own: BTreeSet<String>,
    /// Those that the peer has last named.
    pub(crate) theirs: BTreeSet<String>,
}

#[derive(Debug)]
pub(crate) enum BacklogState {
    /// The store is read.
    Counting(BacklogRange),
    /// The hub has not said yet whether it differs.
    Ready(BacklogRange, BacklogSurvey),
    /// For each read: the sequence number that it has reached, and its bytes.
    Sending(Vec<(u64, usize)>),
}

impl SessionBacklog {
    /// Returns whether this node takes part in no whole reconciliation now.
    pub(crate) fn is_open(&self) -> bool {
        !self.own.is_empty() || matches!(self.state.as_deref(), Some(BacklogState::Counting(_)))
    }

    /// Returns the last sequence number of which the hub can have got anything, if this many bytes have not left. The rest of a begun
    /// read is left to the reconciliation. Otherwise, a link that always breaks early would get the same documents each time.
    pub(crate) fn begun_seq(&self, unsent_bytes: usize) -> Option<u64> {
        let Some(BacklogState::Sending(reads)) = self.state.as_deref() else { return None };
        let mut later_bytes = 0;
        let is_begun = |(_, bytes): &&(u64, usize)| {
            later_bytes += bytes;
            later_bytes > unsent_bytes
        };
        reads.iter().rev().find(is_begun).map(|(seq, _)| *seq)
    }
}

/// Returns whether a frame describes ranges, so that it depends on what its sender leaves out. Single documents do not.
pub(crate) fn has_ranges(frame: &Frame) -> bool {
    match frame {
        Frame::Ranges(_) => true,
        Frame::Items(ranges) => ranges.iter().any(|range| range.prefix.depth() < Prefix::DEPTH_MAX),
        _ => false,
    }
}

impl Session {
    /// Returns the documents with which this node compares ranges.
    pub(crate) fn in_ranges<'a>(&'a self, fingerprints: &'a Fingerprints) -> ScopedFingerprints<'a> {
        self.documents(fingerprints).without_keyspaces(&self.backlog.own)
    }

    /// Returns whether all that was read has left. Large changes have their own lane, and delay no reconciliation.
    pub(crate) fn has_sent_backlog(&self) -> bool {
        !self.outbox.has_waiting() && self.far.as_ref().is_none_or(|far| !far.has_repairs())
    }

    /// Returns the bytes of documents that wait for the connection.
    pub(crate) fn unsent_bytes(&self) -> usize {
        self.outbox.total_bytes() + self.far.as_ref().map_or(0, |far| far.bulk_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_session_continues_after_the_last_read_that_has_begun_to_leave() {
        let state = BacklogState::Sending(vec![(10, 100), (20, 100), (30, 100)]);
        let backlog = SessionBacklog { state: Some(Box::new(state)), ..SessionBacklog::default() };
        let begun = [0, 99, 100, 299, 300].map(|unsent_bytes| backlog.begun_seq(unsent_bytes));
        assert_eq!(begun, [Some(30), Some(30), Some(20), Some(10), None]);
    }
}
