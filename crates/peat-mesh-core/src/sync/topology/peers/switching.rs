//! Peers that closed one of two connections before the other one passed the handshake here. Until then, they count as
//! connected.

use super::Peers;
use crate::id::{EndpointId, NodeName};
use crate::sync::patience::patience_ms;

/// How long this node waits for the other connection, in milliseconds. A few round trips are added.
const SWITCH_MS_MAX: u64 = 5_000;

impl Peers {
    /// Waits for the other connection to a peer that has closed this one as a duplicate.
    pub(crate) fn expect_other(&mut self, now_ms: u64, peer: EndpointId, name: NodeName, round_trip_ms: u64) {
        self.switching.insert(peer, (now_ms + patience_ms(SWITCH_MS_MAX, round_trip_ms), name));
    }

    /// Ends the wait for a peer that has connected. Returns whether there was one.
    pub(crate) fn has_switched(&mut self, peer: EndpointId) -> bool {
        self.switching.remove(&peer).is_some()
    }

    /// Returns the peers whose other connection is expected.
    pub(crate) fn switching(&self) -> impl Iterator<Item = EndpointId> {
        self.switching.keys().copied()
    }

    /// Removes and returns a peer whose other connection did not come in time.
    pub(crate) fn next_without_other(&mut self, now_ms: u64) -> Option<(EndpointId, NodeName)> {
        let peer = *self.switching.iter().find(|(_, (until_ms, _))| *until_ms <= now_ms)?.0;
        self.switching.remove(&peer).map(|(_, name)| (peer, name))
    }
}
