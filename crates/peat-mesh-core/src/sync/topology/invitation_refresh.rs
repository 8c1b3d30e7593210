//! When a leaf asks a hub for its invitation: when the hub says so, when hubs refuse the leaf, and while it is pending.

use std::collections::BTreeMap;
use std::ops::Range;

use rand::{Rng, RngExt};

use super::peers::Peers;
use crate::id::EndpointId;
use crate::limits::BACKOFF_MS_MAX;
use crate::membership::LeafStanding;

/// Wait before a question is repeated for the first time, in milliseconds.
const RETRY_MS_MIN: u64 = 1_000;
/// A leaf with a sync interval stays for repeats until their wait is longer than this, in milliseconds.
const AWAITED_RETRY_MS_MAX: u64 = 16_000;
/// Longest wait between two questions that bring nothing, in milliseconds.
const WAIT_MS_MAX: u64 = BACKOFF_MS_MAX;
/// The same for a hub that rejects the leaf. The question follows the next dial after that wait, which can take ten more minutes.
const REFUSED_WAIT_MS_MAX: u64 = BACKOFF_MS_MAX - 600_000;
/// For how long after its first question a pending leaf asks often, in milliseconds. The person who has installed it may be waiting.
const EARLY_MS: u64 = 3_600_000;
/// Wait between two questions of a pending leaf in that time, in milliseconds. With its restart, an approved leaf joins within 45 s.
const EARLY_PENDING_WAIT_MS: Range<u64> = 28_000..34_000;
/// The same afterwards, so that it joins within 15 minutes.
const PENDING_WAIT_MS: Range<u64> = 720_000..840_000;

#[derive(Debug)]
pub(crate) struct InvitationRefresh {
    pub(crate) standing: LeafStanding,
    /// When this leaf asks the hub that it is connected to.
    due_ms: Option<u64>,
    /// The wait after the next question that this hub does not answer.
    retry_ms: u64,
    is_running: bool,
    /// When the first question of this run has ended.
    first_ms: Option<u64>,
    /// For each hub that has refused this leaf since its last session: when it did so first, and when it can be asked again.
    refusing: BTreeMap<EndpointId, (u64, u64)>,
}

impl InvitationRefresh {
    pub(crate) fn new(standing: LeafStanding) -> Self {
        Self {
            standing,
            due_ms: None,
            retry_ms: RETRY_MS_MIN,
            is_running: false,
            first_ms: None,
            refusing: BTreeMap::new(),
        }
    }

    pub(crate) fn next_wakeup(&self, peers: &Peers) -> Option<u64> {
        let pending_ms = peers.next_pending().map(|(at_ms, _)| at_ms);
        self.due_ms.into_iter().chain(pending_ms).min().filter(|_| !self.is_running)
    }

    /// Returns whether a question is running, or is planned and has not failed often.
    pub(crate) fn is_busy(&self) -> bool {
        self.is_running || self.due_ms.is_some() && self.retry_ms <= AWAITED_RETRY_MS_MAX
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
        *next_ms = now_ms + (now_ms - *first_ms).min(REFUSED_WAIT_MS_MAX);
        self.is_running = true;
        true
    }

    /// Lets a question follow the next rejection, because the application needs a hub.
    pub(crate) fn end_pauses(&mut self, now_ms: u64) {
        self.refusing.values_mut().for_each(|(_, next_ms)| *next_ms = now_ms);
    }

    /// Returns a hub at which this leaf is pending, if a question for it begins now.
    pub(crate) fn begin_pending(&mut self, now_ms: u64, peers: &Peers) -> Option<EndpointId> {
        let (_, hub) = peers.next_pending().filter(|(at_ms, _)| *at_ms <= now_ms && !self.is_running)?;
        self.is_running = true;
        Some(hub)
    }

    /// Returns how long this leaf waits after the question that has just ended, if it is pending, in milliseconds.
    pub(crate) fn pending_wait_ms(&mut self, now_ms: u64, rng: &mut impl Rng) -> u64 {
        let age_ms = now_ms - *self.first_ms.get_or_insert(now_ms);
        let wait_ms =
            rng.random_range(if age_ms < EARLY_MS { EARLY_PENDING_WAIT_MS } else { PENDING_WAIT_MS });
        // A script approves a device within seconds.
        wait_ms.min(age_ms.max(RETRY_MS_MIN))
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
