use bytes::BytesMut;

use super::*;
use crate::index::fingerprints::Fingerprints;
use crate::presence::{Label, LinkReport, NodeState};
use crate::rig;
use crate::sync::Engine;
use crate::sync::io::{Effect, Input};
use crate::wire::{Decoder, Hello};

const ME: EndpointId = EndpointId([5; 32]);

fn id(number: u8) -> EndpointId {
    EndpointId([number; 32])
}

fn label(text: &str) -> Label {
    Label::new(text).unwrap()
}

fn engine() -> Engine {
    let me = LocalNode {
        name: NodeName::new("me").unwrap(),
        role: label("node"),
        version: label("0.1.0"),
        epoch: 1_000,
        incarnation: 7,
        started_ms: 0,
    };
    let mut engine = rig::lone_engine(ME, Fingerprints::default(), 7).announcing(me);
    engine.handle(0, Input::Tick);
    engine
}

/// Opens a connection with the same number as the peer.
fn admitted(peer: u8) -> Input {
    let hello = Hello { name: NodeName::new(&format!("n{peer}")).unwrap(), incarnation: 1 };
    rig::connected(ConnId(peer.into()), id(peer), hello, false, None)
}

fn record(origin: u8, sequence: u64, peers: &[u8]) -> NodeRecord {
    let link = |peer: &u8| LinkReport {
        peer: id(*peer).tag(),
        is_silent: false,
        measure: PathStats::default(),
        kind: Default::default(),
    };
    NodeRecord {
        origin: id(origin),
        name: NodeName::new(&format!("n{origin}")).unwrap(),
        role: label("node"),
        version: label("0.1.0"),
        stamp: RecordVersion { epoch: 1_000, incarnation: 1, sequence },
        is_here: true,
        age_ms: 0,
        uptime_ms: 0,
        links_total: peers.len() as u64,
        links: peers.iter().map(link).collect(),
    }
}

fn received(from: u8, records: Vec<NodeRecord>) -> Input {
    Input::Received { conn: ConnId(from.into()), frame: Frame::Presence(records) }
}

/// Returns which records are sent: the number of the receiver, and of the record's origin.
fn sent(effects: &[Effect]) -> Vec<(u64, u8)> {
    let frame = |effect: &Effect| match effect {
        Effect::Send { conn, frame } => {
            match Decoder::default().take(&mut BytesMut::from(&frame[..])).unwrap().unwrap() {
                Frame::Presence(records) => Some((conn.0, records)),
                _ => None,
            }
        }
        _ => None,
    };
    let each =
        |(conn, records): (u64, Vec<NodeRecord>)| records.into_iter().map(move |it| (conn, it.origin.0[0]));
    let mut sent: Vec<(u64, u8)> = effects.iter().filter_map(frame).flat_map(each).collect();
    sent.sort_unstable();
    sent
}

/// Returns the events about the formation.
fn events(effects: &[Effect]) -> Vec<&Event> {
    let event = |effect: &'_ Effect| match effect {
        Effect::Notify(Event::PeerConnected { .. } | Event::PeerDisconnected { .. }) => false,
        Effect::Notify(_) => true,
        _ => false,
    };
    let reports = effects.iter().filter(|effect| event(effect));
    reports.filter_map(|effect| if let Effect::Notify(event) = effect { Some(event) } else { None }).collect()
}

/// Returns an engine that has these peers and links, and nothing left to publish.
fn settled(peers: &[(u8, &[u8])]) -> Engine {
    let mut engine = engine();
    for (peer, _) in peers {
        engine.handle(0, admitted(*peer));
    }
    for (peer, links) in peers {
        engine.handle(0, received(*peer, vec![record(*peer, 1, links)]));
    }
    for now_ms in [200, 201, 1_000, 2_000] {
        engine.handle(now_ms, Input::Tick);
    }
    engine
}

#[test]
fn new_link_is_published_once_to_all_peers() {
    let mut engine = engine();
    assert_eq!(sent(&engine.handle(0, admitted(1))), []);
    assert_eq!(sent(&engine.handle(100, admitted(2))), []);
    assert!(engine.next_wakeup().unwrap() <= 200);
    assert_eq!(sent(&engine.handle(200, Input::Tick)), [(1, 5), (2, 5)]);
    assert_eq!(sent(&engine.handle(300, Input::Tick)), []);
    let own = engine.topology().nodes.into_iter().find(|node| node.is_self).unwrap();
    assert_eq!(own.links.len(), 2);
}

