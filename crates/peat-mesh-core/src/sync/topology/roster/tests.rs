//! Peers that misbehave in the exchange of lists, and names behind a relay. The simulator has the honest cases.

use super::*;
use crate::index::fingerprints::Fingerprints;
use crate::membership::{Keyring, NodeKeys};
use crate::sync::Engine;
use crate::sync::io::{DialError, Disconnect, Effect, Input, WaitFor};

const CONN: ConnId = ConnId(1);

fn engine(keyring: Keyring) -> (Engine, Arc<MemberList>) {
    let list = Arc::new(MemberList::new(&Arc::new(keyring)));
    let mut engine = Engine::new(EndpointId([0; 32]), Fingerprints::default(), 1);
    engine.set_members(Arc::clone(&list), MemberRights::ALL);
    (engine, list)
}

fn name() -> NodeName {
    NodeName::new("v7").unwrap()
}

/// Returns an engine that waits for the list of a new device with limited rights.
fn waiting() -> Engine {
    let (mut engine, list) = engine(Keyring::of_secret(&[1; 32]));
    let line = list
        .keyring()
        .invite(&[7; 32], &name(), MemberRights::new("maps", "").unwrap(), Vec::new())
        .unwrap()
        .to_text();
    let device = Arc::new(Keyring::parse(&line).unwrap());
    let keys = NodeKeys::new(&device, &name());
    let (peer, hello) = (keys.endpoint_id(), Hello { name: name(), incarnation: 1 });
    let admission = Box::new(keys.greeting(&MemberList::new(&device)).admit(peer, &list).unwrap());
    engine.handle(
        0,
        Input::Connected {
            conn: CONN,
            peer,
            hello,
            dialed: false,
            address: None,
            distance: Distance::Near,
            admission,
        },
    );
    engine
}

#[test]
fn peer_that_skips_forges_or_withholds_its_list_is_disconnected() {
    let forged =
        Keyring::of_secret(&[2; 32]).revoke(&name(), EndpointId([9; 32])).unwrap()[0].bytes().clone();
    let frames = [Frame::InStep { round: 1 }, Frame::MembersEnd, Frame::Members(vec![forged])];
    let inputs = frames.map(|frame| (1, Input::Received { conn: CONN, frame }));
    assert_eq!(waiting().next_wakeup(), Some(LIST_MS_MAX));
    for (now_ms, input) in inputs.into_iter().chain([(LIST_MS_MAX, Input::Tick)]) {
        let mut engine = waiting();
        let effects = engine.handle(now_ms, input);
        assert!(
            matches!(effects[..], [Effect::Close { reason: Disconnect::Violation { .. }, .. }]),
            "{effects:?}"
        );
        assert_eq!(
            engine.members().unwrap().records().count(),
            1,
            "only the record of the handshake is listed"
        );
    }
}

#[test]
fn write_does_not_wait_for_the_rule_of_a_limited_peer() {
    let mut engine = waiting();
    for frame in [Frame::MemberHashes(Vec::new()), Frame::MembersEnd] {
        engine.handle(0, Input::Received { conn: CONN, frame });
    }
    engine.handle(0, Input::Wait { wait: 1, what: WaitFor::Rule { collection: "maps".to_owned() } });
    assert_eq!((engine.connections_count(), engine.has_rule(0, 1)), (1, true));
}

#[test]
fn name_behind_a_relay_is_dialed_under_each_secret() {
    let [old, new] = [1, 2].map(|byte| Keyring::of_secret(&[byte; 32]));
    let (mut engine, _) =
        engine(Keyring::parse(&format!("{} previous:{}", *new.to_text(), *old.to_text())).unwrap());
    engine.set_relayed(true);
    let [old, new] = [old, new].map(|secret| secret.endpoint_of(&name()));
    let (mut now_ms, mut input) =
        (0, Input::Discovered { peer: old, name: Some(name()), addresses: Vec::new() });
    for key in [old, new, old] {
        assert!(matches!(engine.handle(now_ms, input)[..], [Effect::Dial { peer, .. }] if peer == key));
        assert!(
            engine.handle(now_ms, Input::DialFailed { peer: key, error: DialError::NoAnswer }).is_empty()
        );
        (now_ms, input) = (now_ms + limits::DIAL_RETRY_MS_MAX, Input::Tick);
    }
}
