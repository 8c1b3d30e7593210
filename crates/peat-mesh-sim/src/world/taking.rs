//! Nodes that take only some collections, and evict the other ones.

use peat_mesh_core::take::{EvictStep, EvictWork, Eviction};
use peat_mesh_core::write::WriterNews;

use super::World;
use crate::site::Site;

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

    /// Does a step of an eviction, and checks that each acknowledged write is still on a disk.
    pub(super) fn evict(&mut self, site: Site, epoch: u64, step: EvictStep) {
        let machine = &mut self.machines[site.0];
        let Some(process) = machine.process.as_mut().filter(|_| machine.epoch == epoch) else { return };
        let report = process.queue.evict(&machine.disk.store, step);
        let Some(WriterNews::EvictDone(step, result)) = &report.event else { return };
        match (&step.work, result) {
            (EvictWork::List(None), _) => _ = machine.evicting.insert(step.keyspace.clone()),
            (EvictWork::Remove, Ok(page)) if !page.is_empty() => {
                page.iter().for_each(|(doc, _)| _ = machine.disk.known.remove(doc));
                page.iter().for_each(|(doc, _)| _ = machine.disk.rows.remove(doc));
                let is_keeper_lost = !machine.evicting.contains(&step.keyspace);
                if is_keeper_lost {
                    self.rows_lost();
                }
                let is_known = |doc: &_, number| {
                    self.machines
                        .iter()
                        .any(|it| it.disk.known.get(doc).is_some_and(|known| known.contains(&number)))
                };
                if is_keeper_lost {
                    self.ledger.disk_lost(is_known);
                }
                for (doc, _) in page {
                    let lost = self.ledger.nowhere(doc, |number| is_known(doc, number));
                    self.ledger.violations.extend(lost);
                }
                self.record_loss(site);
            }
            _ => {}
        }
        self.announce(site, report);
        self.wake_writer(site, 0);
    }
}
