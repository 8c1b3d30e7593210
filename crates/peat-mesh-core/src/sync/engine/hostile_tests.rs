//! Authenticated peers that request too much, read nothing or answer nothing.

use std::sync::LazyLock;

use super::*;
use crate::heads::{ChangeHash, Heads};
use crate::index::fingerprints::{Fingerprint, IdHash, Prefix, Summary};
use crate::limits;
use crate::rig::{Rig, RigLink, RigMember};
use crate::store::{Action, MemoryStore};
use crate::sync::violations::Violation;
use crate::wire::{Digest, Hello, RangeGroup, RangeItems, Want, WantStage};
use crate::write::{Committed, WriteOutcome};

static PEER: LazyLock<RigMember> = LazyLock::new(|| RigMember::with_secret("mallory"));
static OTHER: LazyLock<RigMember> = LazyLock::new(|| RigMember::with_secret("bob"));

fn engine(documents: usize) -> Engine {
    let mut rig = Rig::default();
    rig.site("alice", MemoryStore::default());
    let mut engine = rig.sites.remove(0).engine;
    let outcomes = (0..documents).map(|number| written(&format!("c/{number}"), Source::Client)).collect();
    engine.handle(0, Input::Committed(outcomes));
    connect(&mut engine, 0, (1, &PEER), true);
    connect(&mut engine, 0, (2, &OTHER), true);
    engine
}

fn connect(engine: &mut Engine, now_ms: u64, (conn, peer): (u64, &RigMember), dialed: bool) -> Vec<Effect> {
    let peer = (peer, &peer.first_list());
    engine.handle(now_ms, RigLink::Near.handshake(ConnId(conn), engine.members().unwrap(), peer, dialed))
}

fn written(doc: &str, source: Source) -> WriteOutcome {
    let written = Committed {
        heads: Heads::new(vec![ChangeHash([1; 32])]),
        seq: Some(1),
        action: Action::Put,
        created: true,
        new: vec![1].into(),
        missing: false,
        fate: crate::write::WriteFate::Applied,
        deadline_ms: None,
        half_life_ms: None,
        may_have_moved: false,
        purge: None,
    };
    WriteOutcome { doc: doc.parse().unwrap(), source, result: Ok(written) }
}

fn reason(effects: &[Effect]) -> Option<String> {
    effects.iter().find_map(|effect| match effect {
        Effect::Close { conn: ConnId(1), reason: Disconnect::Violation { reason, .. } } => {
            Some(reason.clone())
        }
        _ => None,
    })
}

fn count(engine: &Engine, rule: Violation) -> u64 {
    engine.broken_rules()[rule as usize].1
}

fn summary(number: u8) -> Summary {
    Summary { count: 100, fingerprint: Fingerprint([number; 12]) }
}

/// Delivers a frame from the first peer. The peers read all frames, and store reads return nothing.
fn hear(engine: &mut Engine, now_ms: u64, frame: Frame) -> Vec<Effect> {
    let mut all = engine.handle(now_ms, Input::Received { conn: ConnId(1), frame });
    let mut at = 0;
    while at < all.len() {
        let next = match &all[at] {
            Effect::Send { conn, frame } => {
                Input::Sent { conn: *conn, bytes: limits::frame_cost_bytes(frame.len()) }
            }
            Effect::Read { conn, .. } => Input::ReadDone { conn: *conn, answer: Box::default() },
            _ => {
                at += 1;
                continue;
            }
        };
        at += 1;
        all.extend(engine.handle(now_ms, next));
    }
    all
}

/// Sends frames from the first peer until the engine ends the connection. Returns the number of the last frame.
fn flood(engine: &mut Engine, rule: Violation, words: &str, frame: impl Fn(u64) -> Frame) -> u64 {
    for number in 0..20_000 {
        if let Some(reason) = reason(&hear(engine, 1_000 + number, frame(number))) {
            assert!(reason.contains(words), "{reason}");
            assert_eq!(count(engine, rule), 1);
            let peers = engine.peers();
            let mallory = peers.iter().find(|view| view.peer == PEER.id()).unwrap();
            assert!(mallory.last_error.as_ref().is_some_and(|error| error.contains(words)), "{mallory:?}");
            assert!(
                engine.sessions.values().any(|it| it.peer == OTHER.id()),
                "the other peer stays connected"
            );
            return number;
        }
    }
    panic!("the connection stays open");
}

