//! The one time of a node, which stamps, deadlines, expiry and tokens use. ADR 20 has the rules.
//!
//! A clock is described by its *base*: what it shows minus the time that has really passed since the node started. So the base of a
//! clock stays the same until the clock is set.
//!
//! - `election` chooses the base from the clocks of the peers. The engine owns it, and publishes a [`ClockState`].
//! - `stored` keeps what the next start needs.
//! - `write::timeline` corrects what was written or hidden under another base.

mod election;
mod stored;
#[cfg(test)]
mod tests;

pub(crate) use election::{Election, PeerClock};
pub(crate) use stored::{StoredClock, StoredSpan};

/// One day, in milliseconds.
pub(crate) const DAY_MS: u64 = 24 * 60 * 60 * 1_000;
/// Clocks that differ by more do not confirm each other, and the node warns, in milliseconds.
pub const DIFFERENCE_MS_MAX: u64 = 60_000;
/// A smaller difference is drift or the delay of a link, and is not corrected, in milliseconds.
pub const STEP_MS_MIN: u64 = 2_000;
/// A clock before the year 2025 is not set, in milliseconds since 1970.
pub const CLOCK_MS_MIN: u64 = 1_735_689_600_000;
/// No clock and no deadline is after the start of the year 4000, in milliseconds since 1970.
pub(crate) const CLOCK_MS_MAX: u64 = 64_060_588_800_000;

/// The two clocks of a machine at one moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClockReading {
    /// The time since the node started, including sleep, in milliseconds.
    pub running_ms: u64,
    /// The wall clock, in milliseconds since 1970.
    pub wall_ms: u64,
}

impl ClockReading {
    pub(crate) fn is_set(self) -> bool {
        (CLOCK_MS_MIN..CLOCK_MS_MAX).contains(&self.wall_ms)
    }

    /// Returns the base of a clock that shows `ms` at this moment.
    pub(crate) fn base_of(self, ms: u64) -> i64 {
        ms.min(CLOCK_MS_MAX) as i64 - self.running_ms as i64
    }

    pub(crate) fn wall_base(self) -> i64 {
        self.base_of(self.wall_ms)
    }

    /// Returns what a clock with this base shows, in milliseconds since 1970.
    pub(crate) fn time_of(self, base: i64) -> u64 {
        self.running_ms.saturating_add_signed(base)
    }
}

/// Where the time of a node comes from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum TimeSource {
    /// The wall clock of the machine.
    #[default]
    System,
    /// The time of peers that have the formation secret, because the wall clock differs from theirs. An
    /// invited device keeps their time across a restart while its wall clock is behind.
    Peers,
    /// The last time that the node stored, because the wall clock is not set, and no peer has reported the
    /// time yet.
    Stored,
}

impl TimeSource {
    /// Returns the name in lower case.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::System => "system",
            Self::Peers => "peers",
            Self::Stored => "stored",
        }
    }
}

/// A rule for unsent writes that a simulation can take out, to show that its checks notice that. ADR 20 has the rules.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClockRule {
    /// The spans of unsent writes outlast a restart.
    StoredSpans,
    /// A deadline of an earlier run only moves later.
    NotEarlier,
    /// Unsent writes get the time by which rows end, before any of them does.
    CorrectionFirst,
    /// A correction uses the reserve of a full disk.
    Reserve,
    /// An invited device starts no earlier than the last time of its hub.
    Floor,
    /// A leaf renews a delete that no hub has confirmed.
    Renewal,
}

/// Whether a hub gets the writes of a leaf. The times are those of the node, in milliseconds since 1970.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum HubReach {
    /// No hub has got a write since the start, or this node is no leaf.
    #[default]
    NotYet,
    /// No hub has got the writes from this time on.
    Lost { since_ms: u64 },
    /// A hub gets new writes from this time on, and may still lack earlier ones.
    Sending { since_ms: u64 },
    /// A hub has the earlier writes, too.
    Current,
}

/// What the engine has decided about the time. Any thread can compute the time from it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ClockState {
    pub(crate) base: i64,
    /// The base of the wall clock at the decision.
    pub(crate) wall_base: i64,
    pub(crate) source: TimeSource,
    /// Whether a connected peer vouches for the base. Then a step of the wall clock waits for the next decision.
    pub(crate) is_agreed: bool,
    /// The last base for which a peer has vouched.
    pub(crate) checked_base: Option<i64>,
    /// At an invited device: the base of the last time that it had from a hub, also in an earlier run.
    pub(crate) floor_base: Option<i64>,
    /// The last base that two wall clocks have shown. Dates of writes under it are final.
    pub(crate) confirmed_base: Option<i64>,
    /// The base without forward jumps that nothing has confirmed yet.
    pub(crate) settled_base: i64,
    /// The base of such a jump, and the running time at which it has lasted a day.
    pub(crate) pending: Option<(i64, u64)>,
    /// The base by which a hub that lags removes rows, and the running time until which this node waits for it without a link.
    pub(crate) awaited: Option<(i64, u64)>,
    /// The base by which rows leave the store.
    pub(crate) ended_base: i64,
    /// Whether no peer gets new rows.
    pub(crate) is_apart: bool,
    /// How often the node has stopped being apart. Each time, the writer corrects the dates of unsent writes.
    pub(crate) dating: u64,
    /// Tells the writer which writes expire unsent.
    pub(crate) reach: HubReach,
}

/// The time of a node at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeTime {
    /// The time for stamps, deadlines, expiry and tokens, in milliseconds since 1970.
    pub now_ms: u64,
    /// The time up to which rows leave the store, in milliseconds since 1970. It is never after `now_ms`.
    pub ended_ms: u64,
    /// The size of forward jumps that no peer has confirmed, and that have not lasted a day, in milliseconds.
    pub unconfirmed_ms: u64,
    /// Where `now_ms` comes from.
    pub source: TimeSource,
}

impl ClockState {
    /// Returns the time of the node.
    #[must_use]
    pub fn at(&self, reading: ClockReading) -> NodeTime {
        let is_kept = match (reading.is_set(), self.has_stepped(reading)) {
            (false, _) => true,
            (true, true) => self.is_agreed,
            (true, false) => self.source == TimeSource::Peers,
        };
        let (now_ms, source) = if is_kept {
            (reading.time_of(self.base), self.source)
        } else {
            (reading.wall_ms, TimeSource::System)
        };
        let jump_ms = now_ms.saturating_sub(reading.time_of(self.settled_base));
        NodeTime {
            now_ms,
            ended_ms: reading.time_of(self.ended_base).min(now_ms),
            unconfirmed_ms: if jump_ms > STEP_MS_MIN { jump_ms } else { 0 },
            source,
        }
    }

    /// Returns the number for [`Input::Dated`](crate::sync::io::Input::Dated).
    #[must_use]
    pub fn dating(&self) -> u64 {
        self.dating
    }

    /// Returns whether the wall clock differs noticeably from the last time for which a peer has vouched.
    pub(crate) fn is_system_clock_wrong(&self) -> bool {
        self.checked_base.is_some_and(|base| base.abs_diff(self.wall_base) > DIFFERENCE_MS_MAX)
    }

    /// Returns whether the wall clock was set since the decision. The engine must get an input then.
    #[must_use]
    pub fn has_stepped(&self, reading: ClockReading) -> bool {
        reading.wall_base().abs_diff(self.wall_base) > STEP_MS_MIN
    }
}
