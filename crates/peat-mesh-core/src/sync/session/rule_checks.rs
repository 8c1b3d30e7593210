//! Finds out whether this node has the rules that a peer has.
//!
//! To ask for the rule of a collection, this node claims to have a version of it that no node has. The peer then requests the
//! changes of this version, and its request has the heads of its own version. If the peer has no rule, it requests the document.
//!
//! Nodes of version 0.1 send documents without their rules. So their documents wait here until this node has the rule that
//! the peer had when it sent them. Other peers are only asked before a write that a rule can forbid.

use std::collections::{BTreeMap, VecDeque};

use crate::access::RULES;
use crate::heads::Heads;
use crate::id::DocId;
use crate::index::fingerprints::{IdHash, Prefix};
use crate::limits;
use crate::sync::patience::patience_ms;
use crate::wire::{ChangesFrame, Digest, Frame, RangeItems};

/// Time after which a question without an answer is repeated, in milliseconds.
const ASK_AGAIN_MS: u64 = 1_000;
/// Shortest time between two questions about the same rule, in milliseconds.
const ASK_EVERY_MS: u64 = 20;

/// What this node knows of the rules of one peer, and the documents that wait for them.
#[derive(Debug, Default)]
pub(crate) struct RuleChecks {
    /// By collection.
    checks: BTreeMap<Box<str>, RuleCheck>,
    /// Number of frames that had to wait so far.
    arrived: u64,
    waiting: VecDeque<Waiting>,
    waiting_bytes: usize,
}

/// What this node knows of the rule of one collection.
#[derive(Debug)]
struct RuleCheck {
    rule: DocId,
    /// The question without an answer, or whose answer names changes that this node lacks.
    asked: Option<RuleQuestion>,
    /// When the last question was sent.
    asked_ms: Option<u64>,
    /// Number of frames that had arrived before the last question whose answer is known. This node has the rule that the peer had
    /// then.
    known_after: Option<u64>,
    /// The last frame that waits for this rule.
    needed_after: u64,
}

#[derive(Debug)]
struct RuleQuestion {
    /// Number of frames that had arrived before the question.
    after: u64,
    /// The heads of the peer's rule; `None` until the peer answers.
    heads: Option<Heads>,
}

/// Documents of an older node.
#[derive(Debug)]
struct Waiting {
    /// The question about the rules must be sent after this many frames.
    after: u64,
    changes: ChangesFrame,
    bytes: usize,
}

impl RuleCheck {
    fn known(&mut self) {
        self.known_after = self.asked.take().map(|asked| asked.after).max(self.known_after);
    }

    fn is_known_after(&self, after: u64) -> bool {
        self.known_after.is_some_and(|known| known >= after)
    }

    /// Returns when the next question is due; `None` if there is none.
    fn due_ms(&self, round_trip_ms: u64) -> Option<u64> {
        let wait = if self.asked.is_some() { patience_ms(ASK_AGAIN_MS, round_trip_ms) } else { ASK_EVERY_MS };
        (!self.is_known_after(self.needed_after)).then(|| self.asked_ms.map_or(0, |at_ms| at_ms + wait))
    }
}

impl RuleChecks {
    /// Returns the number of documents that wait.
    pub(crate) fn waiting_count(&self) -> u64 {
        self.waiting.iter().map(|waiting| waiting.changes.documents.len() as u64).sum()
    }

    /// Returns whether this node has the rule that the peer had at some time in this session.
    pub(crate) fn is_known(&self, collection: &str) -> bool {
        self.checks.get(collection).is_some_and(|check| check.known_after.is_some())
    }

    /// Returns whether new changes can be stored at once, if this node knows no rules and no tokens. `was_equal`: both ends had the
    /// same documents at some time in this session.
    pub(crate) fn may_pass(&self, changes: &ChangesFrame, was_equal: bool) -> bool {
        let is_known = |(doc, _): &(DocId, _)| was_equal || self.is_known(doc.collection());
        self.waiting.is_empty() && !changes.repair && changes.documents.iter().all(is_known)
    }