#[test]
fn unoffered_ranges_end_the_connection() {
    let group = |number: u64| RangeGroup {
        prefix: Prefix::of(IdHash(u128::from(number) << 100), 8),
        window: 0,
        parts: [Some([number as u8; 4]); 16],
    };
    let mut engine = engine(0);
    // This node has no documents, so its answers offer nothing.
    let after = flood(&mut engine, Violation::Unoffered, "last frame: ranges", |number| {
        Frame::Ranges(vec![group(number)])
    });
    assert!(after >= limits::UNOFFERED_COUNT_MAX, "{after}");
}

#[test]
fn fetches_of_unoffered_documents_end_the_connection() {
    let positions: Vec<IdHash> = (0..1_000).map(IdHash).collect();
    let fetch = |_| Frame::Fetch(positions.clone());
    let after = flood(&mut engine(10), Violation::Unoffered, "last frame: fetch", fetch);
    assert!(after <= limits::UNOFFERED_COUNT_MAX / 1_000 + 1, "{after}");
}

#[test]
fn unoffered_lists_end_the_connection() {
    let lists = |number: u64| {
        let range = |part: u64| RangeItems {
            prefix: Prefix::of(IdHash(u128::from(part) << 100), 32),
            items: vec![(IdHash(u128::from(part) << 100), Digest([number as u8; 8]))],
        };
        Frame::Items((0..1_000).map(range).collect())
    };
    flood(&mut engine(10), Violation::Unoffered, "last frame: items", lists);
}

#[test]
fn requests_for_unknown_heads_end_the_connection() {
    let want = |number: u64| {
        let want = |doc: u64| Want {
            doc: format!("c/{}", doc % 10).parse().unwrap(),
            stage: WantStage::Heads,
            heads: Heads::new(vec![ChangeHash([number as u8; 32])]),
            have: Vec::new(),
        };
        Frame::Want((0..100).map(want).collect())
    };
    let after = flood(&mut engine(10), Violation::Unoffered, "last frame: want", want);
    assert!(after <= limits::UNOFFERED_COUNT_MAX / 100 + 1, "{after}");
}

#[test]
fn too_many_reconciliations_without_progress_end_the_connection() {
    for changes_its_mind in [false, true] {
        let mut engine = engine(100);
        let probe = |number: u64| {
            let all = summary(if changes_its_mind { number as u8 } else { 7 });
            Frame::Probe { round: number as u32, all }
        };
        let after = flood(&mut engine, Violation::Rounds, "reconciliations in a row without progress", probe);
        assert!((60..200).contains(&after), "{after}");
    }
}

#[test]
fn peer_that_backs_off_can_stay_different_forever() {
    let mut engine = engine(100);
    let mut now_ms = 1_000;
    for round in 0..2_000_u32 {
        now_ms += (100 << round.min(6)).min(limits::RECONCILE_EVERY_MS * 9 / 10);
        let effects = hear(&mut engine, now_ms, Frame::Probe { round, all: summary(7) });
        assert_eq!(reason(&effects), None, "round {round}");
    }
}

#[test]
fn reconciliations_with_progress_are_not_limited() {
    let mut engine = engine(100);
    for round in 0..2_000_u32 {
        let effects = hear(&mut engine, 1_000 + u64::from(round), Frame::Probe { round, all: summary(7) });
        assert_eq!(reason(&effects), None, "round {round}");
        let source = Source::Peer {
            conn: ConnId(1),
            name: crate::NodeName::new("mallory").unwrap(),
            audience: [].into(),
            repair: true,
            met: Default::default(),
            is_authority: false,
        };
        engine
            .handle(1_000 + u64::from(round), Input::Committed(vec![written(&format!("n/{round}"), source)]));
    }
}

