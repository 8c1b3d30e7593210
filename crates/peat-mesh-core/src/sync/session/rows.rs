//! What one session knows about collections without history.

use super::clock::SessionClock;
use crate::latest::CheckpointSeqs;
use crate::wire::KeyspacePrints;

/// What one session knows about rows.
#[derive(Debug, Default)]
pub(crate) struct PeerRows {
    pub(crate) clock: SessionClock,
    /// Whether the peer knows what this node remembers.
    pub(crate) has_recalled: bool,
    /// Whether the peer has vouched for its fingerprints.
    pub(crate) has_vouched: bool,
    pub(crate) checkpoint_seqs: CheckpointSeqs,
    /// When the peer first requested a row that it can have deleted and created again, on the engine's clock.
    pub(crate) dormant_ms: Option<u64>,
    /// The last offer of this node to remember rows, and its last change then.
    pub(crate) offer: (KeyspacePrints, u64),
    /// The offer of the peer, which is answered together with its probe.
    pub(crate) offered: KeyspacePrints,
    /// The time of the last checkpoint, and the pause after it, in milliseconds.
    pub(crate) met: (u64, u64),
}

impl PeerRows {
    /// Returns the later one of both times, in milliseconds since 1970. `own_ms` is that of this node.
    pub(crate) fn later_clock_ms(&self, own_ms: u64) -> u64 {
        own_ms.saturating_add_signed(self.clock.ahead_ms.max(0))
    }
}
