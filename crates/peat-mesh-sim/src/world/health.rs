//! What the runtime of a leaf does for its health, as steps of a scenario.

use peat_mesh_core::fleet::{AskedVersion, PendingCause, stranded_writes};
use peat_mesh_core::sync::io::{Input, MissingFiles};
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
        let (true_ms, machine) = (self.true_ms(), &mut self.machines[leaf.0]);
        let Some(process) = &mut machine.process else { return };
        if let Some(confirmation) = process.engine.hub_confirmation() {
            confirmation.keep(&machine.disk.store).expect("the disk works");
            process.confirmed_ms = true_ms;
        }
    }

    /// Stores that as rarely as a real leaf does. Must be called after each input.
    pub(super) fn keep_confirmation_if_due(&mut self, leaf: Site) {
        const EVERY_MS: u64 = 900_000;
        if self.machine(leaf).process.as_ref().is_some_and(|it| it.confirmed_ms + EVERY_MS <= self.true_ms())
        {
            self.keep_confirmation(leaf);
        }
    }

    /// Returns the number of writes of a running leaf that have expired before a hub got them.
    #[must_use]
    pub fn expired_writes_count(&self, leaf: Site) -> u64 {
        self.machine(leaf).process.as_ref().map_or(0, |process| process.queue.writer().expired_writes().count)
    }

    /// Returns how many of those writes the leaf reports as lost, because no newer write has replaced them.
    #[must_use]
    pub fn lost_writes_count(&self, leaf: Site) -> u64 {
        let process = self.machine(leaf).process.as_ref();
        process.map_or(0, |process| process.queue.writer().lost_writes().count(self.node_ms(leaf)))
    }

    /// Tells a running hub for which leaves it is missing files.
    pub fn set_missing_files(&mut self, hub: Site, leaves: MissingFiles) {
        self.feed(hub, self.machines[hub.0].epoch, Input::FilesMissing(leaves));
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
        Some(self.known_fleet(hub)?.refusal(self.machine(leaf).id)?.reason.to_string())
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
