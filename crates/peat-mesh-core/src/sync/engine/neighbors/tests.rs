use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use super::*;
use crate::heads::{ChangeHash, Heads};
use crate::id::{NodeName, NodeTag};
use crate::index::fingerprints::Fingerprints;
use crate::presence::{Label, NodeRecord, RecordVersion};
use crate::rig;
use crate::store::Action;
use crate::sync::gossip::{GossipInput, GossipOutput};
use crate::sync::io::{Effect, Input};
use crate::sync::view::PeerState;
use crate::wire::{Decoder, Hello};
use crate::write::{Committed, Source, WriteOutcome};

const ME: EndpointId = EndpointId([5; 32]);

fn peer(number: u8) -> EndpointId {
    EndpointId([number; 32])
}

fn seen(number: u8) -> Input {
    let addresses = vec![SocketAddr::from(([127, 0, 0, 1], number.into()))];
    Input::Discovered { peer: peer(number), name: None, addresses }
}

fn admitted(number: u8) -> Input {
    let hello = Hello { name: NodeName::new(&format!("peer-{number}")).unwrap(), incarnation: 1 };
    rig::connected(ConnId(number.into()), peer(number), hello, true, None)
}

/// Connects a node of a large formation to these neighbors only.
fn choose(engine: &mut Engine, now_ms: u64, numbers: &[u8]) -> Vec<Effect> {
    let neighbors: BTreeSet<EndpointId> = numbers.iter().map(|number| peer(*number)).collect();
    engine.connect_to(now_ms, WantedPeers { wanted: Some(neighbors.clone()), neighbors, is_large: true });
    engine.handle(now_ms, Input::Tick)
}

/// Records its inputs, and always has the same neighbors.
#[derive(Debug, Default)]
struct Recorder {
    neighbors: BTreeSet<EndpointId>,
    inputs: Arc<Mutex<Vec<String>>>,
    /// The outputs for the first input.
    outputs: Vec<GossipOutput>,
}

impl Gossip for Recorder {
    fn restart(&mut self, _: u64) {}

    fn neighbors(&self) -> &BTreeSet<EndpointId> {
        &self.neighbors
    }

    fn kept_bytes(&self) -> usize {
        0
    }

    fn next_wakeup(&self) -> Option<u64> {
        None
    }

    fn handle(&mut self, _: u64, input: GossipInput<'_>) -> Result<Vec<GossipOutput>, String> {
        match input {
            GossipInput::Received { from, bytes, .. } => {
                self.inputs.lock().unwrap().push(format!("{} from {}", bytes.escape_ascii(), from.0[0]));
            }
            GossipInput::Broadcast(_) => self.inputs.lock().unwrap().push("broadcast".to_owned()),
            _ => {}
        }
        Ok(std::mem::take(&mut self.outputs))
    }
}

fn dials(effects: &[Effect]) -> usize {
    effects.iter().filter(|effect| matches!(effect, Effect::Dial { .. })).count()
}

#[test]
fn only_neighbors_are_dialed_in_a_large_formation() {
    let mut engine = rig::lone_engine(ME, Fingerprints::default(), 1);
    choose(&mut engine, 0, &[]);
    assert!([6, 7, 8].iter().all(|number| dials(&engine.handle(0, seen(*number))) == 0));
    assert!(engine.peers().iter().all(|view| view.state == PeerState::Idle), "{:?}", engine.peers());
    assert_eq!(dials(&choose(&mut engine, 1, &[7])), 1);
    engine.connect_to(2, WantedPeers::default());
    assert_eq!(dials(&engine.handle(2, Input::Tick)), 2);
}

#[test]
fn unneeded_connection_is_closed_without_an_error() {
    let mut engine = rig::lone_engine(ME, Fingerprints::default(), 1);
    engine.handle(0, seen(6));
    engine.handle(0, admitted(6));
    engine.handle(1, Input::Sent { conn: ConnId(6), bytes: 1_000_000 });
    choose(&mut engine, 1_000, &[]);
    let effects = engine.handle(1_000 + limits::LET_GO_MS - 1, Input::Tick);
    assert!(!effects.iter().any(|effect| matches!(effect, Effect::Close { .. })));
    let effects = engine.handle(1_000 + limits::LET_GO_MS, Input::Tick);
    let is_let_go = |effect: &Effect| matches!(effect, Effect::Close { reason: Disconnect::NotNeeded, .. });
    assert!(effects.iter().any(is_let_go), "{effects:?}");
    let view = &engine.peers()[0];
    assert_eq!((view.state, view.last_error.clone()), (PeerState::Idle, None));
}

