//! Congestion control: CUBIC, with two additions for far peers.
//!
//! - All connections to a peer share its limit of bandwidth.
//! - A transfer of blobs keeps only [`QUEUE`] of data in the queue of a modem, because no change can pass that queue. The
//!   engine does this for its own frames.
//!
//! QUIC needs its controller before the peer is known. So a controller is plain CUBIC until its [`Shaper`] gets a link.

use std::any::Any;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use iroh::endpoint::{Controller, ControllerFactory, ControllerMetrics, RttEstimator};
use noq_proto::congestion::CubicConfig;

/// The delay that a transfer of blobs adds to a link.
const QUEUE: Duration = Duration::from_millis(150);
/// Smallest window of a transfer, and its smallest part of a queue, in bytes: three packets.
const WINDOW_BYTES_MIN: f64 = 4_400.0;
/// Shortest time over which the speed of a link is measured.
const SPEED_SAMPLE: Duration = Duration::from_millis(500);
/// How long the highest speed of a link stays valid, at least.
const SPEED_VALID: Duration = Duration::from_secs(5);
/// How long the shortest round trip of a link stays valid, at least. A router can switch from LTE to a satellite.
const BASE_VALID: Duration = Duration::from_secs(15);
/// A transfer empties the queue this often, so that the round trip without a queue is measured again.
const DRAIN_EVERY: Duration = Duration::from_secs(12);
/// The pacing rate until the round trip is measured, in bytes per second. An estimate for far peers would delay the handshake.
const HANDSHAKE_BYTES_PER_SECOND: u64 = 1_000_000;
/// The pacing rate of the first packet, in bytes per second. The pacer keeps credit for at most 10 ms at the current rate, so none is
/// left after that packet. With credit, a failed [`Attempt`] could still send.
const FIRST_PACKET_BYTES_PER_SECOND: u64 = 100_000;
/// The pacing rate after a failed TLS handshake, in bytes per second. The connection ends before it has earned a packet.
const FAILED_BYTES_PER_SECOND: u64 = 1;
/// How far each connection can be ahead of the limit of its peer.
const BURST: Duration = Duration::from_millis(200);

/// What all connections to one far peer share.
#[derive(Debug)]
pub(super) struct FarPath {
    pub(super) bytes_per_second_max: Option<u64>,
    gauge: Mutex<Gauge>,
}

/// The measurements of a link.
#[derive(Debug)]
struct Gauge {
    /// The time at which the limit allows all bytes that were sent.
    paid_at: Instant,
    /// Start and acknowledged bytes of the current sample of the speed.
    sample: (Instant, u64),
    /// The highest speed, in bytes per second.
    speed: RecentBest,
    /// The shortest round trip, in seconds.
    base: RecentBest,
}

impl FarPath {
    pub(super) fn new(bytes_per_second_max: Option<u64>, now: Instant) -> Self {
        let gauge = Gauge {
            paid_at: now,
            sample: (now, 0),
            speed: RecentBest { values: [0.0; 2], since: now, valid: SPEED_VALID, better: f64::max },
            base: RecentBest { values: [f64::MAX; 2], since: now, valid: BASE_VALID, better: f64::min },
        };
        Self { bytes_per_second_max, gauge: Mutex::new(gauge) }
    }

    fn gauge(&self) -> MutexGuard<'_, Gauge> {
        self.gauge.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn sent(&self, now: Instant, bytes: u64) {
        if let Some(rate) = self.bytes_per_second_max {
            let mut gauge = self.gauge();
            gauge.paid_at = gauge.paid_at.max(now) + Duration::from_secs_f64(bytes as f64 / rate as f64);
        }
    }

    /// Returns how fast each connection may send, in bytes per second. The rate falls until the sum meets the limit.
    fn pacing_rate(&self, now: Instant) -> Option<u64> {
        let rate = self.bytes_per_second_max?;
        let ahead = self.gauge().paid_at.saturating_duration_since(now);
        Some((rate as f64 * BURST.div_duration_f64(ahead.max(BURST))) as u64)
    }

