//! Clients that wait for acks of rows. A node counts only if its stored row has seen the write.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use peat_mesh_core::DocId;
use peat_mesh_core::latest::Row;
use peat_mesh_core::store::Store;
use peat_mesh_core::sync::io::{Input, WaitFor};
use peat_mesh_core::write::{Source, WriteOutcome};

use super::World;
use crate::site::{Machine, Site};
use crate::verdict::Promise;

/// Most waits at a time. The oldest one ends first, as if by its timeout.
const WAITS_COUNT_MAX: usize = 4;
/// The numbers of these waits begin above those of documents with history.
const FIRST_WAIT: u64 = 1 << 33;

/// The client of a write, which waits for all nodes.
#[derive(Debug)]
pub(super) struct RowWait {
    site: Site,
    epoch: u64,
    id: u64,
    doc: DocId,
    written: Bytes,
    /// The nodes that have had the write on disk. Their ack is true, also if the row ends while it is under way.
    holders: BTreeSet<Site>,
}

impl RowWait {
    fn note_disk(&mut self, site: Site, machine: &Machine) {
        let stored = machine.disk.store.row(&self.doc).expect("a store in memory can be read");
        let rows =
            stored.as_ref().and_then(|stored| Row::unpack(&stored.bytes)).zip(Row::unpack(&self.written));
        if rows.is_some_and(|((row, _), (write, _))| {
            row.known.covers(&write.known) && row.gone.covers(&write.gone)
        }) {
            self.holders.insert(site);
        }
    }
}

/// Waits for acks of rows.
impl World {
    /// Lets the client of each later write of a row wait for acks.
    pub fn wait_for_row_acks(&mut self) {
        self.row_waits = Some(VecDeque::new());
    }

    /// Returns the waits that follow a commit.
    pub(super) fn row_waits_after(&self, site: Site, input: &Input) -> Vec<WriteOutcome> {
        let (Input::Committed(outcomes), Some(_)) = (input, &self.row_waits) else { return Vec::new() };
        let is_write = |outcome: &&WriteOutcome| {
            let is_stored = |written: &peat_mesh_core::write::Committed| {
                !written.new.is_empty()
                    && self.heads(site, outcome.doc.as_str()).as_ref() == Some(&written.heads)
            };
            outcome.doc.is_row()
                && outcome.source == Source::Client
                && outcome.result.as_ref().is_ok_and(is_stored)
        };
        outcomes.iter().filter(is_write).cloned().collect()
    }

    /// Must be called when the engine knows the commit of a write.
    pub(super) fn begin_row_wait(&mut self, site: Site, WriteOutcome { doc, result, .. }: WriteOutcome) {
        let (Some(waits), Ok(written)) = (&mut self.row_waits, result) else { return };
        let (id, epoch) = (waits.back().map_or(FIRST_WAIT, |last| last.id + 1), self.machines[site.0].epoch);
        let mut wait =
            RowWait { site, epoch, id, doc: doc.clone(), written: written.new, holders: BTreeSet::new() };
        // Peers can have got the write during its commit.
        self.machines.iter().enumerate().for_each(|(at, machine)| wait.note_disk(Site(at), machine));
        waits.push_back(wait);
        if let Some(oldest) = (waits.len() > WAITS_COUNT_MAX).then(|| waits.pop_front()).flatten() {
            self.feed(oldest.site, oldest.epoch, Input::CancelWait { wait: oldest.id });
        }
        self.feed(
            site,
            epoch,
            Input::Wait { wait: id, what: WaitFor::Document { doc, heads: written.heads } },
        );
    }

    /// Must be called after each step of a writer, and at each start.
    pub(super) fn note_row_holder(&mut self, site: Site) {
        let unheld = self.row_waits.iter_mut().flatten().filter(|wait| !wait.holders.contains(&site));
        unheld.for_each(|wait| wait.note_disk(site, &self.machines[site.0]));
    }

    /// Must be called after each input of a node.
    pub(super) fn check_row_acks(&mut self, site: Site) {
        let machine = &self.machines[site.0];
        let Some(process) = &machine.process else { return };
        let is_own = |wait: &&mut RowWait| wait.site == site && wait.epoch == machine.epoch;
        for wait in self.row_waits.iter_mut().flatten().filter(is_own) {
            for name in process.engine.confirmed_by(wait.id) {
                let peer = self.machines.iter().position(|other| other.name == *name).map(Site);
                if peer.is_some_and(|peer| wait.holders.insert(peer)) {
                    let line =
                        format!("{name} confirms a write to {} that it lacks, in wait {}", wait.doc, wait.id);
                    self.trace.note(self.agenda.now_ms(), &line);
                    self.ledger.verdict.report([Promise::Acks.broken(line)]);
                }
            }
        }
    }
}