#[test]
fn new_peer_gets_all_records_except_its_own() {
    let mut engine = settled(&[(1, &[5]), (2, &[5])]);
    engine.handle(2_000, received(1, vec![record(9, 1, &[1]), record(3, 1, &[])]));
    engine.handle(2_000, admitted(3));
    let effects = engine.handle(2_200, Input::Tick);
    assert_eq!(sent(&effects), [(1, 5), (2, 5), (3, 1), (3, 2), (3, 5), (3, 9)]);
}

#[test]
fn record_is_forwarded_only_to_nodes_that_lack_it() {
    // In a full mesh of 4 nodes, the origin sends its record to all others.
    let mut engine = settled(&[(1, &[2, 3, 5]), (2, &[1, 3, 5]), (3, &[1, 2, 5])]);
    assert_eq!(sent(&engine.handle(2_000, received(1, vec![record(1, 2, &[2, 3, 5])]))), []);
    // Without a link from 1 to 3, both node 2 and this node forward the record to 3.
    assert_eq!(sent(&engine.handle(2_000, received(1, vec![record(1, 3, &[2, 5])]))), [(3, 1)]);
    // Known records are not forwarded, and no record goes back to its sender.
    assert_eq!(sent(&engine.handle(2_000, received(2, vec![record(1, 3, &[2, 5])]))), []);
    assert_eq!(sent(&engine.handle(2_000, received(2, vec![record(9, 1, &[2])]))), [(1, 9), (3, 9)]);
}

#[test]
fn only_two_neighbors_of_the_origin_forward_a_record() {
    let all: [u8; 4] = [1, 2, 3, 4];
    let others = |of: u8| -> Vec<u8> { all.into_iter().chain([5]).filter(|peer| *peer != of).collect() };
    let links: Vec<(u8, Vec<u8>)> = all.iter().map(|peer| (*peer, others(*peer))).collect();
    let links: Vec<(u8, &[u8])> = links.iter().map(|(peer, links)| (*peer, &links[..])).collect();
    let mut engine = settled(&links);
    // Node 4 has lost its link to 1. Nodes 2 and 3 forward its record, because their tags are smaller than this node's
    // tag.
    assert_eq!(sent(&engine.handle(2_000, received(4, vec![record(4, 2, &[2, 3, 5])]))), []);
    // When 3 has no link to 1 either, this node is the second one that forwards.
    engine.handle(2_000, received(3, vec![record(3, 2, &[2, 4, 5])]));
    assert_eq!(sent(&engine.handle(2_000, received(4, vec![record(4, 3, &[2, 3, 5])]))), [(1, 4)]);
}

#[test]
fn records_wait_while_the_window_is_full() {
    let mut engine = settled(&[(1, &[5]), (2, &[5])]);
    let unsent = limits::PRESENCE_WINDOW_BYTES;
    engine.sessions.get_mut(&ConnId(2)).unwrap().outbox.fill(unsent);
    assert_eq!(sent(&engine.handle(2_000, received(1, vec![record(9, 1, &[1])]))), []);
    assert_eq!(sent(&engine.handle(2_000, received(1, vec![record(9, 2, &[1])]))), []);
    // Only the newest record is sent, once.
    assert_eq!(sent(&engine.handle(2_000, Input::Sent { conn: ConnId(2), bytes: unsent })), [(2, 9)]);
    assert_eq!(sent(&engine.handle(2_000, Input::Tick)), []);
}

#[test]
fn silent_link_is_published_and_lost_nodes_are_one_event() {
    let mut engine = settled(&[(1, &[5, 8, 9]), (2, &[5])]);
    engine.handle(2_000, received(1, vec![record(8, 1, &[1]), record(9, 1, &[1])]));
    engine.handle(3_000, Input::Tick);
    let states = |engine: &Engine| {
        engine.topology().nodes.iter().filter(|node| node.state.as_str() == "reachable").count()
    };
    assert_eq!(states(&engine), 5);

    engine.handle(10_000, Input::Silent { conn: ConnId(1) });
    assert_eq!(states(&engine), 2);
    assert_eq!(engine.peers().iter().filter(|peer| peer.silent_since_ms == Some(10_000)).count(), 1);
    assert_eq!(sent(&engine.handle(10_200, Input::Tick)), [(1, 5), (2, 5)]);
    let effects = engine.handle(10_500, Input::Tick);
    let [.., Event::Partition { nodes, count: 3, since_ms: 10_000, reachable: 1, unreachable: 3 }] =
        &events(&effects)[..]
    else {
        panic!("{effects:?}");
    };
    assert_eq!(nodes.iter().map(|node| node.name.as_str()).collect::<Vec<_>>(), ["n1", "n8", "n9"]);
    assert_eq!(events(&effects).len(), 4, "one event for each node, and one for the partition");

    engine.handle(13_000, Input::Heard { conn: ConnId(1) });
    let effects = engine.handle(13_500, Input::Tick);
    assert!(
        matches!(
            events(&effects)[..],
            [.., Event::Healed { count: 3, after_ms: 3_500, reachable: 4, unreachable: 0, .. }]
        ),
        "{effects:?}"
    );
    assert_eq!(states(&engine), 5);
}

