//! The time of a node: the clocks of the machine, and what the engine has decided about them.

use std::fmt::Write as _;
use std::time::{Duration, Instant, SystemTime};

use peat_mesh_core::clock::{ClockReading, ClockState, DIFFERENCE_MS_MAX, NodeTime, TimeSource};
use tokio::sync::{Notify, watch};

use super::Node;
use crate::status::PeerStatus;

/// Longest time between the reads of two clocks that count as one moment.
const READING_MAX: Duration = Duration::from_millis(50);
/// Most peers that a warning names.
const NAMED_PEERS_COUNT_MAX: usize = 3;

#[derive(Debug)]
pub(crate) struct NodeClock {
    started: Instant,
    started_since_boot: Duration,
    pub(crate) state: watch::Sender<ClockState>,
    /// Tells the driver that the wall clock was set.
    pub(crate) stepped: Notify,
    /// The reading of a clock that a test has stopped.
    #[cfg(any(test, feature = "internals"))]
    pub(crate) stopped_at: Option<watch::Sender<ClockReading>>,
}

/// Returns a clock that also runs while the machine sleeps. [`Instant`] does not, so each sleep would look like a jump.
fn since_boot() -> Duration {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    let id = rustix::time::ClockId::Boottime;
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    let id = rustix::time::ClockId::Monotonic;
    rustix::time::clock_gettime(id).try_into().unwrap_or_default()
}

impl Default for NodeClock {
    fn default() -> Self {
        let (state, stepped) = Default::default();
        Self {
            started: Instant::now(),
            started_since_boot: since_boot(),
            state,
            stepped,
            #[cfg(any(test, feature = "internals"))]
            stopped_at: None,
        }
    }
}

impl NodeClock {
    pub(crate) fn reading(&self) -> ClockReading {
        #[cfg(any(test, feature = "internals"))]
        if let Some(reading) = &self.stopped_at {
            return *reading.borrow();
        }
        loop {
            let before = since_boot();
            let wall = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
            let (awake, after) = (self.started.elapsed(), since_boot());
            // Otherwise, the thread was interrupted.
            if after.saturating_sub(before) <= READING_MAX {
                let running = awake.max(after.saturating_sub(self.started_since_boot));
                return ClockReading {
                    running_ms: running.as_millis() as u64,
                    wall_ms: wall.as_millis() as u64,
                };
            }
        }
    }

    /// Returns what is needed to compute the time of this moment.
    pub(crate) fn read(&self) -> (ClockState, ClockReading) {
        let (state, reading) = (*self.state.borrow(), self.reading());
        if state.has_stepped(reading) {
            self.stepped.notify_one();
        }
        (state, reading)
    }

    pub(crate) fn status(&self) -> ClockStatus {
        let (state, reading) = self.read();
        let NodeTime { now_ms, unconfirmed_ms, source, .. } = state.at(reading);
        ClockStatus {
            now: SystemTime::UNIX_EPOCH + Duration::from_millis(now_ms),
            source,
            offset_secs: ((now_ms as f64 - reading.wall_ms as f64) / 1e3).round() as i64,
            unconfirmed: Duration::from_millis(unconfirmed_ms),
        }
    }

    pub(crate) fn time(&self) -> NodeTime {
        let (state, reading) = self.read();
        state.at(reading)
    }

    /// Returns the time of the node, in milliseconds since 1970.
    pub(crate) fn now_ms(&self) -> i64 {
        self.time().now_ms as i64
    }
}

/// A node's time, which it uses instead of the system clock for timestamps, deadlines, expiry and tokens.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClockStatus {
    /// The time of the node.
    pub now: SystemTime,
    /// Where it comes from.
    pub source: TimeSource,
    /// The time of the node minus the system clock, in seconds.
    pub offset_secs: i64,
    /// How far the time has jumped forward, or how long the node was stopped.
    ///
    /// Until a peer confirms the time or a day has passed, the node hides expired documents, but keeps them
    /// in the store for this much longer.
    pub unconfirmed: Duration,
}

impl ClockStatus {
    /// Returns whether two clocks that differ by this many seconds need attention.
    #[must_use]
    pub fn is_wrong(secs: i64) -> bool {
        secs.unsigned_abs() > DIFFERENCE_MS_MAX / 1_000
    }

    /// Describes the clocks that differ by over a minute, and what the node does about it, or `None` if there
    /// are none.
    #[must_use]
    pub fn warning(&self, peers: &[PeerStatus]) -> Option<String> {
        let differences = peers.iter().filter_map(|peer| Some((peer.display_name(), peer.clock_ahead_secs?)));
        self.describe(differences.filter(|(_, secs)| Self::is_wrong(*secs)).collect())
    }

    /// `wrong` has the names of peers, and how many seconds their system clocks are ahead.
    pub(crate) fn describe(&self, wrong: Vec<(String, i64)>) -> Option<String> {
        let mut text = match self.source {
            TimeSource::Stored => {
                "the system clock is not set, so this node guesses the time until it learns it from a peer"
                    .to_owned()
            }
            TimeSource::Peers if Self::is_wrong(self.offset_secs) => {
                format!(
                    "this node uses the time of its peers, because its system clock is {} it",
                    gap(-self.offset_secs)
                )
            }
            _ if wrong.is_empty() => return None,
            _ => "this node uses its system clock".to_owned(),
        };
        // Writing to a string cannot fail.
        for (name, secs) in wrong.iter().take(NAMED_PEERS_COUNT_MAX) {
            let _ = write!(text, "; the clock of {name} is {} the one here", gap(*secs));
        }
        if wrong.len() > NAMED_PEERS_COUNT_MAX {
            let _ = write!(text, "; {} more differ", wrong.len() - NAMED_PEERS_COUNT_MAX);
        }
        Some(text + ". Correct the wrong clock, for example with NTP")
    }
}

/// Returns a text such as `2 h behind`.
fn gap(ahead_secs: i64) -> String {
    let side = if ahead_secs > 0 { "ahead of" } else { "behind" };
    let secs = ahead_secs.unsigned_abs();
    let (unit_secs, unit) = [(86_400, "d"), (3_600, "h"), (60, "min")]
        .into_iter()
        .find(|(unit, _)| secs + unit / 10 >= 2 * unit)
        .unwrap_or((1, "s"));
    format!("{} {unit} {side}", (secs + unit_secs / 2) / unit_secs)
}

impl Node {
    /// Returns this node's time. If the system clock is wrong, the node uses its peers' time.
    #[must_use]
    pub fn clock(&self) -> ClockStatus {
        self.shared.clock.status()
    }

    /// Returns the time of this node, in milliseconds since 1970.
    #[doc(hidden)]
    pub fn now_ms(&self) -> i64 {
        self.shared.clock.now_ms()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_names_the_clocks_and_the_time_in_use() {
        let status = |source, offset_secs| ClockStatus {
            now: SystemTime::UNIX_EPOCH,
            source,
            offset_secs,
            unconfirmed: Duration::ZERO,
        };
        assert_eq!(status(TimeSource::Peers, 60).describe(Vec::new()), None);
        assert_eq!(
            status(TimeSource::Peers, 7_199).describe(vec![("depot".to_owned(), 7_199)]).unwrap(),
            "this node uses the time of its peers, because its system clock is 2 h behind it; the clock of depot is 2 h ahead of \
             the one here. Correct the wrong clock, for example with NTP"
        );
        let many = status(TimeSource::System, 0).describe(vec![("box".to_owned(), -61); 40]).unwrap();
        assert!(many.contains("box is 61 s behind the one here; 37 more differ"), "{many}");
    }
}
