//! Devices that reach only their hubs, and what hubs know about their leaves.

use std::collections::BTreeSet;
use std::sync::Arc;

use peat_mesh_core::DocId;
use peat_mesh_core::sync::PeerView;
use peat_mesh_core::sync::io::Input;
use peat_mesh_core::wire::LeafReport;
use peat_mesh_core::write::drop_ahead;

use super::World;
use crate::network::pair;
use crate::site::{Ask, Site};

/// Hubs and devices.
impl World {
    /// Puts a machine behind a NAT. It discovers these hubs, and no node can dial it.
    pub fn dial_out(&mut self, site: Site, hubs: &[Site]) {
        self.net.routes.extend(hubs.iter().map(|hub| pair(site, *hub)));
        self.net.hubs.insert(site, hubs.to_vec());
        hubs.iter().for_each(|hub| self.discover(site, *hub, 0));
    }

    /// Undoes [`World::dial_out`], and links the machine to its hubs.
    pub fn leave_nat(&mut self, site: Site) {
        self.net.hubs.remove(&site).into_iter().flatten().for_each(|hub| self.link(site, hub));
    }

    /// Sets how many leaves a hub accepts from now on.
    pub fn set_leaves_count_max(&mut self, hub: Site, count_max: usize) {
        let machine = &mut self.machines[hub.0];
        machine.leaves_count_max = count_max;
        machine.process.iter_mut().for_each(|process| process.engine.set_leaves_count_max(count_max));
    }

    /// Sets the share of each leaf in the store of a hub, from now on.
    pub fn set_leaf_share(&mut self, hub: Site, bytes: u64) {
        self.machines[hub.0].leaf_share_bytes = Some(bytes);
        self.wake_writer(hub, 0);
    }

    /// Returns the leaves that are connected to a hub.
    #[must_use]
    pub fn leaves(&self, hub: Site) -> Vec<PeerView> {
        let process = self.machines[hub.0].process.iter();
        process.flat_map(|process| process.engine.leaves()).map(|(view, _)| view).collect()
    }

    /// Returns the documents by which a leaf is ahead of its hub.
    #[must_use]
    pub fn ahead(&self, leaf: Site) -> Arc<BTreeSet<DocId>> {
        self.peers(leaf).into_iter().find_map(|view| view.ahead_documents).unwrap_or_default()
    }

    /// Orders at a hub that a leaf drops what it is ahead by now.
    pub fn drop_ahead(&mut self, hub: Site, leaf: Site) {
        if let Some(ahead) =
            self.peers(leaf).into_iter().find_map(|view| view.ahead).filter(|it| it.count > 0)
        {
            self.enqueue(hub, Ask::Unplanned(drop_ahead(self.machine(leaf).id, ahead)));
        }
    }

    /// Gives reports to a hub, as its file does at a start.
    pub fn add_leaf_reports(&mut self, hub: Site, reports: Vec<LeafReport>) {
        self.feed(hub, self.machines[hub.0].epoch, Input::Reports(reports));
    }

    /// Returns the reports that a node has.
    #[must_use]
    pub fn leaf_reports(&self, site: Site) -> Vec<LeafReport> {
        let process = self.machines[site.0].process.iter();
        process.flat_map(|process| process.engine.fleet().reports().cloned()).collect()
    }
}
