//! Chooses the time of a node from its wall clock and the clocks of its peers.
//!
//! Only wall clocks vote. If the times that nodes have chosen did, a wrong one could support itself after its clock was corrected.

use std::collections::BTreeMap;

use super::{ClockReading, ClockState, DAY_MS, DIFFERENCE_MS_MAX, STEP_MS_MIN, StoredClock, TimeSource};
use crate::id::NodeTag;

/// A smaller change of a base causes no new decision, in milliseconds.
const JITTER_MS_MAX: u64 = 250;

/// The bases that a connected peer has reported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PeerClock {
    pub(crate) tag: NodeTag,
    pub(crate) has_secret: bool,
    /// `None` if the wall clock is not set.
    pub(crate) wall: Option<i64>,
    /// `None` if the peer does not know the time.
    pub(crate) now: Option<i64>,
    /// The base by which the peer removes rows; `None` if it does not know the time.
    pub(crate) ended: Option<i64>,
}

#[derive(Debug)]
pub(crate) struct Election {
    has_secret: bool,
    /// Whether the node keeps the time of its hubs as a lower limit.
    has_floor: bool,
    pub(crate) state: ClockState,
    /// The running time at which peers last chose the base.
    followed_ms: u64,
    /// The base on which the wall clocks of this node and a peer with the secret agreed within the last day, and the running time then.
    agreed: BTreeMap<NodeTag, (i64, u64)>,
}

fn agree(a: i64, b: i64) -> bool {
    a.abs_diff(b) <= DIFFERENCE_MS_MAX
}

/// Returns the middle one; the later one of two, because clocks without a battery are behind.
fn median(mut bases: Vec<i64>) -> Option<i64> {
    bases.sort_unstable();
    bases.get(bases.len() / 2).copied()
}

/// Returns the base of a wall clock that is set, unless that is behind the last time of a hub.
fn not_below(floor_base: Option<i64>, wall_base: i64) -> (i64, TimeSource) {
    match floor_base.filter(|floor| *floor > wall_base.saturating_add_unsigned(STEP_MS_MIN)) {
        Some(floor) => (floor, TimeSource::Peers),
        None => (wall_base, TimeSource::System),
    }
}

impl Election {
    pub(crate) fn new(has_secret: bool, stored: &StoredClock, reading: ClockReading) -> Self {
        let floor_base = stored.floor_base(reading).filter(|_| !has_secret);
        let (base, source) = if reading.is_set() {
            not_below(floor_base, reading.wall_base())
        } else {
            let wall_ms = if reading.wall_ms < super::CLOCK_MS_MIN { reading.wall_ms } else { 0 };
            (stored.guessed_base(reading).max(reading.base_of(wall_ms)), TimeSource::Stored)
        };
        // Downtime cannot be told from a jump.
        let settled =
            stored.settled_ms.map(|ms| reading.base_of(ms)).filter(|settled| !agree(*settled, base));
        let settled_base = settled.unwrap_or(base).min(base);
        let [pending, awaited] = [stored.pending, stored.awaited]
            .map(|wait| wait.map(|(ms, left_ms)| (reading.base_of(ms), reading.running_ms + left_ms)));
        let state = ClockState {
            base,
            wall_base: reading.wall_base(),
            source,
            floor_base,
            settled_base,
            pending,
            awaited,
            ended_base: settled_base,
            is_apart: true,
            ..ClockState::default()
        };
        let mut election =
            Self { has_secret, has_floor: !has_secret, state, followed_ms: 0, agreed: BTreeMap::new() };
        election.decide(reading, &[]);
        election
    }

    /// Takes out [`ClockRule::Floor`](super::ClockRule::Floor).
    pub(crate) fn omit_floor(&mut self) {
        self.has_floor = false;
    }

