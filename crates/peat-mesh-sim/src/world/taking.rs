//! Nodes that take only some collections, and evict the other ones; and leaves that remove withdrawn documents.

use peat_mesh_core::DocId;
use peat_mesh_core::read::WithdrawalRead;
use peat_mesh_core::store::Store;
use peat_mesh_core::sync::io::Input;
use peat_mesh_core::take::{EvictStep, EvictWork, Eviction};
use peat_mesh_core::withdrawn::WithdrawalNews;
use peat_mesh_core::write::WriterNews;

use super::World;
use crate::site::{Machine, Site};
use crate::verdict::{Excuse, Promise};

/// Evictions.
impl World {
    /// Sets the collections that a running node takes, in the format of `PEAT_TAKE`.
    pub fn take(&mut self, site: Site, list: &str) {
        self.order_take(site, list, false);
    }

    /// Removes the documents outside the prefixes of a running node.
    pub fn remove_hidden(&mut self, site: Site) {
        self.order_take(site, "*", true);
    }

    /// Sets the collections that a running node takes. `is_forced`: the others go without the confirmation of a peer.
    pub fn order_take(&mut self, site: Site, list: &str, is_forced: bool) {
        let machine = &mut self.machines[site.0];
        let Some(process) = machine.process.as_mut() else { return };
        process.taken = list.parse().expect("a test gives valid names");
        let report = process.queue.take(&machine.disk.store, process.taken.clone(), is_forced);
        self.announce(site, report.expect("a store in memory keeps notes"));
        self.tell_all(site);
    }

    /// Returns the collections that a running node has not evicted yet.
    #[must_use]
    pub fn evictions(&self, site: Site) -> Vec<Eviction> {
        self.machines[site.0].process.as_ref().map(|process| process.engine.evictions()).unwrap_or_default()
    }

    /// Returns what a leaf has removed under an order since the last call, each with whether that was safe.
    pub(crate) fn take_removed(&mut self, site: Site) -> Vec<(DocId, bool)> {
        std::mem::take(&mut self.machines[site.0].removed)
    }

    /// Does a read for the removal of withdrawn documents. A simulated node has no files.
    pub(super) fn read_withdrawn(&mut self, site: Site, epoch: u64, read: WithdrawalRead) {
        let machine = &mut self.machines[site.0];
        let store = &machine.disk.store;
        let news = match read {
            WithdrawalRead::List(read) => {
                machine.evicting.insert(read.keyspace.clone());
                WithdrawalNews::Listed(
                    read.number,
                    read.run(store, &|_| false).map_err(|error| error.to_string()),
                )
            }
            WithdrawalRead::Prove(read) => {
                WithdrawalNews::Proved(read.ticket, read.run(store).iter().map(Option::is_some).collect())
            }
        };
        self.feed(site, epoch, Input::Withdrawal(news));
    }

    /// Records a document that a leaf has removed under an order.
    fn note_removed(&mut self, site: Site, doc: &DocId) {
        let leaf = &self.machines[site.0];
        let has_it = |hub: &Machine| match leaf.disk.rows.get(doc) {
            Some(own) => {
                let row = hub.disk.store.row(doc).expect("a store in memory can be read");
                let own = self.books[doc].acknowledged(own);
                hub.disk.rows.get(doc).is_some_and(|it| own.is_subset(&it.heard))
                    || row.is_some_and(|row| self.books[doc].includes(&row.bytes, &own))
            }
            None => hub.disk.known.contains_key(doc),
        };
        let is_safe = !leaf.evicting.contains(doc.keyspace())
            || self.machines.iter().filter(|it| !it.rights.are_limited()).any(has_it);
        if leaf.client_rights.holds(doc) {
            self.ledger
                .verdict
                .report([Promise::Durability
                    .broken(format!("{} has removed {doc:?} within its rights", leaf.name))]);
        }
        self.note(site, &format!("removes {doc:?}"));
        self.machines[site.0].removed.push((doc.clone(), is_safe));
    }

    /// Does a step of an eviction, and checks that each acknowledged write is still on a disk.
    pub(super) fn evict(&mut self, site: Site, epoch: u64, step: EvictStep) {
        let machine = &mut self.machines[site.0];
        let Some(process) = machine.process.as_mut().filter(|_| machine.epoch == epoch) else { return };
        let report = process.queue.evict(&machine.disk.store, step);
        let Some(WriterNews::EvictDone(step, result)) = &report.event else { return };
        match (&step.work, result) {
            (EvictWork::List(None), _) => _ = machine.evicting.insert(step.keyspace.clone()),
            (EvictWork::Remove | EvictWork::Withdraw { .. }, Ok(page)) if !page.is_empty() => {
                match step.work {
                    EvictWork::Withdraw { is_forced: true, .. } => {
                        _ = machine.evicting.remove(&step.keyspace)
                    }
                    EvictWork::Withdraw { .. } => {
                        page.iter().for_each(|(doc, _)| self.note_removed(site, doc))
                    }
                    _ => {}
                }
                let machine = &mut self.machines[site.0];
                page.iter().for_each(|(doc, _)| _ = machine.disk.known.remove(doc));
                page.iter().for_each(|(doc, _)| _ = machine.disk.rows.remove(doc));
                if !machine.evicting.contains(&step.keyspace) {
                    self.changes_lost(Excuse::OnlyCopyLost);
                }
                let is_known = |doc: &_, number| {
                    self.machines
                        .iter()
                        .any(|it| it.disk.known.get(doc).is_some_and(|known| known.contains(&number)))
                };
                for (doc, _) in page {
                    let lost = self.ledger.nowhere(doc, |number| is_known(doc, number));
                    self.ledger.verdict.report(lost);
                }
                self.record_loss(site);
            }
            _ => {}
        }
        self.announce(site, report);
        self.wake_writer(site, 0);
    }
}
