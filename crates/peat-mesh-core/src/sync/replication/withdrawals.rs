//! Counts the [withdrawn](crate::withdrawn) documents of this device, and removes them under an order or by force.
//!
//! A *pass* goes through all keyspaces that have such documents, with one page under way at a time. If documents stay, the next pass
//! follows after a growing pause, or at once with another process of a hub. Otherwise, nothing is left to do, and no timer runs.

use std::collections::BTreeMap;

use super::anchors::Anchors;
use crate::clock::DAY_MS;
use crate::id::{ConnId, DocId, collection_of};
use crate::index::fingerprints::{Fingerprints, Prefix};
use crate::limits;
use crate::membership::MemberRights;
use crate::read::PageRead;
use crate::scope::{Collections, Coverage};
use crate::take::{EvictStep, EvictWork, Eviction, TakeOrder};
use crate::withdrawn::{CopyQuestion, FILES_COUNT_MAX, LeavingDocument, WithdrawnPage};

/// Pause after the first pass that has left documents, in milliseconds. It doubles with each further one, up to a day.
const AGAIN_MS: u64 = 2_000;
/// What each of these documents adds to that pause, in milliseconds. Each pass sends about 80 bytes for it.
const AGAIN_PER_DOCUMENT_MS: u64 = 20;
/// Most doublings of the pause.
const DOUBLINGS_MAX: u32 = 8;
/// Longest wait for the answer to a question, in milliseconds. On a thin link, the question waits behind documents.
const ANSWER_MS_MAX: u64 = 600_000;

const HIDDEN: &str = "these ids are outside the invitation, so they are hidden and no peer takes them; `take` with --force removes them";
const UNPROVED: &str =
    "the hub has not proved that it has these documents and their files; `take` with --force removes them";
const REMOVING: &str = "the documents are being removed";
const FORMER: &str = "the device still uploads these documents under a former write permission, so --force \
    keeps them; `group set NAME --remove-data` on a hub removes them";

/// The withdrawn documents of one keyspace, including deleted ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct WithdrawnCounts {
    /// Those outside the invitation.
    hidden: u64,
    /// Those under a former write right.
    former: u64,
}

#[derive(Debug)]
pub(crate) struct Withdrawals {
    /// The rights of the clients of this node.
    present: MemberRights,
    invited: MemberRights,
    /// By keyspace.
    counts: BTreeMap<String, WithdrawnCounts>,
    /// Whether a keyspace has got its first document, or has lost its last one.
    pub(crate) has_news: bool,
    take: TakeOrder,
    /// What force spares besides the present rights; `None` once it has removed the rest.
    forced: Option<Collections>,
    /// What the last order spares, and the process of the hub that has told it.
    order: Option<(Collections, u64)>,
    /// The connection to that hub. An order counts only while it lasts.
    hub: Option<ConnId>,
    pass: RemovalPass,
    wait: PassWait,
    /// The number of the page that is under way. Results for other ones are void.
    number: u64,
    /// Number of passes in a row that have left documents.
    attempts_count: u32,
    failure: Option<String>,
}

#[derive(Debug, Default)]
struct RemovalPass {
    /// The keyspaces that are left, the present one last. Empty between two passes.
    keyspaces: Vec<String>,
    /// Where the present page begins.
    after: Option<DocId>,
    /// Where the next page begins; `None` for the next keyspace.
    next: Option<DocId>,
    /// The documents that have stayed, and the steps that have failed.
    left_count: u64,
}

#[derive(Debug)]
enum PassWait {
    Done,
    Until(u64),
    Page,
    Answer { asked: Vec<LeavingDocument>, until_ms: u64 },
    Writer { count: usize },
}

/// What the engine must do next.
#[derive(Debug)]
pub(crate) enum WithdrawalStep {
    Ask(ConnId, CopyQuestion),
    Remove(EvictStep),
}

