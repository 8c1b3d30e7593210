//! What a hub knows about all leaves, and which documents they have.
//!
//! A leaf names the state of each section in a [receipt](crate::wire::DeliveryReceipt), which reaches all hubs in its report. A hub
//! that has had the same state *marks* it with its own sequence number. So the leaf has each document of the section that has not
//! changed at this hub since the mark.

mod causes;
mod copies;
mod delivery;
mod draft;
mod later;
mod stranded;
#[cfg(test)]
mod tests;
mod waiting;

use std::cmp::Ordering;
use std::sync::Arc;

pub use self::causes::PendingCause;
pub use self::delivery::{AskedVersion, DeliveryState, DeliveryVerdict};
pub use self::draft::ReceiptDraft;
pub use self::stranded::{HubConfirmation, stranded_writes};
pub use self::waiting::WaitingDocuments;
use crate::id::EndpointId;
use crate::index::fingerprints::{Section, SectionState};
use crate::limits;
use crate::membership::{TOO_OLD_REASON, is_too_old};
pub use crate::shards::ShardedMap;
use crate::wire::{LeafReport, SectionReceipt};

/// A refusal with the same reason is noted again after this long, in milliseconds. Each one makes the hub store its reports.
const REFUSAL_EVERY_MS: u64 = 60_000;

/// The newest report of each leaf, and the marks of this hub. A clone is cheap.
#[derive(Debug, Clone, Default)]
pub struct KnownFleet {
    leaves: ShardedMap<[u8; 32], Arc<KnownLeaf>>,
    /// The states that receipts name.
    marks: ShardedMap<[u8; 12], StateMark>,
    /// The leaves whose last attempt this hub has refused. They stay here, because another hub may have accepted the leaf.
    refusals: ShardedMap<[u8; 32], Arc<RefusedLeaf>>,
    version: u64,
}

/// Why this hub has refused a leaf.
#[derive(Debug)]
pub struct RefusedLeaf {
    /// When, on the engine's clock.
    pub at_ms: u64,
    /// The cause.
    pub reason: RefusalCause,
}

/// The cause of a refusal.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RefusalCause {
    /// The leaf needs an upgrade.
    #[error("{TOO_OLD_REASON}")]
    TooOld,
    /// This hub cannot serve the leaf now. The text is for people.
    #[error("{0}")]
    Unavailable(String),
}

/// A leaf as this hub knows it.
#[derive(Debug)]
pub struct KnownLeaf {
    /// Its newest report.
    pub report: LeafReport,
    /// When this hub got the report, on the engine's clock.
    pub learned_ms: u64,
    /// Whether this process has made the report.
    pub is_own: bool,
    /// The last marked receipts of sections whose newest one had no mark, each with the run of the leaf. Without a receipt in the
    /// report, they only keep their marks for the next one.
    earlier: Vec<(Option<u64>, Arc<SectionReceipt>)>,
}

#[derive(Debug, Clone, Copy, Default)]
struct StateMark {
    /// A sequence number at which this hub had the state; `None` if it knows of none.
    seq: Option<u64>,
    receipts_count: u32,
}

impl KnownLeaf {
    /// Returns the receipts of sections with their runs, the newest ones first.
    fn receipts(&self) -> impl Iterator<Item = (Option<u64>, &Arc<SectionReceipt>)> {
        let run = self.report.run.map(|run| run.id);
        let newest = self.report.receipt.iter().flat_map(|receipt| &receipt.sections);
        newest.map(move |it| (run, it)).chain(self.earlier.iter().map(|(run, it)| (*run, it)))
    }
}

impl KnownFleet {
    /// Returns a leaf that has been connected to a hub.
    #[must_use]
    pub fn leaf(&self, key: EndpointId) -> Option<&KnownLeaf> {
        self.leaves.get(&key.0).map(Arc::as_ref)
    }

    /// Returns the newest report of a leaf.
    #[must_use]
    pub fn report(&self, key: EndpointId) -> Option<&LeafReport> {
        self.leaf(key).map(|leaf| &leaf.report)
    }

    /// Returns the newest report of each leaf, ordered by key.
    pub fn reports(&self) -> impl Iterator<Item = &LeafReport> {
        self.leaves.iter().map(|(_, leaf)| &leaf.report)
    }

    /// Returns the last refusal of a leaf, unless this hub has accepted it since.
    #[must_use]
    pub fn refusal(&self, key: EndpointId) -> Option<&RefusedLeaf> {
        self.refusals.get(&key.0).map(Arc::as_ref)
    }

    /// Returns whether a leaf is too old for this hub. Its last report says so even before its next dial, after a restart of this hub,
    /// and on the other hubs. A leaf without a report is only known by its refusal.
    #[must_use]
    pub fn needs_upgrade(&self, key: EndpointId) -> bool {
        let leaf = self.leaf(key);
        let is_current = |refusal: &&RefusedLeaf| leaf.is_none_or(|leaf| leaf.learned_ms <= refusal.at_ms);
        leaf.is_some_and(|leaf| is_too_old(leaf.report.version.as_str()))
            || self
                .refusal(key)
                .filter(is_current)
                .is_some_and(|refusal| refusal.reason == RefusalCause::TooOld)
    }