    /// Adds documents that must wait. Returns `false` if there is no room for them.
    pub(crate) fn wait(&mut self, changes: ChangesFrame) -> bool {
        let bytes = changes.documents.iter().map(|(_, chunks)| chunks.len()).sum();
        if self.waiting_bytes + bytes > limits::WITHOUT_RULES_BYTES_MAX && !self.waiting.is_empty() {
            return false;
        }
        self.arrived += 1;
        // An earlier answer is not enough: the peer may have got a rule from elsewhere, and have sent a new change before it.
        let after = self.arrived;
        changes.documents.iter().for_each(|(doc, _)| self.need(doc.collection(), after));
        self.waiting_bytes += bytes;
        self.waiting.push_back(Waiting { after, changes, bytes });
        true
    }

    /// Adds the rule of a collection to those that the peer is asked for.
    pub(crate) fn add(&mut self, collection: &str) {
        self.need(collection, 0);
    }

    fn need(&mut self, collection: &str, after: u64) {
        match self.checks.get_mut(collection) {
            Some(check) => check.needed_after = check.needed_after.max(after),
            None => {
                let rule = DocId::from_checked(RULES, collection);
                let check =
                    RuleCheck { rule, asked: None, asked_ms: None, known_after: None, needed_after: after };
                self.checks.insert(collection.into(), check);
            }
        }
    }

    /// Returns the question about all rules for which one is due.
    pub(crate) fn question(&mut self, now_ms: u64, round_trip_ms: u64) -> Option<Frame> {
        let after = self.arrived;
        let is_due =
            |check: &&mut RuleCheck| check.due_ms(round_trip_ms).is_some_and(|at_ms| at_ms <= now_ms);
        let due = self.checks.values_mut().filter(is_due).take(limits::RANGES_PER_FRAME_MAX);
        let mut rules: Vec<IdHash> = due
            .map(|check| {
                (check.asked, check.asked_ms) = (Some(RuleQuestion { after, heads: None }), Some(now_ms));
                IdHash::of(&check.rule)
            })
            .collect();
        rules.sort_unstable();
        let claim =
            |at| RangeItems { prefix: Prefix::of(at, Prefix::DEPTH_MAX), items: vec![(at, Digest([0; 8]))] };
        (!rules.is_empty()).then(|| Frame::Items(rules.into_iter().map(claim).collect()))
    }

    /// Returns when the next question is due.
    pub(crate) fn next_wakeup(&self, round_trip_ms: u64) -> Option<u64> {
        self.checks.values().filter_map(|check| check.due_ms(round_trip_ms)).min()
    }

    /// Records that the peer has requested these documents completely. So the peer has no rule where this node has asked for one.
    pub(crate) fn fetched(&mut self, positions: &[IdHash]) {
        let asked = self.checks.values_mut().filter(|check| check.asked.is_some());
        let absent = asked.filter(|check| positions.contains(&IdHash::of(&check.rule)));
        absent.for_each(RuleCheck::known);
    }

    /// Records the heads of a peer's rule. Returns whether this node has asked for them.
    pub(crate) fn answered(&mut self, rule: &DocId, heads: &Heads) -> bool {
        let asked = self.checks.get_mut(rule.key()).and_then(|check| check.asked.as_mut());
        asked.map(|asked| asked.heads = Some(heads.clone())).is_some()
    }

    /// Returns the heads that this node must have to know the peer's rule.
    pub(crate) fn needed_heads(&self, rule: &DocId) -> Option<&Heads> {
        self.checks.get(rule.key())?.asked.as_ref()?.heads.as_ref()
    }

    /// Records that this node has the heads with which the peer has answered.
    pub(crate) fn known(&mut self, rule: &DocId) {
        if self.needed_heads(rule).is_some() {
            self.checks.get_mut(rule.key()).into_iter().for_each(RuleCheck::known);
        }
    }

    /// Returns the next documents whose rules are known.
    pub(crate) fn next(&mut self) -> Option<ChangesFrame> {
        let Waiting { after, changes, .. } = self.waiting.front()?;
        let is_known = |(doc, _): &(DocId, _)| {
            self.checks.get(doc.collection()).is_some_and(|check| check.is_known_after(*after))
        };
        if !changes.documents.iter().all(is_known) {
            return None;
        }
        let waiting = self.waiting.pop_front()?;
        self.waiting_bytes -= waiting.bytes;
        Some(waiting.changes)
    }
}
