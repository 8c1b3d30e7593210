use bytes::BytesMut;

use super::*;
use crate::id::{ConnId, EndpointId, NodeName};
use crate::rig;
use crate::scope::LinkScopes;
use crate::sync::Engine;
use crate::sync::io::{Disconnect, Effect, Input};
use crate::wire::{ChangesFrame, Decoder, Frame, Hello};

const CONN: ConnId = ConnId(1);

/// Returns an engine with these scopes and a peer named `b/0`.
fn engine(scopes: &str) -> (Engine, Vec<Effect>) {
    let mut engine = rig::lone_engine(EndpointId([5; 32]), Fingerprints::default(), 7);
    engine.set_link_scopes(LinkScopes::parse(scopes).unwrap());
    let hello = Hello { name: NodeName::new("b/0").unwrap(), incarnation: 1 };
    let admitted = rig::connected(CONN, EndpointId([9; 32]), hello, true, None);
    let effects = engine.handle(0, admitted);
    (engine, effects)
}

fn frames(effects: &[Effect]) -> Vec<Frame> {
    let frame = |effect: &Effect| match effect {
        Effect::Send { frame, .. } => Decoder::default().take(&mut BytesMut::from(&frame[..])).unwrap(),
        _ => None,
    };
    effects.iter().filter_map(frame).collect()
}

fn merged(effects: &[Effect]) -> Vec<String> {
    let docs = |effect: &Effect| match effect {
        Effect::Merge { changes, .. } => changes.documents.iter().map(|(doc, _)| doc.to_string()).collect(),
        _ => Vec::new(),
    };
    effects.iter().flat_map(docs).collect()
}

fn sends(docs: &[&str]) -> Input {
    let documents = docs.iter().map(|doc| (doc.parse().unwrap(), Bytes::from_static(b"x"))).collect();
    Input::Received {
        conn: CONN,
        frame: Frame::Changes(ChangesFrame { repair: false, audience: vec![], documents }),
    }
}

fn says(scope: Scope) -> Input {
    Input::Received { conn: CONN, frame: Frame::Scope(scope) }
}

#[test]
fn documents_outside_the_scope_are_dropped_and_reported() {
    let (mut engine, _) = engine("b/*: receive=orders");
    engine.handle(1, says(Scope::ALL));
    let effects = engine.handle(2, sends(&["orders/1", "secrets/1", "secrets/2"]));
    assert_eq!(merged(&effects), ["orders/1"]);
    assert!(merged(&engine.handle(3, sends(&["secrets/3"]))).is_empty());
    let view = &engine.peers()[0];
    assert_eq!(view.conn, Some(CONN));
    let error = view.last_error.as_deref().unwrap();
    assert!(error.contains("dropped 3 ") && error.contains("secrets/3"), "{error}");
    // Dropped documents do not count as received.
    assert_eq!((view.documents_to_merge, view.documents_received), (1, 1));
}

#[test]
fn nothing_is_exchanged_before_the_peer_sends_its_scope() {
    let (mut engine, effects) = engine("b/*: receive=orders");
    assert!(matches!(&frames(&effects)[..], [Frame::Scope(_)]), "{effects:?}");
    assert!(merged(&engine.handle(1, sends(&["orders/1", "secrets/1"]))).is_empty());
    let wakeup = engine.next_wakeup().expect("there is a timeout for the scope of the peer");
    assert!(wakeup >= limits::NOT_READING_MS_MAX, "{wakeup}");
    assert_eq!(engine.peers()[0].last_error, None, "the peer did not know the scope");
    let effects = engine.handle(2, says(Scope::ALL));
    assert!(matches!(&frames(&effects)[..], [Frame::Probe { .. }]), "{effects:?}");
}

#[test]
fn node_without_a_scope_applies_the_scope_of_its_peer() {
    let (mut engine, effects) = engine("");
    assert!(matches!(&frames(&effects)[..], [Frame::Probe { .. }]), "{effects:?}");
    let theirs = Scope { send: Collections::All, receive: Collections::none() };
    let effects = engine.handle(1, says(theirs.clone()));
    assert!(frames(&effects).contains(&Frame::Scope(Scope::ALL)), "{effects:?}");
    let second = engine.handle(2, says(theirs));
    assert!(
        matches!(&second[..], [.., Effect::Close { reason: Disconnect::Violation { .. }, .. }]),
        "a second scope violates the protocol: {second:?}"
    );
}
