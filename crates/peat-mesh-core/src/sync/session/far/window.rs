//! Limits the bytes that are on their way over a thin link, and measures its speed.
//!
//! A new change cannot pass what has left the node, and a modem can buffer many seconds. So the window grows only while pieces wait
//! less than [`QUEUE_MS`] on their way. Receipts have the clock of the peer, so a queue in the other direction does not count.

use std::collections::VecDeque;

use crate::limits;

/// How long pieces should wait in the buffers of the path, in milliseconds.
const QUEUE_MS: u64 = 250;
const WINDOW_BYTES_MIN: u64 = 4 * 1024;
const WINDOW_BYTES_FIRST: u64 = 12 * 1024;
const WINDOW_BYTES_MAX: u64 = 2 * 1024 * 1024;
/// Number of receipts for a full window.
const RECEIPTS_COUNT: u64 = 6;
/// Interval at which the path runs empty, to measure its delay without a queue, in milliseconds.
const PERIOD_MS: u64 = 30_000;
/// Shortest time over which the speed is measured, in milliseconds.
const SPEED_MS_MIN: u64 = 1_000;

#[derive(Debug)]
pub(super) struct FlightWindow {
    size_bytes: u64,
    /// Bytes on their way that no receipt has confirmed.
    flight_bytes: u64,
    /// Bytes since the last piece that wanted a receipt.
    unasked_bytes: u64,
    awaited: VecDeque<AwaitedReceipt>,
    /// Time of the last receipt, or of the request for the next one if that is later.
    progress_ms: u64,
    /// The shortest one-way delay in this period and in the last one. Includes the difference of the clocks.
    delays_ms: [i64; 2],
    period_since_ms: u64,
    rtt_ms: u64,
    /// Time since which the link is full, and the bytes that were confirmed since.
    full_since: Option<(u64, u64)>,
    bytes_per_s: Option<u64>,
}

#[derive(Debug)]
struct AwaitedReceipt {
    sent_ms: u64,
    /// Bytes that the receipt confirms.
    bytes: u64,
    /// Bytes that were on their way, including these.
    flight_bytes: u64,
}

impl FlightWindow {
    pub(super) fn new(now_ms: u64) -> Self {
        Self {
            size_bytes: WINDOW_BYTES_FIRST,
            flight_bytes: 0,
            // The first piece wants a receipt, which measures the round-trip time.
            unasked_bytes: WINDOW_BYTES_FIRST / RECEIPTS_COUNT,
            awaited: VecDeque::new(),
            progress_ms: now_ms,
            delays_ms: [i64::MAX; 2],
            period_since_ms: now_ms,
            rtt_ms: 0,
            full_since: None,
            bytes_per_s: None,
        }
    }

    pub(super) fn has_room(&self, now_ms: u64) -> bool {
        self.awaited.is_empty()
            || self.flight_bytes < self.size_bytes && now_ms < self.period_since_ms + PERIOD_MS
    }

    pub(super) fn piece_bytes(&self) -> usize {
        (self.size_bytes / RECEIPTS_COUNT) as usize
    }

    /// Records a piece. Returns whether it wants a receipt.
    pub(super) fn sent(&mut self, now_ms: u64, bytes: usize) -> bool {
        self.flight_bytes += bytes as u64;
        self.unasked_bytes += bytes as u64;
        if self.unasked_bytes < self.piece_bytes() as u64 {
            return false;
        }
        if self.awaited.is_empty() {
            (self.progress_ms, self.full_since) = (now_ms, None);
            if now_ms >= self.period_since_ms + PERIOD_MS {
                (self.period_since_ms, self.delays_ms) = (now_ms, [i64::MAX, self.delays_ms[0]]);
            }
        }
        let bytes = std::mem::take(&mut self.unasked_bytes).min(self.flight_bytes);
        self.awaited.push_back(AwaitedReceipt { sent_ms: now_ms, bytes, flight_bytes: self.flight_bytes });
        true
    }

    /// Records a receipt that the peer sent at `peer_ms` on its clock. `is_full`: more data waits.
    pub(super) fn confirmed(&mut self, now_ms: u64, peer_ms: u64, is_full: bool) {
        let Some(receipt) = self.awaited.pop_front() else { return };
        self.flight_bytes -= receipt.bytes;
        (self.progress_ms, self.rtt_ms) = (now_ms, now_ms.saturating_sub(receipt.sent_ms).max(1));
        let delay_ms = peer_ms.wrapping_sub(receipt.sent_ms) as i64;
        self.delays_ms[0] = self.delays_ms[0].min(delay_ms);
        let queue_ms = delay_ms.abs_diff(self.delays_ms[0].min(self.delays_ms[1])).min(self.rtt_ms);

        // At this speed, the target fills the path and the wanted queue. The window doubles or halves at most once in a round trip.
        // Without a queue, a long path would fill too slowly.
        let wanted_ms = if queue_ms < QUEUE_MS / 2 { QUEUE_MS.max(self.rtt_ms) } else { QUEUE_MS };
        let target = receipt.flight_bytes * (self.rtt_ms - queue_ms + wanted_ms) / self.rtt_ms;
        let least = self.size_bytes.saturating_sub(if queue_ms > QUEUE_MS { receipt.bytes / 2 } else { 0 });
        let most = self.size_bytes + if is_full { receipt.bytes } else { 0 };
        self.size_bytes = target.clamp(least, most).clamp(WINDOW_BYTES_MIN, WINDOW_BYTES_MAX);

        self.full_since = is_full.then(|| match self.full_since {
            Some((since_ms, bytes)) if now_ms < since_ms + SPEED_MS_MIN => (since_ms, bytes + receipt.bytes),
            Some((since_ms, bytes)) => {
                let speed = ((bytes + receipt.bytes) * 1_000).div_ceil(now_ms - since_ms);
                self.bytes_per_s = Some(self.bytes_per_s.map_or(speed, |old| old.midpoint(speed)));
                (now_ms, 0)
            }
            None => (now_ms, 0),
        });
    }

    pub(super) fn flight_bytes(&self) -> u64 {
        self.flight_bytes
    }

    /// Returns the bytes for which a receipt is due.
    pub(super) fn awaited_bytes(&self) -> u64 {
        self.awaited.iter().map(|receipt| receipt.bytes).sum()
    }

    /// Returns when the peer has sent no receipt for too long.
    pub(super) fn not_reading_at_ms(&self) -> Option<u64> {
        (!self.awaited.is_empty()).then_some(self.progress_ms + limits::NOT_READING_MS_MAX)
    }

    pub(super) fn rtt_ms(&self) -> u64 {
        self.rtt_ms
    }

    pub(super) fn bytes_per_s(&self) -> Option<u64> {
        self.bytes_per_s
    }
}
