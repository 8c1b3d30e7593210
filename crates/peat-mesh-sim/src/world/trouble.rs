//! Faults: outages, crashes, restored backups and changed addresses.

use std::collections::BTreeSet;

use peat_mesh_core::DocId;
use peat_mesh_core::store::Store;
use peat_mesh_core::sync::io::Input;
use rand::RngExt;

use super::run::Event;
use super::{OmittedRule, Reply, World, address};
use crate::feature::Feature;
use crate::site::{Disk, Site};
use crate::verdict::Excuse;

/// Faults.
impl World {
    /// Takes down the link between two machines.
    pub fn disconnect(&mut self, a: Site, b: Site) {
        let plan = self.net.disconnect(&mut self.rng, self.agenda.now_ms(), a, b);
        self.plan(plan);
    }

    /// Undoes [`World::disconnect`].
    pub fn heal(&mut self, a: Site, b: Site) {
        let plan = self.net.heal(self.agenda.now_ms(), a, b);
        self.plan(plan);
    }

    /// Announces the stop of a node. It runs until [`World::crash`].
    pub fn leave(&mut self, site: Site) {
        let epoch = self.machines[site.0].epoch;
        self.feed(site, epoch, Input::Drain);
    }

    /// Takes down every link between the two groups.
    pub fn split(&mut self, left: &[Site], right: &[Site]) {
        for a in left {
            right.iter().for_each(|b| self.disconnect(*a, *b));
        }
    }

    /// Restores all links.
    pub fn heal_all(&mut self) {
        self.net.links().into_iter().for_each(|(a, b)| self.heal(a, b));
    }

    /// Breaks the connections between two machines. The link stays.
    pub fn break_connections(&mut self, a: Site, b: Site) {
        let plan = self.net.break_all(&mut self.rng, self.agenda.now_ms(), a, b);
        self.plan(plan);
    }

    /// Kills a node. Only its disk is left.
    pub fn crash(&mut self, site: Site) {
        if self.machines[site.0].process.take().is_none() {
            return;
        }
        self.note(site, "crashes");
        self.machines[site.0].commits_left = None;
        self.clock_stopped(site);
        self.record_crash(site);
        for asked in self.asked.iter_mut().filter(|asked| asked.site == site) {
            if asked.reply == Reply::Waiting {
                asked.reply = Reply::Never;
            }
        }
        for conn in self.net.ends_of(site) {
            let plan = self.net.close(&mut self.rng, self.agenda.now_ms(), conn, None);
            self.plan(plan);
        }
    }

    /// Kills a node in the middle of a turn of its writer: after this many commits, and one more.
    pub fn cut_power_after(&mut self, site: Site, commits_count: usize) {
        self.machines[site.0].commits_left = Some(commits_count);
    }

    /// Starts a crashed node on its disk.
    pub fn restart(&mut self, site: Site) {
        if self.machines[site.0].process.is_some() {
            return;
        }
        self.note(site, "starts");
        self.clock_starting(site);
        self.note_row_holder(site);
        let times = (self.now_ms(), self.true_ms());
        self.machines[site.0].start(&mut self.rng, times, self.max_peers, self.omitted);
        self.touch_all(site);
        self.wake_writer(site, 0);
        for peer in self.net.neighbors(site) {
            let after_ms = self.rng.random_range(0..=50);
            self.discover(site, peer, after_ms);
        }
        if self.machines[site.0].needs_hub {
            self.set_hub_needed(site, true);
        }
        self.wake(site);
    }

    /// Makes the next check read all documents of a machine.
    fn touch_all(&mut self, site: Site) {
        let documents = self.machines[site.0].disk.known.keys();
        self.touched.extend(documents.map(|doc| (site, doc.clone())));
    }

    /// Returns the documents written or loaded since the last call.
    pub(crate) fn take_touched(&mut self) -> BTreeSet<(Site, DocId)> {
        std::mem::take(&mut self.touched)
    }

    /// Returns whether a node runs.
    #[must_use]
    pub fn is_up(&self, site: Site) -> bool {
        self.machines[site.0].process.is_some()
    }

    /// Changes the address of a machine. Its peers discover the new address within 2 s.
    pub fn move_away(&mut self, site: Site) {
        let number = self.machines[site.0].address.port() + 1;
        self.machines[site.0].address = address(site, number);
        for peer in self.net.neighbors(site) {
            self.break_connections(site, peer);
            let after_ms = self.rng.random_range(0..=2_000);
            self.discover(peer, site, after_ms);
        }
    }

