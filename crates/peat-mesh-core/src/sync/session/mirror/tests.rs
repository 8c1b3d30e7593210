use std::collections::BTreeSet;

use super::*;
use crate::id::{Distance, NodeName};
use crate::scope::{Collections, Scope};
use crate::sync::session::role::SessionRole;
use crate::wire::Hello;

const VAN: EndpointId = EndpointId([9; 32]);

/// Returns a session with a device that may only write.
fn connect(fingerprints: &mut Fingerprints, capabilities: Capabilities) -> Session {
    let hello = Hello { name: NodeName::new("van").unwrap(), incarnation: 1 };
    let mut session = Session::new(0, VAN, hello, false, Distance::Near);
    (session.capabilities, session.one_way.is_peer_limited) = (capabilities, true);
    let theirs = Scope { send: Collections::All, receive: Collections::none() };
    session.scope.agree(0, &theirs, None, &BTreeSet::new(), Some(SessionRole::ToLeaf)).unwrap();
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
        connect(&mut stored, Capabilities::MIRRORS).compare_groups(&mut stored, &wrong);
        connect(&mut stored, Capabilities::ALL).compare_groups(&mut stored, &[right]);
        stored.mirrors[&VAN].documents.summary().count
    });
    assert_eq!(mirrored, [1, 0]);
}
