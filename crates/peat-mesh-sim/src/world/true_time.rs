//! Judges the expiry of rows by the right time, which no node knows.
//!
//! A write may end early only in the cases that `docs/reference/lifecycle.md` lists under "Limits of clock correction". This file
//! notes which of them have occurred. That follows from the clocks of the machines, not from what a node has concluded.

use peat_mesh_core::DocId;
use peat_mesh_core::clock::{DIFFERENCE_MS_MAX, STEP_MS_MIN};
use peat_mesh_core::latest::SKEW_MS_MAX;

use super::World;
use crate::rows::RowBook;
use crate::site::Site;
use crate::verdict::Excuse;

/// Nodes do not correct a smaller error of a clock in each case, in milliseconds.
const TOLERANCE_MS: u64 = DIFFERENCE_MS_MAX + STEP_MS_MIN;
/// A node that stops within this time after its clock was set may not have stored that, in milliseconds.
const NOTICE_MS: u64 = 100;

/// What the clock of a machine does without power.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClockKind {
    /// It runs on.
    #[default]
    Battery,
    /// It starts at the time of the last shutdown.
    Stopping,
    /// It starts in 1970.
    Forgetting,
}

/// What has happened to the clock of a machine.
#[derive(Debug, Default)]
pub(crate) struct ClockPast {
    pub(crate) kind: ClockKind,
    /// The right times of the last stop, of the last step of the clock, and since which it is ahead, in milliseconds since 1970.
    stopped_ms: u64,
    set_ms: u64,
    ahead_since_ms: Option<u64>,
    /// Whether the present process has been behind although it had peers.
    is_misled: bool,
}

/// Records the right time, and the error that nodes may leave in a deadline.
pub(super) fn note_right_time(book: &mut RowBook, true_ms: u64) {
    book.note_time(true_ms);
    book.note_fast_clock(Excuse::SmallClockError, true_ms + TOLERANCE_MS);
}

/// The right time.
impl World {
    /// Sets what the clock of a machine does from its next stop on.
    pub fn set_clock_kind(&mut self, site: Site, kind: ClockKind) {
        self.machines[site.0].clock.kind = kind;
    }

    /// Returns how far the time of a running node is behind, in milliseconds.
    pub(super) fn lag_ms(&self, site: Site) -> i64 {
        self.true_ms() as i64 - self.node_ms(site) as i64
    }

    /// Notes the times by which a node may remove a row now.
    pub(super) fn note_removal_time(&mut self, site: Site, doc: &DocId) {
        self.note_fast_clocks();
        let (node_ms, true_ms) = (self.node_ms(site), self.true_ms());
        let book = self.books.entry(doc.clone()).or_default();
        note_right_time(book, true_ms);
        for (cause, lead_ms) in &self.leads_ms {
            book.note_fast_clock(*cause, node_ms.min(true_ms + lead_ms) + TOLERANCE_MS);
        }
    }

    /// Must be called before the clock of a machine gets another error.
    pub(super) fn clock_setting(&mut self, site: Site, error_ms: i64) {
        self.note_fast_clocks();
        let (true_ms, machine) = (self.true_ms(), &mut self.machines[site.0]);
        let since_ms = machine.clock.ahead_since_ms.unwrap_or(true_ms);
        machine.clock.ahead_since_ms = (error_ms > TOLERANCE_MS as i64).then_some(since_ms);
        machine.clock.set_ms = true_ms;
        if machine.process.is_none() && error_ms > machine.clock_error_ms {
            self.note_slow_clock(site, Excuse::ClockSetWhileStopped);
        }
    }

    pub(super) fn clock_stopped(&mut self, site: Site) {
        let (true_ms, machine) = (self.true_ms(), &mut self.machines[site.0]);
        (machine.clock.stopped_ms, machine.clock.is_misled) = (true_ms, false);
        if true_ms < machine.clock.set_ms + NOTICE_MS {
            self.note_slow_clock(site, Excuse::ClockSetWhileStopped);
        } else if !machine.rights.are_limited() && !machine.disk.has_had_peer {
            self.note_slow_clock(site, Excuse::NeverHadAPeer);
        }
    }

    /// Gives a machine the clock with which it starts.
    pub(super) fn clock_starting(&mut self, site: Site) {
        let (true_ms, machine) = (self.true_ms(), &mut self.machines[site.0]);
        match machine.clock.kind {
            ClockKind::Battery => {}
            ClockKind::Stopping => machine.clock_error_ms -= (true_ms - machine.clock.stopped_ms) as i64,
            ClockKind::Forgetting => machine.clock_error_ms = -(true_ms as i64),
        }
    }

    /// Must be called when a machine gets a copy of a disk. For that copy, the node has been stopped since it was made.
    pub(super) fn clock_restored(&mut self, site: Site) {
        let machine = self.machine(site);
        if machine.clock_error_ms > machine.disk.copied_error_ms {
            self.note_slow_clock(site, Excuse::ClockSetWhileStopped);
        }
    }

    /// Must be called when a node decides about the dates of its writes. `only` is the document that it has just written.
    pub(super) fn note_wrong_peers(&mut self, site: Site, only: Option<&DocId>) {
        if self.lag_ms(site) <= 0 {
            return;
        }
        let peers = self.net.ends_of(site).into_iter().filter_map(|conn| Some(self.net.far_end(conn)?.site));
        let peers: Vec<Site> = peers.collect();
        let is_invited = |site: Site| self.machine(site).rights.are_limited();
        let is_right_hub = |peer: &Site| !is_invited(*peer) && self.lag_ms(*peer) <= STEP_MS_MIN as i64;
        // Nodes with the secret are apart or wrong together, or no node has noticed the error yet.
        let has_right_hub = is_invited(site) && peers.iter().any(is_right_hub);
        let is_misled = !peers.is_empty() && !has_right_hub;
        let clock = &mut self.machines[site.0].clock;
        clock.is_misled |= is_misled;
        match only {
            Some(doc) if clock.is_misled => {
                self.books.entry(doc.clone()).or_default().note_slow_clock(Excuse::SentWithSlowClock)
            }
            None if is_misled => self.note_slow_clock(site, Excuse::SentWithSlowClock),
            _ => {}
        }
    }

    /// Notes why the rows on the disk of a machine can keep the dates that a slow clock has given them.
    fn note_slow_clock(&mut self, site: Site, cause: Excuse) {
        for doc in self.machines[site.0].disk.rows.keys() {
            self.books.entry(doc.clone()).or_default().note_slow_clock(cause);
        }
    }

    /// Notes the lead of a clock that has been ahead for a day, or that is not the only one.
    pub(super) fn note_fast_clocks(&mut self) {
        let true_ms = self.true_ms();
        let ahead =
            || self.machines.iter().filter_map(|it| Some((it.clock.ahead_since_ms?, it.clock_error_ms)));
        for (since_ms, error_ms) in ahead() {
            let has_lasted = (since_ms + SKEW_MS_MAX <= true_ms).then_some(Excuse::ClockAheadForADay);
            if let Some(cause) = has_lasted.or((ahead().count() > 1).then_some(Excuse::ClocksAheadTogether)) {
                let lead_ms = self.leads_ms.entry(cause).or_default();
                *lead_ms = error_ms.max(0).unsigned_abs().max(*lead_ms);
            }
        }
    }
}
