//! Detects silent peers, and measures the network path to each peer.
//!
//! The task of a connection checks it at its [`Pace`], and pings it when it is quiet: near peers every second, far
//! peers every 5 s. QUIC repeats unacknowledged packets. So if no packet at all has arrived for [`SILENT_AFTER_MS`], the peer
//! is off, stopped or cut off. For a far peer, that time begins when this node sends something. The peer is reported as silent,
//! but its connection stays open: a peer that was only slow can continue on it.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;

use iroh::TransportAddr;
use iroh::endpoint::{Connection, Path, VarInt};
use peat_mesh_core::ConnId;
use peat_mesh_core::limits;
use peat_mesh_core::presence::{PathKind, PathStats};
use peat_mesh_core::sync::io::{Distance, Input};
use tokio::sync::Notify;
use tokio::time::sleep_until;

use super::TransportState;
use super::endpoint::STREAM_WINDOW_BYTES;

/// Interval between two checks of a connection, in milliseconds.
const SAMPLE_MS: u64 = 100;
/// The same for a far connection between a hub and a leaf, in milliseconds. A hub checks a near leaf twice as often.
const CALM_SAMPLE_MS: u64 = 1_000;
/// Connections that are checked at the same moment. Each wakeup costs CPU, but thousands of checks at once would delay frames.
const GROUP_CONNECTIONS_COUNT: u64 = 64;
/// Longest time without a packet on a connection that is not far, in milliseconds.
const NEAR_QUIET_MS: u64 = 1_000;
/// Time without a packet after which iroh pings at both ends, in milliseconds. It allows no longer time.
const FAR_QUIET_MS: u64 = 5_000;
/// Silence after which a peer is reported, in milliseconds. The time of [`SILENT_AFTER_ROUND_TRIPS`] is added.
const SILENT_AFTER_MS: u64 = 2_000;
/// Number of round trips that are added to the silence timeout. QUIC repeats a lost packet after 1, 2 and 4 round trips.
const SILENT_AFTER_ROUND_TRIPS: u64 = 4;
/// Upper limit of the silence timeout, in milliseconds.
const SILENT_AFTER_MS_MAX: u64 = 8_000;
/// How long a peer that was slow has a longer silence timeout, in milliseconds.
const SLOW_FOR_MS: u64 = 120_000;
/// Fewest sent packets from which a packet loss is calculated.
const LOSS_PACKETS_MIN: u64 = 50;
/// Sent packets after which the packet loss is counted from 0 again.
const LOSS_PACKETS_MAX: u64 = 1_000;

/// Returns path and round-trip time of a connection, but no packet loss, which needs several samples.
pub(super) fn path(connection: &Connection) -> PathStats {
    look(connection).0
}

/// Sends a small packet that the peer acknowledges. iroh has no call for that, and fixes its own interval before the distance is
/// known. But QUIC announces a receive window that has grown.
pub(super) fn ping(connection: &Connection) {
    connection.set_receive_window(VarInt::from_u32(STREAM_WINDOW_BYTES - 1));
    connection.set_receive_window(VarInt::from_u32(STREAM_WINDOW_BYTES));
}

fn look(connection: &Connection) -> (PathStats, Packets) {
    let paths = connection.paths();
    let path = paths.iter().find(Path::is_selected).or_else(|| paths.iter().next());
    path.map(|path| measure(&path)).unwrap_or_default()
}

fn measure(path: &Path<'_>) -> (PathStats, Packets) {
    let (kind, address): (_, Option<SocketAddr>) = match path.remote_addr() {
        TransportAddr::Ip(address) => (PathKind::Direct, Some(*address)),
        TransportAddr::Relay(_) => (PathKind::Relay, None),
        _ => (PathKind::Unknown, None),
    };
    let stats = path.stats();
    let rtt_us = u64::try_from(stats.rtt.as_micros()).unwrap_or(u64::MAX).min(u32::MAX.into());
    // Lost probes for larger packets are normal.
    let packets = Packets {
        sent: stats.sent_packets.saturating_sub(stats.sent_plpmtud_probes),
        lost: stats.lost_packets.saturating_sub(stats.lost_plpmtud_probes),
    };
    (PathStats { path: kind, address, rtt_us, loss_per_mille: 0 }, packets)
}

