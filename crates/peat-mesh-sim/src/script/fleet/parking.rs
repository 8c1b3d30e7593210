//! A leaf is parked for longer than any tombstone lasts, while the hubs delete its documents and keep their data. It has deleted
//! others itself, and writes some more before it finds a hub again.

use peat_mesh_core::DocId;
use rand::RngExt;

use super::{AWAY_MS, FleetScenario, TTLS_MS};
use crate::site::Site;
use crate::verdict::{Promise, Violation};

/// Longer than a new hub needs to catch up, and than two reconciliations of hubs, in milliseconds.
const HUBS_SETTLE_MS: u64 = 15_000;

impl FleetScenario {
    /// Parks a leaf of a settled fleet, and checks that it brings back no document.
    pub(super) fn park(&mut self, leaf: Site) -> Result<(), Violation> {
        let hubs = self.fleet.hubs.clone();
        let hub = self.pick(&hubs);
        let world = &mut self.fleet.world;
        if !self.fleet.devices.contains(&leaf)
            || !self.fleet.devices.iter().all(|device| world.machine(*device).rights.is_leaf())
        {
            return Ok(());
        }
        let rights = world.machine(leaf).rights.clone();
        let is_shared = |doc: &&DocId| {
            (rights.may_read_document(doc) || rights.may_write_document(doc))
                && world.get(leaf, doc.as_str()).is_some()
                // A leaf that is ahead has writes that no delete knows.
                && self.fleet.devices.iter().all(|device| !world.ahead(*device).contains(*doc))
        };
        let mut doomed: Vec<DocId> =
            self.docs.iter().filter(is_shared).filter(|doc| !doc.is_setting()).cloned().collect();
        let mut own: Vec<DocId> = doomed.extract_if(.., |_| self.rng.random_bool(0.4)).collect();
        let has_hub_version = |doc: &DocId| world.heads(leaf, doc.as_str()) == world.heads(hub, doc.as_str());
        own.retain(|doc| world.client_rights(leaf).may_write_document(doc) && has_hub_version(doc));
        // The power fails before the leaf compares this one.
        let name = world.name(leaf).to_owned();
        let last = self.new_row(&name, "last");
        self.edit(hub, &last, None);
        let world = &mut self.fleet.world;
        world.run_for(1_000);
        world.note(leaf, &format!("is parked, and a hub deletes {doomed:?} and {last:?}"));
        world.split(&[leaf], &hubs);
        own.iter().for_each(|doc| self.delete(leaf, doc));
        self.fleet.world.run_for(1_000);
        self.fleet.world.crash(leaf);
        // A leaf that may not read can still have its own copy of a row that has expired at the hubs. Deleting that does nothing.
        doomed
            .retain(|doc| self.fleet.world.get(hub, doc.as_str()).is_some() || rights.may_read_document(doc));
        doomed.push(last.clone());
        for doc in &doomed {
            self.delete(hub, doc);
        }
        self.run_until(|_| Ok(()))?;
        self.replace_hubs(&hubs);
        self.fleet.world.skip_ms(AWAY_MS);
        self.fleet.world.run_for(HUBS_SETTLE_MS);
        self.replace_hubs(&hubs);
        self.fleet.world.restart(leaf);
        self.edit(leaf, &self.new_row(&name, "fresh"), Some(TTLS_MS[1]));
        self.fleet.world.run_for(1_000);
        self.fleet.world.crash(leaf);
        self.fleet.world.restart(leaf);
        self.fleet.world.heal_all();
        self.settle()?;
        let world = &self.fleet.world;
        if let Some(doc) = own.iter().find(|doc| world.get(hub, doc.as_str()).is_some()) {
            return Err(
                Promise::Deletion.broken(format!("the parked leaf has forgotten its delete of {doc:?}"))
            );
        }
        for doc in &doomed {
            if world.get(hub, doc.as_str()).is_some() {
                return Err(Promise::Deletion
                    .broken(format!("{doc:?} was deleted, and a parked leaf has brought it back")));
            }
            let is_told = doc.is_row() || rights.may_read_document(doc);
            if is_told && *doc != last && world.get(leaf, doc.as_str()).is_some() {
                return Err(
                    Promise::Deletion.broken(format!("{doc:?} was deleted, but the parked leaf keeps it"))
                );
            }
        }
        Ok(())
    }

    /// Restarts the hubs one after the other, or gives each a new disk.
    fn replace_hubs(&mut self, hubs: &[Site]) {
        let has_volumes = hubs.len() == 1 || self.rng.random();
        for hub in hubs {
            if has_volumes {
                self.fleet.world.crash(*hub);
                self.fleet.world.restart(*hub);
            } else {
                self.fleet.world.replace_disk(*hub);
            }
            self.fleet.world.run_for(HUBS_SETTLE_MS);
        }
    }
}
