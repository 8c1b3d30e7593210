//! Turns the counters of iroh's sockets into IP bytes.
//!
//! iroh counts the payload for each kind of path, but not how many datagrams it sends, and each datagram has headers. The
//! statistics of the connections fill that gap. What is sent outside of a connection is mostly a handshake in full datagrams.

use std::sync::Arc;
use std::time::Instant;

use iroh::endpoint::Connection;
use iroh::metrics::EndpointMetrics;
use peat_mesh_core::usage::ByteCount;

use super::icmp::Bounces;
use super::relay::{PING_AFTER, RelayEvent};
use super::{UDP_V4_HEADER_BYTES, V6_EXTRA_BYTES};
use crate::transport::traffic::{Datagrams, LeafTraffic};

/// Size of the datagrams of a handshake, in bytes.
const HANDSHAKE_DATAGRAM_BYTES: u64 = 1_200;
/// Largest datagram that QUIC sends, in bytes.
const DATAGRAM_BYTES_MAX: u64 = 1_452;

/// Most earlier dials that count as rejected after an attempt was. iroh makes fewer between two tests of the relays, so any others
/// belong to an outage in which this node made no attempt.
const CORRECTED_DIALS_COUNT_MAX: u64 = 32;

/// The payload in one direction, in bytes.
#[derive(Debug, Clone, Copy)]
struct PayloadBytes {
    v4: u64,
    v6: u64,
    relayed: u64,
}

impl PayloadBytes {
    fn total(self) -> u64 {
        self.v4 + self.v6 + self.relayed
    }

    /// Returns the part of the payload that went through a relay, assuming the size of the datagrams of the connections.
    fn relayed_datagrams(self, connections: Datagrams) -> Datagrams {
        let bytes = self.relayed.min(connections.bytes);
        let count = share(connections.count, bytes, connections.bytes);
        Datagrams {
            count: count + (self.relayed - bytes).div_ceil(HANDSHAKE_DATAGRAM_BYTES),
            bytes: self.relayed,
        }
    }

    /// Leaves out what has never left the machine: iroh counts a datagram even if there is no route for it, as in a dead zone.
    /// Returns how many of `count` direct datagrams remain.
    fn drop_unrouted(&mut self, mut count: u64, unrouted_counts: [u64; 2], received: Self) -> u64 {
        let families = [(&mut self.v4, received.v4), (&mut self.v6, received.v6)];
        for ((sent_bytes, received_bytes), unrouted_count) in families.into_iter().zip(unrouted_counts) {
            if *sent_bytes > 0 && received_bytes == 0 && unrouted_count > 0 {
                (*sent_bytes, count) = (0, count.saturating_sub(unrouted_count));
            }
        }
        let bytes = self.v4 + self.v6;
        count.min(bytes).max(bytes.div_ceil(DATAGRAM_BYTES_MAX))
    }

    /// Returns the size of the direct payload with the headers of this many datagrams, in bytes.
    fn direct_bytes(self, count: u64) -> u64 {
        let bytes = self.v4 + self.v6;
        let count = count.min(bytes);
        bytes + count * UDP_V4_HEADER_BYTES + share(count * V6_EXTRA_BYTES, self.v6, bytes)
    }
}

/// Returns `value × part / whole`, rounded, or 0 if `whole` is 0.
fn share(value: u64, part: u64, whole: u64) -> u64 {
    let product = u128::from(value) * u128::from(part) + u128::from(whole / 2);
    product.checked_div(whole.into()).unwrap_or(0) as u64
}

type Counters = [u64; 10];

fn read(metrics: &EndpointMetrics) -> Counters {
    let socket = &metrics.socket;
    [
        socket.send_ipv4.get(),
        socket.send_ipv6.get(),
        socket.send_relay.get(),
        socket.recv_data_ipv4.get(),
        socket.recv_data_ipv6.get(),
        socket.recv_data_relay.get(),
        socket.recv_datagrams.get(),
        socket.relay_conns_success.get(),
        socket.relay_conns_failed.get(),
        socket.relay_conns_closed.get(),
    ]
}

#[derive(Default)]
pub(super) struct EndpointCounters {
    /// Each endpoint with its last reading. A leaf with relays gets a new endpoint whenever it falls asleep.
    endpoints: Vec<(EndpointMetrics, Counters)>,
    connections: LeafTraffic,
    /// What the connections had sent and received at the last reading.
    counted: [Datagrams; 2],
    /// Since when the connection to the relay has carried nothing; `None` without one.
    relay_idle_since: Option<Instant>,
    uses_ipv6: bool,
    /// How this node's own last attempt at a relay was rejected. iroh only counts its failed dials, so they are taken to end alike.
    rejection: Option<RelayEvent>,
    /// The failed dials since that attempt that were counted as dials without an answer.
    unanswered_count: u64,
}

impl EndpointCounters {
    pub(super) fn add_endpoint(&mut self, metrics: &EndpointMetrics) {
        self.endpoints.push((metrics.clone(), Counters::default()));
    }

    pub(super) fn add_connection(&mut self, connection: &Connection) {
        self.connections.add(connection);
    }

    /// Returns whether the last direct datagrams came over IPv6, which iroh then also prefers for a relay.
    pub(super) fn uses_ipv6(&self) -> bool {
        self.uses_ipv6
    }