#[test]
fn short_silence_is_not_reported() {
    let mut engine = settled(&[(1, &[5])]);
    engine.handle(10_000, Input::Silent { conn: ConnId(1) });
    engine.handle(10_300, Input::Heard { conn: ConnId(1) });
    for now_ms in [10_500, 10_800, 12_000] {
        assert!(events(&engine.handle(now_ms, Input::Tick)).is_empty());
    }
}

#[test]
fn foreign_records_are_refuted_at_a_limited_rate() {
    let mut engine = settled(&[(1, &[5])]);
    let stale = |epoch| NodeRecord {
        stamp: RecordVersion { epoch, incarnation: 3, sequence: 99 },
        ..record(5, 0, &[])
    };
    engine.handle(10_000, received(1, vec![stale(900)]));
    assert_eq!(sent(&engine.handle(10_200, Input::Tick)), [], "the foreign record is older");
    engine.handle(11_000, received(1, vec![stale(5_000)]));
    assert_eq!(sent(&engine.handle(11_200, Input::Tick)), [(1, 5)]);
    assert_eq!(engine.presence.members.latest(ME).unwrap().stamp.epoch, 5_001);
    engine.handle(11_300, received(1, vec![stale(6_000)]));
    assert_eq!(sent(&engine.handle(12_000, Input::Tick)), []);
    assert_eq!(sent(&engine.handle(16_300, Input::Tick)), [(1, 5)]);
    // The highest epoch cannot be refuted, and does no harm.
    engine.handle(30_000, received(1, vec![stale(limits::PRESENCE_MS_MAX)]));
    engine.handle(31_000, Input::Tick);
}

#[test]
fn new_path_is_published_soon_and_new_quality_rarely() {
    let mut engine = settled(&[(1, &[5])]);
    let measured = |rtt_us, port| {
        let address = Some(std::net::SocketAddr::from(([10, 0, 0, 1], port)));
        Input::Measured { conn: ConnId(1), measure: PathStats { address, rtt_us, ..PathStats::default() } }
    };
    engine.handle(20_000, measured(300, 1));
    assert_eq!(sent(&engine.handle(20_200, Input::Tick)), [(1, 5)]);
    engine.handle(21_000, measured(310, 1));
    engine.handle(22_000, measured(90_000, 1));
    assert_eq!(sent(&engine.handle(29_000, Input::Tick)), []);
    assert_eq!(sent(&engine.handle(30_200, Input::Tick)), [(1, 5)]);
    engine.handle(31_000, measured(90_000, 2));
    assert_eq!(sent(&engine.handle(31_200, Input::Tick)), [(1, 5)]);
}

#[test]
fn stopping_node_publishes_that_and_reports_no_lost_nodes() {
    let mut engine = settled(&[(1, &[5]), (2, &[5])]);
    assert_eq!(sent(&engine.handle(10_000, Input::Drain)), [(1, 5), (2, 5)]);
    assert!(!engine.presence.members.latest(ME).unwrap().is_here);
    engine.handle(10_100, Input::Closed { conn: ConnId(1), why: crate::sync::io::Disconnect::Goodbye });
    assert!(events(&engine.handle(12_000, Input::Tick)).is_empty());
}

#[test]
fn record_of_an_earlier_run_is_sent_to_its_node() {
    let mut engine = settled(&[(1, &[5])]);
    let old = NodeRecord {
        stamp: RecordVersion { epoch: 9_000, incarnation: 8, sequence: 4 },
        ..record(3, 4, &[])
    };
    engine.handle(2_000, received(1, vec![old.clone()]));
    // The node connects as another run.
    engine.handle(3_000, admitted(3));
    assert!(sent(&engine.handle(3_200, Input::Tick)).contains(&(3, 3)));
    // The record that the node publishes now is older, so it gets the newer one again.
    assert_eq!(sent(&engine.handle(4_000, received(3, vec![record(3, 1, &[5])]))), [(3, 3)]);
}

