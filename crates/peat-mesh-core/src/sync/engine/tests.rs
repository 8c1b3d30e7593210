use std::net::SocketAddr;

use bytes::{Bytes, BytesMut};

use super::connections::RACE_MS;
use super::*;
use crate::heads::{ChangeHash, Heads};
use crate::id::NodeTag;
use crate::limits;
use crate::rig;
use crate::store::Action;
use crate::wire::{Decoder, Hello, Want, WantStage};
use crate::write::{Committed, WriteOutcome};

const ME: EndpointId = EndpointId([5; 32]);
const SMALLER: EndpointId = EndpointId([1; 32]);
const LARGER: EndpointId = EndpointId([9; 32]);

fn engine() -> Engine {
    rig::lone_engine(ME, Fingerprints::default(), 7)
}

fn seen(peer: EndpointId, port: u16) -> Input {
    Input::Discovered { peer, name: None, addresses: vec![SocketAddr::from(([127, 0, 0, 1], port))] }
}

fn admitted(conn: u64, peer: EndpointId, incarnation: u64, dialed: bool) -> Input {
    let hello = Hello { name: crate::NodeName::new("peer").unwrap(), incarnation };
    rig::connected(ConnId(conn), peer, hello, dialed, None)
}

fn dials(effects: &[Effect]) -> Vec<EndpointId> {
    let dial = |effect: &Effect| match effect {
        Effect::Dial { peer, .. } => Some(*peer),
        _ => None,
    };
    effects.iter().filter_map(dial).collect()
}

fn closes(effects: &[Effect]) -> Vec<(ConnId, Disconnect)> {
    let close = |effect: &Effect| match effect {
        Effect::Close { conn, reason } => Some((*conn, reason.clone())),
        _ => None,
    };
    effects.iter().filter_map(close).collect()
}

fn frames(effects: &[Effect]) -> Vec<(ConnId, Frame)> {
    let frame = |effect: &Effect| match effect {
        Effect::Send { conn, frame } => {
            let frame = Decoder::default().take(&mut BytesMut::from(&frame[..])).unwrap().unwrap();
            Some((*conn, frame))
        }
        _ => None,
    };
    effects.iter().filter_map(frame).collect()
}

fn connected(engine: &Engine) -> Vec<ConnId> {
    engine.peers().iter().filter_map(|view| view.conn).collect()
}

fn written(doc: &str, number: u8, source: Source, bytes: usize) -> WriteOutcome {
    let written = Committed {
        heads: Heads::new(vec![ChangeHash([number; 32])]),
        seq: Some(number.into()),
        action: Action::Put,
        created: true,
        new: Bytes::from(vec![number; bytes]),
        missing: false,
        fate: crate::write::WriteFate::Applied,
        deadline_ms: None,
        half_life_ms: None,
        may_have_moved: false,
        purge: None,
    };
    WriteOutcome { doc: doc.parse().unwrap(), source, result: Ok(written) }
}

#[test]
fn smaller_id_dials_first_and_larger_id_waits() {
    let mut engine = engine();
    assert_eq!(dials(&engine.handle(0, seen(LARGER, 1))), [LARGER]);
    assert_eq!(dials(&engine.handle(0, seen(SMALLER, 1))), []);
    assert_eq!(engine.next_wakeup(), Some(limits::DIAL_GRACE_MS));
    assert_eq!(dials(&engine.handle(limits::DIAL_GRACE_MS, Input::Tick)), [SMALLER]);
}

#[test]
fn peer_without_address_is_dialed_over_relays() {
    let nowhere = || Input::Discovered { peer: LARGER, name: None, addresses: Vec::new() };
    let mut direct = engine();
    assert_eq!(dials(&direct.handle(0, nowhere())), []);
    assert_eq!(direct.next_wakeup(), None);
    let mut relayed = engine();
    relayed.set_relayed(true);
    assert_eq!(dials(&relayed.handle(0, nowhere())), [LARGER]);
    relayed.handle(1, Input::Forgotten { peer: LARGER });
    relayed.handle(1, Input::DialFailed { peer: LARGER, error: DialError::NoAnswer });
    assert_eq!(relayed.next_wakeup(), None, "discovery no longer lists the peer");
}