    /// Records an acknowledged packet.
    fn acked(&self, now: Instant, bytes: u64, rtt: Duration) -> LinkSample {
        let mut gauge = self.gauge();
        gauge.base.add(now, rtt.as_secs_f64());
        gauge.sample.1 += bytes;
        let time = now.saturating_duration_since(gauge.sample.0);
        if time >= SPEED_SAMPLE.max(rtt) {
            let speed = gauge.sample.1 as f64 / time.as_secs_f64();
            gauge.speed.add(now, speed);
            gauge.sample = (now, 0);
        }
        let queue = rtt.saturating_sub(Duration::from_secs_f64(gauge.base.get()));
        LinkSample { rtt, queue, bytes_per_second: gauge.speed.get() }
    }
}

/// The state of a link as one packet found it.
#[derive(Debug, Clone, Copy)]
struct LinkSample {
    rtt: Duration,
    /// The part of the round trip that the packet waited in queues.
    queue: Duration,
    /// The speed of all connections together.
    bytes_per_second: f64,
}

/// The best value of the current period and of the period before.
#[derive(Debug)]
struct RecentBest {
    values: [f64; 2],
    since: Instant,
    valid: Duration,
    better: fn(f64, f64) -> f64,
}

impl RecentBest {
    fn add(&mut self, now: Instant, value: f64) {
        if now >= self.since + self.valid {
            (self.values, self.since) = ([value, self.values[0]], now);
        }
        self.values[0] = (self.better)(self.values[0], value);
    }

    fn get(&self) -> f64 {
        (self.better)(self.values[0], self.values[1])
    }
}

/// A window that keeps a certain number of its own bytes in the queue, like TCP Vegas. A target for the whole delay would
/// leave nothing for a transfer beside other traffic.
#[derive(Debug, Clone, Copy)]
struct QueueWindow {
    bytes: f64,
    /// The smaller window while the queue is emptied.
    draining_bytes: Option<f64>,
    /// The end of the current or last time in which the queue was emptied.
    drained_at: Instant,
}

impl QueueWindow {
    fn new(now: Instant) -> Self {
        Self { bytes: 2.0 * WINDOW_BYTES_MIN, draining_bytes: None, drained_at: now }
    }

    fn get(&self) -> u64 {
        self.draining_bytes.unwrap_or(self.bytes).max(WINDOW_BYTES_MIN) as u64
    }

    fn acked(&mut self, now: Instant, bytes: u64, link: LinkSample, can_grow: bool) {
        if now >= self.drained_at {
            self.draining_bytes = None;
        }
        // Packets that found the emptied queue show no free capacity.
        if now < self.drained_at + link.rtt {
            return;
        }
        let queued = self.bytes * link.queue.div_duration_f64(link.rtt.max(Duration::from_micros(1)));
        if now >= self.drained_at + DRAIN_EVERY {
            self.draining_bytes = Some(0.8 * (self.bytes - queued));
            self.drained_at = now + 2 * link.rtt;
            return;
        }
        let wanted = (link.bytes_per_second * QUEUE.as_secs_f64()).max(WINDOW_BYTES_MIN);
        // In one round trip, the window doubles on an empty link. Otherwise, it corrects half of the error.
        let gain = if link.queue < QUEUE / 4 { 1.0 } else { (wanted - queued) / self.bytes / 2.0 };
        let gain = gain.min(if can_grow { 1.0 } else { 0.0 });
        self.bytes = (self.bytes + gain * bytes as f64).max(WINDOW_BYTES_MIN);
    }
}

/// What a connection carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Payload {
    Frames,
    Blobs,
}

/// Creates the controllers for the paths of one connection.
#[derive(Debug, Default)]
pub(super) struct Shaper(OnceLock<(Arc<FarPath>, Payload)>);

impl Shaper {
    /// Makes the connection a part of a link. `None` leaves it to CUBIC.
    pub(super) fn join(&self, link: Option<Arc<FarPath>>, payload: Payload) {
        if let Some(link) = link {
            self.0.get_or_init(|| (link, payload));
        }
    }
}

