//! Finds out with 15 bytes whether a node listens at an address. The packets of a dial have 1,200 bytes each.
//!
//! A knock is a QUIC packet of a reserved version, which the QUIC library answers with its versions. An answer proves nothing,
//! and a firewall can drop knocks. So they only decide when a peer is dialed or accepted.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use iroh::Endpoint;
use tokio::net::UdpSocket;
use tokio::time::{Instant, sleep_until, timeout};

use super::TransportState;
use super::dial::KNOCK_EVERY;

use super::TrafficMeter;

/// A long header up to its connection id of 8 bytes. RFC 9000, section 15, reserves the version.
const HEADER: [u8; 6] = [0xc0, 0x1a, 0x2a, 0x3a, 0x4a, 8];
/// Interval of the knocks of a node at its own socket.
const OWN_KNOCK_EVERY: Duration = Duration::from_millis(500);

/// Knocks at all addresses until one answers, and returns that address. Never returns without an answer.
pub(super) async fn until_answered(
    shared: &TransportState,
    addresses: &[SocketAddr],
    every: Duration,
) -> SocketAddr {
    let mut knocks = FuturesUnordered::new();
    for own in shared.endpoint.get().await.bound_sockets() {
        for to in addresses.iter().copied().filter(|to| to.is_ipv4() == own.is_ipv4()) {
            knocks.push(async move { knock(&shared.meter, own, to, every).await.map(|()| to) });
        }
    }
    while let Some(result) = knocks.next().await {
        if let Ok(address) = result {
            return address;
        }
    }
    std::future::pending().await
}

/// Knocks every [`KNOCK_EVERY`] until a knock is answered within `rtt_max`. Returns its round-trip time.
pub(super) async fn until_answered_within(
    shared: &TransportState,
    addresses: &[SocketAddr],
    rtt_max: Duration,
) -> Duration {
    let (mut knocks, mut next) = (FuturesUnordered::new(), Instant::now());
    loop {
        tokio::select! {
            () = sleep_until(next) => {
                let sent = Instant::now();
                let answered = timeout(rtt_max, until_answered(shared, addresses, 2 * rtt_max));
                knocks.push(async move { answered.await.map(|_| sent.elapsed()) });
                next = sent + KNOCK_EVERY;
            }
            Some(result) = knocks.next() => if let Ok(rtt) = result {
                return rtt;
            }
        }
    }
}

/// Waits until this node has read the packets that are in its socket now: its own knock queues behind them. The QUIC library
/// does not tell how far it is behind.
pub(super) async fn until_caught_up(endpoint: &Endpoint, is_ipv6: bool) {
    let Some(mut own) = endpoint.bound_sockets().into_iter().min_by_key(|own| own.is_ipv6() != is_ipv6)
    else {
        return;
    };
    match own.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => own.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(ip) if ip.is_unspecified() => own.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    // Fails at once if this machine lacks the address. Only the slots limit the handshakes then.
    let _ = knock(&TrafficMeter::default(), own, own, OWN_KNOCK_EVERY).await;
}

/// Returns a knock. The answer repeats its `id`.
pub(super) fn packet(id: [u8; 8]) -> Vec<u8> {
    [&HEADER[..], &id, &[0]].concat()
}

async fn knock(
    meter: &TrafficMeter,
    own: SocketAddr,
    to: SocketAddr,
    every: Duration,
) -> std::io::Result<()> {
    let socket = UdpSocket::bind((own.ip(), 0)).await?;
    let id: [u8; 8] = rand::random();
    let packet = packet(id);
    let mut answer = [0; 128];
    loop {
        // Fails while this machine has no route.
        if let Ok(bytes) = socket.send_to(&packet, to).await {
            meter.sent(to, bytes);
        }
        let next = Instant::now() + every;
        while let Ok(received) = tokio::time::timeout_at(next, socket.recv_from(&mut answer)).await {
            let (bytes, from) = received?;
            meter.received(from, bytes);
            if answer[..bytes].windows(id.len()).any(|bytes| bytes == id) {
                return Ok(());
            }
        }
    }
}