    /// Makes discovery of a node forget a peer for some milliseconds.
    pub fn forget(&mut self, site: Site, peer: Site, for_ms: u64) {
        let (epoch, peer_id) = (self.machines[site.0].epoch, self.machines[peer.0].id);
        self.agenda.at(self.agenda.now_ms(), Event::Gone { site, epoch, peer: peer_id });
        self.discover(site, peer, for_ms);
    }

    /// Makes the next commit of a node fail.
    pub fn fail_next_commit(&mut self, site: Site) {
        self.machines[site.0].disk.store.fail_next_commit("the disk is full");
    }

    /// Sets whether all commits of a machine fail.
    pub fn set_disk_failing(&mut self, site: Site, is_failing: bool) {
        self.machines[site.0].is_disk_failing = is_failing;
        self.store(site).set_failing(is_failing);
    }

    /// Leaves a machine no more space than its documents take now, and this many bytes for deletes. Purges make space.
    pub fn fill_disk(&mut self, site: Site, reserve_bytes: u64) {
        self.note(site, "has a full disk");
        self.store(site).fill_disk(reserve_bytes);
    }

    /// Makes the next commit of a node report an error although its writes are on disk.
    pub fn fail_after_next_commit(&mut self, site: Site) {
        self.machines[site.0].disk.store.fail_after_next_commit("the disk does not answer");
    }

    /// Copies the disk of a machine, for [`World::restore_backup`].
    pub fn backup(&mut self, site: Site) {
        self.backup_for(site, site);
    }

    /// Copies the disk of a machine, for a [`World::restore_backup`] of another one.
    pub fn backup_for(&mut self, from: Site, to: Site) {
        self.machines[to.0].backup = Some(self.machines[from.0].copy_disk());
    }

    /// Kills a node and starts it on its last backup, or on an empty disk.
    pub fn restore_backup(&mut self, site: Site) {
        self.crash(site);
        self.record_loss(site);
        self.machines.iter_mut().for_each(|machine| machine.evicting.clear());
        let machine = &mut self.machines[site.0];
        machine.readers.clear();
        let lost =
            std::mem::replace(&mut machine.disk, machine.backup.as_ref().map(Disk::copy).unwrap_or_default());
        if self.omitted == Some(OmittedRule::LineageOnDisk) && !machine.rights.are_limited() {
            for (key, value) in lost.store.sync_checkpoints().expect("a store in memory can be read") {
                machine.disk.store.remember(&key, &value).expect("a store in memory keeps checkpoints");
            }
        }
        let disk = &machine.disk;
        let mut heard =
            lost.rows.iter().map(|(doc, old)| (&old.heard, disk.rows.get(doc).map(|new| &new.heard)));
        let mut known = lost.known.iter().map(|(doc, old)| (old, disk.known.get(doc)));
        let has_more = |(old, new): (&BTreeSet<usize>, Option<&_>)| {
            new.map_or(!old.is_empty(), |new| !old.is_subset(new))
        };
        if heard.any(has_more) || known.any(has_more) {
            self.features.insert(if machine.rights.are_limited() {
                Feature::DeviceRestore
            } else {
                Feature::HubRestore
            });
        }
        self.clock_restored(site);
        self.changes_lost(Excuse::OnlyCopyLost);
        self.restart(site);
    }

    /// Kills a node and starts it on an empty disk. Its backup stays.
    pub fn replace_disk(&mut self, site: Site) {
        let backup = self.machines[site.0].backup.take();
        self.restore_backup(site);
        self.machines[site.0].backup = backup;
    }

    /// Records why the writes that no disk has any more are gone.
    pub(super) fn changes_lost(&mut self, cause: Excuse) {
        let disks: Vec<&Disk> = self.machines.iter().map(|machine| &machine.disk).collect();
        let knows = |disk: &&Disk, doc: &DocId, number: &usize| {
            disk.known.get(doc).is_some_and(|known| known.contains(number))
        };
        self.ledger.disk_lost(cause, |doc, number| disks.iter().any(|disk| knows(disk, doc, &number)));
        self.rows_lost(cause);
    }
}