impl Default for Withdrawals {
    fn default() -> Self {
        Self {
            present: MemberRights::ALL,
            invited: MemberRights::ALL,
            counts: BTreeMap::new(),
            has_news: false,
            take: TakeOrder::default(),
            forced: None,
            order: None,
            hub: None,
            pass: RemovalPass::default(),
            wait: PassWait::Done,
            number: 0,
            attempts_count: 0,
            failure: None,
        }
    }
}

/// The counts.
impl Withdrawals {
    pub(crate) fn new(present: MemberRights, invited: MemberRights, fingerprints: &Fingerprints) -> Self {
        let names = fingerprints.counts().map(|(keyspace, _)| collection_of(keyspace));
        let limited = names.filter(|name| present.held(name) != Coverage::All).map(str::to_owned);
        let limited = Collections::Only(limited.collect());
        let mut this = Self { present, invited, ..Self::default() };
        fingerprints.of(&limited).for_each(Prefix::ALL, &mut |entry| {
            let doc = entry.doc();
            if this.is_withdrawn(&doc) {
                this.count(&doc, true);
            }
        });
        this
    }

    pub(crate) fn is_withdrawn(&self, doc: &DocId) -> bool {
        !self.present.holds(doc)
    }

    /// Counts a withdrawn document that has entered or left the store.
    pub(crate) fn count(&mut self, doc: &DocId, is_added: bool) {
        let keyspaces_count = self.counts.len();
        let counts = self.counts.entry(doc.keyspace().to_owned()).or_default();
        let count = if self.invited.holds(doc) { &mut counts.former } else { &mut counts.hidden };
        *count = if is_added { *count + 1 } else { count.saturating_sub(1) };
        if *counts == WithdrawnCounts::default() {
            self.counts.remove(doc.keyspace());
        }
        self.has_news |= self.counts.len() != keyspaces_count;
        // A marker can arrive after the removal of its document.
        match self.wait {
            _ if !is_added => {}
            PassWait::Done => self.wait = PassWait::Until(0),
            _ => self.pass.left_count += 1,
        }
    }

    /// Returns the collections that have withdrawn documents.
    pub(crate) fn collections(&self) -> Collections {
        Collections::Only(self.counts.keys().map(|keyspace| collection_of(keyspace).to_owned()).collect())
    }

    /// Returns the taken collections with documents outside the invitation.
    pub(crate) fn hidden(&self) -> Vec<Eviction> {
        let reason = |name: &str| match (&self.failure, self.spared()) {
            (_, None) => HIDDEN,
            (_, Some(spared)) if spared.has_collection(name) || matches!(self.wait, PassWait::Done) => HIDDEN,
            (Some(failure), _) => failure,
            _ if self.attempts_count > 0 && self.forced.is_none() => UNPROVED,
            _ => REMOVING,
        };
        self.views(|counts| counts.hidden, reason)
    }

    /// Returns the taken collections with documents under a former write right.
    pub(crate) fn former(&self) -> Vec<Eviction> {
        self.views(|counts| counts.former, |_| FORMER)
    }

    fn views<'a>(
        &self,
        count: fn(&WithdrawnCounts) -> u64,
        reason: impl Fn(&str) -> &'a str,
    ) -> Vec<Eviction> {
        // A collection with documents of both kinds has two keyspaces.
        let mut totals = BTreeMap::<&str, u64>::new();
        for (keyspace, counts) in
            self.counts.iter().filter(|(name, it)| count(it) > 0 && self.take.take.has(name))
        {
            *totals.entry(collection_of(keyspace)).or_default() += count(counts);
        }
        let view = |(name, documents): (&str, u64)| Eviction {
            collection: name.to_owned(),
            documents,
            unconfirmed: documents,
            reason: reason(name).to_owned(),
        };
        totals.into_iter().map(view).collect()
    }
}

/// The removal.
impl Withdrawals {
    /// Follows a new list of taken collections.
    pub(crate) fn obey(&mut self, take: TakeOrder) {
        // The writes under a former right can still reach a hub.
        self.forced = take.is_forced.then(|| self.invited.read.or(&self.invited.write).and(&take.take.0));
        self.take = take;
        self.start_over();
    }

