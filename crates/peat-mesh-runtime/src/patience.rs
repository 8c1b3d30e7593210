//! Decides how long a node waits for an authenticated peer, so that a slow link is not mistaken for a dead one.
//!
//! Each wait has a base time, which is all that a peer on a LAN gets. [`allowance`] adds a number of measured round trips to it, and
//! [`unless_stalled`] also starts the time again whenever data moves.

use std::pin::pin;
use std::time::Duration;

use iroh::endpoint::{Connection, Path};
use tokio::time::{Instant, timeout};

/// Round trips that are added to each wait. A request on a new connection takes two. QUIC repeats a lost packet of the handshake
/// after three more, and after six more if it is lost again.
const ROUND_TRIPS_COUNT: u32 = 16;
/// Most time that round trips add, because a peer can make them look longer than they are.
const ADDED_MAX: Duration = Duration::from_secs(60);
/// How long a stream on a LAN waits for its turn while the other streams of its connection receive data.
const TURN: Duration = Duration::from_secs(30);
/// Round trips that are added to that. A piece for each of 16 streams fills about 224 packets, and each round trip carries some.
const TURN_ROUND_TRIPS_COUNT: u32 = 512;
const TURN_MAX: Duration = Duration::from_secs(10 * 60);
/// Longest time between two looks at the progress of a wait.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Returns how long to wait for something that takes at most `base` on a LAN, if the link has this round-trip time.
pub(crate) fn allowance(base: Duration, rtt: Duration) -> Duration {
    base + rtt.saturating_mul(ROUND_TRIPS_COUNT).min(ADDED_MAX)
}

/// The state of a link at one moment of a wait.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LinkProgress {
    pub(crate) rtt: Duration,
    /// Changes whenever there is progress.
    pub(crate) count: u64,
}

impl LinkProgress {
    /// For a wait that shows no progress before it ends.
    pub(crate) fn unknown(rtt: Duration) -> Self {
        Self { rtt, count: 0 }
    }

    /// Counts the data that arrives on any stream of a connection, because on a thin link each stream waits for the others.
    pub(crate) fn received(connection: &Connection) -> Self {
        Self { rtt: round_trip(connection), count: connection.stats().frame_rx.stream }
    }

    /// Stops counting once a stream has waited too long for its turn. Otherwise, any trickle on its connection would keep a stream
    /// alive that is stuck.
    pub(crate) fn until_overdue(self, waited: Duration) -> Self {
        let turn = (TURN + self.rtt.saturating_mul(TURN_ROUND_TRIPS_COUNT)).min(TURN_MAX);
        if waited < turn { self } else { Self::unknown(self.rtt) }
    }

    /// Counts the data that leaves on any stream of a connection.
    pub(crate) fn sent(connection: &Connection) -> Self {
        Self { rtt: round_trip(connection), count: connection.stats().frame_tx.stream }
    }
}

/// Returns zero for a closed connection.
fn round_trip(connection: &Connection) -> Duration {
    let paths = connection.paths();
    let path = paths.iter().find(Path::is_selected).or_else(|| paths.iter().next());
    path.map_or(Duration::ZERO, |path| path.stats().rtt)
}

/// Measures the time since the last progress.
#[derive(Debug)]
pub(crate) struct StallTimer {
    base: Duration,
    since: Instant,
    count: Option<u64>,
}

impl StallTimer {
    pub(crate) fn start(base: Duration) -> Self {
        Self { base, since: Instant::now(), count: None }
    }

    /// Returns the time that is left without further progress; `None` if the wait has stalled.
    pub(crate) fn time_left(&mut self, link: LinkProgress) -> Option<Duration> {
        if self.count.replace(link.count).is_some_and(|before| before != link.count) {
            self.since = Instant::now();
        }
        allowance(self.base, link.rtt).checked_sub(self.since.elapsed()).filter(|left| !left.is_zero())
    }
}

/// Runs `work`. Returns `None` once the link has made no progress for the [`allowance`] of `base`.
pub(crate) async fn unless_stalled<T>(
    base: Duration,
    mut link: impl FnMut() -> LinkProgress,
    work: impl Future<Output = T>,
) -> Option<T> {
    let mut work = pin!(work);
    let mut timer = StallTimer::start(base);
    // Most work ends before the first look, which spares it the statistics of the connection.
    let mut left = base / 2;
    loop {
        if let Ok(done) = timeout(left.min(LOOK_EVERY), &mut work).await {
            return Some(done);
        }
        left = timer.time_left(link())?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BASE: Duration = Duration::from_millis(1_500);

    /// Returns after how many milliseconds a wait gives up, if the link makes progress for the first `progress_secs`.
    async fn stalls_after_ms(rtt_ms: u64, progress_secs: u64) -> u128 {
        let start = Instant::now();
        let link = || LinkProgress {
            rtt: Duration::from_millis(rtt_ms),
            count: start.elapsed().as_secs().min(progress_secs),
        };
        assert_eq!(unless_stalled(BASE, link, std::future::pending::<()>()).await, None);
        start.elapsed().as_millis()
    }

    #[tokio::test(start_paused = true)]
    async fn wait_without_progress_follows_the_round_trip_up_to_a_limit() {
        assert_eq!(stalls_after_ms(0, 0).await, 1_500);
        assert_eq!(stalls_after_ms(1_500, 0).await, 25_500);
        assert_eq!(stalls_after_ms(3_600_000, 0).await, 61_500);
    }

    #[tokio::test(start_paused = true)]
    async fn progress_restarts_the_wait() {
        assert!((601_500..602_500).contains(&stalls_after_ms(0, 600).await));
    }

    #[tokio::test(start_paused = true)]
    async fn trickle_on_the_connection_does_not_keep_a_stream_alive() {
        for (rtt_ms, secs) in [(0, 30..35), (700, 400..405), (3_600_000, 660..665)] {
            let (start, rtt) = (Instant::now(), Duration::from_millis(rtt_ms));
            let link =
                || LinkProgress { rtt, count: start.elapsed().as_secs() }.until_overdue(start.elapsed());
            assert_eq!(unless_stalled(BASE, link, tokio::time::sleep(2 * TURN_MAX)).await, None);
            assert!(secs.contains(&start.elapsed().as_secs()), "{:?}", start.elapsed());
        }
    }
}