#[test]
fn unreachable_peer_is_dialed_forever_with_growing_waits() {
    let mut engine = engine();
    engine.handle(0, seen(LARGER, 1));
    let (mut now, mut waits) = (0, Vec::new());
    for _ in 0..12 {
        engine.handle(now, Input::DialFailed { peer: LARGER, error: DialError::NoAnswer });
        let next = engine.next_wakeup().unwrap();
        waits.push(next - now);
        now = next;
        assert_eq!(dials(&engine.handle(now, Input::Tick)), [LARGER]);
    }
    assert!(waits[0] <= 2 * limits::DIAL_RETRY_MS_MIN, "{waits:?}");
    assert!(waits.iter().all(|wait| *wait <= limits::DIAL_RETRY_MS_MAX * 5 / 4), "{waits:?}");
    assert!(*waits.last().unwrap() >= limits::DIAL_RETRY_MS_MAX / 2, "{waits:?}");
    assert_eq!(engine.peers()[0].last_error.as_deref(), Some(DialError::NoAnswer.to_string().as_str()));
}

#[test]
fn changed_address_is_dialed_immediately() {
    let mut engine = engine();
    engine.handle(0, seen(LARGER, 1));
    engine.handle(10, Input::DialFailed { peer: LARGER, error: DialError::NoAnswer });
    assert_eq!(dials(&engine.handle(11, seen(LARGER, 1))), [], "the address is the same");
    assert_eq!(dials(&engine.handle(12, seen(LARGER, 2))), [LARGER]);
}

#[test]
fn simultaneous_dials_keep_the_connection_of_the_smaller_id() {
    for peer_first in [true, false] {
        let mut engine = engine();
        // This node has the smaller id, so the connection that it dialed stays.
        let (kept, given_up) = if peer_first { (2, 1) } else { (1, 2) };
        engine.handle(0, admitted(1, LARGER, 1, !peer_first));
        let effects = engine.handle(5, admitted(2, LARGER, 1, peer_first));
        assert_eq!(closes(&effects), [(ConnId(given_up), Disconnect::Duplicate)]);
        assert_eq!(connected(&engine), [ConnId(kept)]);
        engine.handle(6, Input::Closed { conn: ConnId(given_up), why: Disconnect::Duplicate });
        assert_eq!(connected(&engine), [ConnId(kept)]);
    }
}

#[test]
fn later_dial_of_a_peer_replaces_the_old_connection() {
    let mut engine = engine();
    engine.handle(0, admitted(1, LARGER, 1, true));
    let effects = engine.handle(RACE_MS, admitted(2, LARGER, 1, false));
    assert_eq!(closes(&effects), [(ConnId(1), Disconnect::Duplicate)]);
    assert_eq!(connected(&engine), [ConnId(2)]);
}

#[test]
fn restarted_peer_replaces_its_old_connection() {
    let mut engine = engine();
    engine.handle(0, admitted(1, LARGER, 1, true));
    let effects = engine.handle(1, admitted(2, LARGER, 2, false));
    assert_eq!(closes(&effects), [(ConnId(1), Disconnect::DuplicateIdentity)]);
    assert_eq!(connected(&engine), [ConnId(2)]);
}

#[test]
fn duplicate_identity_is_reported() {
    let mut engine = engine();
    let effects = engine.handle(0, admitted(1, ME, 2, false));
    assert_eq!(closes(&effects), [(ConnId(1), Disconnect::DuplicateIdentity)]);
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Notify(Event::DuplicateIdentity { .. }))));
    engine.handle(1, admitted(2, LARGER, 1, true));
    let later = limits::IDENTITY_REPORT_EVERY_MS;
    let effects = engine.handle(later, Input::Closed { conn: ConnId(2), why: Disconnect::DuplicateIdentity });
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Notify(Event::DuplicateIdentity { .. }))));
}

