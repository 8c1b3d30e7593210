use super::*;
use crate::heads::ChangeHash;
use crate::id::{ConnId, EndpointId, NodeName};
use crate::index::fingerprints::{Fingerprints, IdHash};
use crate::rig;
use crate::store::Action;
use crate::sync::Engine;
use crate::sync::io::{Effect, Input, WaitFor};
use crate::wire::{ChangesFrame, Decoder, Frame, Hello, Want};
use crate::write::{Committed, Source, WriteOutcome};

const CONN: ConnId = ConnId(1);

fn doc(text: &str) -> DocId {
    text.parse().unwrap()
}

fn heads(number: u8) -> Heads {
    Heads::new(vec![ChangeHash([number; 32])])
}

/// Returns an engine that is connected to a peer.
fn engine() -> Engine {
    let mut engine = rig::lone_engine(EndpointId([5; 32]), Fingerprints::default(), 7);
    let hello = Hello { name: NodeName::new("peer").unwrap(), incarnation: 1 };
    let peer = EndpointId([9; 32]);
    engine.handle(0, rig::connected(CONN, peer, hello, true, None));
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
    let mut engine = engine();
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

/// Lets a write wait for the rule of `c`. Returns the effects.
fn wait_for_rule(engine: &mut Engine, now_ms: u64) -> Vec<Effect> {
    engine.handle(now_ms, Input::Wait { wait: 1, what: WaitFor::Rule { collection: "c".to_owned() } })
}

#[test]
fn write_waits_until_the_peer_has_said_that_it_has_no_rule() {
    let mut engine = engine();
    let rule = IdHash::of(&doc("_rules/c"));
    let asks = |effects: &[Effect]| {
        frames(effects).iter().any(|it| matches!(it, Frame::Items(ranges) if ranges[0].items[0].0 == rule))
    };
    assert!(asks(&wait_for_rule(&mut engine, 1)));
    assert_eq!(merged(&engine.handle(2, receives_repair("c/x"))), ["c/x"], "documents don't wait");
    assert!(!asks(&engine.handle(1_000, Input::Tick)));
    assert!(asks(&engine.handle(1_001, Input::Tick)), "a question without an answer is repeated");
    assert!(!engine.has_rule(1_001, 1));
    engine.handle(1_002, receives(Frame::Fetch(vec![rule])));
    assert!(engine.has_rule(1_002, 1));
    assert!(!asks(&engine.handle(5_000, Input::Tick)));
}

#[test]
fn write_waits_for_the_rule_that_the_peer_has() {
    let answer = || receives(Frame::Want(vec![Want::first(doc("_rules/c"), heads(8))]));
    let [mut lacking, mut having] = [engine(), engine()];
    wait_for_rule(&mut lacking, 1);
    let effects = lacking.handle(2, answer());
    let requests = |frame: &Frame| matches!(frame, Frame::Want(wants) if wants[0].heads.is_empty());
    assert!(!lacking.has_rule(2, 1) && frames(&effects).iter().any(requests), "{effects:?}");
    lacking.handle(3, commits("_rules/c", 8));
    assert!(lacking.has_rule(3, 1));

    having.handle(1, commits("_rules/c", 8));
    wait_for_rule(&mut having, 2);
    assert!(!having.has_rule(2, 1));
    having.handle(3, answer());
    assert!(having.has_rule(3, 1));
}