    /// Notes how an attempt of this node at a relay has ended. If it was rejected, returns what the dials before it were counted too low.
    pub(super) fn learn_from(&mut self, attempt: RelayEvent) -> ByteCount {
        let unanswered_count = std::mem::take(&mut self.unanswered_count).min(CORRECTED_DIALS_COUNT_MAX);
        self.rejection = matches!(attempt, RelayEvent::RejectedDial { .. }).then_some(attempt);
        let [counted, real] = [RelayEvent::FailedDial, self.rejection.unwrap_or(RelayEvent::FailedDial)]
            .map(|event| event.bytes(self.uses_ipv6));
        ByteCount {
            sent: unanswered_count * (real.sent - counted.sent),
            received: unanswered_count * (real.received - counted.received),
        }
    }

    /// Returns how much the counters have grown, and the number of open connections to relays.
    fn take_counters(&mut self) -> (Counters, u64) {
        let (mut new, mut relays_count) = (Counters::default(), 0);
        self.endpoints.retain_mut(|(metrics, last)| {
            // The counters of a closed endpoint are final once all its tasks have dropped them.
            let is_alive = Arc::strong_count(&metrics.socket) > 1;
            let now = read(metrics);
            for ((new, now), last) in new.iter_mut().zip(now).zip(std::mem::replace(last, now)) {
                *new += now - last;
            }
            let [.., opened, _, closed] = now;
            relays_count += if is_alive { opened.saturating_sub(closed) } else { 0 };
            is_alive
        });
        (new, relays_count)
    }

    /// Returns the IP bytes since the last call. `unrouted_counts` are the datagrams for which the system had no route meanwhile.
    pub(super) fn take_new(&mut self, unrouted_counts: [u64; 2], bounces: &mut Bounces) -> ByteCount {
        let now = self.connections.datagrams();
        let [connections_out, connections_in] = [0, 1].map(|way| now[way].since(self.counted[way]));
        self.counted = [0, 1].map(|way| self.counted[way].max(now[way]));
        let (
            [out_v4, out_v6, out_relayed, in_v4, in_v6, in_relayed, in_count, logins, failures, _],
            relays_count,
        ) = self.take_counters();
        let mut sent = PayloadBytes { v4: out_v4, v6: out_v6, relayed: out_relayed };
        let received = PayloadBytes { v4: in_v4, v6: in_v6, relayed: in_relayed };
        if in_v4 + in_v6 > 0 {
            self.uses_ipv6 = in_v6 > 0;
        }

        // Address discovery gets about one datagram back for each that it sends, and a failed dial gets none.
        let other_bytes = sent.total().saturating_sub(connections_out.bytes);
        let answers_count = in_count.saturating_sub(connections_in.count).min(other_bytes);
        let out_count =
            connections_out.count + other_bytes.div_ceil(HANDSHAKE_DATAGRAM_BYTES).max(answers_count);
        let (relayed_out, relayed_in) =
            (sent.relayed_datagrams(connections_out), received.relayed_datagrams(connections_in));
        let direct_out_count =
            sent.drop_unrouted(out_count.saturating_sub(relayed_out.count), unrouted_counts, received);
        let direct_in_count = in_count.saturating_sub(relayed_in.count);
        let mut bytes = ByteCount {
            sent: sent.direct_bytes(direct_out_count),
            received: received.direct_bytes(direct_in_count),
        };
        bounces.sent(direct_out_count, bytes.sent, sent.v6 > sent.v4);
        bounces.answered(direct_in_count);

        let pings_count = self.take_pings(relays_count, out_relayed + in_relayed > 0);
        bytes += RelayEvent::Datagrams { sent: relayed_out, received: relayed_in }.bytes(self.uses_ipv6);
        // A login ends the rejections, so later failures can have any cause.
        self.rejection.take_if(|_| logins > 0 && failures == 0);
        self.unanswered_count += if self.rejection.is_none() { failures } else { 0 };
        let failure = self.rejection.unwrap_or(RelayEvent::FailedDial);
        for (event, count) in
            [(RelayEvent::Login, logins), (failure, failures), (RelayEvent::Ping, pings_count)]
        {
            let one = event.bytes(self.uses_ipv6);
            bytes += ByteCount { sent: count * one.sent, received: count * one.received };
        }
        bytes
    }

    /// Returns how many pings have kept idle connections to relays alive since the last call.
    fn take_pings(&mut self, relays_count: u64, was_busy: bool) -> u64 {
        let now = Instant::now();
        let since = self.relay_idle_since.filter(|_| !was_busy).unwrap_or(now);
        let count = (now - since).div_duration_f64(PING_AFTER) as u32;
        self.relay_idle_since = (relays_count > 0).then(|| since + PING_AFTER * count);
        u64::from(count) * relays_count
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_dials_cost_as_much_as_the_last_own_attempt() {
        let (metrics, mut counters) = (EndpointMetrics::default(), EndpointCounters::default());
        counters.add_endpoint(&metrics);
        let fail_twice = |counters: &mut EndpointCounters| {
            metrics.socket.relay_conns_failed.inc_by(2);
            counters.take_new([0; 2], &mut Bounces::default())
        };
        let twice = |event: RelayEvent| {
            let mut bytes = event.bytes(false);
            bytes += event.bytes(false);
            bytes
        };
        let rejection = RelayEvent::RejectedDial { is_tls: false };
        let mut first = fail_twice(&mut counters);
        assert_eq!(first, twice(RelayEvent::FailedDial));
        first += counters.learn_from(rejection);
        assert_eq!([first, fail_twice(&mut counters)], [twice(rejection); 2]);
        assert_eq!(counters.learn_from(RelayEvent::FailedDial), ByteCount::default());
        assert_eq!(fail_twice(&mut counters), twice(RelayEvent::FailedDial));
    }
}
