//! Decides when a pod may send to a static peer that it has never been connected to.
//!
//! Such a peer is usually behind a NodePort. If a packet arrives there before kube-proxy has the rule for the port, the machine
//! tracks its flow as one that leads nowhere, and each further packet from the same port renews that entry. kube-proxy clears it only
//! when the pod behind the port is ready, and an empty gateway is not ready before it is connected.
//!
//! A knock comes from a new port each time, so it tests the way without harm. A dial comes from the one port of QUIC.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use peat_mesh_core::EndpointId;

/// How long after its start a pod dials only if a knock is answered. Of two pods that start together, the later one then finds the
/// rule for the other one in place. Knocks cannot decide for longer, because a firewall can drop them.
const KNOCKS_ONLY: Duration = Duration::from_secs(10);
/// Silence after which a machine has forgotten a flow: `nf_conntrack_udp_timeout` of Linux is 30 s.
const PAUSE: Duration = Duration::from_secs(35);

/// The peers whose first connection is still missing.
#[derive(Debug)]
pub(super) struct FirstDials(Mutex<HashMap<EndpointId, Pause>>);

#[derive(Debug, Clone, Copy)]
struct Pause {
    until: Instant,
    /// Whether the last dial failed although a knock was answered. Only silence helps then.
    is_flow_stale: bool,
}

impl FirstDials {
    pub(super) fn new(now: Instant, peers: impl IntoIterator<Item = EndpointId>) -> Self {
        let pause = Pause { until: now + KNOCKS_ONLY, is_flow_stale: false };
        Self(Mutex::new(peers.into_iter().map(|peer| (peer, pause)).collect()))
    }

    fn with<T>(&self, act: impl FnOnce(&mut HashMap<EndpointId, Pause>) -> T) -> T {
        act(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns whether a knock must come before each dial of a peer.
    pub(super) fn has(&self, peer: EndpointId) -> bool {
        self.with(|peers| peers.contains_key(&peer))
    }

    /// Returns whether a peer may be dialed now. `is_answered`: whether it has just answered a knock.
    pub(super) fn allows(&self, now: Instant, peer: EndpointId, is_answered: bool) -> bool {
        let allows = |pause: &Pause| now >= pause.until || is_answered && !pause.is_flow_stale;
        self.with(|peers| peers.get(&peer).is_none_or(allows))
    }

    /// Records a dial without an answer. `is_answered`: whether the knock before it had one.
    pub(super) fn failed(&self, now: Instant, peer: EndpointId, is_answered: bool) {
        let pause = Pause { until: now + PAUSE, is_flow_stale: is_answered };
        self.with(|peers| _ = peers.entry(peer).and_modify(|old| *old = pause));
    }

    /// Records that packets cross in both directions.
    pub(super) fn reached(&self, peer: EndpointId) {
        self.with(|peers| peers.remove(&peer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: EndpointId = EndpointId([7; 32]);

    /// Tries every 5 s to reach a port whose rule exists from `rule_secs` on. Returns the second of the first connection.
    fn connected_after(rule_secs: u64, are_knocks_dropped: bool) -> Option<u64> {
        let start = Instant::now();
        let dials = FirstDials::new(start, [PEER]);
        let at = |secs| start + Duration::from_secs(secs);
        let (mut now, mut stale_until) = (0, 0);
        while now < 1_000 {
            let is_answered = now >= rule_secs && !are_knocks_dropped;
            if dials.allows(at(now), PEER, is_answered) {
                if now >= rule_secs.max(stale_until) {
                    return Some(now);
                }
                now += 10;
                stale_until = now + 30;
                dials.failed(at(now), PEER, is_answered);
            }
            now += 5;
        }
        None
    }

    #[test]
    fn pods_that_start_together_leave_no_stale_flow() {
        assert_eq!([0, 3, 8].map(|rule_secs| connected_after(rule_secs, false)), [0, 5, 10].map(Some));
    }

    #[test]
    fn stale_flow_expires_however_late_the_rule_comes() {
        for (rule_secs, are_knocks_dropped) in (0..300).flat_map(|secs| [(secs, false), (secs, true)]) {
            let connected = connected_after(rule_secs, are_knocks_dropped);
            assert!(connected.is_some_and(|secs| secs <= rule_secs + 60), "{rule_secs}: {connected:?}");
        }
    }
}