impl ControllerFactory for Shaper {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        Attempt::new(self).build(now, mtu)
    }
}

/// Creates the controllers of one attempt to connect, and silences them if it fails.
///
/// A dialer that refuses the key of its peer closes with two datagrams: a padded Initial packet, then a Handshake packet. noq-proto
/// 1.7 starts again with the first one until both fit into one burst of its pacer. From a round trip of 50 ms on, they never do, and
/// it sends about 100 kB until the connection has drained. The first datagram is enough, and has left when the dialer learns of the failure.
#[derive(Debug)]
pub(super) struct Attempt {
    shaper: Arc<Shaper>,
    has_failed: AtomicBool,
    is_answered: AtomicBool,
}

impl Attempt {
    pub(super) fn new(shaper: Arc<Shaper>) -> Arc<Self> {
        Arc::new(Self { shaper, has_failed: AtomicBool::new(false), is_answered: AtomicBool::new(false) })
    }

    /// Returns whether the peer has acknowledged a packet, or has asked for a Retry.
    pub(super) fn is_answered(&self) -> bool {
        self.is_answered.load(Ordering::Relaxed)
    }

    pub(super) fn failed(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
    }
}

impl ControllerFactory for Attempt {
    fn build(self: Arc<Self>, now: Instant, mtu: u16) -> Box<dyn Controller> {
        let cubic = Arc::new(CubicConfig::default()).build(now, mtu);
        let queue = QueueWindow::new(now);
        Box::new(ShapedCubic { cubic, attempt: self, queue, has_sent: false, has_rtt: false })
    }
}

#[derive(Debug)]
struct ShapedCubic {
    cubic: Box<dyn Controller>,
    attempt: Arc<Attempt>,
    queue: QueueWindow,
    has_sent: bool,
    has_rtt: bool,
}

impl Controller for ShapedCubic {
    fn on_sent(&mut self, now: Instant, bytes: u64, largest: u64) {
        self.has_sent = true;
        if let Some((link, _)) = self.attempt.shaper.0.get() {
            link.sent(now, bytes);
        }
        self.cubic.on_sent(now, bytes, largest);
    }

    fn on_ack(
        &mut self,
        now: Instant,
        sent: Instant,
        bytes: u64,
        number: u64,
        is_idle: bool,
        rtt: &RttEstimator,
    ) {
        self.attempt.is_answered.store(true, Ordering::Relaxed);
        // Neither window grows far beyond the other one, because the link has not carried that much.
        let is_cubic_smaller = self.window() == self.cubic.window();
        if let Some((link, _)) = self.attempt.shaper.0.get() {
            let sample = link.acked(now, bytes, now.saturating_duration_since(sent));
            let can_grow = !is_idle && self.queue.get() / 2 < self.cubic.window();
            self.queue.acked(now, bytes, sample, can_grow);
        }
        self.cubic.on_ack(now, sent, bytes, number, is_idle || !is_cubic_smaller, rtt);
    }

    fn on_end_acks(&mut self, now: Instant, in_flight: u64, is_idle: bool, largest: Option<u64>) {
        // Not in `on_ack`, which QUIC also calls for a Retry, without measuring the round trip.
        self.has_rtt = true;
        self.cubic.on_end_acks(now, in_flight, is_idle, largest);
    }

    fn on_congestion_event(
        &mut self,
        now: Instant,
        sent: Instant,
        is_persistent: bool,
        is_ecn: bool,
        bytes: u64,
        largest: u64,
    ) {
        self.cubic.on_congestion_event(now, sent, is_persistent, is_ecn, bytes, largest);
    }

    fn on_spurious_congestion_event(&mut self) {
        self.cubic.on_spurious_congestion_event();
    }

    fn on_mtu_update(&mut self, mtu: u16) {
        self.cubic.on_mtu_update(mtu);
    }

    fn window(&self) -> u64 {
        match self.attempt.shaper.0.get() {
            Some((_, Payload::Blobs)) => self.cubic.window().min(self.queue.get()),
            _ => self.cubic.window(),
        }
    }