#[test]
fn change_goes_to_peers_that_are_not_in_its_audience() {
    let mut engine = engine();
    engine.handle(0, admitted(1, LARGER, 1, true));
    engine.handle(0, admitted(2, SMALLER, 1, true));
    let effects = engine.handle(1, Input::Committed(vec![written("c/x", 1, Source::Client, 10)]));
    let sent = frames(&effects);
    assert_eq!(sent.len(), 2);
    let Frame::Changes(changes) = &sent[0].1 else { panic!("{sent:?}") };
    let mut audience = changes.audience.clone();
    audience.sort_unstable();
    assert_eq!(audience, [SMALLER.tag(), ME.tag(), LARGER.tag()]);

    let from_larger = |audience: &[NodeTag]| Source::Peer {
        conn: ConnId(1),
        name: crate::NodeName::new("peer").unwrap(),
        audience: audience.into(),
        repair: false,
        met: Default::default(),
        is_authority: false,
    };
    let all_told = written("c/y", 2, from_larger(&[SMALLER.tag(), ME.tag(), LARGER.tag()]), 10);
    assert_eq!(frames(&engine.handle(2, Input::Committed(vec![all_told]))), []);
    let one_not_told = written("c/z", 3, from_larger(&[ME.tag(), LARGER.tag()]), 10);
    let sent = frames(&engine.handle(3, Input::Committed(vec![one_not_told])));
    assert_eq!(sent.iter().map(|(conn, _)| *conn).collect::<Vec<_>>(), [ConnId(2)]);
}

#[test]
fn full_send_window_stops_pushes_until_the_next_reconciliation() {
    let mut engine = engine();
    let megabyte = 1024 * 1024;
    let pushes = (1..=20).map(|n| Input::Committed(vec![written("c/x", n, Source::Client, megabyte)]));
    let mut unsent = 0;
    for input in std::iter::once(admitted(1, LARGER, 1, true)).chain(pushes) {
        for effect in engine.handle(1, input) {
            if let Effect::Send { frame, .. } = effect {
                unsent += limits::frame_cost_bytes(frame.len());
            }
        }
    }
    assert!(unsent <= limits::SEND_WINDOW_BYTES + limits::FRAME_OVERHEAD_BYTES, "{unsent}");
    engine.handle(1_000, Input::Sent { conn: ConnId(1), bytes: unsent });
    let wakeup = engine.next_wakeup().unwrap();
    assert!(wakeup < 1_000 + limits::RECONCILE_EVERY_MS, "{wakeup}");
    let sent = frames(&engine.handle(wakeup, Input::Tick));
    assert!(matches!(sent[..], [(_, Frame::Probe { .. })]), "{sent:?}");
}

#[test]
fn second_hello_ends_the_connection_and_sets_last_error() {
    let mut engine = engine();
    engine.handle(0, seen(LARGER, 1));
    engine.handle(0, admitted(1, LARGER, 1, true));
    let hello = Hello { name: crate::NodeName::new("peer").unwrap(), incarnation: 1 };
    let effects = engine.handle(1, Input::Received { conn: ConnId(1), frame: Frame::Hello(hello) });
    assert!(matches!(closes(&effects)[..], [(ConnId(1), Disconnect::Violation { .. })]));
    let view = &engine.peers()[0];
    assert_eq!(view.last_error.as_deref(), Some("a second hello on one connection"));
    assert!(view.next_dial_ms.is_some(), "the peer is dialed again later");
}

#[test]
fn equal_nodes_exchange_one_small_frame_each_way() {
    let (mut left, mut right) = (engine(), rig::lone_engine(LARGER, Fingerprints::default(), 8));
    for number in 0..200 {
        let outcome = || Input::Committed(vec![written(&format!("c/{number}"), 1, Source::Client, 1)]);
        left.handle(0, outcome());
        right.handle(0, outcome());
    }
    let probe = frames(&left.handle(0, admitted(1, LARGER, 1, true)));
    right.handle(0, admitted(1, ME, 1, false));
    let [(_, probe @ Frame::Probe { .. })] = &probe[..] else { panic!("{probe:?}") };
    let answer = frames(&right.handle(1, Input::Received { conn: ConnId(1), frame: probe.clone() }));
    let [(_, answer @ Frame::InStep { .. })] = &answer[..] else { panic!("{answer:?}") };
    left.handle(2, Input::Received { conn: ConnId(1), frame: answer.clone() });
    assert!(left.peers()[0].in_sync && right.peers()[0].in_sync);
}

