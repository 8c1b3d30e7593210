//! What the runtime of a leaf does for its health, as steps of a scenario.

use peat_mesh_core::fleet::{AskedVersion, PendingCause, stranded_writes};
use peat_mesh_core::sync::io::Input;
use peat_mesh_core::wire::LeafHealth;

use super::{World, parse};
use crate::site::Site;

/// The health of leaves.
impl World {
    /// Gives a measurement to the running process of a leaf.
    pub fn set_health(&mut self, leaf: Site, health: LeafHealth) {
        self.feed(leaf, self.machines[leaf.0].epoch, Input::Health(health.into()));
    }

    /// Stores what a hub has last confirmed to the running process of a leaf.
    pub fn keep_confirmation(&mut self, leaf: Site) {
        if let Some(confirmation) =
            self.machine(leaf).process.as_ref().and_then(|it| it.engine.hub_confirmation())
        {
            confirmation.keep(self.store(leaf)).expect("the disk works");
        }
    }

    /// Returns the number of stranded writes of a leaf, by collection.
    #[must_use]
    pub fn stranded(&self, leaf: Site) -> Vec<(String, u64)> {
        let machine = self.machine(leaf);
        let all =
            stranded_writes(self.store(leaf), machine.id.tag(), &machine.rights).expect("the disk works");
        all.into_iter().map(|writes| (writes.collection, writes.documents)).collect()
    }

    /// Returns why a running hub has refused the last attempt of a leaf.
    #[must_use]
    pub fn refusal(&self, hub: Site, leaf: Site) -> Option<String> {
        Some(self.known_fleet(hub)?.refusal(self.machine(leaf).id)?.reason.clone())
    }

    /// Returns why a hub calls a document pending for a leaf, if each of its files has this size.
    #[must_use]
    pub fn pending_cause(&self, hub: Site, leaf: Site, doc: &str, file_bytes: u64) -> Option<PendingCause> {
        let (known, key) = (self.known_fleet(hub)?, self.machine(leaf).id);
        let asked = AskedVersion::read(self.store(hub), &parse(doc)).ok()??;
        let device = (self.members(hub)?.invitation(key)?, known.report(key)?.is_connected);
        known.pending_cause(device, &asked, &vec![Some(file_bytes); asked.files.len()])
    }
}
