//! The newest report of each leaf, which all hubs share.
//!
//! Reports go to near peers that have the secret. Over a far connection, they go only to a node that asks for them, which it does
//! when it has had a leaf itself.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::roster::Roster;
use crate::fleet::KnownFleet;
use crate::id::{ConnId, DocId, EndpointId};
use crate::index::fingerprints::{Fingerprints, SectionState};
use crate::limits;
use crate::sync::session::Session;
use crate::sync::session::role::SessionRole;
use crate::wire::{Frame, LeafReport, SectionReceipt};

/// Most states in each half of [`PastStates`]. They fit a table with 8,192 places.
const PAST_STATES_COUNT_MAX: usize = 7_000;
/// The marks advance after this many changes, and [`ADVANCE_CHANGES_PER_LEAF`] more for each leaf.
const ADVANCE_CHANGES_MIN: usize = 1_024;
const ADVANCE_CHANGES_PER_LEAF: usize = 4;

#[derive(Debug, Default)]
pub(crate) struct FleetReports {
    pub(crate) known: KnownFleet,
    /// Whether this node has had a leaf.
    pub(crate) is_hub: bool,
    /// The peers that get reports, each with the leaves whose newest report waits for room in the send window.
    pub(crate) unsent: BTreeMap<ConnId, BTreeSet<EndpointId>>,
    /// The last change that the fingerprints include.
    pub(crate) seq: u64,
    /// What `seq` was at the last failed commit.
    failed_seq: u64,
    /// For documents with history, and for rows. So a stream of positions does not displace the states of orders.
    past: [PastStates; 2],
    /// The changes after `advanced_seq`, without those that only let a row expire.
    written: Vec<(DocId, u64)>,
    /// What `seq` was when the marks last advanced, or at the start.
    pub(crate) advanced_seq: u64,
    changes_count: usize,
}

/// The last states that sections have left, each with its last sequence number. A receipt can arrive after the next write.
#[derive(Debug, Default)]
struct PastStates {
    newer: HashMap<SectionState, u64>,
    older: HashMap<SectionState, u64>,
}

impl FleetReports {
    /// Keeps a report if it is the newest one, and queues it for all peers but `from`. Returns whether it is the newest one.
    pub(crate) fn add(
        &mut self,
        now_ms: u64,
        report: LeafReport,
        from: Option<ConnId>,
        is_own: bool,
        fingerprints: &Fingerprints,
    ) -> bool {
        // The hub that a leaf has left reports that later than the new one, but with an earlier contact.
        let rank = |it: &LeafReport| (it.contact_ms, !it.is_connected, it.hub.clone());
        let is_new = match self.known.report(report.key) {
            Some(known) if rank(known) == rank(&report) => is_more_complete(&report, known),
            Some(known) => rank(known) < rank(&report),
            None => self.known.count() < limits::LEAF_REPORTS_COUNT_MAX,
        };
        if is_new {
            for (_, keys) in self.unsent.iter_mut().filter(|(conn, _)| Some(**conn) != from) {
                keys.insert(report.key);
            }
            self.known.insert(now_ms, report, is_own, |receipt| {
                let is_current = fingerprints.section_state(&receipt.section) == Some(receipt.state);
                let mut past = self.past.iter().flat_map(|past| [&past.newer, &past.older]);
                is_current.then_some(self.seq).or_else(|| past.find_map(|it| it.get(&receipt.state).copied()))
            });
        }
        is_new
    }

    pub(crate) fn remove(&mut self, key: EndpointId) {
        self.known.remove(key);
    }

    /// Returns whether the formation has leaves. Otherwise, a write costs nothing here.
    fn has_leaves(&self) -> bool {
        self.is_hub || self.known.count() > 0
    }

    /// Keeps the states that the sections of a document are about to leave.
    pub(crate) fn changing(&mut self, doc: &DocId, fingerprints: &Fingerprints) {
        if !self.has_leaves() {
            return;
        }
        let past = &mut self.past[usize::from(doc.is_row())];
        if past.newer.len() >= PAST_STATES_COUNT_MAX {
            std::mem::swap(&mut past.newer, &mut past.older);
            past.newer.clear();
        }
        past.newer.extend(fingerprints.section_states(doc).map(|state| (state, self.seq)));
    }

    /// Marks the states that the sections of a document have after a change. `seq` is `None` if the change has no number.
    pub(crate) fn changed(&mut self, doc: &DocId, seq: Option<u64>, fingerprints: &Fingerprints) {
        self.seq = seq.unwrap_or(self.seq);
        if self.has_leaves() {
            for state in fingerprints.section_states(doc) {
                self.known.set_mark(state, Some(self.seq));
            }
            self.changes_count += 1;
        } else {
            self.advanced_seq = self.seq;
        }
    }

    /// Records a change that the readers of a document must get.
    pub(crate) fn written(&mut self, doc: &DocId, seq: u64) {
        if self.has_leaves() {
            self.written.push((doc.clone(), seq));
        }
    }

    /// Moves the mark of each section that nobody has written since that mark to the last change, if that is due. So the count of what
    /// waits for a leaf need not read what other sections have got meanwhile.
    pub(crate) fn advance_marks(&mut self, fingerprints: &Fingerprints, is_stopping: bool) {
        let due_count = ADVANCE_CHANGES_MIN + ADVANCE_CHANGES_PER_LEAF * self.known.count();
        if self.changes_count < if is_stopping { 1 } else { due_count } {
            return;
        }
        let mut last = HashMap::new();
        for (doc, seq) in &self.written {
            last.extend([None, Some(doc.prefix())].map(|prefix| ((doc.keyspace(), prefix), *seq)));
        }
        let is_unchanged = |(receipt, mark): &(&SectionReceipt, u64)| {
            *mark >= self.advanced_seq && last.get(&receipt.section.split()).is_none_or(|seq| seq <= mark)
                || fingerprints.section_state(&receipt.section) == Some(receipt.state)
        };
        let states =
            Vec::from_iter(self.known.marked_receipts().filter(is_unchanged).map(|(it, _)| it.state));
        for state in states {
            self.known.set_mark(state, Some(self.seq));
        }
        (self.written, self.advanced_seq, self.changes_count) = (Vec::new(), self.seq, 0);
    }

    pub(crate) fn commit_failed(&mut self) {
        self.failed_seq = self.seq;
    }

    /// Removes the marks since a failed commit that the store has nevertheless. Their states lack its changes.
    pub(crate) fn commit_found(&mut self) {
        self.past = Default::default();
        for (state, _) in Vec::from_iter(self.known.marks().filter(|(_, seq)| *seq > self.failed_seq)) {
            self.known.set_mark(state, None);
        }
    }
}

/// Compares two copies of one report. A copy can lack fields if a hub stored it before its upgrade, or if a hub of 0.7 passes it on.
fn is_more_complete(report: &LeafReport, other: &LeafReport) -> bool {
    let bytes = |it: &LeafReport| Frame::Fleet(vec![it.clone()]).encode().len();
    report != other && bytes(report) > bytes(other)
}

/// Returns whether reports may cross a session: both ends can be hubs.
pub(crate) fn shares_reports(roster: Option<&Roster>, conn: ConnId, session: &Session) -> bool {
    session.role == SessionRole::Peers
        && roster.is_some_and(|roster| roster.has_secret(conn) && roster.has_own_secret())
}
