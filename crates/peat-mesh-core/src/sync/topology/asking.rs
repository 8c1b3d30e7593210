//! When a leaf asks a hub for its invitation: when the hub says so, and when hubs refuse the leaf.

use std::collections::BTreeMap;

use rand::{Rng, RngExt};

use crate::id::EndpointId;
use crate::membership::LeafStanding;

/// Wait before a question that the own hub has not answered is repeated for the first time, in milliseconds.
const RETRY_MS_MIN: u64 = 1_000;
/// Longest wait between two questions that bring nothing, in milliseconds.
const WAIT_MS_MAX: u64 = 3_600_000;

#[derive(Debug)]
pub(crate) struct Asking {
    pub(crate) standing: LeafStanding,
    /// When this leaf asks the hub that it is connected to.
    due_ms: Option<u64>,
    /// The wait after the next question that this hub does not answer.
    retry_ms: u64,
    is_running: bool,
    /// For each hub that has refused this leaf since its last session: when it did so first, and when it can be asked again.
    refusing: BTreeMap<EndpointId, (u64, u64)>,
}

impl Asking {
    pub(crate) fn new(standing: LeafStanding) -> Self {
        Self { standing, due_ms: None, retry_ms: RETRY_MS_MIN, is_running: false, refusing: BTreeMap::new() }
    }

    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        self.due_ms.filter(|_| !self.is_running)
    }

    /// Records that a hub has accepted this leaf. That hub decides anew whether the leaf must ask.
    pub(crate) fn accepted(&mut self) {
        (self.due_ms, self.retry_ms) = (None, RETRY_MS_MIN);
        self.refusing.clear();
    }

    /// Plans a question at a random time, because a whole group is told at one moment. The first half of the time is for the leaves that
    /// the hub has told before.
    pub(crate) fn told(&mut self, now_ms: u64, within_ms: u32, rng: &mut impl Rng) {
        let within_ms = u64::from(within_ms).min(WAIT_MS_MAX);
        let at_ms = now_ms + rng.random_range(within_ms / 2..=within_ms);
        self.due_ms = Some(self.due_ms.map_or(at_ms, |due_ms| due_ms.min(at_ms)));
    }

    /// Returns whether the question for the own hub begins now.
    pub(crate) fn begin_due(&mut self, now_ms: u64, has_hub: bool) -> bool {
        let is_due = !self.is_running && self.due_ms.take_if(|at_ms| *at_ms <= now_ms).is_some() && has_hub;
        self.is_running |= is_due;
        is_due
    }

    /// Returns whether a question for a hub that has just refused this leaf begins now. Each wait is as long as all before it.
    pub(crate) fn begin_refused(&mut self, now_ms: u64, hub: EndpointId) -> bool {
        let (first_ms, next_ms) = self.refusing.entry(hub).or_insert((now_ms, now_ms));
        if self.is_running || now_ms < *next_ms {
            return false;
        }
        *next_ms = now_ms + (now_ms - *first_ms).min(WAIT_MS_MAX);
        self.is_running = true;
        true
    }

    /// Records the end of a question. `must_repeat`: the own hub has not answered it.
    pub(crate) fn ended(&mut self, now_ms: u64, must_repeat: bool) {
        self.is_running = false;
        if must_repeat {
            self.due_ms = Some(now_ms + self.retry_ms);
        }
        self.retry_ms = if must_repeat { (2 * self.retry_ms).min(WAIT_MS_MAX) } else { RETRY_MS_MIN };
    }
}