/// Advances the clock until the engine ends the connection of the first peer. Returns the time and the reason.
fn wait(engine: &mut Engine, reads: bool) -> (u64, String) {
    let mut now_ms = 0;
    while now_ms < 3_600_000 {
        now_ms = engine.next_wakeup().unwrap().max(now_ms + 1);
        let effects = engine.handle(now_ms, Input::Tick);
        if let Some(reason) = reason(&effects) {
            return (now_ms, reason);
        }
        for effect in effects {
            if let Effect::Send { conn, frame } = effect
                && (reads || conn == ConnId(2))
            {
                let bytes = limits::frame_cost_bytes(frame.len());
                engine.handle(now_ms, Input::Sent { conn, bytes });
            }
        }
        // The other peer answers.
        engine.handle(now_ms, Input::Received { conn: ConnId(2), frame: Frame::InStep { round: 0 } });
    }
    panic!("the connection stays for an hour");
}

#[test]
fn a_peer_that_reads_nothing_loses_its_connection() {
    let mut engine = engine(1);
    engine.handle(0, Input::Sent { conn: ConnId(2), bytes: 1_000_000 });
    let (at_ms, reason) = wait(&mut engine, false);
    assert_eq!(at_ms, limits::NOT_READING_MS_MAX);
    assert!(reason.contains("no data was read"), "{reason}");
    assert_eq!((count(&engine, Violation::NotReading), engine.sessions.len()), (1, 1));
}

#[test]
fn a_peer_that_never_answers_loses_its_connection() {
    let mut engine = engine(1);
    engine.handle(0, Input::Sent { conn: ConnId(1), bytes: 1_000_000 });
    engine.handle(0, Input::Sent { conn: ConnId(2), bytes: 1_000_000 });
    let mut last_ms = 0;
    // The timeout restarts while the peer reads.
    let (at_ms, reason) = wait(&mut engine, true);
    last_ms = at_ms.max(last_ms);
    assert!(last_ms >= limits::NOT_ANSWERING_MS_MAX, "{last_ms}");
    assert!(reason.contains("no answer"), "{reason}");
    assert_eq!((count(&engine, Violation::NotAnswering), engine.sessions.len()), (1, 1));
}

#[test]
fn repeated_violations_lengthen_the_backoff() {
    let mut engine = engine(0);
    let address = std::net::SocketAddr::from(([127, 0, 0, 1], 1));
    engine.handle(0, Input::Discovered { peer: PEER.id(), name: None, addresses: vec![address] });
    let (mut now_ms, mut waits) = (0, Vec::new());
    for round in 0..12 {
        let hello = Hello { name: crate::NodeName::new("mallory").unwrap(), incarnation: 1 };
        let conn = *engine.sessions.iter().find(|(_, it)| it.peer == PEER.id()).unwrap().0;
        engine.handle(now_ms, Input::Received { conn, frame: Frame::Hello(hello) });
        assert_eq!(count(&engine, Violation::Opening), round + 1);
        let start_ms = now_ms;
        let peers = engine.peers();
        let view = peers.iter().find(|view| view.peer == PEER.id()).unwrap();
        let next_dial_ms = view.next_dial_ms.unwrap();
        // The peer dials again and again, and is refused until the time is over.
        let mut conn = 100 * (round + 1);
        loop {
            conn += 1;
            let effects = connect(&mut engine, now_ms, (conn, &PEER), false);
            if engine.sessions.values().any(|it| it.peer == PEER.id()) {
                break;
            }
            assert!(next_dial_ms >= now_ms, "this node does not dial earlier");
            let is_refused = effects.iter().any(|effect| match effect {
                Effect::Close { conn: it, reason: Disconnect::Other(reason) } => {
                    *it == ConnId(conn) && reason.contains("refused for")
                }
                _ => false,
            });
            assert!(is_refused, "{effects:?}");
            now_ms += 500;
        }
        waits.push(now_ms - start_ms);
    }
    println!("{waits:?}");
    assert_eq!(waits[..4], [0, 1_000, 2_000, 4_000]);
    assert_eq!(*waits.last().unwrap(), limits::BROKEN_WAIT_MS_MAX);
    assert_eq!(count(&engine, Violation::Opening), 12, "an early dial is no violation");
}
