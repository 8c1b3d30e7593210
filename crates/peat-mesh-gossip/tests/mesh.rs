//! Formations with gossip under attack by outsiders and by hostile members.

#![allow(clippy::unwrap_used)]

use std::collections::{BTreeSet, VecDeque};

use peat_mesh_core::id::NodeTag;
use peat_mesh_core::limits::{NEW_PEER_DIALS_COUNT_MAX, frame_cost_bytes};
use peat_mesh_core::open::NodeSetup;
use peat_mesh_core::rig::{Rig, RigLink, RigMember, connected};
use peat_mesh_core::store::MemoryStore;
use peat_mesh_core::sync::io::{Disconnect, Effect, Input};
use peat_mesh_core::wire::{ChangesFrame, Frame, Hello};
use peat_mesh_core::{ConnId, EndpointId, NodeName};
use peat_mesh_gossip::{GossipSettings, Overlay, gossip_for, limits};

const MAX_PEERS: usize = 16;

fn hello(number: usize) -> Hello {
    Hello { name: NodeName::new(&format!("node-{number}")).unwrap(), incarnation: 1 }
}

fn id(number: usize) -> EndpointId {
    RigMember::with_secret(hello(number).name.as_str()).id()
}

/// Returns the input for a peer that discovery has found.
fn seen(number: usize) -> Input {
    Input::Discovered { peer: id(number), name: None, addresses: vec![([127, 0, 0, 1], 1).into()] }
}

/// Returns nodes that all know each other.
fn formation(count: usize, max_peers: usize) -> Rig {
    let mut net = Rig::default();
    for number in 0..count {
        let name = hello(number).name;
        net.site_with(name.as_str(), MemoryStore::default(), move |setup| NodeSetup {
            presence: None,
            gossip: Some(gossip_for(id(number), max_peers)),
            ..setup
        });
        (0..number).for_each(|other| net.link(other, number, RigLink::Near));
    }
    net
}

/// Returns the nodes that were disconnected for a fault.
fn blamed(net: &Rig) -> BTreeSet<usize> {
    let closes = net.sites.iter().flat_map(|site| &site.closes);
    let faults = closes.filter(|(_, why)| matches!(why, Disconnect::Violation { .. } | Disconnect::Other(_)));
    faults.map(|(peer, _)| *peer).collect()
}

fn varint(mut number: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
    bytes
}

/// Returns an encoded update, as neighbors send it.
fn update(content: &[u8], hops: u16) -> Vec<u8> {
    [&[1], &varint(content.len())[..], content, &[0], &varint(hops.into())].concat()
}

fn changes(is_marked: bool, repair: bool) -> Vec<u8> {
    let audience = if is_marked { vec![NodeTag::OVERLAY] } else { Vec::new() };
    let documents = vec![("c/x".parse().unwrap(), "what Automerge cannot read".into())];
    Frame::Changes(ChangesFrame { repair, audience, documents }).encode().to_vec()
}

/// Returns ten nodes with three neighbors each, after a member has sent an update to its neighbors.
fn spread_by_a_hostile_member(update: &[u8]) -> Rig {
    let mut net = formation(10, 3);
    net.run_for(60_000);
    let links = net.connections(0);
    assert!(!links.is_empty());
    for (conn, peer) in links {
        let frame = Frame::Gossip { is_large: true, bytes: update.to_vec().into() };
        net.feed(peer, Input::Received { conn, frame });
    }
    net.run_for(5_000);
    net
}

#[test]
fn only_the_member_that_sends_garbage_is_disconnected() {
    let unmarked = changes(false, false);
    let repair = changes(true, true);
    let too_long = [&changes(true, false)[..], &[0]].concat();
    let probe = Frame::InStep { round: 1 }.encode();
    for content in [&b"no frame"[..], &probe, &unmarked, &repair, &too_long] {
        let net = spread_by_a_hostile_member(&update(content, 0));
        assert_eq!(blamed(&net), [0].into());
        assert!(net.sites.iter().all(|site| site.merged.is_empty()));
    }
}

#[test]
fn an_update_at_the_hop_limit_is_not_forwarded() {
    let net = spread_by_a_hostile_member(&update(&changes(true, false), limits::HOPS_MAX));
    assert_eq!(blamed(&net), [].into());
    assert!(net.sites[0].merged.is_empty() && net.sites.iter().any(|site| !site.merged.is_empty()));
}

#[test]
fn announcements_of_one_neighbor_do_not_count_against_another() {
    let (hostile, honest) = (id(1), id(2));
    let announce = |first: usize, count: usize| {
        let hash = |number: usize| {
            let mut hash = [7; 33];
            hash[..8].copy_from_slice(&number.to_be_bytes());
            hash[32] = 0;
            hash
        };
        let hashes: Vec<u8> = (first..first + count).flat_map(hash).collect();
        [&[4], &varint(count)[..], &hashes].concat()
    };
    let mut overlay = Overlay::new(id(0), GossipSettings::default(), 1);
    let mut receive = |from, bytes: &[u8]| overlay.received(0, from, &[], bytes, |_| true).map(|_| ());
    for neighbor in [hostile, honest] {
        receive(neighbor, &[0, 4, 0, 0]).unwrap();
    }
    let most = limits::MISSING_COUNT_MAX;
    for first in (0..most).step_by(128) {
        receive(hostile, &announce(first, 128)).unwrap();
    }
    assert_eq!(receive(honest, &announce(most, 1)), Ok(()));
    assert!(receive(hostile, &announce(most + 1, 1)).is_err());
}

#[test]
fn fake_peers_do_not_affect_existing_connections() {
    let mut net = formation(6, MAX_PEERS);
    net.run_for(5_000);
    let before = net.connections(0);
    assert_eq!(before.len(), 5);
    for number in 0..200 {
        net.feed(0, seen(1_000 + number));
    }
    net.run_for(60_000);
    assert!(net.sites[0].engine.neighbors().is_none(), "the node still connects to all peers");
    assert_eq!(net.connections(0), before);
    // A real peer that is discovered later is dialed soon, although it looks like a fake one.
    net.feed(0, seen(500));
    net.run_for(2_000);
    assert!(net.sites[0].failed_dials.contains(&id(500)));
}

#[test]
fn a_node_dials_few_peers_of_a_large_new_formation() {
    let mut engine = formation(1, MAX_PEERS).sites.remove(0).engine;
    let mut inputs: VecDeque<Input> = (1..1_000).map(seen).collect();
    let (mut now_ms, mut dials, mut live) = (0, 0, BTreeSet::new());
    while now_ms < 15_000 {
        let input = inputs.pop_front().unwrap_or_else(|| {
            now_ms = engine.next_wakeup().unwrap().max(now_ms + 1);
            Input::Tick
        });
        for effect in engine.handle(now_ms, input) {
            match effect {
                Effect::Dial { peer, .. } => {
                    dials += 1;
                    let (conn, hello) = (ConnId(dials), hello(dials as usize));
                    live.insert(conn);
                    inputs.push_back(connected(conn, peer, hello, true, None));
                }
                Effect::Close { conn, .. } => _ = live.remove(&conn),
                Effect::Send { conn, frame } => {
                    inputs.push_back(Input::Sent { conn, bytes: frame_cost_bytes(frame.len()) });
                }
                _ => {}
            }
        }
    }
    assert!(engine.neighbors().is_some());
    assert!(dials <= NEW_PEER_DIALS_COUNT_MAX as u64, "{dials} of 999 are dialed");
    assert!(live.len() <= MAX_PEERS, "{} connections are left", live.len());
}