#[test]
fn short_connections_do_not_reset_the_backoff() {
    let mut engine = engine();
    engine.handle(0, seen(LARGER, 1));
    let (mut now, mut waits) = (0, Vec::new());
    for conn in 0..10 {
        engine.handle(now, admitted(conn, LARGER, 1, true));
        engine.handle(now + 1, Input::Closed { conn: ConnId(conn), why: Disconnect::Other(String::new()) });
        waits.push(engine.next_wakeup().unwrap() - now);
        now = engine.next_wakeup().unwrap();
        engine.handle(now, Input::Tick);
    }
    assert!(*waits.last().unwrap() >= limits::DIAL_RETRY_MS_MAX / 2, "{waits:?}");
    engine.handle(now, admitted(99, LARGER, 1, true));
    now += 60_000;
    engine.handle(now, Input::Closed { conn: ConnId(99), why: Disconnect::Other(String::new()) });
    assert!(engine.next_wakeup().unwrap() - now <= 2 * limits::DIAL_RETRY_MS_MIN, "the backoff is reset");
}

#[test]
fn permanent_difference_lengthens_the_reconciliation_interval() {
    let mut engine = engine();
    engine.handle(0, Input::Committed(vec![written("c/x", 1, Source::Client, 1)]));
    engine.handle(0, admitted(1, LARGER, 1, true));
    let (mut now, mut probes) = (0, 0);
    while now < 60_000 {
        now = engine.next_wakeup().unwrap().max(now + 1);
        for (_, frame) in frames(&engine.handle(now, Input::Tick)) {
            if let Frame::Probe { .. } = frame {
                probes += 1;
                // The peer requests heads that no node has.
                let heads = Heads::new(vec![ChangeHash([9; 32])]);
                let want = Want { doc: "c/x".parse().unwrap(), stage: WantStage::Last, heads, have: vec![] };
                engine.handle(now, Input::Received { conn: ConnId(1), frame: Frame::Want(vec![want]) });
                engine.handle(now, Input::ReadDone { conn: ConnId(1), answer: Box::default() });
            }
        }
    }
    assert!((8..40).contains(&probes), "{probes} in a minute");
}

#[test]
fn replaced_connection_is_reported_only_if_the_replacement_fails() {
    let events =
        |effects: &[Effect]| effects.iter().filter(|effect| matches!(effect, Effect::Notify(_))).count();
    let mut engine = engine();
    assert_eq!(events(&engine.handle(0, admitted(1, LARGER, 1, false))), 1);
    assert_eq!(events(&engine.handle(5, Input::Closed { conn: ConnId(1), why: Disconnect::Duplicate })), 0);
    assert_eq!(events(&engine.handle(9, admitted(2, LARGER, 1, true))), 0);
    assert_eq!(connected(&engine), [ConnId(2)]);
    assert_eq!(events(&engine.handle(20, Input::Closed { conn: ConnId(2), why: Disconnect::Duplicate })), 0);
    let wakeup = engine.next_wakeup().unwrap();
    assert_eq!(events(&engine.handle(wakeup, Input::Tick)), 1);
    assert_eq!(events(&engine.handle(wakeup + 1, admitted(3, LARGER, 1, true))), 1);
}

fn probe_round(effects: &[Effect]) -> Option<u32> {
    frames(effects).iter().find_map(|(_, frame)| match frame {
        Frame::Probe { round, .. } => Some(*round),
        _ => None,
    })
}

