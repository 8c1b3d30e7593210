//! What looks superfluous, but a node of version 0.7 depends on. Each test says what would go wrong without it.

use bytes::{Bytes, BytesMut};
use serde_json::json;

use super::foreign_tests::{HUB, PEER, fleet, reports, send};
use super::*;
use crate::id::{NodeName, NodeTag};
use crate::rig::{self, Rig, RigLink};
use crate::store::MemoryStore;
use crate::sync::io::WaitFor;
use crate::wire::{ChangesFrame, Decoder, HEADER_BYTES, Hello, LeafReport};

const CONN: ConnId = ConnId(1);

/// Returns the kind and the body of a frame.
fn split(frame: &[u8]) -> (u8, Vec<u8>) {
    (frame[0], frame[HEADER_BYTES..].to_vec())
}

/// Returns the kinds and bodies of the frames that one site has sent to another.
fn sent(rig: &Rig, from: usize, to: usize) -> Vec<(u8, Vec<u8>)> {
    let frames = rig.arrived.iter().filter(|it| (it.from, it.to) == (from, to));
    frames.map(|it| split(&it.frame.encode())).collect()
}

fn connect(engine: &mut Engine) {
    let hello = Hello { name: NodeName::new("peer").unwrap(), incarnation: 1 };
    engine.handle(0, rig::connected(CONN, EndpointId([9; 32]), hello, true, None));
}

/// Otherwise, 0.7 takes this node for version 0.1, and holds its documents back until it has asked for their rules.
#[test]
fn upper_half_of_the_incarnation_is_zero() {
    let hello = Hello { name: NodeName::new("a").unwrap(), incarnation: Hello::incarnation(u32::MAX) };
    assert_eq!(split(&Frame::Hello(hello).encode()).1, b"\x01a\0\0\0\0\xff\xff\xff\xff");
}

/// Otherwise, 0.7 takes this node for version 0.2, distrusts its checkpoints, and can send back rows that it has deleted.
#[test]
fn each_recall_begins_with_an_entry_of_zeros() {
    let mut rig = fleet(RigLink::Near);
    rig.disconnect(PEER);
    rig.run_for(60_000);
    let recalls = Vec::from_iter(sent(&rig, HUB, PEER).into_iter().filter(|(kind, _)| *kind == 35));
    // The count, an empty name, and a fingerprint of zeros. The second session also recalls a checkpoint.
    let beginnings = Vec::from_iter(recalls.iter().map(|(_, body)| (body[0], &body[1..14])));
    assert_eq!(beginnings, [(1, &[0; 13][..]), (2, &[0; 13][..])]);
}

/// Otherwise, 0.7 takes this node for version 0.2, which lives by its wall clock, and lets rows end by the slowest clock.
#[test]
fn clock_follows_a_meet_without_a_name() {
    let frames = sent(&fleet(RigLink::Near), HUB, PEER);
    let clock = frames.iter().position(|(kind, _)| *kind == 32).unwrap();
    // One keyspace with an empty name. Its fingerprint is the node's time and the time by which rows end.
    let time = &1_800_000_000_000_u64.to_be_bytes()[2..];
    assert_eq!(frames[clock - 1], (33, [&[1, 0], time, time].concat()));
}

/// The writes of restricted clients wait for the answer, at both versions. A peer recognizes no question: it only answers a list that
/// has an unknown version of the rule.
#[test]
fn question_about_a_rule_lists_a_version_of_zeros_and_is_answered() {
    let mut engine = rig::lone_engine(EndpointId([5; 32]), Fingerprints::default(), 7);
    connect(&mut engine);
    let effects =
        engine.handle(1, Input::Wait { wait: 1, what: WaitFor::Rule { collection: "c".to_owned() } });
    let [Effect::Send { frame: question, .. }] = &effects[..] else { panic!("{effects:?}") };
    // One range of full depth around the hash of `_rules/c`, with one item.
    let rule = 0xdd84_672f_4040_fc38_9e21_2485_3da8_cf89_u128.to_be_bytes();
    assert_eq!(split(question), (5, [&[1, 32][..], &rule, &[1], &rule, &[0; 8]].concat()));

    for (has_rule, answer) in [(false, "fetch"), (true, "want")] {
        let mut rig = Rig::default();
        let [asking, asked] = ["a", "b"].map(|name| rig.site(name, MemoryStore::default()));
        if has_rule {
            rig.put(asked, "_rules/c", &json!({}));
        }
        rig.link(asking, asked, RigLink::Near);
        rig.run_for(1_000);
        rig.arrived.clear();
        let frame = Decoder::default().take(&mut BytesMut::from(&question[..])).unwrap().unwrap();
        send(&mut rig, asking, asked, frame);
        assert_eq!(rig.arrived[0].frame.name(), answer);
    }
}

/// Version 0.7 knows no other request for reports, and it passes on reports without details in this frame.
#[test]
fn frame_26_asks_for_reports_and_carries_those_without_details() {
    let mut rig = fleet(RigLink::Near);
    let report = LeafReport { key: EndpointId([7; 32]), details: None, ..reports(&rig, HUB).remove(0) };
    rig.arrived.clear();
    rig.feed(HUB, Input::Reports(vec![report.clone()]));
    assert_eq!(Vec::from_iter(sent(&rig, HUB, PEER).into_iter().map(|(kind, _)| kind)), [26]);
    assert!(reports(&rig, PEER).contains(&report));
    assert_eq!(split(&Frame::FleetWant.encode()), (26, vec![0]));
}

/// Version 0.7 passes on what its own peers have made of a report, so a copy with fewer fields can arrive first or last.
#[test]
fn complete_copy_of_a_report_wins_in_either_order() {
    let mut rig = fleet(RigLink::Near);
    for (number, is_complete_first) in [(7, true), (8, false)] {
        let complete = LeafReport { key: EndpointId([number; 32]), ..reports(&rig, HUB).remove(0) };
        let mut copies = [LeafReport { details: None, ..complete.clone() }, complete.clone()];
        if is_complete_first {
            copies.reverse();
        }
        for copy in copies {
            send(&mut rig, PEER, HUB, Frame::Fleet(vec![copy]));
        }
        assert!(complete.details.is_some() && reports(&rig, HUB).contains(&complete), "{is_complete_first}");
    }
}

/// Version 0.7 forwards gossip before it parses it. So a forged marker can arrive from a neighbor that has the secret.
#[test]
fn gossiped_markers_are_checked_even_if_the_neighbor_has_the_secret() {
    let is_authority = |audience: Vec<NodeTag>| {
        let mut engine = rig::lone_engine(EndpointId([5; 32]), Fingerprints::default(), 7);
        connect(&mut engine);
        let documents = vec![("c/x".parse().unwrap(), Bytes::from_static(b"x"))];
        let frame = Frame::Changes(ChangesFrame { repair: false, audience, documents });
        engine.handle(1, Input::Received { conn: CONN, frame }).iter().find_map(|effect| match effect {
            Effect::Merge { is_authority, .. } => Some(*is_authority),
            _ => None,
        })
    };
    assert_eq!([vec![NodeTag::OVERLAY], Vec::new()].map(is_authority), [Some(false), Some(true)]);
}
