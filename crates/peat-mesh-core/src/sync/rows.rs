//! What the engine knows about collections without history: the clocks of the peers, `meetings`, and the rows that were just merged.

mod links;
mod meetings;

use std::collections::{BTreeMap, HashSet};

use meetings::Meetings;

use crate::heads::{Heads, Version};
use crate::id::DocId;
use crate::latest::SKEW_MS_MAX;
use crate::wire::ShelfPrints;

/// At least this many merged rows are remembered for acks.
const MERGED_COUNT_MIN: usize = 2 * 1024;

#[derive(Debug, Default)]
pub(super) struct RowSync {
    /// The wall clock, in milliseconds since 1970.
    wall_ms: u64,
    /// The wall clock minus the engine's clock, in milliseconds.
    epoch_ms: i64,
    /// The last [`RowNote::Clock`](crate::latest::RowNote::Clock).
    offset_ms: i64,
    /// The last change that the fingerprints have.
    pub(super) seq: u64,
    /// Whether the fingerprints have rows of a failed commit, which the disk can still lose.
    pub(super) is_in_doubt: bool,
    evicted_count: u64,
    meetings: Meetings,
    /// Whether this node does not [vouch](meetings::vouch) for its fingerprints.
    is_vouch_omitted: bool,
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
    /// The wall clock of the peer minus the engine's clock, in milliseconds.
    epoch_ms: Option<i64>,
    /// The wall clock of the peer minus that of this node, in milliseconds.
    ahead_ms: i64,
    /// When the peer got the clock of this node, and [`RowSync::epoch_ms`] then.
    told: Option<(u64, i64)>,
    /// Whether the peer knows what this node remembers.
    pub(super) has_recalled: bool,
    /// Whether the peer has [vouched](meetings::vouch) for its fingerprints.
    has_vouched: bool,
    /// For each shelf with a meeting that both ends remember: the last change of this node then.
    pub(super) met_seqs: BTreeMap<String, u64>,
    /// The last offer of this node to remember rows, and its last change then.
    offer: (ShelfPrints, u64),
    /// The offer of the peer, which is answered together with its probe.
    offered: ShelfPrints,
    /// The time of the last meeting, and the pause after it, in milliseconds.
    met: (u64, u64),
}

impl PeerRows {
    /// Returns the later one of both wall clocks, in milliseconds since 1970. `wall_ms` is that of this node.
    fn later_clock_ms(&self, wall_ms: u64) -> u64 {
        wall_ms.saturating_add_signed(self.ahead_ms.max(0))
    }

    /// Returns whether the clocks differ so much that the ends keep different rows.
    pub(super) fn is_skewed(&self) -> bool {
        self.ahead_ms.unsigned_abs() > SKEW_MS_MAX
    }

    /// Returns an error for status output if the clocks differ too much.
    pub(super) fn complaint(&self) -> Option<String> {
        let hours = self.ahead_ms.unsigned_abs() / 3_600_000;
        let side = if self.ahead_ms > 0 { "ahead of" } else { "behind" };
        self.is_skewed().then(|| {
            format!("the clock of the peer is {hours} hours {side} this node's; collections without history need the right time")
        })
    }
}