fn state(engine: &Engine, number: u8) -> NodeState {
    engine.topology().nodes.iter().find(|node| node.node == id(number)).unwrap().state
}

/// Returns a forged record. It reports that a node has left, and is newer than the records of that node itself.
fn forged(origin: u8, incarnation: u64) -> NodeRecord {
    let stamp = RecordVersion { epoch: 9_000, incarnation, sequence: 9 };
    NodeRecord { stamp, is_here: false, ..record(origin, 0, &[]) }
}

#[test]
fn forged_record_does_not_show_a_connected_node_as_left() {
    for incarnation in [1, 8] {
        let mut engine = settled(&[(1, &[5]), (2, &[5])]);
        let effects = engine.handle(3_000, received(2, vec![forged(1, incarnation)]));
        assert!(sent(&effects).contains(&(1, 1)), "the node gets the forged record and can replace it");
        let effects = engine.handle(4_000, Input::Tick);
        assert_eq!((state(&engine, 1), events(&effects).len()), (NodeState::Reachable, 0));
        // Records that the node sends about itself still count.
        engine.handle(5_000, received(1, vec![record(1, 2, &[5, 9])]));
        let node = engine.topology().nodes.into_iter().find(|node| node.node == id(1)).unwrap();
        assert_eq!((node.state, node.links.len()), (NodeState::Reachable, 2));
        engine.handle(6_000, received(1, vec![NodeRecord { is_here: false, ..record(1, 3, &[5]) }]));
        assert_eq!(state(&engine, 1), NodeState::Left, "only the node itself can report that");
    }
}

#[test]
fn forged_record_is_ignored_after_its_node_connects() {
    let mut engine = settled(&[(2, &[5])]);
    engine.handle(2_000, received(2, vec![forged(1, 1)]));
    assert_eq!(state(&engine, 1), NodeState::Left);
    engine.handle(3_000, admitted(1));
    assert_eq!(state(&engine, 1), NodeState::Reachable, "it is connected");
    engine.handle(3_100, received(1, vec![record(1, 1, &[5])]));
    assert_eq!(state(&engine, 1), NodeState::Reachable);
}

#[test]
fn records_from_others_count_while_a_connection_is_silent() {
    let mut engine = settled(&[(1, &[5]), (2, &[5])]);
    engine.handle(3_000, Input::Silent { conn: ConnId(1) });
    assert_eq!(state(&engine, 1), NodeState::Unreachable);
    engine.handle(4_000, received(2, vec![record(1, 2, &[2]), record(2, 2, &[1, 5])]));
    assert_eq!(state(&engine, 1), NodeState::Reachable, "through the other node");
}

#[test]
fn far_peer_gets_only_the_records_that_it_requests() {
    let mut presence = Presence::new(ME);
    for origin in [1, 2, 3] {
        presence.members.offer(0, record(origin, 5, &[]));
    }
    let hello = Hello { name: NodeName::new("far").unwrap(), incarnation: 1 };
    let conn = ConnId(9);
    presence.connected(0, conn, &Session::new(0, id(9), hello, true, Distance::Far));
    let frames = |presence: &mut Presence| -> Vec<Frame> {
        let frames = std::iter::from_fn(|| presence.next_frame(0, |_| 0));
        frames
            .map(|(_, frame)| Decoder::default().take(&mut frame.bytes[..].into()).unwrap().unwrap())
            .collect()
    };
    let version = |origin, sequence| (id(origin).tag(), record(origin, sequence, &[]).stamp);

    presence.offer_withheld();
    assert_eq!(
        frames(&mut presence),
        [Frame::PresenceOffer(vec![version(1, 5), version(2, 5), version(3, 5)])]
    );
    presence.offered(conn, &[version(1, 4), version(2, 5), version(3, 6), version(4, 1)]);
    assert_eq!(frames(&mut presence), [Frame::PresenceWant(vec![id(3).tag(), id(4).tag()])]);
    presence.requested(conn, &[id(1).tag(), id(8).tag()]);
    assert_eq!(frames(&mut presence), [Frame::Presence(vec![record(1, 5, &[])])]);
}
