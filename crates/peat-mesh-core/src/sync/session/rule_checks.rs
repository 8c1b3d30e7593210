//! Finds out whether this node has the rules that a peer has.
//!
//! To ask for the rule of a collection, this node claims to have a version of it that no node has. The peer then requests the
//! changes of this version, and its request has the heads of its own version. If the peer has no rule, it requests the document.
//!
//! Documents bring their rules along, so a peer is only asked before a write that a rule can forbid.

use std::collections::BTreeMap;

use crate::access::RULES;
use crate::heads::Heads;
use crate::id::DocId;
use crate::index::fingerprints::{IdHash, Prefix};
use crate::limits;
use crate::sync::patience::patience_ms;
use crate::wire::{Digest, Frame, RangeItems};

/// Time after which a question without an answer is repeated, in milliseconds.
const ASK_AGAIN_MS: u64 = 1_000;

/// What this node knows of the rules of one peer.
#[derive(Debug, Default)]
pub(crate) struct RuleChecks {
    /// By collection.
    checks: BTreeMap<Box<str>, RuleCheck>,
}

/// What this node knows of the rule of one collection.
#[derive(Debug)]
struct RuleCheck {
    rule: DocId,
    state: CheckState,
}

#[derive(Debug)]
enum CheckState {
    Unasked,
    /// The question has no answer, or the answer names changes that this node lacks.
    Asked {
        at_ms: u64,
        /// The heads of the peer's rule; `None` until the peer answers.
        heads: Option<Heads>,
    },
    /// This node has the rule that the peer had when it answered.
    Known,
}

impl RuleCheck {
    /// Returns when the next question is due; `None` if there is none.
    fn due_ms(&self, round_trip_ms: u64) -> Option<u64> {
        match self.state {
            CheckState::Unasked => Some(0),
            CheckState::Asked { at_ms, .. } => Some(at_ms + patience_ms(ASK_AGAIN_MS, round_trip_ms)),
            CheckState::Known => None,
        }
    }
}

impl RuleChecks {
    /// Returns whether this node has the rule that the peer had at some time in this session.
    pub(crate) fn is_known(&self, collection: &str) -> bool {
        self.checks.get(collection).is_some_and(|check| matches!(check.state, CheckState::Known))
    }

    /// Adds the rule of a collection to those that the peer is asked for.
    pub(crate) fn add(&mut self, collection: &str) {
        if !self.checks.contains_key(collection) {
            let check =
                RuleCheck { rule: DocId::from_checked(RULES, collection), state: CheckState::Unasked };
            self.checks.insert(collection.into(), check);
        }
    }

    /// Returns the question about all rules for which one is due.
    pub(crate) fn question(&mut self, now_ms: u64, round_trip_ms: u64) -> Option<Frame> {
        let is_due =
            |check: &&mut RuleCheck| check.due_ms(round_trip_ms).is_some_and(|at_ms| at_ms <= now_ms);
        let due = self.checks.values_mut().filter(is_due).take(limits::RANGES_PER_FRAME_MAX);
        let mut rules: Vec<IdHash> = due
            .map(|check| {
                check.state = CheckState::Asked { at_ms: now_ms, heads: None };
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
        for check in self.checks.values_mut() {
            if matches!(check.state, CheckState::Asked { .. }) && positions.contains(&IdHash::of(&check.rule))
            {
                check.state = CheckState::Known;
            }
        }
    }

    /// Records the heads of a peer's rule. Returns whether this node has asked for them.
    pub(crate) fn answered(&mut self, rule: &DocId, theirs: &Heads) -> bool {
        let state = self.checks.get_mut(rule.key()).map(|check| &mut check.state);
        let Some(CheckState::Asked { heads, .. }) = state else { return false };
        *heads = Some(theirs.clone());
        true
    }

    /// Returns the heads that this node must have to know the peer's rule.
    pub(crate) fn needed_heads(&self, rule: &DocId) -> Option<&Heads> {
        match &self.checks.get(rule.key())?.state {
            CheckState::Asked { heads, .. } => heads.as_ref(),
            CheckState::Unasked | CheckState::Known => None,
        }
    }

    /// Records that this node has the heads with which the peer has answered.
    pub(crate) fn known(&mut self, rule: &DocId) {
        if let Some(check) = self.checks.get_mut(rule.key())
            && matches!(check.state, CheckState::Asked { heads: Some(_), .. })
        {
            check.state = CheckState::Known;
        }
    }
}
