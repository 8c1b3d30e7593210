//! Limits the bandwidth of blobs. One limit per direction applies to all blobs of the node together.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use iroh::endpoint::RecvStream;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// After a pause, the data of up to this time passes without a wait.
const BURST: Duration = Duration::from_millis(50);
/// Shorter waits are skipped and added to a later one.
const WAIT_MIN: Duration = Duration::from_millis(2);

/// Whether a stream waits for the limit. Then its peer does not count as stalled.
pub(super) type Throttled = Arc<AtomicBool>;

/// A limit in bytes per second.
#[derive(Debug)]
pub(super) struct Throttle {
    bytes_per_second: Option<u64>,
    /// The time at which the next bytes can pass. The task that waits holds the lock.
    free_at: Mutex<Instant>,
}

impl Throttle {
    /// Creates a limit. `None` means no limit.
    pub(super) fn new(bytes_per_second: Option<u64>) -> Self {
        Self { bytes_per_second, free_at: Mutex::new(Instant::now()) }
    }

    /// Waits until this many bytes can pass. A canceled call uses up nothing of the limit.
    pub(super) async fn pass(&self, bytes: usize) {
        let Some(rate) = self.bytes_per_second else { return };
        let mut free_at = self.free_at.lock().await;
        let now = Instant::now();
        let passed_at = passed_at(*free_at, bytes, rate, now);
        let wait = passed_at.saturating_duration_since(now);
        if wait >= WAIT_MIN {
            tokio::time::sleep(wait).await;
        }
        *free_at = passed_at;
    }
}

/// Returns when this many bytes have passed, if the first one can pass at `free_at`.
fn passed_at(free_at: Instant, bytes: usize, rate: u64, now: Instant) -> Instant {
    let start = now.checked_sub(BURST).map_or(free_at, |earliest| earliest.max(free_at));
    let nanos = bytes as u128 * 1_000_000_000 / u128::from(rate.max(1));
    start + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

/// A stream from a peer that is not read faster than the limit. QUIC flow control then slows down the peer.
#[derive(Debug)]
pub(super) struct Paced {
    pub(super) stream: RecvStream,
    pub(super) pace: Arc<Throttle>,
    /// Set while the stream waits for the limit.
    pub(super) held: Throttled,
}

impl Paced {
    pub(super) async fn pass(&self, bytes: usize) {
        let _held = ThrottleWait::new(&self.held);
        self.pace.pass(bytes).await;
    }
}

struct ThrottleWait<'a>(&'a AtomicBool);

impl<'a> ThrottleWait<'a> {
    fn new(held: &'a AtomicBool) -> Self {
        held.store(true, Ordering::Relaxed);
        Self(held)
    }
}

impl Drop for ThrottleWait<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_allows_only_a_short_burst() {
        let pace = Throttle::new(Some(1_000_000));
        tokio::time::advance(Duration::from_secs(3600)).await;
        let start = Instant::now();
        // After a pause of an hour, the data of 50 ms passes without a wait.
        for (bytes, millis) in [(50_000, 0), (1_000_000, 1_000), (500_000, 1_500), (0, 1_500)] {
            pace.pass(bytes).await;
            assert_eq!(start.elapsed().as_millis(), millis);
        }
        Throttle::new(None).pass(usize::MAX).await;
        assert_eq!(start.elapsed().as_millis(), 1_500);
    }

    #[tokio::test(start_paused = true)]
    async fn canceled_waits_use_up_nothing() {
        let pace = Throttle::new(Some(1_000_000));
        let start = Instant::now();
        for _ in 0..100 {
            let waiting = tokio::time::timeout(Duration::from_millis(1), pace.pass(10_000_000)).await;
            assert!(waiting.is_err());
        }
        pace.pass(1_000_000).await;
        let millis = start.elapsed().as_millis();
        assert!((1_000..=1_110).contains(&millis), "{millis}");
    }
}
