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
use crate::limits::BLOCK_BYTES_MAX;
use crate::read::{BacklogRange, BacklogSurvey};
use crate::wire::Frame;

#[derive(Debug, Default)]
pub(crate) struct SessionBacklog {
    /// `None` at a hub, and at a leaf without a backlog.
    pub(crate) state: Option<Box<BacklogState>>,
    /// For each read: the sequence number that it has reached, and its bytes. Empty again when the hub has got all.
    pub(crate) reads: Vec<(u64, usize)>,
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
    Sending,
}

impl SessionBacklog {
    /// Returns whether this node takes part in no whole reconciliation now.
    pub(crate) fn is_open(&self) -> bool {
        !self.own.is_empty() || matches!(self.state.as_deref(), Some(BacklogState::Counting(_)))
    }

    /// Returns the sequence number after which the next session continues, if the last `lost_bytes` have no receipt.
    ///
    /// The hub can use only whole blocks, so one more is repeated: that costs less than to find its documents by a reconciliation. But
    /// the first read is passed if it has a receipt. Otherwise, a link that always breaks early would get the same documents each time.
    pub(crate) fn reached_seq(&self, lost_bytes: usize) -> Option<u64> {
        let all_bytes: usize = self.reads.iter().map(|(_, bytes)| bytes).sum();
        let (mut sent_bytes, mut reached) = (0, None);
        for (seq, bytes) in &self.reads {
            sent_bytes += bytes;
            if sent_bytes + lost_bytes + reached.map_or(0, |_| BLOCK_BYTES_MAX) > all_bytes {
                break;
            }
            reached = Some(*seq);
        }
        reached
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

    /// Returns about the bytes of the documents that wait for the connection, or are on their way.
    pub(crate) fn unreceived_bytes(&self) -> usize {
        self.outbox.total_bytes() + self.far.as_ref().map_or(0, |far| far.unreceived_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_session_continues_after_the_last_read_that_has_arrived() {
        let reads = Vec::from_iter((1..=4).map(|seq| (seq, BLOCK_BYTES_MAX)));
        let backlog = SessionBacklog { reads, ..SessionBacklog::default() };
        let reached = [0, 1, 2, 3, 4].map(|lost_count| backlog.reached_seq(lost_count * BLOCK_BYTES_MAX));
        assert_eq!(reached, [Some(3), Some(2), Some(1), Some(1), None]);
    }
}