#[test]
fn peer_that_closed_an_unneeded_connection_is_not_dialed_again() {
    let mut engine = rig::lone_engine(ME, Fingerprints::default(), 1);
    engine.handle(0, seen(6));
    engine.handle(0, admitted(6));
    choose(&mut engine, 1, &[]);
    let effects = engine.handle(2, Input::Closed { conn: ConnId(6), why: Disconnect::NotNeeded });
    assert_eq!(dials(&effects), 0);
    assert_eq!(dials(&engine.handle(60_000, Input::Tick)), 0);
    assert_eq!(engine.peers()[0].last_error, None);
}

#[test]
fn full_node_rejects_peers_that_it_does_not_need() {
    let mut engine = rig::lone_engine(ME, Fingerprints::default(), 1);
    choose(&mut engine, 0, &[9]);
    let mut closed = 0;
    for number in 0..limits::LINKS_COUNT_MAX as u64 + 10 {
        let mut id = [1; 32];
        id[..8].copy_from_slice(&(number + 1_000).to_be_bytes());
        let hello = Hello { name: NodeName::new(&format!("n-{number}")).unwrap(), incarnation: 1 };
        let input = rig::connected(ConnId(number + 100), EndpointId(id), hello, false, None);
        let effects = engine.handle(1, input);
        closed += effects.iter().filter(|effect| matches!(effect, Effect::Close { .. })).count();
    }
    assert_eq!(closed, 10);
    assert!(!engine.handle(1, admitted(9)).iter().any(|effect| matches!(effect, Effect::Close { .. })));
}

#[test]
fn gossip_messages_are_passed_on_unchanged() {
    let gossip = Recorder::default();
    let inputs = Arc::clone(&gossip.inputs);
    let mut engine = rig::lone_engine(ME, Fingerprints::default(), 1).with_gossip(Box::new(gossip), 16);
    engine.handle(0, admitted(6));
    let frame = Frame::Gossip { is_large: true, bytes: "hello".into() };
    engine.handle(1, Input::Received { conn: ConnId(6), frame });
    assert_eq!(*inputs.lock().unwrap(), ["hello from 6"]);
    engine.send_gossip(2, peer(6), "hi".into());
    let effects = engine.handle(2, Input::Tick);
    let golden = [10, 0, 0, 0, 0, 3, 0, b'h', b'i'];
    assert!(
        effects.iter().any(|it| matches!(it, Effect::Send { frame, .. } if frame[..] == golden)),
        "{effects:?}"
    );
}

#[test]
fn peer_that_only_gossip_knows_is_dialed_and_gets_its_message() {
    let addresses = vec![SocketAddr::from(([127, 0, 0, 1], 7))];
    let outputs = vec![
        GossipOutput::Heard { peer: peer(7), addresses },
        GossipOutput::Send { to: peer(7), bytes: "hi".into() },
    ];
    let gossip = Recorder { outputs, ..Recorder::default() };
    let mut engine = rig::lone_engine(ME, Fingerprints::default(), 1).with_gossip(Box::new(gossip), 0);
    assert_eq!(dials(&engine.handle(0, Input::Tick)), 1);
    let effects = engine.handle(1, admitted(7));
    assert!(frames_to(&effects, 7).iter().any(|frame| matches!(frame, Frame::Gossip { .. })), "{effects:?}");
}

fn committed(number: u8) -> Input {
    let outcome = WriteOutcome {
        doc: "c/x".parse().unwrap(),
        source: Source::Client,
        result: Ok(Committed {
            heads: Heads::new(vec![ChangeHash([number; 32])]),
            seq: Some(number.into()),
            action: Action::Put,
            created: false,
            new: "change".into(),
            missing: false,
            fate: crate::write::WriteFate::Applied,
            deadline_ms: None,
            half_life_ms: None,
            may_have_moved: false,
            purge: None,
        }),
    };
    Input::Committed(vec![outcome])
}

