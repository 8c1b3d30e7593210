//! What tests and checks can see of a world.

use peat_mesh_core::presence::Topology;
use peat_mesh_core::store::{MemoryStore, Store};
use peat_mesh_core::sync::PeerView;
use peat_mesh_core::sync::io::Event as NodeEvent;
use peat_mesh_core::{DocId, Heads};

use super::{ClockKind, World, parse};
use crate::site::{Machine, Site};
use crate::traffic::Traffic;
use crate::verdict::Verdict;

/// State of the mesh.
impl World {
    /// Returns the virtual time since the start, in milliseconds.
    #[must_use]
    pub fn now_ms(&self) -> u64 {
        self.agenda.now_ms()
    }

    /// Returns a hash of all events. Equal runs have the same hash.
    #[must_use]
    pub fn trace_hash(&self) -> u64 {
        self.trace.hash()
    }

    /// Returns the frames sent since [`World::reset_traffic`].
    #[must_use]
    pub fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// Returns the size of the frames from one place to another since [`World::reset_traffic`].
    #[must_use]
    pub fn crossed_bytes(&self, from: usize, to: usize) -> u64 {
        self.net.thin_links.get(&(from, to)).map_or(0, |link| link.bytes)
    }

    /// Resets the traffic counts to 0.
    pub fn reset_traffic(&mut self) {
        self.traffic = Traffic::default();
        self.net.thin_links.values_mut().for_each(|link| link.bytes = 0);
    }

    /// Returns all machines.
    #[must_use]
    pub fn sites(&self) -> Vec<Site> {
        (0..self.machines.len()).map(Site).collect()
    }

    /// Returns all links, including those that are down.
    #[must_use]
    pub fn links(&self) -> Vec<(Site, Site)> {
        self.net.links()
    }

    /// Returns the name of a machine.
    #[must_use]
    pub fn name(&self, site: Site) -> &str {
        self.machines[site.0].name.as_str()
    }

    /// Returns the store of a machine.
    #[must_use]
    pub fn store(&self, site: Site) -> &MemoryStore {
        &self.machines[site.0].disk.store
    }

    /// Returns the number of parts of large changes on a machine's disk.
    #[must_use]
    pub fn parts_count(&self, site: Site) -> usize {
        self.machines[site.0].disk.parts.len()
    }

    /// Returns whether clients of a machine see a document.
    pub(crate) fn has(&self, site: Site, doc: &DocId) -> bool {
        self.store(site).document(doc).expect("a store in memory can be read").is_some()
    }

    /// Returns the heads of a document on a machine's disk.
    #[must_use]
    pub fn heads(&self, site: Site, doc: &str) -> Option<Heads> {
        let record = self.store(site).record(&parse(doc)).expect("a store in memory can be read");
        record.map(|record| record.heads)
    }

    /// Returns the peers that a node knows. Empty while the node is down.
    #[must_use]
    pub fn peers(&self, site: Site) -> Vec<PeerView> {
        let process = self.machines[site.0].process.as_ref();
        process.map(|process| process.engine.peers()).unwrap_or_default()
    }

    /// Returns the neighbors of a node, or `None` if it connects to all other nodes.
    #[must_use]
    pub fn neighbors(&self, site: Site) -> Option<Vec<Site>> {
        let neighbors = self.machines[site.0].process.as_ref()?.engine.neighbors()?;
        let sites = (0..self.machines.len()).map(Site);
        Some(sites.filter(|site| neighbors.contains(&self.machines[site.0].id)).collect())
    }

    /// Returns the formation as a node knows it. Empty while the node is down.
    #[must_use]
    pub fn topology(&self, site: Site) -> Topology {
        self.machines[site.0].process.as_ref().map(|process| process.engine.topology()).unwrap_or_default()
    }

    /// Returns the events since the last call, with node and time in milliseconds.
    pub fn take_news(&mut self) -> Vec<(Site, u64, NodeEvent)> {
        std::mem::take(&mut self.node_events)
    }

    /// Returns the maximum of unsent bytes at one end of a connection so far.
    #[must_use]
    pub fn peak_unsent_bytes(&self) -> usize {
        self.peak_unsent_bytes
    }

    /// Returns the number of connections between two nodes.
    #[must_use]
    pub fn connections(&self, a: Site, b: Site) -> usize {
        self.net.live_between(a, b)
    }

    pub(crate) fn verdict(&self) -> &Verdict {
        &self.ledger.verdict
    }

    /// Returns the name of each machine, with what distinguishes it from the others.
    pub(crate) fn describe_machines(&self) -> Vec<String> {
        let describe = |Machine { name, rights, clock, .. }: &Machine| {
            let role = if rights.is_leaf() { "leaf" } else { "device" };
            let mut text = name.to_string();
            if rights.are_limited() {
                text += &format!(", a {role} that reads {:?} and writes {:?}", rights.read(), rights.write());
            }
            if clock.kind != ClockKind::Battery {
                text += &format!(", with a clock that is {:?}", clock.kind);
            }
            text
        };
        self.machines.iter().map(describe).collect()
    }

    pub(crate) fn machine(&self, site: Site) -> &Machine {
        &self.machines[site.0]
    }

    /// Adds a line to the trace.
    pub fn remark(&mut self, line: &str) {
        self.trace.note(self.agenda.now_ms(), line);
    }

    pub(crate) fn note(&mut self, site: Site, what: &str) {
        let line = format!("{} {what}", self.machines[site.0].name);
        self.trace.note(self.agenda.now_ms(), &line);
    }
}