    /// Follows the order that a hub has told. `run` names its process.
    pub(crate) fn ordered(&mut self, conn: ConnId, run: u64, spared: Collections) {
        // The hub would send again what the invitation reads.
        let spared = spared.or(&self.invited.read);
        let is_known = self.order.as_ref().is_some_and(|(known, known_run)| {
            *known == spared && (*known_run == run || matches!(self.wait, PassWait::Done))
        });
        (self.order, self.hub) = (Some((spared, run)), Some(conn));
        if !is_known && self.forced.is_none() {
            self.start_over();
        }
    }

    pub(crate) fn disconnected(&mut self, conn: ConnId) {
        if self.hub.take_if(|hub| *hub == conn).is_some() && matches!(self.wait, PassWait::Answer { .. }) {
            self.wait = PassWait::Until(0);
        }
    }

    fn start_over(&mut self) {
        (self.pass, self.wait) = (RemovalPass::default(), PassWait::Until(0));
        (self.attempts_count, self.failure) = (0, None);
    }

    /// Returns what stays besides the present rights; `None` while nothing may be removed.
    fn spared(&self) -> Option<&Collections> {
        self.forced.as_ref().or(self.hub.and(self.order.as_ref()).map(|(spared, _)| spared))
    }

    /// Returns whether evictions must wait, because they would remove withdrawn documents without their files.
    pub(crate) fn holds_evictions(&self) -> bool {
        self.forced.is_some() && self.attempts_count == 0
    }

