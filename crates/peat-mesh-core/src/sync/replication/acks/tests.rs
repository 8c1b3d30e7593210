use std::collections::VecDeque;

use bytes::BytesMut;

use super::*;
use crate::heads::ChangeHash;
use crate::index::fingerprints::{Fingerprints, Summary};
use crate::rig;
use crate::scope::{LinkScopes, Scope};
use crate::store::Action;
use crate::sync::Engine;
use crate::sync::io::{Disconnect, Effect, Input};
use crate::wire::{Decoder, Hello};
use crate::write::{Committed, Source, WriteOutcome};

const PEER: EndpointId = EndpointId([9; 32]);
const OTHER: EndpointId = EndpointId([8; 32]);

fn engine() -> Engine {
    rig::lone_engine(EndpointId([5; 32]), Fingerprints::default(), 7)
}

fn meets(conn: u64, peer: EndpointId) -> Input {
    let name = NodeName::new(if peer == PEER { "peer" } else { "other" }).unwrap();
    let hello = Hello { name, incarnation: 1 };
    rig::connected(ConnId(conn), peer, hello, true, None)
}

fn heads(number: u8) -> Heads {
    Heads::new(vec![ChangeHash([number; 32])])
}

fn written(doc: &str, number: u8) -> Input {
    let written = Committed {
        heads: heads(number),
        seq: Some(number.into()),
        action: Action::Put,
        created: true,
        new: vec![number].into(),
        missing: false,
        fate: crate::write::WriteFate::Applied,
        deadline_ms: None,
        half_life_ms: None,
        may_have_moved: false,
        purge: None,
    };
    Input::Committed(vec![WriteOutcome {
        doc: doc.parse().unwrap(),
        source: Source::Client,
        result: Ok(written),
    }])
}

fn version(doc: &str, number: u8) -> WaitFor {
    WaitFor::Document { doc: doc.parse().unwrap(), heads: heads(number) }
}

fn waits(wait: u64, what: WaitFor) -> Input {
    Input::Wait { wait, what }
}

fn came(conn: u64, frame: Frame) -> Input {
    Input::Received { conn: ConnId(conn), frame }
}

fn frames(effects: &[Effect]) -> Vec<(u64, Frame)> {
    let frame = |effect: &Effect| match effect {
        Effect::Send { conn, frame } => {
            let frame = Decoder::default().take(&mut BytesMut::from(&frame[..])).unwrap().unwrap();
            Some((conn.0, frame))
        }
        _ => None,
    };
    effects.iter().filter_map(frame).collect()
}

fn probe(effects: &[Effect]) -> Option<(u32, Summary)> {
    frames(effects).into_iter().find_map(|(_, frame)| match frame {
        Frame::Probe { round, all } => Some((round, all)),
        _ => None,
    })
}

#[test]
fn request_for_an_ack_follows_the_change() {
    let mut engine = engine();
    engine.handle(0, meets(1, PEER));
    let pushed = frames(&engine.handle(1, written("c/x", 1)));
    assert!(matches!(pushed[..], [(1, Frame::Changes(_))]), "{pushed:?}");
    let asked = frames(&engine.handle(1, waits(3, version("c/x", 1))));
    assert_eq!(asked, [(1, Frame::Confirm { id: 3, doc: "c/x".parse().unwrap(), heads: heads(1) })]);
    assert_eq!((engine.confirmed_by(3).count(), engine.is_held_by_all(3)), (0, false));
    let before = engine.acks_version();
    engine.handle(2, came(1, Frame::Confirmed { id: 3 }));
    assert_ne!(engine.acks_version(), before);
    engine.handle(2, came(1, Frame::Confirmed { id: 3 }));
    engine.handle(2, came(1, Frame::Confirmed { id: 4 }));
    assert_eq!((engine.confirmed_by(3).count(), engine.is_held_by_all(3)), (1, true));
    assert_eq!(engine.holding(3).iter().map(|(_, it)| *it).collect::<Vec<_>>(), [ReplicaState::Yes]);
    engine.handle(3, Input::CancelWait { wait: 3 });
    assert_eq!(engine.holding(3)[0].1, ReplicaState::NotYet, "the wait is over");
}

