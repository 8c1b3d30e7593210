//! The clocks of machines, and the time that their nodes make of them.

use peat_mesh_core::clock::{ClockReading, ClockRule, ClockState};
use peat_mesh_core::document::PurgeRule;
use peat_mesh_core::membership::GroupRule;
use peat_mesh_core::store::Store;
use peat_mesh_core::sync::io::Input;
use peat_mesh_core::write::{QueueRule, WriteOutcome};

use super::World;
use crate::site::{BEGINNING_MS, Site};

/// A rule that the nodes of a world do not follow. The checks must notice that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OmittedRule {
    /// A write from before the first contact merges by its time, also if its id exists.
    Adoption,
    /// A node uses the time on which it agrees with its peers.
    Election,
    /// A rule of the queue through which a node writes.
    Queue(QueueRule),
    /// A rule for unsent writes.
    Clock(ClockRule),
    /// A device writes and merges by its rights.
    OneWay,
    /// A device that may only write learns of deletes.
    Outlines,
    /// A new document replaces the copy of a deleted one that a peer had.
    Rebirth,
    /// A reader begins again after documents have vanished without a change.
    Gaps,
    /// A leaf keeps what it is ahead by until an admin orders otherwise.
    LastCopies,
    /// A receipt covers only the changes up to its mark.
    Marks,
    /// A leaf stores when the hubs had its rows.
    Anchors,
    /// A hub that loses rows with its disk also loses their lineage.
    LineageOnDisk,
    /// A rule by which the writer makes and obeys purge markers.
    Purge(PurgeRule),
    /// A node remembers the heads of peers that its markers remove.
    ObsoleteHeads,
    /// A node joins the pieces of a long history before its markers judge them.
    JoinedPieces,
    /// Markers cross against the rights of a one-way device.
    ReturnedMarkers,
    /// A write that a marker has dropped gets no acks.
    DroppedAcks,
    /// A rule by which hubs manage groups.
    Group(GroupRule),
    /// A leaf keeps the addresses that have worked.
    Reached,
}

/// Clocks.
impl World {
    /// Takes a rule out. Call this before the first machine is added.
    pub fn omit(&mut self, rule: OmittedRule) {
        self.omitted = Some(rule);
    }

    /// Lets time pass in which all machines sleep.
    pub fn skip_ms(&mut self, ms: u64) {
        self.remark(&format!("all machines sleep for {ms} ms"));
        self.skipped_ms += ms;
        self.sites().into_iter().for_each(|site| self.wake_for_clock(site));
    }

    /// Sets the error of a machine's clock. Presence uses it from the next start of the node.
    pub fn set_clock_error_ms(&mut self, site: Site, error_ms: i64) {
        self.note(site, &format!("has a clock that is wrong by {error_ms} ms"));
        self.clock_setting(site, error_ms);
        self.machines[site.0].clock_error_ms = error_ms;
        self.note_fast_clocks();
        self.wake_for_clock(site);
    }

    fn wake_for_clock(&mut self, site: Site) {
        if self.has_rows {
            self.feed(site, self.machines[site.0].epoch, Input::Tick);
            self.wake_writer(site, 0);
        }
    }

    /// Returns the right time, in milliseconds since 1970.
    #[must_use]
    pub fn true_ms(&self) -> u64 {
        BEGINNING_MS + self.now_ms() + self.skipped_ms
    }

    pub(super) fn reading(&self, site: Site) -> ClockReading {
        self.machines[site.0].reading(self.true_ms())
    }

    /// Returns the time of a running node, in milliseconds since 1970.
    #[must_use]
    pub fn node_ms(&self, site: Site) -> u64 {
        let process = self.machines[site.0].process.as_ref();
        process.map_or(0, |process| process.clock.at(self.reading(site)).now_ms)
    }

    pub(super) fn clock_decided(&mut self, site: Site, state: ClockState) {
        let Some(process) = self.machines[site.0].process.as_mut() else { return };
        process.decided = state;
        if self.omitted != Some(OmittedRule::Election) {
            process.clock = state;
        }
        self.wake_writer(site, 0);
    }

    /// Records the rows that a step has corrected or hidden, also if its commit has reported an error.
    pub(super) fn book_redated(&mut self, site: Site, outcomes: &[WriteOutcome]) {
        if !outcomes.is_empty() {
            self.note_wrong_peers(site, None);
        }
        let disk = &self.machines[site.0].disk;
        for WriteOutcome { doc, .. } in outcomes {
            let row = disk.store.row(doc).expect("a store in memory can be read");
            if let (Some(row), Some(here), Some(book)) = (row, disk.rows.get(doc), self.books.get_mut(doc)) {
                book.redated(here, &row.bytes);
            }
        }
    }
}