#[test]
fn shutdown_starts_a_reconciliation_and_ends_when_in_sync() {
    let mut engine = engine();
    assert!(engine.is_drained(0), "there are no peers");
    engine.handle(0, admitted(1, LARGER, 1, false));
    engine.handle(0, Input::Committed(vec![written("c/x", 1, Source::Client, 10)]));
    assert!(!engine.is_drained(60_000), "no shutdown was requested");
    let round = probe_round(&engine.handle(100, Input::Drain)).expect("the shutdown starts a reconciliation");
    assert!(!engine.is_drained(100));
    engine.handle(101, Input::Sent { conn: ConnId(1), bytes: 1_000_000 });
    engine.handle(102, Input::Received { conn: ConnId(1), frame: Frame::InStep { round } });
    assert!(engine.is_drained(102));
}

#[test]
fn shutdown_does_not_wait_for_peers_in_sync() {
    let mut engine = engine();
    let round = probe_round(&engine.handle(0, admitted(1, LARGER, 1, true))).unwrap();
    assert_eq!(engine.lacking(), [ConnId(1)]);
    engine.handle(1, Input::Received { conn: ConnId(1), frame: Frame::InStep { round } });
    // From here on, the peer does not answer.
    engine.handle(100, Input::Drain);
    assert!(engine.is_drained(100));
    assert_eq!(engine.lacking(), []);
    engine.handle(101, Input::Committed(vec![written("c/x", 1, Source::Client, 10)]));
    assert!(!engine.is_drained(101));
    assert_eq!(engine.lacking(), [ConnId(1)]);
    engine.handle(2_100, Input::Silent { conn: ConnId(1) });
    assert_eq!(engine.lacking(), [], "a silent peer receives nothing");
}

#[test]
fn shutdown_waits_until_peers_stop_requesting() {
    let mut engine = engine();
    let outcome = written("c/x", 1, Source::Client, 10);
    let heads = outcome.result.as_ref().unwrap().heads.clone();
    engine.handle(0, Input::Committed(vec![outcome]));
    engine.handle(0, admitted(1, LARGER, 1, false));
    engine.handle(100, Input::Drain);
    engine.handle(101, Input::Sent { conn: ConnId(1), bytes: 1_000_000 });
    let want = Want { doc: "c/x".parse().unwrap(), stage: WantStage::Last, heads, have: vec![] };
    let effects = engine.handle(900, Input::Received { conn: ConnId(1), frame: Frame::Want(vec![want]) });
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Read { .. })));
    assert!(!engine.is_drained(60_000), "the answer is not read yet");
    engine.handle(1_000, Input::ReadDone { conn: ConnId(1), answer: Box::default() });
    let sent = || Input::Sent { conn: ConnId(1), bytes: 1_000_000 };
    engine.handle(2_000, sent());
    // The last probe leaves, too.
    engine.handle(2_000, sent());
    let mut now = 2_000;
    while !engine.is_drained(now) {
        assert!(now < 2_000 + limits::LEAVE_QUIET_MS, "{now}");
        now = engine.next_wakeup().unwrap().max(now + 1);
        engine.handle(now, Input::Tick);
        engine.handle(now, sent());
    }
    assert_eq!(now, 2_000 + limits::LEAVE_QUIET_MS, "the timer wakes the engine");
}

#[test]
fn shutdown_does_not_spin_while_a_peer_reads_nothing() {
    let mut engine = engine();
    for (conn, peer) in [(1, LARGER), (2, SMALLER)] {
        engine.handle(0, admitted(conn, peer, 1, false));
    }
    engine.handle(100, Input::Drain);
    engine.handle(101, Input::Sent { conn: ConnId(1), bytes: 1_000_000 });
    let mut now = 101;
    for both_read in [false, true] {
        if both_read {
            engine.handle(now, Input::Sent { conn: ConnId(2), bytes: 1_000_000 });
        }
        for _ in 0..5 {
            let next = engine.next_wakeup().unwrap();
            assert!(next > now, "the next wakeup at {next} is not after {now}");
            now = next;
            engine.handle(now, Input::Tick);
            engine.handle(now, Input::Sent { conn: ConnId(1), bytes: 1_000_000 });
            if both_read {
                engine.handle(now, Input::Sent { conn: ConnId(2), bytes: 1_000_000 });
            }
        }
        assert!(now > 101 + limits::LEAVE_QUIET_MS);
        assert_eq!(engine.is_drained(now), both_read);
        if both_read {
            return;
        }
    }
}