#[test]
fn new_connection_gets_open_requests_for_acks() {
    let mut engine = engine();
    engine.handle(0, written("c/x", 1));
    engine.handle(0, waits(3, version("c/x", 1)));
    assert!(engine.is_held_by_all(3), "there are no peers");
    let is_asked = |effects: &[Effect]| {
        frames(effects).iter().any(|(_, frame)| matches!(frame, Frame::Confirm { id: 3, .. }))
    };
    assert!(is_asked(&engine.handle(1, meets(1, PEER))));
    engine.handle(2, Input::Closed { conn: ConnId(1), why: Disconnect::Other("cut".to_owned()) });
    assert_eq!(engine.holding(3)[0].1, ReplicaState::NotConnected);
    assert!(is_asked(&engine.handle(3, meets(2, PEER))));
    engine.handle(4, came(2, Frame::Confirmed { id: 3 }));
    engine.handle(5, Input::Closed { conn: ConnId(2), why: Disconnect::Other("cut".to_owned()) });
    assert_eq!(engine.confirmed_by(3).count(), 1, "the peer has the document, connected or not");
}

#[test]
fn request_for_an_ack_waits_for_the_send_window() {
    let mut engine = engine();
    engine.handle(0, meets(1, PEER));
    let large = 2 * limits::SEND_WINDOW_BYTES;
    engine.sessions.get_mut(&ConnId(1)).unwrap().outbox.fill(large);
    engine.handle(1, written("c/x", 1));
    assert_eq!(frames(&engine.handle(1, waits(3, version("c/x", 1)))), []);
    let sent = frames(&engine.handle(2, Input::Sent { conn: ConnId(1), bytes: large }));
    assert!(sent.iter().any(|(_, frame)| matches!(frame, Frame::Confirm { id: 3, .. })), "{sent:?}");
}

#[test]
fn peer_outside_the_scope_is_not_asked_for_an_ack() {
    let mut engine = engine();
    engine.set_link_scopes(LinkScopes::parse("peer: send=orders").unwrap());
    engine.handle(0, meets(1, PEER));
    engine.handle(0, written("secrets/x", 1));
    engine.handle(0, waits(3, version("secrets/x", 1)));
    assert!(!engine.is_held_by_all(3), "the peer's scope is unknown");
    let effects = engine.handle(1, came(1, Frame::Scope(Scope::ALL)));
    assert!(!frames(&effects).iter().any(|(_, frame)| matches!(frame, Frame::Confirm { .. })), "{effects:?}");
    assert_eq!(engine.holding(3)[0].1, ReplicaState::OutOfScope);
    assert!(engine.is_held_by_all(3));
    engine.handle(2, written("orders/x", 2));
    let effects = engine.handle(2, waits(4, version("orders/x", 2)));
    assert!(frames(&effects).iter().any(|(_, frame)| matches!(frame, Frame::Confirm { id: 4, .. })));
}

#[test]
fn peer_in_sync_is_not_asked_for_an_ack() {
    let mut engine = engine();
    engine.handle(0, written("c/x", 1));
    let (round, _) = probe(&engine.handle(0, meets(1, PEER))).unwrap();
    engine.handle(1, came(1, Frame::InStep { round }));
    assert!(engine.peers()[0].sync.in_sync);
    assert_eq!(frames(&engine.handle(2, waits(3, version("c/x", 1)))), []);
    assert!(engine.is_held_by_all(3));
    // This node lacks these heads, so it cannot know whether the peer has them.
    assert_eq!(frames(&engine.handle(2, waits(4, version("c/x", 2)))).len(), 1);
}

#[test]
fn wait_for_sync_needs_a_new_reconciliation_of_current_documents() {
    let mut engine = engine();
    let (round, _) = probe(&engine.handle(0, meets(1, PEER))).unwrap();
    engine.handle(1, came(1, Frame::InStep { round }));
    let effects = engine.handle(100, waits(3, WaitFor::Sync));
    assert!(!engine.is_in_step(3), "the peer may have new documents");
    let (round, _) = probe(&effects).expect("a waiting caller starts a reconciliation");
    engine.handle(101, written("c/x", 1));
    engine.handle(102, came(1, Frame::InStep { round }));
    assert!(!engine.is_in_step(3), "the reconciliation did not cover the new document");
    let mut now = 102;
    let (round, all) = loop {
        now = engine.next_wakeup().unwrap().max(now + 1);
        if let Some(probe) = probe(&engine.handle(now, Input::Tick)) {
            break probe;
        }
    };
    assert!(now < 300, "{now}");
    assert_eq!(all, engine.fingerprints().summary());
    engine.handle(now + 1, came(1, Frame::InStep { round }));
    assert!(engine.is_in_step(3));
    engine.handle(now + 2, came(1, Frame::Probe { round: 1, all: Summary::EMPTY }));
    assert!(!engine.is_in_step(3), "the peer has reported other documents since");
}