    /// Returns whether a pass under the order of a hub is running or due.
    pub(crate) fn is_busy(&self, now_ms: u64) -> bool {
        let is_running = match self.wait {
            PassWait::Done => false,
            PassWait::Until(at_ms) => at_ms <= now_ms,
            PassWait::Page | PassWait::Answer { .. } | PassWait::Writer { .. } => true,
        };
        is_running && self.hub.is_some()
    }

    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        match self.wait {
            PassWait::Until(at_ms) | PassWait::Answer { until_ms: at_ms, .. } => self.spared().map(|_| at_ms),
            _ => None,
        }
    }

    /// Returns the read of the next page, if that is due. `clock_ms` is in milliseconds since 1970.
    pub(crate) fn next(&mut self, now_ms: u64, clock_ms: u64, anchors: &Anchors) -> Option<PageRead> {
        self.next_wakeup().filter(|at_ms| *at_ms <= now_ms)?;
        let spared = self.spared()?.clone();
        if self.pass.keyspaces.is_empty() {
            let keyspaces = self.counts.keys().rev().filter(|keyspace| !spared.has_collection(keyspace));
            self.pass = RemovalPass { keyspaces: keyspaces.cloned().collect(), ..RemovalPass::default() };
            self.failure = None;
        }
        let Some(keyspace) = self.pass.keyspaces.last().cloned() else {
            self.end_pass(now_ms);
            return None;
        };
        (self.wait, self.number) = (PassWait::Page, self.number + 1);
        let (after, rights, anchors) = (self.pass.after.clone(), self.present.clone(), anchors.of(&keyspace));
        Some(PageRead { number: self.number, keyspace, after, rights, spared, anchors, clock_ms })
    }

    pub(crate) fn listed(
        &mut self,
        now_ms: u64,
        number: u64,
        page: Result<WithdrawnPage, String>,
    ) -> Option<WithdrawalStep> {
        (number == self.number && matches!(self.wait, PassWait::Page)).then_some(())?;
        let WithdrawnPage { mut documents, points, last } =
            page.map_err(|reason| self.skip_keyspace(now_ms, Some(reason))).ok()?;
        self.pass.next = last;
        if self.forced.is_some() {
            return self.remove(now_ms, documents.into_iter().map(|(leaving, _)| leaving).collect());
        }
        documents.retain(|(_, copy)| {
            copy.heads.as_slice().len() <= limits::HEADS_COUNT_MAX && copy.files.len() <= FILES_COUNT_MAX
        });
        if documents.is_empty() {
            self.turn_page(now_ms);
            return None;
        }
        let Some(hub) = self.hub else {
            self.wait = PassWait::Until(0);
            return None;
        };
        let (asked, copies) = documents.into_iter().unzip();
        self.wait = PassWait::Answer { asked, until_ms: now_ms + ANSWER_MS_MAX };
        Some(WithdrawalStep::Ask(hub, CopyQuestion { number, points, copies }))
    }

    pub(crate) fn answered(
        &mut self,
        now_ms: u64,
        conn: ConnId,
        number: u64,
        proved: &[bool],
    ) -> Option<WithdrawalStep> {
        let mut asked = match &mut self.wait {
            PassWait::Answer { asked, .. } if number == self.number && self.hub == Some(conn) => {
                std::mem::take(asked)
            }
            _ => return None,
        };
        if proved.is_empty() {
            self.pass.left_count += asked.len() as u64;
            self.skip_keyspace(now_ms, None);
            return None;
        }
        if proved.len() < asked.len() {
            asked.truncate(proved.len());
            self.pass.next = asked.last().map(|leaving| leaving.doc.clone());
        }
        self.pass.left_count += proved.iter().filter(|is_proved| !**is_proved).count() as u64;
        let leaving =
            asked.into_iter().zip(proved).filter_map(|(leaving, is_proved)| is_proved.then_some(leaving));
        self.remove(now_ms, leaving.collect())
    }

    fn remove(&mut self, now_ms: u64, documents: Vec<LeavingDocument>) -> Option<WithdrawalStep> {
        let Some(keyspace) = documents.first().map(|first| first.doc.keyspace().to_owned()) else {
            self.turn_page(now_ms);
            return None;
        };
        self.wait = PassWait::Writer { count: documents.len() };
        let work = EvictWork::Withdraw { page: self.number, is_forced: self.forced.is_some(), documents };
        Some(WithdrawalStep::Remove(EvictStep { number: self.take.number, keyspace, work }))
    }

    /// Records how many documents of a page the writer has removed.
    pub(crate) fn removed(&mut self, now_ms: u64, number: u64, result: Result<usize, String>) {
        match (&self.wait, result) {
            _ if number != self.number => {}
            (PassWait::Writer { count }, Ok(removed_count)) => {
                self.pass.left_count += count.saturating_sub(removed_count) as u64;
                self.turn_page(now_ms);
            }
            (PassWait::Writer { .. }, Err(reason)) => self.skip_keyspace(now_ms, Some(reason)),
            _ => {}
        }
    }

    fn skip_keyspace(&mut self, now_ms: u64, failure: Option<String>) {
        (self.failure, self.pass.next) = (failure, None);
        self.pass.left_count += 1;
        self.turn_page(now_ms);
    }

    fn turn_page(&mut self, now_ms: u64) {
        (self.pass.after, self.wait) = (self.pass.next.take(), PassWait::Until(0));
        if self.pass.after.is_none() {
            self.pass.keyspaces.pop();
        }
        if self.pass.keyspaces.is_empty() {
            self.end_pass(now_ms);
        }
    }

    fn end_pass(&mut self, now_ms: u64) {
        if self.pass.left_count > 0 {
            let pause_ms = AGAIN_MS + AGAIN_PER_DOCUMENT_MS * self.pass.left_count;
            self.wait =
                PassWait::Until(now_ms + (pause_ms << self.attempts_count.min(DOUBLINGS_MAX)).min(DAY_MS));
            self.attempts_count += 1;
        } else {
            // An order can remove more than force.
            self.wait = if self.forced.take().is_some() { PassWait::Until(now_ms) } else { PassWait::Done };
            self.attempts_count = 0;
        }
    }
}
