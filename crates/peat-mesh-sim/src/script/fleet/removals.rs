//! The checks for documents that leaves may no longer read. The world also checks that each write with history stays on a disk.

use super::{FleetScenario, SETTLE_MS};

/// The time in which all nodes remove a row that has ended, in milliseconds.
const ENDING_MS: u64 = 2_000;

impl FleetScenario {
    /// Gives the fleet its time to settle after the last change of a store. A leaf that asks again for a proof can make that change long
    /// after the faults, but only once for each document.
    pub(super) fn run_until_quiet(&mut self) -> Result<(), String> {
        for _ in 0..=self.docs.len() * self.fleet.devices.len() {
            self.fleet.world.run_for(SETTLE_MS);
            // A row can end at any time, and does not leave all stores in the same millisecond.
            for _ in &self.docs {
                let world = &mut self.fleet.world;
                world.run_for(ENDING_MS.saturating_sub(world.since_row_ended_ms()));
            }
            if self.fleet.devices.iter().all(|leaf| self.fleet.world.machine(*leaf).removed.is_empty()) {
                return Ok(());
            }
            self.check_disks()?;
        }
        Err("leaves remove the same documents again and again".to_owned())
    }

    /// Checks what leaves have removed under an order since the last call, and no longer expects it on their disks.
    pub(super) fn check_removals(&mut self) -> Result<(), String> {
        for leaf in self.fleet.world.sites() {
            for (doc, is_safe) in self.fleet.world.take_removed(leaf) {
                if !is_safe && !self.deleted.contains(&doc) {
                    return Err(format!(
                        "{} has removed {doc:?}, which no hub has",
                        self.fleet.world.name(leaf)
                    ));
                }
                self.held.entry(leaf).or_default().remove(&doc);
            }
        }
        Ok(())
    }

    /// Checks that each hub of a settled fleet knows where a leaf has documents.
    pub(super) fn check_copies(&self) -> Result<(), String> {
        let world = &self.fleet.world;
        for &leaf in self.fleet.devices.iter().filter(|it| world.machine(**it).rights.is_leaf()) {
            for list in self.fleet.hubs.iter().filter_map(|hub| world.members(*hub)) {
                let copies = list.copies(world.machine(leaf).id);
                if let Some(doc) =
                    self.docs.iter().find(|doc| !copies.has(doc) && world.get(leaf, doc.as_str()).is_some())
                {
                    return Err(format!("a hub does not know that {} can have {doc:?}", world.name(leaf)));
                }
            }
        }
        Ok(())
    }
}
