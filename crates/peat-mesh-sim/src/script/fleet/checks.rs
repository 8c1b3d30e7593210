//! The checks of a fleet: after each step, and after the faults have ended.

use peat_mesh_core::document::{ActorId, Document};
use peat_mesh_core::latest::{HORIZON_MS, Row};
use peat_mesh_core::store::{Origin, Store};
use peat_mesh_core::{DocId, Heads};

use super::FleetScenario;
use crate::site::Site;
use crate::world::{OmittedRule, World};

impl FleetScenario {
    /// Checks that no disk has lost a document, or has a delete, that no client has deleted.
    pub(super) fn check_disks(&mut self) -> Result<(), String> {
        let world = &self.fleet.world;
        world.violations().first().cloned().map_or(Ok(()), Err)?;
        self.deleted.extend(world.retired().iter().cloned());
        self.check_removals()?;
        let world = &self.fleet.world;
        for site in world.sites() {
            let held = self.held.entry(site).or_default();
            let may_be_gone =
                |doc: &DocId| self.deleted.contains(doc) || self.dropped.contains(&(site, doc.clone()));
            for doc in self.docs.iter().filter(|doc| !may_be_gone(doc)) {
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

    /// Checks once, after a pause, that all nodes have what they may get, and the leaves are in sync.
    pub(super) fn settle(&mut self) -> Result<(), String> {
        self.run_until_quiet()?;
        self.check_disks()?;
        self.check_claims()?;
        let verdict = if self.has_groups { self.check_groups() } else { Ok(()) };
        let verdict =
            verdict.and_then(|()| self.check_delivered()).and_then(|()| self.fleet.check_leaves(|_| true));
        let verdict = verdict.and_then(|()| self.check_settled_claims()).and_then(|()| self.check_copies());
        let world = &self.fleet.world;
        for device in &self.fleet.devices {
            let rights = &world.machine(*device).rights;
            let ahead = world.ahead(*device);
            let rows = self.docs.iter().filter(|doc| rights.may_write_document(doc) && !ahead.contains(*doc));
            let heads = rows.filter_map(|doc| Some((doc.clone(), world.heads(*device, doc.as_str())?)));
            self.anchored.insert(*device, heads.collect());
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
            self.nodes().into_iter().flat_map(|site| self.docs.iter().map(move |doc| (site, doc)))
        {
            let rights = &world.machine(site).rights;
            let (reads, writes) = (rights.may_read_document(doc), rights.may_write_document(doc));
            self.check_markers(site, doc)?;
            let is_ahead = world.ahead(site).contains(doc);
            if reads && !writes && rights.is_leaf() {
                self.check_read_only(site, doc, is_ahead)?;
            }
            // Without an anchor after its arrival, a leaf cannot tell a forgotten delete of an old row from a restore.
            let is_anchored = self.anchored.get(&site).and_then(|rows| rows.get(doc))
                == world.heads(site, doc.as_str()).as_ref();
            let is_withheld = is_ahead && !is_anchored && is_old_and_received(world, site, doc);
            if reads && !has_all(world, doc, first, site)
                || writes && !is_withheld && !has_all(world, doc, site, first)
            {
                let [own, hub] = [site, first].map(|site| world.get(site, doc.as_str()));
                return Err(format!(
                    "{doc:?} is {own:?} on {}, and {hub:?} on the first hub",
                    world.name(site)
                ));
            }
        }
        Ok(())
    }

    /// Returns whether the first hub has all writes of a document that a device has.
    pub(super) fn is_handed_in(&self, device: Site, doc: &DocId) -> bool {
        has_all(&self.fleet.world, doc, device, self.fleet.hubs[0])
    }

    /// Checks a document that a leaf may only read.
    fn check_read_only(&self, leaf: Site, doc: &DocId, is_ahead: bool) -> Result<(), String> {
        let world = &self.fleet.world;
        let ends = [leaf, self.fleet.hubs[0]];
        let [own, theirs] = ends.map(|site| world.heads(site, doc.as_str()).unwrap_or_else(Heads::none));
        let [shown, shown_by_hub] = ends.map(|site| world.get(site, doc.as_str()));
        let is_wrong = if is_ahead { own == theirs } else { shown != shown_by_hub };
        if is_wrong && self.omitted != Some(OmittedRule::HubsDecide) {
            return Err(format!("{} counts {doc:?} as ahead: {is_ahead}", world.name(leaf)));
        }
        Ok(())
    }
}

/// Returns whether a row has come from a peer, and is old enough for a delete of it to have ended.
fn is_old_and_received(world: &World, site: Site, doc: &DocId) -> bool {
    let Some(stored) = world.store(site).row(doc).ok().flatten().filter(|_| doc.is_row()) else {
        return false;
    };
    let changes = world.store(site).changes_since(stored.seq - 1, 1).expect("a store in memory can be read");
    let is_old = |(row, _): (Row<'_>, _)| row.newest.stamp.ms() + HORIZON_MS < world.true_ms();
    changes[0].origin != Origin::Local && Row::unpack(&stored.bytes).is_some_and(is_old)
}

/// Returns whether a disk has all writes of a document that another one has, apart from those that its markers remove.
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
    let known = world.machine(to).disk.known.get(doc).cloned().unwrap_or_default();
    let mut others =
        heads.as_slice().iter().filter(|hash| !world.ledger.is_marker_or_purged(doc, hash, &known));
    document.is_ok_and(|document| others.all(|hash| document.knows(hash)))
}
