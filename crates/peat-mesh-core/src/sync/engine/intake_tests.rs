//! Peers with a corrupt copy of a document: what this costs, and what is reported.

use serde_json::json;

use super::*;
use crate::id::{DocId, NodeName};
use crate::limits;
use crate::rig::{self, Rig, RigLink, plant, store_of};
use crate::store::{MemoryStore, Store};
use crate::sync::view::PeerState;
use crate::sync::violations::Violation;
use crate::write::Chunks;

/// Returns a site with a corrupt copy and other documents, a site with a valid copy, and an empty site.
fn three() -> (Rig, [usize; 3]) {
    let mut rig = Rig::default();
    let good = store_of([("d/bad".to_owned(), json!({ "n": 1 }))], 101);
    let corrupt = store_of((0..200).map(|n| (format!("d/{n}"), json!({ "n": n }))), 102);
    plant(&corrupt, "d/bad", b"not an Automerge chunk".to_vec(), [7; 32]);
    let p = rig.site("corrupt", corrupt);
    let g = rig.site("good", good);
    let third = rig.site("third", MemoryStore::default());
    (rig, [p, g, third])
}

fn bad() -> DocId {
    "d/bad".parse().unwrap()
}

#[test]
fn corrupt_document_is_quarantined_and_fetched_from_another_peer() {
    let (mut rig, [p, g, third]) = three();
    rig.link(p, third, RigLink::Near);
    rig.run_for(60_000);
    for n in 0..200 {
        assert_eq!(rig.json(third, &format!("d/{n}")), Some(json!({ "n": n })));
    }
    assert_eq!(rig.json(third, "d/bad"), None);
    let quarantined = rig.sites[third].engine.quarantined();
    assert_eq!(quarantined.len(), 1);
    assert_eq!((&quarantined[0].document, quarantined[0].peer.as_str()), (&bad(), "corrupt"));
    assert!(quarantined[0].reason.contains("chunk header"), "{quarantined:?}");
    // The first refusal ended one connection. The next one stays open.
    assert_eq!(rig.sites[third].closes.len(), 1, "{:?}", rig.sites[third].closes);
    assert_eq!(rig.sites[third].engine.peers()[0].state, PeerState::Connected);
    let is_report =
        |event: &&Event| matches!(event, Event::Quarantined { document, .. } if *document == bad());
    assert_eq!(rig.sites[third].events.iter().filter(is_report).count(), 1);
    assert_eq!(rig.sites[third].engine.broken_rules()[Violation::Changes as usize], (Violation::Changes, 1));

    rig.link(g, third, RigLink::Near);
    rig.run_for(60_000);
    assert_eq!(rig.json(third, "d/bad"), Some(json!({ "n": 1 })));
    assert!((0..200).all(|n| rig.json(g, &format!("d/{n}")).is_some()), "the third site forwards them");
    // New changes of the peer still arrive over the same connection.
    rig.put(p, "d/fresh", &json!({ "is": "fresh" }));
    assert_eq!(rig.json(third, "d/fresh"), Some(json!({ "is": "fresh" })));
    assert_eq!(rig.sites[third].closes.len(), 1);
}

#[test]
fn refused_changes_are_parsed_once_and_rarely_requested() {
    let (mut rig, [p, _, third]) = three();
    rig.link(p, third, RigLink::Near);
    rig.run_for(10_000);
    let merges = |rig: &Rig| rig.sites[third].merged.iter().filter(|doc| **doc == bad()).count();
    assert_eq!(merges(&rig), 1);
    rig.arrived.clear();
    rig.run_for(600_000);
    assert_eq!(merges(&rig), 1);
    let frames = rig.arrived.len();
    let bad_frames = rig.arrived.iter().filter(|it| match &it.frame {
        Frame::Changes(changes) => changes.documents.iter().any(|(doc, _)| *doc == bad()),
        _ => false,
    });
    let sent = bad_frames.count();
    println!("10 minutes: {frames} frames, {sent} of them with the refused document");
    assert!(sent <= 12, "{sent} times in 10 minutes");
    assert!(frames <= 1_500, "{frames} frames in 10 minutes");
}

