//! Lets the engine report the leaves of this hub, adds their bytes, and publishes what it knows about the fleet.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use peat_mesh_core::EndpointId;
use peat_mesh_core::required::RequiredSetting;
use peat_mesh_core::sync::{Engine, PeerView};
use peat_mesh_core::wire::{LeafReport, LeafWarning};
use tokio::sync::watch;
use tracing::warn;

use crate::node::FleetView;
use crate::transport::{Connections, LeafTraffic};

/// Shortest time between two views without a look, in milliseconds.
const PUBLISH_EVERY_MS: u64 = 100;
/// Most lost settings, and most duplicates, that the log names in one run.
const LOGGED_COUNT_MAX: usize = 256;

pub(super) struct FleetPublisher {
    live: Connections,
    view: watch::Sender<FleetView>,
    /// The last report of a leaf needs its bytes after the transport has forgotten it.
    traffic: BTreeMap<EndpointId, Arc<LeafTraffic>>,
    logged_settings: BTreeSet<RequiredSetting>,
    logged_duplicates: BTreeSet<EndpointId>,
    version: u64,
    calm_until_ms: u64,
}

impl FleetPublisher {
    pub(super) fn new(live: Connections, view: watch::Sender<FleetView>) -> Self {
        Self {
            live,
            view,
            traffic: BTreeMap::new(),
            logged_settings: BTreeSet::new(),
            logged_duplicates: BTreeSet::new(),
            version: 0,
            calm_until_ms: 0,
        }
    }

    /// Counts the bytes of a peer from now on, if it is a leaf.
    pub(super) fn connected(&mut self, peer: EndpointId) {
        self.traffic.extend(self.live.traffic(peer).map(|traffic| (peer, traffic)));
    }

    pub(super) fn next_wakeup(&self, engine: &Engine) -> Option<u64> {
        let news_ms = (engine.fleet().version() != self.version).then_some(self.calm_until_ms);
        news_ms.into_iter().chain(engine.next_look_ms()).min()
    }

    /// Makes the reports that are due, and publishes the view.
    pub(super) fn look(&mut self, now_ms: u64, engine: &mut Engine) {
        engine.look_at_leaves(now_ms, &mut |view, report| self.complete(view, report));
        self.version = engine.fleet().version();
        self.calm_until_ms = now_ms + PUBLISH_EVERY_MS;
        self.view.send_if_modified(|view| {
            let is_news = view.known.version() != self.version;
            view.connected = engine.seen_leaves();
            view.known = engine.fleet().clone();
            is_news
        });
    }

    fn complete(&mut self, view: &PeerView, report: &mut LeafReport) {
        if let Some(traffic) = self.traffic.get(&view.peer) {
            [report.sent_bytes, report.received_bytes] = traffic.bytes();
        }
        for setting in view.lost_settings.iter() {
            if self.logged_settings.len() < LOGGED_COUNT_MAX && self.logged_settings.insert(setting.clone()) {
                warn!(device = %view.display_name(), "Documents wait on devices, because this hub has lost {setting}; {}", setting.remedy());
            }
        }
        if report.warnings.has(LeafWarning::Duplicate)
            && self.logged_duplicates.len() < LOGGED_COUNT_MAX
            && self.logged_duplicates.insert(view.peer)
        {
            warn!(
                device = %report.name,
                addresses = ?view.addresses,
                "Two processes run with the invitation of this device. Revoke it, and give each device its own"
            );
        }
    }
}
