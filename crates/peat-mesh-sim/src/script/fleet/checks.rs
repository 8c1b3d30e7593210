//! The checks of a fleet: after each step, and after the faults have ended.

use peat_mesh_core::DocId;
use peat_mesh_core::document::{ActorId, Document};
use peat_mesh_core::latest::Row;

use peat_mesh_core::store::Store;

use super::{FleetScenario, SETTLE_MS};
use crate::site::Site;
use crate::world::World;

/// A node that was down for long keeps its deleted rows for this time, in milliseconds. Until then, it differs from its peers.
const DAY_MS: u64 = 86_400_000;
/// How often the checks are tried. A single failed commit can delay a document until the next reconciliation.
const TRIES_COUNT: usize = 5;

impl FleetScenario {
    /// Checks that no disk has lost a document, or has a delete, that no client has deleted.
    pub(super) fn check_disks(&mut self) -> Result<(), String> {
        let world = &self.fleet.world;
        world.violations().first().cloned().map_or(Ok(()), Err)?;
        for site in world.sites() {
            let held = self.held.entry(site).or_default();
            for doc in self.docs.iter().filter(|doc| !self.deleted.contains(doc)) {
                if world.get(site, doc.as_str()).is_some() {
                    held.insert(doc.clone());
                } else if held.contains(doc) || world.heads(site, doc.as_str()).is_some() {
                    return Err(format!(
                        "{doc:?} is gone on {}, but nobody has deleted it",
                        world.name(site)
                    ));
                }
            }
        }
        Ok(())
    }

    /// Runs until all nodes have what they may get, and the leaves are in sync.
    pub(super) fn settle(&mut self) -> Result<(), String> {
        let mut verdict = Ok(());
        for _ in 0..TRIES_COUNT {
            self.fleet.world.run_for(SETTLE_MS);
            self.check_disks()?;
            verdict = self
                .check_delivered()
                .and_then(|()| self.fleet.check_leaves(|leaf| self.can_be_in_sync(leaf)));
            if verdict.is_ok() {
                break;
            }
            self.fleet.world.skip_ms(DAY_MS);
        }
        verdict.map_err(|error| format!("{error}\n{}", self.describe_differences()))
    }

    fn describe_differences(&self) -> String {
        let (world, hub, mut lines) = (&self.fleet.world, self.fleet.hubs[0], Vec::new());
        for (site, doc) in
            self.fleet.devices.iter().flat_map(|site| self.docs.iter().map(move |doc| (*site, doc)))
        {
            let rights = &world.machine(site).rights;
            let [own, theirs] = [site, hub]
                .map(|site| world.heads(site, doc.as_str()).map(|it| (it, world.get(site, doc.as_str()))));
            if own != theirs && (rights.may_read_document(doc) || rights.may_write_document(doc)) {
                lines.push(format!(
                    "{doc:?} is {own:?} on {}, and {theirs:?} on the first hub",
                    world.name(site)
                ));
            }
        }
        lines.join("\n")
    }

    fn check_delivered(&self) -> Result<(), String> {
        let (world, first) = (&self.fleet.world, self.fleet.hubs[0]);
        for (site, doc) in
            world.sites().into_iter().flat_map(|site| self.docs.iter().map(move |doc| (site, doc)))
        {
            let rights = &world.machine(site).rights;
            let (reads, writes) = (rights.may_read_document(doc), rights.may_write_document(doc));
            // A row that was deleted long ago can stay at one end of a one-way link.
            let is_excused = doc.is_row() && self.deleted.contains(doc) && reads != writes;
            let is_missing = |from, to| !is_excused && !has_all(world, doc, from, to);
            if reads && is_missing(first, site) || writes && is_missing(site, first) {
                let [own, hub] = [site, first].map(|site| world.get(site, doc.as_str()));
                return Err(format!(
                    "{doc:?} is {own:?} on {}, and {hub:?} on the first hub",
                    world.name(site)
                ));
            }
        }
        Ok(())
    }

    /// Returns `false` if a leaf has more than the hub in a collection that it reads as a whole, and of which it writes a prefix.
    fn can_be_in_sync(&self, leaf: Site) -> bool {
        let world = &self.fleet.world;
        let rights = &world.machine(leaf).rights;
        !self.docs.iter().any(|doc| {
            let is_mixed = rights.held_prefixes(doc.collection()).is_empty()
                && !rights.writable_prefixes(doc.collection()).is_empty();
            is_mixed
                && !rights.may_write_document(doc)
                && world.heads(leaf, doc.as_str()) != world.heads(self.fleet.hubs[0], doc.as_str())
        })
    }
}

/// Returns whether a disk has all writes of a document that another one has.
fn has_all(world: &World, doc: &DocId, from: Site, to: Site) -> bool {
    let Some(heads) = world.heads(from, doc.as_str()) else { return true };
    if doc.is_row() {
        let [theirs, own] = [from, to].map(|site| world.store(site).row(doc).ok().flatten());
        let [theirs, own] = [&theirs, &own].map(|row| Some(Row::unpack(&row.as_ref()?.bytes)?.0));
        return match (theirs, own) {
            (Some(theirs), Some(own)) => own.known.covers(&theirs.known),
            (theirs, _) => theirs.is_none_or(|row| row.is_deleted()),
        };
    }
    let chunks = world.store(to).chunks(doc).expect("a store in memory can be read");
    let document = Document::load(chunks.iter().map(|chunk| &chunk[..]), &ActorId::from([0; 16]));
    document.is_ok_and(|document| heads.as_slice().iter().all(|hash| document.knows(hash)))
}