#[test]
fn repaired_document_leaves_the_quarantine() {
    let mut rig = Rig::default();
    let corrupt = MemoryStore::default();
    plant(&corrupt, "d/bad", b"not an Automerge chunk".to_vec(), [7; 32]);
    let p = rig.site("corrupt", corrupt);
    let third = rig.site("third", MemoryStore::default());
    rig.link(p, third, RigLink::Near);
    rig.run_for(10_000);
    assert_eq!(rig.sites[third].engine.quarantined().len(), 1);
    let repaired = store_of([("d/bad".to_owned(), json!({ "n": 2 }))], 103);
    let chunks = repaired.chunks(&bad()).unwrap();
    let heads = repaired.record(&bad()).unwrap().unwrap().heads;
    plant(&rig.sites[p].store, "d/bad", chunks[0].to_vec(), heads.as_slice()[0].0);
    rig.sites[p].engine.fingerprints.set(&bad(), &heads);
    rig.run_for(60_000);
    assert_eq!(rig.json(third, "d/bad"), Some(json!({ "n": 2 })));
    assert_eq!(rig.sites[third].engine.quarantined(), []);
}

#[test]
fn repeated_variants_of_a_refused_document_are_dropped_unread() {
    let mut engine = rig::lone_engine(EndpointId([5; 32]), Fingerprints::default(), 7);
    let name = NodeName::new("peer").unwrap();
    let hello = crate::wire::Hello { name: name.clone(), incarnation: 1 };
    let peer = EndpointId([9; 32]);
    let refuse = |engine: &mut Engine, now_ms: u64, number: u64| {
        let bytes = number.to_be_bytes().to_vec();
        let documents = vec![(bad(), bytes.clone().into())];
        let changes = crate::wire::ChangesFrame { repair: true, audience: Vec::new(), documents };
        let conn = engine.sessions.keys().next().copied()?;
        let frame = Frame::Changes(changes);
        let effects = engine.handle(now_ms, Input::Received { conn, frame });
        effects.iter().find(|effect| matches!(effect, Effect::Merge { .. }))?;
        let source = crate::write::Source::Peer {
            conn,
            name: name.clone(),
            audience: [].into(),
            repair: true,
            met: Default::default(),
            is_authority: false,
        };
        let error = crate::write::WriteError::Refused {
            doc: bad(),
            reason: "no".to_owned(),
            chunks: Some(Chunks::of(&bytes)),
        };
        let outcome = crate::write::WriteOutcome { doc: bad(), source, result: Err(error) };
        engine.handle(now_ms, Input::Committed(vec![outcome]));
        Some(())
    };
    let admitted = |conn| rig::connected(ConnId(conn), peer, hello.clone(), true, None);
    engine.handle(0, admitted(1));
    assert!(refuse(&mut engine, 1, 0).is_some());
    assert!(engine.sessions.is_empty(), "the first refusal ends the connection");
    engine.handle(2, admitted(2));
    let looked_at = (1..100).filter(|number| refuse(&mut engine, 3, *number).is_some()).count();
    assert_eq!(looked_at + 1, limits::QUARANTINE_HASHES_COUNT_MAX);
    assert_eq!(engine.sessions.len(), 1);
    assert!(
        refuse(&mut engine, 3 + limits::QUARANTINE_REST_MS, 200).is_some(),
        "after the wait, a new variant is parsed"
    );
    assert_eq!(engine.quarantined()[0].times, 101);
}

#[test]
fn one_peer_cannot_fill_the_quarantine() {
    let mut intake = Intake::default();
    let refuse = |intake: &mut Intake, now_ms: u64, peer: &str, number: usize| {
        let doc: DocId = format!("d/{number}").parse().unwrap();
        let name = NodeName::new(peer).unwrap();
        let (reason, chunks) = ("no".to_owned(), Some(Chunks::of(b"bad")));
        let refused = Err(crate::write::WriteError::Refused { doc: doc.clone(), reason, chunks });
        intake.committed(now_ms, &name, &doc, &refused);
    };
    for peer in 0..8 {
        refuse(&mut intake, 0, &format!("peer-{peer}"), 0);
    }
    for number in 0..5 * limits::QUARANTINE_PER_PEER_COUNT_MAX {
        refuse(&mut intake, number as u64, "mallory", number);
    }
    let quarantined = intake.quarantined();
    assert_eq!(quarantined.len(), 8 + limits::QUARANTINE_PER_PEER_COUNT_MAX);
    for number in 0..2 * limits::QUARANTINE_COUNT_MAX {
        refuse(&mut intake, 10_000, &format!("many-{}", number % 16), number);
    }
    assert_eq!(intake.quarantined().len(), limits::QUARANTINE_COUNT_MAX);
}