    /// Returns whether [`Election::decide`] must run, although no peer has reported anything new.
    pub(crate) fn is_due(&self, reading: ClockReading) -> bool {
        let state = &self.state;
        reading.wall_base().abs_diff(state.wall_base) > JITTER_MS_MAX
            || reading.is_set() && state.source == TimeSource::Stored
            || reading.is_set() && state.source == TimeSource::Peers && !self.may_follow_offline(reading)
            || [state.pending, state.awaited].iter().flatten().any(|(_, at_ms)| *at_ms <= reading.running_ms)
    }

    fn may_follow_offline(&self, reading: ClockReading) -> bool {
        let is_floor =
            not_below(self.state.floor_base, reading.wall_base()) == (self.state.base, TimeSource::Peers);
        (is_floor || reading.running_ms < self.followed_ms + DAY_MS) && !self.state.has_stepped(reading)
    }

    pub(crate) fn decide(&mut self, reading: ClockReading, peers: &[PeerClock]) {
        let wall = reading.is_set().then(|| reading.wall_base());
        self.agreed.retain(|_, (_, at_ms)| reading.running_ms < *at_ms + DAY_MS);
        let voters = || peers.iter().filter(|peer| peer.has_secret);
        for peer in voters() {
            if let Some((own, _)) = wall.zip(peer.wall).filter(|(own, theirs)| agree(*own, *theirs)) {
                self.agreed.insert(peer.tag, (own, reading.running_ms));
            }
        }
        if let Some(own) = wall.filter(|_| self.state.has_stepped(reading)) {
            // Setting the clock is the only remedy for a device whose hub was ahead.
            self.state.floor_base = self.state.floor_base.map(|floor| floor.min(own));
        }
        let ClockState { base: before, source, floor_base, .. } = self.state;
        let (base, source) = match (self.elect(wall, peers), wall) {
            (Some(base), Some(own)) if base.abs_diff(own) <= STEP_MS_MIN => (own, TimeSource::System),
            (Some(base), _) => {
                self.followed_ms = reading.running_ms;
                (if base.abs_diff(before) <= JITTER_MS_MAX { before } else { base }, TimeSource::Peers)
            }
            (None, None) => (before, source),
            (None, Some(_)) if source == TimeSource::Peers && self.may_follow_offline(reading) => {
                (before, source)
            }
            (None, Some(own)) => not_below(floor_base, own),
        };
        let vouches = |peer: &PeerClock| {
            let theirs = if self.has_secret && wall.is_some() { peer.wall } else { peer.now };
            theirs.is_some_and(|theirs| agree(theirs, base))
        };
        let state = &mut self.state;
        (state.base, state.source, state.wall_base) = (base, source, reading.wall_base());
        state.is_agreed = voters().any(vouches);
        if state.is_agreed {
            state.checked_base = Some(base);
            state.floor_base = self.has_floor.then_some(base);
        }
        let walls = voters().filter_map(|peer| peer.wall).chain(wall);
        let is_confirmed = walls.filter(|theirs| agree(*theirs, base)).count() >= 2;
        if is_confirmed {
            state.confirmed_base = Some(base);
        }
        self.settle(reading, is_confirmed, peers);
        self.state.awaited = self.awaited(reading, wall, peers);
        self.state.ended_base = self.slowest(wall, is_confirmed, peers);
    }

    /// Returns the base on which the peers and this node agree; `None` if no peer has a say.
    fn elect(&self, wall: Option<i64>, peers: &[PeerClock]) -> Option<i64> {
        let voters = || peers.iter().filter(|peer| peer.has_secret);
        let mut votes: Vec<i64> = voters().filter_map(|peer| peer.wall).collect();
        if !self.has_secret || votes.is_empty() && wall.is_none() && self.state.source == TimeSource::Stored {
            return median(voters().filter_map(|peer| peer.now).collect());
        }
        if votes.is_empty() {
            return None;
        }
        votes.extend(wall);
        if votes.len().is_multiple_of(2) {
            // A tie goes to the time from which one of two clocks has jumped away.
            let differs = |peer: &&PeerClock| !wall.zip(peer.wall).is_some_and(|(a, b)| agree(a, b));
            let agreements = voters().filter(differs).filter_map(|peer| self.agreed.get(&peer.tag));
            votes.extend(agreements.max_by_key(|(_, at_ms)| *at_ms).map(|(base, _)| *base));
        }
        let middle = median(votes.clone())?;
        let has_majority =
            2 * votes.iter().filter(|vote| vote.abs_diff(middle) <= DAY_MS).count() > votes.len();
        Some(wall.filter(|_| !has_majority).unwrap_or(middle))
    }

