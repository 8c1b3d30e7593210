//! Logs wrong clocks when they appear and when they are right again.

use std::collections::BTreeSet;
use std::time::Duration;

use peat_mesh_core::EndpointId;
use peat_mesh_core::clock::{DIFFERENCE_MS_MAX, TimeSource};
use peat_mesh_core::sync::PeerView;
use tracing::{info, warn};

use crate::node::ClockStatus;

#[derive(Debug, Default)]
pub(super) struct ClockLog {
    /// The peers whose clocks were named. A peer stays here while it is away, so that a weak link does not fill the log.
    named: BTreeSet<EndpointId>,
    /// The source of the time, if it was named.
    source: Option<TimeSource>,
    /// `None` before the first look.
    unconfirmed: Option<Duration>,
}

impl ClockLog {
    pub(super) fn look(&mut self, status: ClockStatus, peers: &[PeerView]) {
        let (mut new, had_warned) = (Vec::new(), !self.named.is_empty() || self.source.is_some());
        for (peer, secs) in peers.iter().filter_map(|peer| Some((peer, peer.clock_ahead_secs?))) {
            if !ClockStatus::is_wrong(secs) {
                self.named.remove(&peer.peer);
            } else if self.named.insert(peer.peer) {
                new.push((peer.name.as_ref().map_or_else(|| peer.peer.short(), ToString::to_string), secs));
            }
        }
        let is_wrong = status.source == TimeSource::Stored || ClockStatus::is_wrong(status.offset_secs);
        let source = is_wrong.then_some(status.source);
        let has_changed = std::mem::replace(&mut self.source, source) != source;
        if let Some(text) = (has_changed || !new.is_empty()).then(|| status.describe(new)).flatten() {
            warn!("Wrong clock: {text}");
        } else if had_warned && self.named.is_empty() && source.is_none() {
            info!("The clocks agree again");
        }
        // At the start, it is only the downtime.
        let before = self.unconfirmed.replace(status.unconfirmed).unwrap_or(status.unconfirmed);
        let jump = status.unconfirmed.saturating_sub(before);
        if jump > Duration::from_millis(DIFFERENCE_MS_MAX) {
            warn!(
                "The clock has jumped forward by {} s. Documents that expire because of this jump are \
                 hidden, and stay in the store until a peer confirms the time or a day has passed",
                jump.as_secs()
            );
        }
    }
}
