//! The checks for documents that leaves may no longer read. The world also checks that each write with history stays on a disk.

use super::FleetScenario;
use crate::verdict::{Promise, Violation};

impl FleetScenario {
    /// Checks what leaves have removed under an order since the last call, and no longer expects it on their disks.
    pub(super) fn check_removals(&mut self) -> Result<(), Violation> {
        for leaf in self.fleet.world.sites() {
            for (doc, is_safe) in self.fleet.world.take_removed(leaf) {
                if !is_safe && !self.deleted.contains(&doc) {
                    return Err(Promise::Durability.broken(format!(
                        "{} has removed {doc:?}, which no hub has",
                        self.fleet.world.name(leaf)
                    )));
                }
                self.held.entry(leaf).or_default().remove(&doc);
            }
        }
        Ok(())
    }

    /// Checks that each hub of a settled fleet knows where a leaf has documents.
    pub(super) fn check_copies(&self) -> Result<(), Violation> {
        let world = &self.fleet.world;
        for &leaf in self.fleet.devices.iter().filter(|it| world.machine(**it).rights.is_leaf()) {
            for (hub, list) in
                self.fleet.hubs.iter().filter_map(|hub| Some((world.name(*hub), world.members(*hub)?)))
            {
                let copies = list.copies(world.machine(leaf).id);
                if let Some(doc) =
                    self.docs.iter().find(|doc| !copies.has(doc) && world.get(leaf, doc.as_str()).is_some())
                {
                    return Err(Promise::Erasure.broken(format!(
                        "{hub} does not know that {} can have {doc:?}, but only {copies:?}",
                        world.name(leaf)
                    )));
                }
            }
        }
        Ok(())
    }
}