    /// Accepts a forward jump if two wall clocks show it, a peer has accepted it, or it has lasted a day.
    fn settle(&mut self, reading: ClockReading, is_confirmed: bool, peers: &[PeerClock]) {
        let state = &mut self.state;
        let base = state.base;
        let alike =
            peers.iter().filter(|peer| peer.has_secret && peer.now.is_some_and(|now| agree(now, base)));
        // A peer with a new store takes any time for settled. That counts for nothing against a clock that has been right.
        let was_right = self.agreed.values().any(|(base, _)| agree(*base, state.wall_base));
        let limit = if was_right { state.wall_base } else { i64::MAX };
        let accepted = alike.filter_map(|peer| peer.ended).map(|ended| ended.min(limit));
        let mut settled = accepted.fold(state.settled_base, i64::max);
        // A later jump waits for a day of its own.
        state.pending = state.pending.map(|(jump, at_ms)| (jump.min(base), at_ms));
        if let Some((jump, _)) = state.pending.take_if(|(_, at_ms)| *at_ms <= reading.running_ms) {
            settled = settled.max(jump);
        }
        if is_confirmed || base <= settled.saturating_add_unsigned(STEP_MS_MIN) {
            (state.settled_base, state.pending) = (base, None);
        } else {
            state.settled_base = settled;
            // A guess only continues the last run, and so does not show that its jump has lasted.
            let pending = state.pending.unwrap_or((base, reading.running_ms + DAY_MS));
            state.pending = (state.source != TimeSource::Stored).then_some(pending);
        }
    }

    /// Returns the base by which rows end. It waits for clocks that are up to a day behind and can be right, so that connected nodes
    /// remove a row at the same moment.
    fn slowest(&self, wall: Option<i64>, is_confirmed: bool, peers: &[PeerClock]) -> i64 {
        let base = self.state.base;
        let may_be_right = |wall: i64| self.has_secret && (!is_confirmed || agree(wall, base));
        let mut bases = Vec::from_iter(wall.filter(|wall| may_be_right(*wall)));
        for peer in peers {
            bases.extend(peer.wall.filter(|wall| peer.has_secret && may_be_right(*wall)));
            bases.extend(if self.has_secret { peer.now } else { peer.ended }.filter(|_| peer.has_secret));
        }
        bases.retain(|theirs| theirs.abs_diff(base) <= DAY_MS);
        bases.extend(self.state.awaited.map(|(ended, _)| ended));
        bases.into_iter().fold(self.state.settled_base, i64::min)
    }

    /// Returns the new [`ClockState::awaited`]. A single hub keeps rows for as much longer as it was off. Those who live by its time
    /// wait for it, or would never be in sync. They go on waiting without a link, or would get the same rows in each session.
    fn awaited(&self, reading: ClockReading, wall: Option<i64>, peers: &[PeerClock]) -> Option<(i64, u64)> {
        let ClockState { base, awaited, .. } = self.state;
        let is_followed = |peer: &&PeerClock| {
            // Two nodes must not wait for each other, or neither would catch up.
            let is_later_in_line = !self.has_secret || wall.is_none() && peer.wall.is_some();
            is_later_in_line && peer.has_secret && peer.now.is_some_and(|now| agree(now, base))
        };
        match peers.iter().filter(is_followed).filter_map(|peer| peer.ended).min() {
            Some(ended) => (!agree(ended, base)).then_some((ended, reading.running_ms + DAY_MS)),
            None => awaited.filter(|(_, until_ms)| reading.running_ms < *until_ms),
        }
    }
}
