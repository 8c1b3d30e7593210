//! Clients that wait for acks while admins erase their documents.
//!
//! 1. A node that has a marker never counts for a write that the marker drops.
//! 2. A wait fails only if a marker drops its write.

use std::collections::{BTreeSet, VecDeque};

use peat_mesh_core::DocId;
use peat_mesh_core::sync::io::{Input, WaitFor};
use peat_mesh_core::write::WriteOutcome;

use super::World;
use crate::site::{Op, Site};
use crate::verdict::Promise;

/// Most waits at a time. The oldest one ends first, as if by its timeout.
const WAITS_COUNT_MAX: usize = 8;
/// The numbers of these waits begin above those that a scenario chooses.
const FIRST_WAIT: u64 = 1 << 32;

/// The client of a write, which waits for all nodes.
#[derive(Debug)]
pub(super) struct AckWait {
    site: Site,
    epoch: u64,
    id: u64,
    doc: DocId,
    /// The write, in the ledger.
    number: usize,
    /// The nodes that have had the write on disk. Their ack is true, also if a marker comes while it is under way.
    holders: BTreeSet<Site>,
    counted: BTreeSet<Site>,
}

impl AckWait {
    /// Must be called after each commit of a node, with the changes of the document that it has then.
    pub(super) fn note_disk(&mut self, site: Site, doc: &DocId, known: &BTreeSet<usize>) {
        if *doc == self.doc && known.contains(&self.number) {
            self.holders.insert(site);
        }
    }
}

/// Waits for acks.
impl World {
    /// Lets the client of each later write wait for acks.
    pub(crate) fn wait_for_all_acks(&mut self) {
        self.ack_waits = Some(VecDeque::new());
    }

    /// Must be called when the engine knows the commit of a client's request.
    pub(super) fn begin_wait(&mut self, site: Site, op: Op, outcome: &WriteOutcome) {
        let (Some(waits), Ok(written)) = (&mut self.ack_waits, &outcome.result) else { return };
        let Some(number) = self.ledger.write_of(&outcome.doc, op) else { return };
        let (id, epoch, doc) = (FIRST_WAIT + op.0 as u64, self.machines[site.0].epoch, outcome.doc.clone());
        let what = WaitFor::Document { doc: doc.clone(), heads: written.heads.clone() };
        let (holders, counted) = Default::default();
        let mut wait = AckWait { site, epoch, id, doc, number, holders, counted };
        // Peers can have got the write during its commit.
        for (at, machine) in self.machines.iter().enumerate() {
            if let Some(known) = machine.disk.known.get(&outcome.doc) {
                wait.note_disk(Site(at), &outcome.doc, known);
            }
        }
        waits.push_back(wait);
        let oldest = (waits.len() > WAITS_COUNT_MAX).then(|| waits.pop_front()).flatten();
        if let Some(oldest) = oldest {
            self.feed(oldest.site, oldest.epoch, Input::CancelWait { wait: oldest.id });
        }
        self.feed(site, epoch, Input::Wait { wait: id, what });
    }

    /// Must be called after each input of a node.
    pub(super) fn check_acks(&mut self, site: Site) {
        let (machines, ledger) = (&self.machines, &mut self.ledger);
        let (machine, none) = (&machines[site.0], BTreeSet::new());
        let Some(process) = &machine.process else { return };
        let is_own = |wait: &&mut AckWait| wait.site == site && wait.epoch == machine.epoch;
        for wait in self.ack_waits.iter_mut().flatten().filter(is_own) {
            let known = |site: Site| machines[site.0].disk.known.get(&wait.doc).unwrap_or(&none);
            for name in process.engine.confirmed_by(wait.id) {
                let Some(peer) = machines.iter().position(|other| other.name == *name).map(Site) else {
                    continue;
                };
                if wait.counted.insert(peer)
                    && !wait.holders.contains(&peer)
                    && ledger.is_dropped(&wait.doc, wait.number, known(peer))
                {
                    let (writer, AckWait { id, doc, .. }) = (&machine.name, &wait);
                    let text = format!(
                        "{name} counts for wait {id} of {writer}, whose write to {doc} its marker drops"
                    );
                    ledger.verdict.report([Promise::Acks.broken(text)]);
                }
            }
            if process.engine.is_dropped(wait.id) && !ledger.can_be_dropped(&wait.doc, wait.number) {
                ledger.verdict.report([Promise::Integrity
                    .broken(format!("{} fails a write to {} that no marker drops", machine.name, wait.doc))]);
            }
        }
    }
}
