//! How a leaf chooses its one hub.
//!
//! Each leaf has its own order of the hubs, so that they share the load. It dials the first one, and a further one every few seconds
//! until one has accepted it. It keeps a hub that is silent or cannot commit until another one has accepted it.

use std::collections::BTreeSet;

use crate::id::EndpointId;

/// Wait before the first dial after the start, in milliseconds. Discovery lists the other hubs in this time.
pub(crate) const LISTING_MS: u64 = 100;
/// Longest wait before the first dial after the loss of a hub, in milliseconds. It spreads the handshakes of all its leaves.
pub(crate) const JITTER_MS_MAX: u64 = 2_000;
/// Wait before a further hub is dialed, in milliseconds.
pub(crate) const NEXT_HUB_MS: u64 = 3_000;
/// Mean time between two attempts to return to the first hub, in milliseconds.
pub(crate) const RETURN_EVERY_MS: u64 = 3_600_000;
/// Length of such an attempt, in milliseconds.
pub(crate) const RETURN_MS_MAX: u64 = 10_000;
/// Shortest stay at a hub that cannot commit, in milliseconds. The other ones may be no better.
pub(crate) const STALLED_STAY_MS: u64 = 20_000;

#[derive(Debug, Default)]
pub(crate) struct Uplink {
    /// The hub of the last session.
    pub(crate) last: Option<EndpointId>,
    /// Whether that session is fine.
    pub(crate) is_content: bool,
    /// The hubs that are dialed.
    pub(crate) dialed: BTreeSet<EndpointId>,
    /// The time of the next step.
    pub(crate) step_ms: Option<u64>,
}

impl Uplink {
    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        self.step_ms
    }
}
