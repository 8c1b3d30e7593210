use super::*;
use crate::heads::ChangeHash;
use crate::id::{ConnId, Distance, EndpointId, NodeName};
use crate::index::fingerprints::IdHash;
use crate::store::Action;
use crate::sync::Engine;
use crate::sync::io::{Effect, Input};
use crate::wire::{ChangesFrame, Decoder, Frame, Hello, Want};
use crate::write::{Committed, Source, WriteOutcome};

const CONN: ConnId = ConnId(1);
/// As that of a node which sends documents without their rules.
const OLD: u64 = u64::MAX;

fn doc(text: &str) -> DocId {
    text.parse().unwrap()
}

fn heads(number: u8) -> Heads {
    Heads::new(vec![ChangeHash([number; 32])])
}

/// Returns an engine that is connected to a peer.
fn engine(incarnation: u64) -> Engine {
    let mut engine = Engine::new(EndpointId([5; 32]), Fingerprints::default(), 7);
    let hello = Hello { name: NodeName::new("peer").unwrap(), incarnation };
    let peer = EndpointId([9; 32]);
    engine.handle(
        0,
        Input::Connected {
            conn: CONN,
            peer,
            hello,
            dialed: true,
            address: None,
            distance: Distance::Unknown,
        },
    );
    engine
}

fn commits(text: &str, number: u8) -> Input {
    let written = Committed {
        heads: heads(number),
        seq: Some(number.into()),
        action: Action::Put,
        created: true,
        new: Bytes::from(vec![number]),
        missing: false,
        fate: crate::write::WriteFate::Applied,
        deadline_ms: None,
        half_life_ms: None,
        may_have_moved: false,
        purge: None,
    };
    Input::Committed(vec![WriteOutcome { doc: doc(text), source: Source::Client, result: Ok(written) }])
}

fn frames(effects: &[Effect]) -> Vec<Frame> {
    let frame = |effect: &Effect| match effect {
        Effect::Send { frame, .. } => Decoder::default().take(&mut BytesMut::from(&frame[..])).unwrap(),
        _ => None,
    };
    effects.iter().filter_map(frame).collect()
}

/// Returns the documents of all frames with changes.
fn sent(effects: &[Effect]) -> Vec<String> {
    let documents = |frame| match frame {
        Frame::Changes(changes) => changes.documents,
        _ => Vec::new(),
    };
    frames(effects).into_iter().flat_map(documents).map(|(doc, _)| doc.to_string()).collect()
}

fn merged(effects: &[Effect]) -> Vec<String> {
    let documents = |effect: &Effect| match effect {
        Effect::Merge { changes, .. } => changes.documents.iter().map(|(doc, _)| doc.to_string()).collect(),
        _ => Vec::new(),
    };
    effects.iter().flat_map(documents).collect()
}

fn receives(frame: Frame) -> Input {
    Input::Received { conn: CONN, frame }
}

fn receives_repair(text: &str) -> Input {
    let documents = vec![(doc(text), Bytes::from_static(b"x"))];
    receives(Frame::Changes(ChangesFrame { repair: true, audience: Vec::new(), documents }))
}

#[test]
fn rule_comes_with_documents_until_the_peer_has_it() {
    let mut engine = engine(1);
    engine.handle(1, commits("_rules/c", 1));
    assert_eq!(sent(&engine.handle(2, commits("other/x", 2))), ["other/x"]);
    let effects = engine.handle(3, commits("c/x", 3));
    assert_eq!(sent(&effects), ["_rules/c", "c/x"]);
    let frames = frames(&effects);
    let Some(Frame::Confirm { id, doc: rule, .. }) = frames.last() else { panic!("{frames:?}") };
    assert_eq!(*rule, doc("_rules/c"));
    assert_eq!(sent(&engine.handle(4, commits("c/y", 4))), ["_rules/c", "c/y"]);
    engine.handle(5, receives(Frame::Confirmed { id: *id }));
    assert_eq!(sent(&engine.handle(6, commits("c/z", 5))), ["c/z"]);
    engine.handle(7, commits("_rules/c", 6));
    assert_eq!(sent(&engine.handle(8, commits("c/z", 7))), ["_rules/c", "c/z"], "the rule has changed");
}

#[test]
fn documents_of_an_older_node_wait_until_it_has_no_other_rule() {
    assert_eq!(merged(&engine(1).handle(1, receives_repair("c/x"))), ["c/x"]);
    let mut engine = engine(OLD);
    let effects = engine.handle(1, receives_repair("c/x"));
    assert!(merged(&effects).is_empty());
    assert_eq!(engine.peers()[0].documents_without_rules, 1);
    let rule = IdHash::of(&doc("_rules/c"));
    let asks = |frame: &Frame| matches!(frame, Frame::Items(ranges) if ranges[0].items[0].0 == rule);
    assert!(frames(&effects).iter().any(asks), "{effects:?}");
    assert_eq!(merged(&engine.handle(2, receives(Frame::Fetch(vec![rule])))), ["c/x"]);
    // The rule may have changed since the question.
    assert!(merged(&engine.handle(3, receives_repair("c/y"))).is_empty());
    let wakeup = engine.next_wakeup().unwrap();
    assert!(frames(&engine.handle(wakeup, Input::Tick)).iter().any(asks));
}

#[test]
fn new_changes_of_an_older_node_wait_if_there_are_tokens() {
    let push = || {
        let documents = vec![(doc("c/x"), Bytes::from_static(b"x"))];
        receives(Frame::Changes(ChangesFrame { repair: false, audience: Vec::new(), documents }))
    };
    let mut engine = engine(OLD);
    engine.handle(1, receives(Frame::InStep { round: 1 }));
    assert_eq!(merged(&engine.handle(2, push())), ["c/x"]);
    engine.handle(3, commits("_tokens/anna", 1));
    assert!(merged(&engine.handle(4, push())).is_empty(), "the peer may have got a rule from elsewhere");
    let rule = IdHash::of(&doc("_rules/c"));
    assert_eq!(merged(&engine.handle(5, receives(Frame::Fetch(vec![rule])))), ["c/x"]);
}

#[test]
fn documents_of_an_older_node_wait_for_its_rule() {
    let mut engine = engine(OLD);
    engine.handle(1, receives_repair("c/x"));
    let answer = || receives(Frame::Want(vec![Want::first(doc("_rules/c"), heads(8))]));
    let effects = engine.handle(2, answer());
    let requests = |frame: &Frame| matches!(frame, Frame::Want(wants) if wants[0].heads.is_empty());
    assert!(merged(&effects).is_empty() && frames(&effects).iter().any(requests), "{effects:?}");
    assert_eq!(merged(&engine.handle(3, commits("_rules/c", 8))), ["c/x"]);
    // This node has the rule already.
    engine.handle(1_000, receives_repair("c/y"));
    assert_eq!(merged(&engine.handle(1_001, answer())), ["c/y"]);
}
