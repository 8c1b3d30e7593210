use std::collections::BTreeSet;

use super::*;
use crate::heads::ChangeHash;
use crate::id::{Distance, NodeName};
use crate::scope::{Collections, Scope};
use crate::sync::session::role::SessionRole;
use crate::wire::Hello;

const VAN: EndpointId = EndpointId([9; 32]);

/// Returns a session with a device that may only write these collections.
fn connect(fingerprints: &mut Fingerprints, send: Collections) -> Session {
    let hello = Hello { name: NodeName::new("van").unwrap(), incarnation: 1 };
    let mut session = Session::new(0, VAN, hello, false, Distance::Near);
    session.one_way.is_peer_limited = true;
    let theirs = Scope { send, receive: Collections::none() };
    session.scope.agree(0, &theirs, None, &BTreeSet::new(), SessionRole::ToLeaf).unwrap();
    assert!(session.begin_mirror(fingerprints, false));
    session
}

#[test]
fn wrong_guesses_end_the_filling_also_for_a_new_mirror() {
    let mirrored = [FILLING_GROUPS_COUNT_MAX - 1, FILLING_GROUPS_COUNT_MAX].map(|wrong_count| {
        let mut stored = Fingerprints::default();
        stored.set(&"c/other".parse().unwrap(), &Heads::none());
        let part = |number| stored.of(&Collections::All).summary(Prefix::ALL.part(number)).through(0);
        let right = RangeGroup { prefix: Prefix::ALL, window: 0, parts: std::array::from_fn(part) };
        let wrong = vec![RangeGroup { parts: [Some([1; 4]); 16], ..right }; wrong_count];
        connect(&mut stored, Collections::Only(["c".to_owned()].into())).compare_groups(&mut stored, &wrong);
        connect(&mut stored, Collections::All).compare_groups(&mut stored, &[right]);
        stored.mirrors[&VAN].documents.summary().count
    });
    assert_eq!(mirrored, [1, 0]);
}

/// After a long outage, reconciliations are so rare that each of them could request the row again.
#[test]
fn merged_row_is_offered_instead_of_requested_again_however_late() {
    let doc: DocId = "p~/van".parse().unwrap();
    let [mine, theirs] = [1, 2].map(|byte| Heads::new(vec![ChangeHash([byte; 32])]));
    let mut stored = Fingerprints::default();
    stored.set(&doc, &mine);
    let mut session = connect(&mut stored, Collections::All);
    let written = Committed {
        heads: mine,
        seq: None,
        action: Action::Put,
        created: false,
        new: bytes::Bytes::new(),
        missing: false,
        fate: WriteFate::RowHeld(theirs.version()),
        deadline_ms: None,
        half_life_ms: None,
        may_have_moved: false,
        purge: None,
    };
    session.note_merged(&mut stored, &doc, &written, true);
    let at = IdHash::of(&doc);
    let ranges = [RangeItems { prefix: Prefix::ALL, items: vec![(at, HeadsHash::of(&theirs).digest(at))] }];
    let mut is_requested = |session: &mut Session| {
        let mut reply = ReconcileReply { asks: vec![doc.clone()], ..ReconcileReply::default() };
        session.filter_reply(3_600_000, &mut stored, &ranges, &mut reply);
        !reply.asks.is_empty()
    };
    assert!(!is_requested(&mut session));
    session.one_way.forget_merge(&doc);
    assert!(is_requested(&mut session), "only a request tells the device that the row has expired");
}
