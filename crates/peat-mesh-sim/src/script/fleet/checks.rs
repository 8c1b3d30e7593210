//! The checks of a fleet: after each step, and after the faults have ended.

use peat_mesh_core::latest::{HORIZON_MS, Row};
use peat_mesh_core::store::{Origin, Store};
use peat_mesh_core::{DocId, Heads};

use super::FleetScenario;
use crate::site::Site;
use crate::verdict::{Excuse, Promise, Violation};
use crate::world::{World, checks};

impl FleetScenario {
    /// Checks that no disk has lost a document, or has a delete, that no client has deleted.
    pub(super) fn check_disks(&mut self) -> Result<(), Violation> {
        checks::check_touched(&mut self.fleet.world)?;
        self.deleted.extend(self.fleet.world.retired().iter().cloned());
        self.check_removals()?;
        let (world, mut violations) = (&self.fleet.world, Vec::new());
        for site in world.sites() {
            let held = self.held.entry(site).or_default();
            for doc in self.docs.difference(&self.deleted) {
                if world.has(site, doc) {
                    held.insert(doc.clone());
                } else if held.contains(doc) || world.heads(site, doc.as_str()).is_some() {
                    // The world checks that no write is lost that way.
                    if world.machine(site).outdated.contains(doc) || world.has_blind_put(doc) {
                        continue;
                    }
                    let text = format!("{doc:?} is gone on {}, but nobody has deleted it", world.name(site));
                    let is_dropped = self.dropped.contains(&(site, doc.clone()));
                    violations.push(
                        Promise::Durability.broken(text).under(is_dropped.then_some(Excuse::HubsDecide)),
                    );
                }
            }
        }
        world.verdict().judge(violations)
    }

    /// Runs until the nodes that take part are quiet, and `check` holds.
    pub(super) fn run_until(
        &mut self,
        check: impl Fn(&Self) -> Result<(), Violation>,
    ) -> Result<(), Violation> {
        let nodes = self.nodes();
        World::settle(self, &nodes, |this| check(this))?;
        self.check_disks()?;
        self.check_claims()
    }

    /// Waits until all nodes have what they may get and the leaves are in sync, and checks that the hubs have all writes of rows.
    pub(super) fn settle(&mut self) -> Result<(), Violation> {
        let settled = self.run_until(|this| {
            if this.has_groups {
                this.check_groups()?;
            }
            this.check_delivered()?;
            this.fleet.check_leaves(|_| true)?;
            this.check_settled_claims()?;
            this.check_copies()
        });
        settled.map_err(|violation| violation.with_details(&self.describe_differences()))?;
        self.check_rows()?;
        let world = &self.fleet.world;
        for device in &self.fleet.devices {
            let rights = &world.machine(*device).rights;
            let ahead = world.ahead(*device);
            let rows = self.docs.iter().filter(|doc| rights.may_write_document(doc) && !ahead.contains(*doc));
            let heads = rows.filter_map(|doc| Some((doc.clone(), world.heads(*device, doc.as_str())?)));
            self.anchored.insert(*device, heads.collect());
        }
        Ok(())
    }

    /// Checks that each hub has all writes of rows, including those of documents that have had a ttl or a delete.
    fn check_rows(&self) -> Result<(), Violation> {
        let world = &self.fleet.world;
        // The other checks cover what a device keeps back.
        let is_silent = |site: Site, doc: &DocId| {
            !self.nodes().contains(&site)
                || !world.machine(site).rights.may_write_document(doc)
                || world.ahead(site).contains(doc)
        };
        world.verdict().judge(self.fleet.hubs.iter().flat_map(|hub| world.check_rows(*hub, is_silent)))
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

    fn check_delivered(&self) -> Result<(), Violation> {
        let (world, first) = (&self.fleet.world, self.fleet.hubs[0]);
        for site in self.nodes() {
            let (rights, ahead) = (&world.machine(site).rights, world.ahead(site));
            for doc in &self.docs {
                let (reads, writes) = (rights.may_read_document(doc), rights.may_write_document(doc));
                self.check_markers(site, doc)?;
                if reads && !writes && rights.is_leaf() {
                    self.check_read_only(site, doc, ahead.contains(doc))?;
                }
                let has_received = !reads || has_all(world, doc, first, site);
                if has_received && (!writes || has_all(world, doc, site, first)) {
                    continue;
                }
                // Without an anchor after its arrival, a leaf cannot tell a forgotten delete of an old row from a restore.
                let anchored = self.anchored.get(&site).and_then(|rows| rows.get(doc));
                let is_withheld = has_received
                    && ahead.contains(doc)
                    && anchored != world.heads(site, doc.as_str()).as_ref()
                    && is_old_and_received(world, site, doc);
                let [own, hub] = [site, first].map(|site| world.get(site, doc.as_str()));
                let text =
                    format!("{doc:?} is {own:?} on {}, and {hub:?} on the first hub", world.name(site));
                world.verdict().judge([Promise::Delivery
                    .broken(text)
                    .under(is_withheld.then_some(Excuse::UnprovenDelete))])?;
            }
        }
        Ok(())
    }

    /// Returns whether the first hub has all writes of a document that a device has.
    pub(super) fn is_handed_in(&self, device: Site, doc: &DocId) -> bool {
        has_all(&self.fleet.world, doc, device, self.fleet.hubs[0])
    }

    /// Checks a document that a leaf may only read.
    fn check_read_only(&self, leaf: Site, doc: &DocId, is_ahead: bool) -> Result<(), Violation> {
        let world = &self.fleet.world;
        let ends = [leaf, self.fleet.hubs[0]];
        let [own, theirs] = ends.map(|site| world.heads(site, doc.as_str()).unwrap_or_else(Heads::none));
        let [shown, shown_by_hub] = ends.map(|site| world.get(site, doc.as_str()));
        let is_wrong = if is_ahead { own == theirs } else { shown != shown_by_hub };
        if is_wrong {
            return Err(Promise::Convergence
                .broken(format!("{} counts {doc:?} as ahead: {is_ahead}", world.name(leaf))));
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
    let heads =
        world.heads(from, doc.as_str()).filter(|it| Some(it) != world.heads(to, doc.as_str()).as_ref());
    let Some(heads) = heads else { return true };
    if doc.is_row() {
        let [theirs, own] = [from, to].map(|site| world.store(site).row(doc).ok().flatten());
        let [theirs, own] = [&theirs, &own].map(|row| Some(Row::unpack(&row.as_ref()?.bytes)?.0));
        return match (theirs, own) {
            (Some(theirs), Some(own)) => own.known.covers(&theirs.known),
            (theirs, _) => theirs.is_none_or(|row| row.is_deleted()),
        };
    }
    let chunks = world.store(to).chunks(doc).expect("a store in memory can be read");
    let document = world.histories.load(chunks);
    let known = world.machine(to).disk.known.get(doc).cloned().unwrap_or_default();
    let mut others =
        heads.as_slice().iter().filter(|hash| !world.ledger.is_marker_or_purged(doc, hash, &known));
    document.is_ok_and(|document| others.all(|hash| document.knows(hash)))
}