/// How often a connection is checked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pace {
    /// Every [`SAMPLE_MS`], between nodes that are no leaves.
    Peer,
    /// Rarely: a hub has thousands of leaves, and waits for none.
    Hub,
    /// Rarely while a far hub owes this leaf no packet.
    Leaf,
}

/// Wakes the parts of the task of a connection, so that they need no timers while it is idle.
#[derive(Debug, Default)]
pub(super) struct Signals {
    /// This node has written frames.
    pub(super) wrote: Notify,
    /// The connection has another address, or the peer has become silent.
    pub(super) changed: Notify,
}

/// Watches one connection for as long as it runs.
pub(super) async fn watch(
    shared: &TransportState,
    (conn, connection): (ConnId, &Connection),
    distance: Distance,
    pace: Pace,
    signals: &Signals,
) -> Infallible {
    let clock_ms = || shared.started.elapsed().as_millis() as u64;
    let is_dialer = connection.side().is_client();
    let phase_ms = conn.0 / GROUP_CONNECTIONS_COUNT * SAMPLE_MS;
    let mut detector =
        SilenceDetector { is_far: distance == Distance::Far, ..SilenceDetector::new(clock_ms()) };
    let mut due_ms = next_tick_ms(clock_ms(), SAMPLE_MS, 0);
    let mut address = None;
    loop {
        let is_resting = pace == Pace::Leaf && due_ms > detector.sampled_ms + SAMPLE_MS;
        let has_written = tokio::select! {
            () = sleep_until(shared.started + Duration::from_millis(due_ms)) => false,
            () = signals.wrote.notified(), if is_resting => true,
        };
        let now_ms = clock_ms();
        // While this process itself was paused, no peer was silent.
        let late_ms = now_ms.saturating_sub(due_ms + SAMPLE_MS);
        let (measure, change) = detector.sample(now_ms, late_ms, connection);
        let rtt_ms = measure.rtt_us / 1_000;
        shared.live.measured(conn, &measure, detector.is_silent);
        if std::mem::replace(&mut address, measure.address) != measure.address || change == Some(true) {
            signals.changed.notify_one();
        }
        if detector.needs_ping(now_ms, rtt_ms, is_dialer) {
            ping(connection);
        }
        // QUIC may not have sent the written frames yet.
        let pace = if has_written { Pace::Peer } else { pace };
        due_ms = detector.next_sample_ms(pace, phase_ms, rtt_ms, is_dialer);
        let change = change.map(|is_silent| match is_silent {
            true => Input::Silent { conn },
            false => Input::Heard { conn },
        });
        // Only presence uses measurements, and it has no leaves.
        let is_news = pace != Pace::Hub && detector.is_news(now_ms, &measure);
        for input in change.into_iter().chain(is_news.then_some(Input::Measured { conn, measure })) {
            // Fails only when the node is shutting down.
            let _ = shared.events.send(input.into()).await;
        }
    }
}

/// Returns the first tick after `now_ms` of a timer that is `phase_ms` ahead.
fn next_tick_ms(now_ms: u64, every_ms: u64, phase_ms: u64) -> u64 {
    now_ms + every_ms - (now_ms + phase_ms) % every_ms
}

/// Packet counters of a network path.
#[derive(Debug, Clone, Copy, Default)]
struct Packets {
    sent: u64,
    lost: u64,
}

/// Detects when one peer becomes silent, and selects the measurements that the engine gets.
#[derive(Debug)]
struct SilenceDetector {
    datagrams: u64,
    sampled_ms: u64,
    /// The time of the check that found the last packet.
    heard_ms: u64,
    /// How much earlier a check every [`SAMPLE_MS`] might have found it, in milliseconds.
    unsure_ms: u64,
    is_far: bool,
    /// Number of sent frames that the peer must acknowledge.
    frames: u64,
    /// For how long after the last packet this node expected no other one, in milliseconds.
    quiet_ms: u64,
    pinged_ms: u64,
    is_silent: bool,
    /// Length of the last silence that ended.
    pause_ms: u64,
    /// When the last silence ended.
    paused_ms: u64,
    counted_from: Packets,
    loss_per_mille: u16,
    /// The last measurement that the engine got, and when.
    reported: Option<(u64, PathStats)>,
}

