//! What the engine knows about collections without history: `clocks`, `meetings`, the `outline` of rows, and the rows that were just merged.

mod clocks;
mod links;
mod meetings;
mod outline;

use std::collections::HashSet;

use clocks::{Clocks, SessionClock};
use meetings::Meetings;

use crate::heads::{Heads, Version};
use crate::id::DocId;
use crate::latest::MetSeqs;
use crate::wire::KeyspacePrints;

/// At least this many merged rows are remembered for acks.
const MERGED_COUNT_MIN: usize = 2 * 1024;

#[derive(Debug, Default)]
pub(super) struct RowSync {
    pub(super) clocks: Clocks,
    /// The last change that the fingerprints have.
    pub(super) seq: u64,
    /// Whether the fingerprints have rows of a failed commit, which the disk can still lose.
    pub(super) is_in_doubt: bool,
    evicted_count: u64,
    meetings: Meetings,
    /// Whether this node neither [vouches](meetings::vouch) for its fingerprints nor tells its time.
    is_version_0_2: bool,
    /// The newest pushed rows that are merged and on disk, and those before them. A row has no history to look them up in.
    merged: [HashSet<(DocId, Version)>; 2],
}

impl RowSync {
    pub(super) fn note_merged(&mut self, doc: &DocId, version: Version) {
        if self.merged[0].len() >= MERGED_COUNT_MIN {
            self.merged.swap(0, 1);
            self.merged[0].clear();
        }
        self.merged[0].insert((doc.clone(), version));
    }

    /// Returns whether this node has just merged a row with these heads.
    pub(super) fn has_merged(&self, doc: &DocId, heads: &Heads) -> bool {
        doc.is_row() && self.merged.iter().any(|merged| merged.contains(&(doc.clone(), heads.version())))
    }
}

/// What one session knows about rows.
#[derive(Debug, Default)]
pub(super) struct PeerRows {
    pub(super) clock: SessionClock,
    /// Whether the peer knows what this node remembers.
    pub(super) has_recalled: bool,
    /// Whether the peer has [vouched](meetings::vouch) for its fingerprints.
    has_vouched: bool,
    pub(super) met_seqs: MetSeqs,
    /// When the peer first requested a row that it can have deleted and created again, on the engine's clock.
    dormant_ms: Option<u64>,
    /// The last offer of this node to remember rows, and its last change then.
    offer: (KeyspacePrints, u64),
    /// The offer of the peer, which is answered together with its probe.
    offered: KeyspacePrints,
    /// The time of the last meeting, and the pause after it, in milliseconds.
    met: (u64, u64),
}

impl PeerRows {
    /// Returns the later one of both times, in milliseconds since 1970. `own_ms` is that of this node.
    fn later_clock_ms(&self, own_ms: u64) -> u64 {
        own_ms.saturating_add_signed(self.clock.ahead_ms.max(0))
    }
}