fn frames_to(effects: &[Effect], number: u8) -> Vec<Frame> {
    let sent = effects.iter().filter_map(|effect| match effect {
        Effect::Send { conn, frame } if *conn == ConnId(number.into()) => {
            Decoder::default().take(&mut frame.as_ref().into()).unwrap()
        }
        _ => None,
    });
    sent.collect()
}

#[test]
fn permanent_peer_stays_connected_outside_gossip() {
    let gossip = Recorder { neighbors: BTreeSet::from([peer(7)]), ..Recorder::default() };
    let inputs = Arc::clone(&gossip.inputs);
    let mut engine = rig::lone_engine(ME, Fingerprints::default(), 1).with_gossip(Box::new(gossip), 0);
    engine.keep(BTreeSet::from([peer(6)]));
    engine.handle(0, Input::Tick);
    assert_eq!(dials(&engine.handle(0, seen(6))), 1, "permanent peers are dialed in any case");
    assert_eq!(engine.peers.reachable().count(), 0, "gossip cannot use permanent peers");
    let effects = engine.handle(0, admitted(6));
    assert!(
        frames_to(&effects, 6).contains(&Frame::Scope(Scope::ALL)),
        "the scope tells the peer that gossip does not use the session"
    );
    engine.handle(0, Input::Received { conn: ConnId(6), frame: Frame::Scope(Scope::ALL) });
    engine.handle(0, admitted(7));

    let frame = Frame::Gossip { is_large: true, bytes: "hello".into() };
    engine.handle(1, Input::Received { conn: ConnId(6), frame });
    assert!(inputs.lock().unwrap().is_empty());
    engine.send_gossip(2, peer(6), "hi".into());
    let effects = engine.handle(2, Input::Tick);
    assert!(frames_to(&effects, 6).is_empty(), "{effects:?}");

    engine.handle(3, Input::Sent { conn: ConnId(6), bytes: 1_000_000 });
    let effects = engine.handle(4, committed(1));
    assert_eq!(*inputs.lock().unwrap(), ["broadcast"]);
    let frames = frames_to(&effects, 6);
    let is_change = |frame: &Frame| matches!(frame, Frame::Changes(changes) if !changes.audience.contains(&NodeTag::OVERLAY));
    assert!(frames.iter().any(is_change), "the nodes behind the peer get the change from there: {frames:?}");

    let effects = engine.handle(limits::LET_GO_MS_MAX + limits::LET_GO_MS, Input::Tick);
    let is_let_go = |effect: &Effect| matches!(effect, Effect::Close { conn, .. } if *conn == ConnId(6));
    assert!(!effects.iter().any(is_let_go), "{effects:?}");
}

#[test]
fn only_authenticated_peers_and_those_they_know_count_as_members() {
    let mut engine = rig::lone_engine(ME, Fingerprints::default(), 1);
    (6..100).for_each(|number| _ = engine.handle(0, seen(number)));
    assert_eq!(engine.peers.known(), 0);
    engine.handle(0, admitted(6));
    assert_eq!(engine.peers.known(), 1);
    let record = |number| NodeRecord {
        origin: peer(number),
        name: NodeName::new(&format!("peer-{number}")).unwrap(),
        role: Label::default(),
        version: Label::default(),
        stamp: RecordVersion { epoch: 1, incarnation: 1, sequence: 1 },
        is_here: true,
        age_ms: 0,
        uptime_ms: 0,
        links_total: 0,
        links: Vec::new(),
    };
    let frame = Frame::Presence(vec![record(7), record(200)]);
    engine.handle(1, Input::Received { conn: ConnId(6), frame });
    assert_eq!(engine.peers.known(), 2, "6 and 7");
    engine.handle(2, seen(200));
    assert_eq!(engine.peers.known(), 3, "6, 7 and 200, which discovery has found");
    assert!(engine.peers.is_member(peer(200)) && !engine.peers.is_member(peer(8)));
}