impl SilenceDetector {
    fn new(now_ms: u64) -> Self {
        Self {
            datagrams: 0,
            sampled_ms: now_ms,
            heard_ms: now_ms,
            unsure_ms: 0,
            is_far: false,
            frames: 0,
            quiet_ms: 0,
            pinged_ms: now_ms,
            is_silent: false,
            pause_ms: 0,
            paused_ms: 0,
            counted_from: Packets::default(),
            loss_per_mille: 0,
            reported: None,
        }
    }

    /// Reads the counters of a connection. Returns its path, and the result of [`SilenceDetector::listen`].
    fn sample(&mut self, now_ms: u64, late_ms: u64, connection: &Connection) -> (PathStats, Option<bool>) {
        let stats = connection.stats();
        let (mut measure, packets) = look(connection);
        measure.loss_per_mille = self.loss(packets);
        self.sent(now_ms, stats.frame_tx.stream + stats.frame_tx.ping + stats.frame_tx.max_data);
        let change = self.listen(now_ms, late_ms, stats.udp_rx.datagrams, measure.rtt_us / 1_000);
        (measure, change)
    }

    fn next_sample_ms(&self, pace: Pace, phase_ms: u64, rtt_ms: u64, is_dialer: bool) -> u64 {
        let tick_ms = |every_ms| next_tick_ms(self.sampled_ms, every_ms, phase_ms);
        let expects_packet = self.quiet_ms < FAR_QUIET_MS || self.pinged_ms >= self.heard_ms;
        match pace {
            Pace::Hub if self.is_far => tick_ms(CALM_SAMPLE_MS),
            Pace::Hub => tick_ms(CALM_SAMPLE_MS / 2),
            Pace::Leaf if !expects_packet => {
                tick_ms(CALM_SAMPLE_MS).min(self.ping_at_ms(rtt_ms, is_dialer).unwrap_or(u64::MAX))
            }
            Pace::Leaf | Pace::Peer => tick_ms(SAMPLE_MS),
        }
    }

    /// Compares the number of sent frames with the last call. From a new frame on, the peer owes a packet.
    fn sent(&mut self, now_ms: u64, frames: u64) {
        if std::mem::replace(&mut self.frames, frames) != frames {
            self.quiet_ms = self.quiet_ms.min(now_ms - self.heard_ms);
        }
    }

    /// Returns when this node pings the peer unless a packet comes; `None` if it leaves that to the peer.
    fn ping_at_ms(&self, rtt_ms: u64, is_dialer: bool) -> Option<u64> {
        match (self.is_far, is_dialer) {
            (false, _) => Some(self.heard_ms.max(self.pinged_ms) + NEAR_QUIET_MS - SAMPLE_MS),
            // This ping arrives just before iroh would ping. Those pings often cross, which doubles the packets.
            (true, true) => {
                let after_ms = FAR_QUIET_MS.saturating_sub(rtt_ms + 3 * SAMPLE_MS).max(NEAR_QUIET_MS);
                Some((self.heard_ms - self.unsure_ms).max(self.pinged_ms) + after_ms)
            }
            (true, false) => None,
        }
    }

    /// Returns whether this node pings the peer now.
    fn needs_ping(&mut self, now_ms: u64, rtt_ms: u64, is_dialer: bool) -> bool {
        let is_due = self.ping_at_ms(rtt_ms, is_dialer).is_some_and(|at_ms| now_ms >= at_ms);
        if is_due {
            self.pinged_ms = now_ms;
        }
        is_due
    }

    /// Compares the number of received datagrams with the last call. Returns `true` when the peer has become silent, `false`
    /// when it sends again, and `None` otherwise. `late_ms` is how long this process was paused.
    fn listen(&mut self, now_ms: u64, late_ms: u64, datagrams: u64, rtt_ms: u64) -> Option<bool> {
        self.heard_ms = (self.heard_ms + late_ms).min(now_ms);
        let pause_ms = (now_ms - self.heard_ms).saturating_sub(self.quiet_ms);
        let sampled_ms = std::mem::replace(&mut self.sampled_ms, now_ms);
        if datagrams != self.datagrams {
            self.unsure_ms = now_ms.saturating_sub(sampled_ms + SAMPLE_MS);
            (self.datagrams, self.heard_ms) = (datagrams, now_ms);
            self.quiet_ms = if self.is_far { FAR_QUIET_MS } else { 0 };
            if std::mem::take(&mut self.is_silent) {
                (self.pause_ms, self.paused_ms) = (pause_ms, now_ms);
                return Some(false);
            }
            return None;
        }
        if now_ms > self.paused_ms + SLOW_FOR_MS {
            self.pause_ms = 0;
        }
        let slow_ms = (self.pause_ms + self.pause_ms / 2).min(SILENT_AFTER_MS_MAX);
        let after_ms =
            (SILENT_AFTER_MS + SILENT_AFTER_ROUND_TRIPS * rtt_ms).min(SILENT_AFTER_MS_MAX).max(slow_ms);
        if self.is_silent || pause_ms < after_ms {
            return None;
        }
        self.is_silent = true;
        Some(true)
    }