    /// Records that this hub has refused a leaf for this reason, or has accepted it.
    pub(crate) fn note_refusal(&mut self, now_ms: u64, key: EndpointId, reason: Option<RefusalCause>) {
        let is_repeated = self.refusal(key).is_some_and(|last| {
            Some(&last.reason) == reason.as_ref() && now_ms < last.at_ms + REFUSAL_EVERY_MS
        });
        match reason {
            Some(reason) if !is_repeated && self.refusals.count() < limits::LEAF_REPORTS_COUNT_MAX => {
                self.refusals.insert(key.0, Arc::new(RefusedLeaf { at_ms: now_ms, reason }));
                self.version += 1;
            }
            None if self.refusal(key).is_some() => {
                self.refusals.remove(&key.0);
                self.version += 1;
            }
            _ => {}
        }
    }

    /// Returns the number of reports.
    #[must_use]
    pub fn count(&self) -> usize {
        self.leaves.count()
    }

    /// Returns the marks. They are valid only for the store whose sequence numbers they have.
    pub fn marks(&self) -> impl Iterator<Item = (SectionState, u64)> {
        self.marks.iter().filter_map(|(state, mark)| Some((*state, mark.seq?)))
    }

    /// Returns the reports that an earlier snapshot lacks.
    pub fn reports_since<'a>(&'a self, earlier: &'a Self) -> impl Iterator<Item = &'a LeafReport> {
        let is_known = |key, leaf| earlier.leaves.get(key).is_some_and(|known| Arc::ptr_eq(known, leaf));
        let leaves = self.leaves.unshared(&earlier.leaves);
        leaves.filter(move |(key, leaf)| !is_known(*key, *leaf)).map(|(_, leaf)| &leaf.report)
    }

    /// Returns the marks that an earlier snapshot lacks. Returns `None` if a mark of that snapshot has turned out wrong.
    #[must_use]
    pub fn marks_since(&self, earlier: &Self) -> Option<Vec<(SectionState, u64)>> {
        let mut marks = Vec::new();
        for (state, mark) in self.marks.unshared(&earlier.marks) {
            match mark.seq.cmp(&earlier.mark(state)) {
                Ordering::Less => return None,
                Ordering::Equal => {}
                Ordering::Greater => marks.extend(mark.seq.map(|seq| (*state, seq))),
            }
        }
        Some(marks)
    }

    /// Returns a number that changes with each report, mark and refusal.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Replaces the report of a leaf. `find` returns a sequence number at which this hub had the state of a receipt.
    pub(crate) fn insert(
        &mut self,
        learned_ms: u64,
        report: LeafReport,
        is_own: bool,
        find: impl Fn(&SectionReceipt) -> Option<u64>,
    ) {
        for receipt in report.receipt.iter().flat_map(|receipt| &receipt.sections) {
            self.hold(receipt.state, find(receipt));
        }
        let mut earlier: Vec<(Option<u64>, Arc<SectionReceipt>)> = Vec::new();
        for (run, old) in self.leaf(report.key).into_iter().flat_map(KnownLeaf::receipts) {
            // Another run can have another disk.
            let is_useful = report.receipt.as_ref().is_none_or(|receipt| {
                run == report.run.map(|run| run.id)
                    && receipt.section(&old.section).is_some_and(|new| self.seq_of(new).is_none())
            });
            if is_useful
                && self.seq_of(old).is_some()
                && earlier.iter().all(|(_, it)| it.section != old.section)
            {
                earlier.push((run, Arc::clone(old)));
            }
        }
        for (_, receipt) in &earlier {
            self.hold(receipt.state, None);
        }
        self.remove(report.key);
        self.leaves.insert(report.key.0, Arc::new(KnownLeaf { report, learned_ms, is_own, earlier }));
        self.version += 1;
    }

    pub(crate) fn remove(&mut self, key: EndpointId) {
        let Some(leaf) = self.leaves.remove(&key.0) else { return };
        for (_, receipt) in leaf.receipts() {
            if let Some(mark) = self.marks.remove(&receipt.state).filter(|mark| mark.receipts_count > 1) {
                self.marks
                    .insert(receipt.state, StateMark { receipts_count: mark.receipts_count - 1, ..mark });
            }
        }
        self.version += 1;
    }

    fn hold(&mut self, state: SectionState, seq: Option<u64>) {
        let mark = self.marks.get(&state).copied().unwrap_or_default();
        self.marks
            .insert(state, StateMark { seq: mark.seq.max(seq), receipts_count: mark.receipts_count + 1 });
    }

    /// Sets the mark of a state, if a receipt names it.
    pub(crate) fn set_mark(&mut self, state: SectionState, seq: Option<u64>) {
        if let Some(&mark) = self.marks.get(&state) {
            self.marks.insert(state, StateMark { seq, ..mark });
            self.version += 1;
        }
    }

    pub(crate) fn mark(&self, state: &SectionState) -> Option<u64> {
        self.marks.get(state)?.seq
    }

    /// Returns the receipts of sections that have a mark, and that mark.
    pub(crate) fn marked_receipts(&self) -> impl Iterator<Item = (&SectionReceipt, u64)> {
        let receipts = self.leaves.iter().flat_map(|(_, leaf)| leaf.receipts());
        receipts.filter_map(|(_, receipt)| Some((&**receipt, self.seq_of(receipt)?)))
    }

    fn seq_of(&self, receipt: &SectionReceipt) -> Option<u64> {
        self.mark(&receipt.state)
    }

    /// Returns the newest receipt of a section that has a mark, and that mark.
    fn marked<'a>(&self, leaf: &'a KnownLeaf, section: &Section) -> Option<(&'a SectionReceipt, u64)> {
        let mut receipts = leaf.receipts().filter(|(_, it)| it.section == *section);
        receipts.find_map(|(_, it)| Some((&**it, self.seq_of(it)?)))
    }
}
