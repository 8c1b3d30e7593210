//! Repeated dials: after a network failure, to new addresses, and after this node has lost an address.

use std::net::SocketAddr;

use super::*;
use crate::limits;
use crate::rig;
use crate::wire::Hello;

const ME: EndpointId = EndpointId([5; 32]);
const PEER: EndpointId = EndpointId([9; 32]);

fn engine() -> Engine {
    rig::lone_engine(ME, Fingerprints::default(), 7)
}

fn seen(port: u16) -> Input {
    Input::Discovered { peer: PEER, name: None, addresses: vec![SocketAddr::from(([127, 0, 0, 1], port))] }
}

fn admitted(conn: u64, dialed: bool) -> Input {
    let hello = Hello { name: crate::NodeName::new("peer").unwrap(), incarnation: 1 };
    let address = Some(SocketAddr::from(([127, 0, 0, 1], 7)));
    rig::connected(ConnId(conn), PEER, hello, dialed, address)
}

fn lost(conn: u64) -> Input {
    Input::Closed { conn: ConnId(conn), why: Disconnect::Other("cut".to_owned()) }
}

fn failed() -> Input {
    Input::DialFailed { peer: PEER, error: DialError::NoAnswer }
}

/// Returns the port at which the peer is dialed.
fn dialed_port(effects: &[Effect]) -> Option<u16> {
    effects.iter().find_map(|effect| match effect {
        Effect::Dial { addresses, .. } => Some(addresses[0].port()),
        _ => None,
    })
}

/// Lets `count` dials fail immediately. Returns the longest wait between two of them.
fn longest_wait(engine: &mut Engine, mut now: u64, count: usize) -> u64 {
    let mut longest = 0;
    for _ in 0..count {
        let next = engine.peers()[0].next_dial_ms.unwrap();
        longest = longest.max(next - now);
        now = next;
        assert!(dialed_port(&engine.handle(now, Input::Tick)).is_some());
        engine.handle(now, failed());
    }
    longest
}

#[test]
fn recently_connected_peer_is_dialed_often_for_a_while() {
    let mut engine = engine();
    engine.handle(0, seen(1));
    engine.handle(0, admitted(1, true));
    engine.handle(60_000, lost(1));
    assert!(longest_wait(&mut engine, 60_000, 100) <= limits::DIAL_RETRY_RECENT_MS_MAX * 5 / 4);
    let later = 60_000 + limits::DIAL_RECENT_MS + limits::DIAL_RETRY_MS_MAX;
    engine.handle(later, Input::Tick);
    engine.handle(later, failed());
    assert!(longest_wait(&mut engine, later, 10) >= limits::DIAL_RETRY_MS_MAX / 2, "the frequent dials end");
}

#[test]
fn new_address_is_dialed_during_a_running_dial() {
    let mut engine = engine();
    assert_eq!(dialed_port(&engine.handle(0, seen(1))), Some(1));
    assert_eq!(dialed_port(&engine.handle(10, seen(1))), None, "the address is the same");
    assert_eq!(dialed_port(&engine.handle(20, seen(2))), Some(2));
    assert_eq!(dialed_port(&engine.handle(30, Input::Tick)), None, "once");
}

#[test]
fn address_loss_redials_connected_peers_and_keeps_their_connections() {
    let mut engine = engine();
    engine.handle(0, seen(7));
    engine.handle(0, admitted(1, false));
    assert_eq!(dialed_port(&engine.handle(20_000, Input::AddressLost)), Some(7));
    assert_eq!(engine.peers()[0].conn, Some(ConnId(1)));
    assert_eq!(dialed_port(&engine.handle(20_001, Input::Tick)), None, "once");
    engine.handle(20_010, failed());
    assert_eq!(engine.peers()[0].conn, Some(ConnId(1)), "the connection may still work");
    engine.handle(20_020, admitted(2, true));
    assert_eq!(engine.peers()[0].conn, Some(ConnId(2)));
}

#[test]
fn address_loss_redials_undiscovered_peers_at_their_last_address() {
    let mut engine = engine();
    engine.handle(0, admitted(1, false));
    assert_eq!(dialed_port(&engine.handle(20_000, Input::AddressLost)), Some(7));
}

#[test]
fn displaced_node_dials_immediately_and_then_backs_off() {
    let mut engine = engine();
    engine.handle(0, seen(1));
    let (mut now, mut waits) = (0, Vec::new());
    for conn in 1..=12 {
        engine.handle(now, admitted(conn, true));
        engine.handle(now + 100, Input::Closed { conn: ConnId(conn), why: Disconnect::DuplicateIdentity });
        let next = engine.peers()[0].next_dial_ms.unwrap();
        waits.push(next - now - 100);
        now = next;
        assert_eq!(dialed_port(&engine.handle(now, Input::Tick)), Some(1));
    }
    assert!(waits[0] <= 2 * limits::DIAL_RETRY_MS_MIN, "{waits:?}");
    assert!(*waits.last().unwrap() >= limits::DIAL_RETRY_MS_MAX / 2, "{waits:?}");
}

#[test]
fn displaced_node_dials_a_peer_that_had_dialed_it() {
    let mut engine = engine();
    engine.handle(0, admitted(1, false));
    engine.handle(100, Input::Closed { conn: ConnId(1), why: Disconnect::DuplicateIdentity });
    assert_eq!(dialed_port(&engine.handle(100 + 2 * limits::DIAL_RETRY_MS_MIN, Input::Tick)), Some(7));
}

#[test]
fn peer_is_dialed_whenever_the_network_is_switched_on() {
    for is_discovered in [true, false] {
        let mut engine = engine();
        if is_discovered {
            engine.handle(0, seen(7));
        }
        for conn in 1..=10 {
            engine.handle(conn * 100, admitted(conn, is_discovered));
            engine.handle(conn * 100 + 10, lost(conn));
            assert_eq!(dialed_port(&engine.handle(conn * 100 + 20, Input::Online)), Some(7));
        }
    }
}

#[test]
fn busy_peer_is_dialed_ever_more_rarely_and_with_jitter() {
    let mut engine = engine();
    engine.handle(0, seen(1));
    engine.handle(0, admitted(1, true));
    engine.handle(20_000, lost(1));
    let mut waits_ms = Vec::new();
    let mut now_ms = engine.peers()[0].next_dial_ms.unwrap();
    for mean_ms in [1_000, 2_000, 4_000, 8_000, 15_000, 15_000] {
        assert!(dialed_port(&engine.handle(now_ms, Input::Tick)).is_some());
        engine.handle(now_ms, Input::DialFailed { peer: PEER, error: DialError::Busy });
        let wait_ms = engine.peers()[0].next_dial_ms.unwrap() - now_ms;
        assert!((mean_ms / 2..=mean_ms * 3 / 2).contains(&wait_ms), "{wait_ms}");
        waits_ms.push(wait_ms);
        now_ms += wait_ms;
    }
    assert_ne!(waits_ms[4], waits_ms[5]);
    engine.handle(now_ms, admitted(2, true));
    engine.handle(now_ms + 20_000, lost(2));
    assert!(engine.peers()[0].next_dial_ms.unwrap() < now_ms + 20_500);
}