    /// Returns the recent packet loss, in lost packets per 1,000.
    fn loss(&mut self, now: Packets) -> u16 {
        if now.sent < self.counted_from.sent {
            // The connection has switched to another path.
            self.counted_from = now;
        }
        let sent = now.sent.saturating_sub(self.counted_from.sent);
        let lost = now.lost.saturating_sub(self.counted_from.lost).min(sent);
        if sent >= LOSS_PACKETS_MIN {
            self.loss_per_mille = (lost * 1_000 / sent) as u16;
        }
        if sent >= LOSS_PACKETS_MAX {
            self.counted_from = now;
        }
        self.loss_per_mille
    }

    /// Returns whether the engine needs this measurement: the path is new, or its quality has changed and the last report is
    /// old.
    fn is_news(&mut self, now_ms: u64, measure: &PathStats) -> bool {
        let is_news = match &self.reported {
            None => true,
            Some((reported_ms, reported)) => {
                measure.is_another_path(reported)
                    || measure.is_another_quality(reported)
                        && now_ms >= reported_ms + limits::PRESENCE_QUALITY_EVERY_MS
            }
        };
        if is_news {
            self.reported = Some((now_ms, measure.clone()));
        }
        is_news
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns when a peer that sends nothing from `from_ms` on is reported as silent.
    fn silent_at(detector: &mut SilenceDetector, from_ms: u64, until_ms: u64, rtt_ms: u64) -> Option<u64> {
        let mut times = (from_ms..=until_ms).step_by(SAMPLE_MS as usize);
        times.find(|now_ms| detector.listen(*now_ms, 0, detector.datagrams, rtt_ms) == Some(true))
    }

    #[test]
    fn silent_peer_is_reported_once_after_two_seconds() {
        let mut detector = SilenceDetector::new(0);
        assert_eq!(detector.listen(200, 0, 5, 0), None);
        assert_eq!(silent_at(&mut detector, 400, 60_000, 0), Some(2_200));
        assert_eq!(silent_at(&mut detector, 2_400, 60_000, 0), None);
        assert_eq!(detector.listen(60_200, 0, 6, 0), Some(false));
        assert_eq!(detector.listen(60_400, 0, 7, 0), None);
    }

    #[test]
    fn peer_that_sends_every_second_is_not_silent() {
        let mut detector = SilenceDetector::new(0);
        for second in 0..100 {
            assert_eq!(detector.listen(second * 1_000, 0, second + 1, 0), None);
            assert_eq!(silent_at(&mut detector, second * 1_000 + 200, second * 1_000 + 900, 0), None);
        }
    }

    #[test]
    fn far_peer_is_silent_two_seconds_after_an_unanswered_frame() {
        for (frames, silent_ms) in [(0, 7_000), (1, 5_000)] {
            let mut detector = SilenceDetector { is_far: true, ..SilenceDetector::new(0) };
            detector.listen(0, 0, 1, 0);
            assert_eq!(silent_at(&mut detector, 0, 3_000, 0), None);
            detector.sent(3_000, frames);
            assert_eq!(silent_at(&mut detector, 3_000, 60_000, 0), Some(silent_ms));
        }
    }

    #[test]
    fn long_round_trips_extend_the_silence_timeout() {
        assert_eq!(silent_at(&mut SilenceDetector::new(0), 0, 60_000, 600), Some(4_400));
        assert_eq!(silent_at(&mut SilenceDetector::new(0), 0, 60_000, 60_000), Some(SILENT_AFTER_MS_MAX));
    }

    #[test]
    fn slow_peer_gets_a_longer_timeout_for_a_while() {
        let mut detector = SilenceDetector::new(0);
        assert_eq!(silent_at(&mut detector, 0, 3_800, 0), Some(2_000));
        assert_eq!(detector.listen(4_000, 0, 1, 0), Some(false));
        assert_eq!(silent_at(&mut detector, 4_200, 60_000, 0), Some(10_000));
        assert_eq!(detector.listen(40_000, 0, 2, 0), Some(false));
        assert_eq!(silent_at(&mut detector, 40_200, 60_000, 0), Some(40_000 + SILENT_AFTER_MS_MAX));
        let later_ms = 40_000 + SLOW_FOR_MS + 1_000;
        let mut detector = SilenceDetector { is_silent: false, heard_ms: later_ms, ..detector };
        assert_eq!(
            silent_at(&mut detector, later_ms, later_ms + 60_000, 0),
            Some(later_ms + SILENT_AFTER_MS)
        );
    }

    #[test]
    fn pause_of_this_process_does_not_count_as_silence() {
        let mut detector = SilenceDetector::new(0);
        assert_eq!(detector.listen(200, 0, 1, 0), None);
        assert_eq!(detector.listen(10_400, 9_800, 1, 0), None);
        assert_eq!(silent_at(&mut detector, 10_600, 60_000, 0), Some(12_000));
    }

    #[test]
    fn packet_loss_is_calculated_from_enough_recent_packets() {
        let mut detector = SilenceDetector::new(0);
        assert_eq!(detector.loss(Packets { sent: 10, lost: 5 }), 0);
        assert_eq!(detector.loss(Packets { sent: 100, lost: 5 }), 50);
        assert_eq!(detector.loss(Packets { sent: 1_000, lost: 50 }), 50);
        assert_eq!(detector.loss(Packets { sent: 1_100, lost: 50 }), 0);
    }

    #[test]
    fn engine_gets_new_paths_at_once_and_new_quality_rarely() {
        let mut detector = SilenceDetector::new(0);
        let rtt = |rtt_us| PathStats { path: PathKind::Direct, rtt_us, ..PathStats::default() };
        assert!(detector.is_news(0, &rtt(300)));
        assert!(!detector.is_news(200, &rtt(310)));
        assert!(!detector.is_news(400, &rtt(30_000)));
        assert!(detector.is_news(10_000, &rtt(30_000)));
        assert!(detector.is_news(10_200, &PathStats { path: PathKind::Relay, ..rtt(30_000) }));
    }

    #[test]
    fn idle_leaf_checks_rarely_and_pings_before_its_hub_would() {
        const RTT_MS: u64 = 150;
        let mut detector = SilenceDetector { is_far: true, ..SilenceDetector::new(0) };
        // The second packet comes unasked, just after a check.
        let mut arrivals_ms = vec![0, 21_010];
        let mut pings_count = 0;
        let mut checks_count = 0;
        let mut now_ms = SAMPLE_MS;
        while now_ms < 60_000 {
            let arrived_ms = Vec::from_iter(arrivals_ms.iter().copied().filter(|at_ms| *at_ms <= now_ms));
            detector.sent(now_ms, pings_count);
            assert_eq!(detector.listen(now_ms, 0, arrived_ms.len() as u64, RTT_MS), None);
            if detector.needs_ping(now_ms, RTT_MS, true) {
                assert!(now_ms + RTT_MS < arrived_ms.iter().max().unwrap() + FAR_QUIET_MS, "{now_ms}");
                arrivals_ms.push(now_ms + RTT_MS);
                pings_count += 1;
            }
            checks_count += 1;
            now_ms = detector.next_sample_ms(Pace::Leaf, 0, RTT_MS, true);
        }
        assert_eq!(pings_count, 12);
        assert!(checks_count <= 100, "{checks_count}");
    }

    #[test]
    fn unanswered_frame_speeds_up_the_checks_of_a_leaf_but_not_of_a_hub() {
        let mut detector = SilenceDetector { is_far: true, ..SilenceDetector::new(0) };
        let next_ms = |detector: &SilenceDetector| {
            [Pace::Leaf, Pace::Hub, Pace::Peer].map(|pace| detector.next_sample_ms(pace, 0, 0, true))
        };
        detector.listen(100, 0, 1, 0);
        assert_eq!(next_ms(&detector), [1_000, 1_000, 200]);
        detector.sent(100, 1);
        assert_eq!(next_ms(&detector), [200, 1_000, 200]);
    }
}