#[test]
fn wait_for_sync_ends_although_each_answer_comes_after_the_next_probe() {
    for round_trip_ms in [30, 600] {
        let mut engine = engine();
        let (round, _) = probe(&engine.handle(0, meets(1, PEER))).unwrap();
        engine.handle(1, came(1, Frame::InStep { round }));
        let (first, _) = probe(&engine.handle(100, waits(3, WaitFor::Sync))).unwrap();
        // The end of an earlier reconciliation looks like an answer, so a second probe follows the first one.
        let effects = engine.handle(125, came(1, Frame::Want(Vec::new())));
        let (second, _) = probe(&effects).unwrap();
        // After this, no difference slows the probes down.
        engine.handle(125, came(1, Frame::Probe { round: 1, all: Summary::EMPTY }));
        let mut answers = VecDeque::from([(100 + round_trip_ms, first), (125 + round_trip_ms, second)]);
        let mut probes = 2;
        for now in 126..100 + 3 * round_trip_ms {
            let answer =
                answers.front().is_some_and(|(at, _)| *at == now).then(|| answers.pop_front()).flatten();
            let input = answer.map_or(Input::Tick, |(_, round)| came(1, Frame::InStep { round }));
            if let Some((round, _)) = probe(&engine.handle(now, input)) {
                answers.push_back((now + round_trip_ms, round));
                probes += 1;
            }
        }
        assert!(engine.is_in_step(3), "{round_trip_ms} ms, {probes} probes");
    }
}

#[test]
fn waiting_caller_speeds_up_reconciliations_with_a_backoff() {
    let mut engine = engine();
    engine.handle(0, meets(1, PEER));
    engine.handle(0, written("c/x", 1));
    engine.handle(0, waits(3, WaitFor::Sync));
    let next = engine.next_wakeup().unwrap();
    assert!(next > limits::RECONCILE_EVERY_MS / 2, "no further probe before the first answer: {next}");
    let (mut now, mut probes, mut wakeups) = (next, 0, 0);
    while now < next + 10_000 {
        wakeups += 1;
        if probe(&engine.handle(now, Input::Tick)).is_some() {
            probes += 1;
            // The peer is always different and never sends changes.
            engine.handle(now, came(1, Frame::Declined));
        }
        now = engine.next_wakeup().unwrap().max(now + 1);
    }
    assert!((3..30).contains(&probes), "{probes} in 10 seconds");
    assert!(wakeups < 100, "{wakeups} in 10 seconds");
    // Without a waiting caller, only the usual reconciliations run.
    engine.handle(now, Input::CancelWait { wait: 3 });
    engine.handle(now, Input::Closed { conn: ConnId(1), why: Disconnect::Other("cut".to_owned()) });
    let (round, _) = probe(&engine.handle(now, meets(2, OTHER))).unwrap();
    engine.handle(now, came(2, Frame::InStep { round }));
    assert!(engine.next_wakeup().unwrap() > now + limits::RECONCILE_EVERY_MS / 2);
}

#[test]
fn reconciliation_is_measured_from_probe_to_equality() {
    let mut engine = engine();
    engine.handle(0, written("c/x", 1));
    let (round, _) = probe(&engine.handle(10, meets(1, PEER))).unwrap();
    assert_eq!(engine.peers()[0].sync.current.map(|it| it.began_ms), Some(10));
    let fetch = Frame::Fetch(vec![crate::index::fingerprints::IdHash::of(&"c/x".parse().unwrap())]);
    engine.handle(20, came(1, fetch));
    engine.handle(30, came(1, Frame::InStep { round }));
    let sync = engine.peers().remove(0).sync;
    let last = sync.last.unwrap();
    assert_eq!((sync.current, last.began_ms, last.ended_ms, last.rounds), (None, 10, Some(30), 1));
    assert!(last.bytes_sent >= 19 && last.bytes_received >= 30, "{last:?}");
}

/// A correction of the clock, or another client, can change a row between its commit and the wait. No peer ever gets the first version then.
#[test]
fn wait_for_a_row_follows_the_changes_since_its_commit() {
    let asked_for = |changes: Vec<Input>| {
        let mut engine = engine();
        for input in [written("c~/x", 1)].into_iter().chain(changes).chain([waits(3, version("c~/x", 1))]) {
            engine.handle(0, input);
        }
        frames(&engine.handle(1, meets(1, PEER))).into_iter().find_map(|(_, frame)| match frame {
            Frame::Confirm { heads, .. } => Some(heads),
            _ => None,
        })
    };
    assert_eq!(asked_for(vec![written("c~/x", 2), written("c~/y", 3)]), Some(heads(2)));
    // A row that is written again after its end lacks the awaited write.
    let ended = Input::Ended(vec!["c~/x".parse().unwrap()]);
    assert_eq!(asked_for(vec![written("c~/x", 2), ended, written("c~/x", 3)]), Some(heads(2)));
}