    fn metrics(&self) -> ControllerMetrics {
        let mut metrics = self.cubic.metrics();
        if self.attempt.has_failed.load(Ordering::Relaxed) {
            metrics.pacing_rate = Some(FAILED_BYTES_PER_SECOND);
        } else if !self.has_sent {
            metrics.pacing_rate = Some(FIRST_PACKET_BYTES_PER_SECOND);
        } else if let Some((link, _)) = self.attempt.shaper.0.get() {
            metrics.congestion_window = self.window();
            metrics.pacing_rate = link.pacing_rate(Instant::now());
        } else if !self.has_rtt {
            metrics.pacing_rate = Some(HANDSHAKE_BYTES_PER_SECOND);
        }
        metrics
    }

    fn clone_box(&self) -> Box<dyn Controller> {
        Box::new(Self { cubic: self.cubic.clone_box(), attempt: Arc::clone(&self.attempt), ..*self })
    }

    fn initial_window(&self) -> u64 {
        self.cubic.initial_window()
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod first_packets;

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const PACKET: u64 = 1_400;

    /// Sends a blob for 3 minutes over a link with an endless queue, beside frames with a fixed window. `base_ms` is the round
    /// trip before and after the first minute. Returns the blob's share of the link and the longest queue in the last minute.
    fn transfer(rate: u64, base_ms: [u64; 2], frames_window: u64) -> (f64, Duration) {
        let start = Instant::now();
        let (link, mut window) = (FarPath::new(None, start), QueueWindow::new(start));
        let (mut now, mut free_at, mut flying, mut packets) = (start, start, [0; 2], VecDeque::new());
        let (mut bytes, mut longest) = (0, Duration::ZERO);
        while let minute @ 0..3 = (now - start).as_secs() / 60 {
            let base = Duration::from_millis(base_ms[usize::from(minute > 0)]);
            for (sender, window) in [frames_window, window.get()].into_iter().enumerate() {
                while flying[sender] + PACKET <= window {
                    flying[sender] += PACKET;
                    free_at = free_at.max(now) + Duration::from_micros(PACKET * 1_000_000 / rate);
                    packets.push_back((sender, now, free_at + base));
                }
            }
            let (sender, sent, acked) = packets.pop_front().unwrap();
            now = acked;
            flying[sender] -= PACKET;
            let sample = link.acked(now, PACKET, now - sent);
            if sender == 1 {
                window.acked(now, PACKET, sample, true);
                if minute == 2 {
                    (bytes, longest) = (bytes + PACKET, longest.max(now - sent - base));
                }
            }
        }
        (bytes as f64 / (60 * rate) as f64, longest)
    }

    #[test]
    fn blob_fills_the_link_but_not_its_queue() {
        for rate in [25_000, 125_000, 1_250_000] {
            for base_ms in [[4, 4], [100, 100], [600, 600], [50, 600]] {
                let (share, queue) = transfer(rate, base_ms, 0);
                assert!(share > 0.9 && queue < 3 * QUEUE, "{rate} B/s, {base_ms:?}: {share}, {queue:?}");
            }
        }
    }

    #[test]
    fn blob_and_frames_share_the_link() {
        for rate in [25_000, 125_000, 1_250_000] {
            let (share, _) = transfer(rate, [100, 100], rate * 35 / 100);
            assert!((0.1..0.9).contains(&share), "{rate} B/s: {share}");
        }
    }

    #[test]
    fn connections_share_the_limit_of_their_peer() {
        for connections in 1..=3 {
            let start = Instant::now();
            let (link, mut bytes) = (FarPath::new(Some(100_000), start), 0);
            for now in (0..6_000).map(|step| start + Duration::from_millis(10 * step)) {
                let sent = connections * link.pacing_rate(now).unwrap() / 100;
                link.sent(now, sent);
                bytes += sent;
            }
            assert!((5_900_000..6_100_000).contains(&bytes), "{connections}: {bytes}");
        }
    }
}
