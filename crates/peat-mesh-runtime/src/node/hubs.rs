//! Whether this node has what the other hubs have, for work that would roll a document back if it did not.
//!
//! A *hub* here is any node without limited rights. Devices never count: they can be away for months.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use peat_mesh_core::NodeName;
use peat_mesh_core::presence::NodeState;
use peat_mesh_core::sync::io::DialError;
use peat_mesh_core::sync::{PeerState, PeerView, SyncVerdict, WhyUnknown};

use super::Node;
use crate::error::WriteError;
use crate::status::CheckName;

/// Longest wait for the other hubs.
const HUBS_WAIT_MAX: Duration = Duration::from_secs(30);
/// How often the wait looks again. Readiness changes without an event.
const HUBS_CHECK_EVERY: Duration = Duration::from_millis(100);

impl Node {
    /// Waits until this node has caught up with the other hubs in a collection.
    ///
    /// A hub that is away is no reason to wait once this node has caught up with any hub since its start. Until then, this node can be
    /// as old as its downtime.
    pub(crate) async fn until_caught_up_with_hubs(&self, collection: &str) -> Result<(), WriteError> {
        let until = Instant::now() + HUBS_WAIT_MAX;
        let former = self.former_hubs();
        loop {
            let Some(reason) = self.why_behind(collection, &former) else { return Ok(()) };
            if Instant::now() >= until {
                return Err(WriteError::Behind { collection: collection.to_owned(), reason });
            }
            let pause = tokio::time::sleep(HUBS_CHECK_EVERY);
            self.shared.stopping.run_until_cancelled(pause).await.ok_or(WriteError::Stopped)?;
        }
    }

    /// Returns the known hubs that this node does not reach, neither directly nor through others.
    pub(crate) fn absent_hubs(&self) -> Vec<NodeName> {
        let (views, topology) = (self.hub_views(), self.topology());
        let others = topology.nodes.iter().filter(|node| !node.is_self && !self.is_limited(node.node));
        let (reached, unreached): (Vec<_>, Vec<_>) =
            others.partition(|node| node.state == NodeState::Reachable);
        let (connected, listed): (Vec<_>, Vec<_>) = views.iter().partition(|view| view.conn.is_some());
        let list = self.member_list();
        let unreached = unreached.iter().filter(|node| !list.is_revoked(node.node)).map(|node| &node.name);
        let mut absent: BTreeSet<&NodeName> =
            unreached.chain(listed.iter().flat_map(|it| &it.name)).collect();
        for name in reached.iter().map(|node| &node.name).chain(connected.iter().flat_map(|it| &it.name)) {
            absent.remove(name);
        }
        let silent = connected.iter().filter(|view| view.silent_since_ms.is_some());
        absent.extend(silent.flat_map(|view| &view.name));
        absent.into_iter().cloned().collect()
    }

    /// Records when this node first catches up with a hub that sends all collections. Ends then.
    pub(crate) async fn note_first_hub(self) {
        let is_met = |view: &PeerView| {
            view.scope.is_none()
                && view.verdict_since(0) == SyncVerdict::CaughtUp
                && !self.is_limited(view.peer)
        };
        let mut peers = self.shared.peers.clone();
        let met = async { peers.wait_for(|views| views.iter().any(is_met)).await.is_ok() };
        let has_met = self.shared.stopping.run_until_cancelled(met).await == Some(true);
        self.shared.has_met_hub.store(has_met, Ordering::Relaxed);
    }

    fn why_behind(&self, collection: &str, former: &BTreeSet<NodeName>) -> Option<String> {
        let views = self.hub_views();
        if let Some(view) = views.iter().find(|view| view.verdict(collection) == SyncVerdict::Behind) {
            return Some(format!("it has not caught up with {}", view.display_name()));
        }
        if let Some(check) = self.checks().into_iter().find(|it| it.name == CheckName::Sync && !it.ok) {
            return Some(format!("it is not ready: {}", check.detail));
        }
        if self.shared.has_met_hub.load(Ordering::Relaxed)
            || views.iter().any(|view| view.verdict(collection) == SyncVerdict::CaughtUp)
        {
            return None;
        }
        let is_away =
            |view: &&PeerView| view.verdict(collection) == SyncVerdict::Unknown(WhyUnknown::NotConnected);
        let is_connected = |name: &NodeName| {
            views.iter().any(|view| view.state == PeerState::Connected && view.name.as_ref() == Some(name))
        };
        let listed = views.iter().find(is_away).map(PeerView::display_name);
        let name =
            listed.or_else(|| former.iter().find(|name| !is_connected(name)).map(ToString::to_string))?;
        Some(format!("it has reached no other hub since its start, such as {name}"))
    }

    /// Returns the other nodes without an invitation that this one has ever heard of. After a restart, no source lists a hub that is
    /// found by mDNS, or that dials this node.
    fn former_hubs(&self) -> BTreeSet<NodeName> {
        let list = self.member_list();
        self.remembered_names()
            .into_iter()
            .filter(|name| name != self.name() && !list.has_name(name))
            .collect()
    }

    /// Returns the peers that are or can be hubs of this formation.
    fn hub_views(&self) -> Vec<PeerView> {
        let (views, list) = (self.shared.peers.borrow().clone(), self.member_list());
        let is_hub = |view: &&PeerView| {
            let has_left = view.conn.is_none() && self.shared.diagnostics.is_removed(view.listed_as);
            let is_stranger =
                view.dial_error == Some(DialError::OtherFormation) || list.is_revoked(view.peer);
            !self.is_limited(view.peer) && !has_left && !is_stranger
        };
        views.iter().filter(is_hub).cloned().collect()
    }
}
