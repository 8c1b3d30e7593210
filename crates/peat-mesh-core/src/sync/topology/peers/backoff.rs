//! How long this node waits before it dials a peer again.

use rand::{Rng, RngExt};

use crate::limits;
use crate::sync::io::DialError;

/// Mean wait after the first refusal by a busy peer, in milliseconds.
const BUSY_WAIT_MS_MIN: u64 = 1_000;

/// Exponential backoff with jitter for the dials of one peer.
#[derive(Debug, Default)]
pub(super) struct Backoff {
    pub(super) failures: u32,
    /// Time until which the wait stays short. A recently connected peer is most likely behind a network failure that ends
    /// soon.
    reconnect_fast_until_ms: u64,
    /// How many times in a row another process with this node's name took over the connection, and when the row ends.
    displaced: (u32, u64),
    /// The mean wait for a busy peer, in milliseconds. 0 unless it has refused the last dial.
    busy_wait_ms: u64,
    /// The last wait of a revoked node, in milliseconds. 0 unless the peer has refused it since their last connection.
    revoked_wait_ms: u64,
    /// The end of that wait. No hint shortens it, because a better network does not help.
    pub(super) revoked_until_ms: u64,
}

impl Backoff {
    /// Records the end of a connection that has lasted for a while. Connections that end right after the handshake do not
    /// reset the backoff.
    pub(super) fn was_steady(&mut self, now_ms: u64) {
        self.failures = 0;
        self.reconnect_fast_until_ms = now_ms + limits::DIAL_RECENT_MS;
    }

    /// Records a failed dial. Once the peer has said that this node is revoked, each failure doubles the wait. So does each
    /// refusal by a busy peer, also by one that was connected recently.
    pub(super) fn dial_failed(&mut self, now_ms: u64, error: &DialError) {
        self.busy_wait_ms = match error {
            DialError::Busy => (2 * self.busy_wait_ms).clamp(BUSY_WAIT_MS_MIN, limits::DIAL_RETRY_MS_MAX),
            _ => 0,
        };
        if *error == DialError::Revoked || self.revoked_wait_ms > 0 {
            self.revoked_wait_ms =
                (2 * self.revoked_wait_ms).clamp(limits::DIAL_RETRY_MS_MAX, limits::BACKOFF_MS_MAX);
            self.revoked_until_ms = now_ms + self.revoked_wait_ms;
        }
    }

    pub(super) fn forget_refusals(&mut self) {
        self.busy_wait_ms = 0;
        self.revoked_wait_ms = 0;
        self.revoked_until_ms = 0;
    }

    /// Records that a hub has refused this leaf. The network works, so quick dials would only cost bytes.
    pub(super) fn was_refused(&mut self) {
        self.reconnect_fast_until_ms = 0;
    }

    /// Records that another process with this node's name took over the connection. Two such processes displace each other, so
    /// this one waits longer each time. The first time, it dials again immediately, because any member can cause that.
    pub(super) fn was_displaced(&mut self, now_ms: u64) {
        let (count, until_ms) = self.displaced;
        self.failures = if now_ms < until_ms { count } else { 0 };
        self.displaced = (self.failures + 1, now_ms + limits::IDENTITY_QUIET_MS);
        self.reconnect_fast_until_ms = 0;
    }

    /// Returns the wait before the next dial, in milliseconds, and doubles it for the dial after that.
    pub(super) fn next_ms(&mut self, now_ms: u64, rng: &mut impl Rng) -> u64 {
        let doubled = limits::DIAL_RETRY_MS_MIN << self.failures.min(16);
        let is_fast = now_ms < self.reconnect_fast_until_ms;
        let max = if is_fast { limits::DIAL_RETRY_RECENT_MS_MAX } else { limits::DIAL_RETRY_MS_MAX };
        let wait = doubled.min(max);
        self.failures = self.failures.saturating_add(1);
        if self.busy_wait_ms > 0 {
            // A crowd is refused at one moment, so it needs more jitter.
            return self.busy_wait_ms / 2 + rng.random_range(0..=self.busy_wait_ms);
        }
        wait * 3 / 4 + rng.random_range(0..=wait / 2)
    }
}
