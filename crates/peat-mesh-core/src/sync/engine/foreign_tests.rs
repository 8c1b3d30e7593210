//! Frames about hubs, rows and the fleet that their sender may not send, or that have extreme values.

use serde_json::json;

use super::*;
use crate::index::fingerprints::{Fingerprint, Summary};
use crate::membership::MemberRights;
use crate::rig::{Rig, RigLink};
use crate::store::MemoryStore;
use crate::wire::{HubFrame, LeafReport};

pub(super) const HUB: usize = 0;
const LEAF: usize = 1;
pub(super) const PEER: usize = 2;

/// Returns a hub in sync with its leaf, and with a peer over this link.
pub(super) fn fleet(link: RigLink) -> Rig {
    let mut rig = Rig::default();
    for name in ["hub", "leaf", "peer"] {
        rig.site_with(name, MemoryStore::default(), |setup| setup);
    }
    rig.put(HUB, "_collections/r", &json!({ "history": "latest" }));
    rig.put(HUB, "r~/1", &json!({ "n": 1 }));
    rig.link(HUB, LEAF, RigLink::Leaf(MemberRights::new("r", "r").unwrap()));
    rig.link(HUB, PEER, link);
    rig.run_for(60_000);
    assert_eq!(rig.json(LEAF, "r~/1"), Some(json!({ "n": 1 })));
    rig
}

pub(super) fn send(rig: &mut Rig, from: usize, to: usize, frame: Frame) {
    let (conn, _) = rig.connections(to).into_iter().find(|(_, other)| *other == from).unwrap();
    rig.feed(to, Input::Received { conn, frame });
}

pub(super) fn reports(rig: &Rig, at: usize) -> Vec<LeafReport> {
    rig.sites[at].engine.fleet().reports().cloned().collect()
}

#[test]
fn hub_takes_reports_from_other_hubs_but_not_from_leaves() {
    let cases = [(PEER, RigLink::Near, 2), (PEER, RigLink::Far, 2), (LEAF, RigLink::Near, 1)];
    for (from, link, count) in cases {
        let mut rig = fleet(link.clone());
        let invented = LeafReport { key: EndpointId([7; 32]), ..reports(&rig, HUB).remove(0) };
        send(&mut rig, from, HUB, Frame::Fleet(vec![invented]));
        assert_eq!(reports(&rig, HUB).len(), count, "from {from} over {link:?}");
    }
}

#[test]
fn leaf_that_asks_for_the_fleet_gets_no_reports() {
    let mut rig = fleet(RigLink::Near);
    send(&mut rig, LEAF, HUB, Frame::FleetWant);
    rig.run_for(60_000);
    let has_got = |to| rig.arrived.iter().any(|it| it.to == to && matches!(it.frame, Frame::Fleet(_)));
    assert_eq!((has_got(PEER), has_got(LEAF)), (true, false));
}

#[test]
fn only_a_leaf_can_say_that_it_is_ahead() {
    let mut rig = fleet(RigLink::Near);
    let ahead = Summary { count: 3, fingerprint: Fingerprint([9; 12]) };
    for from in [LEAF, PEER] {
        send(&mut rig, from, HUB, Frame::Hubs(HubFrame::Ahead(ahead)));
    }
    let engine = &rig.sites[HUB].engine;
    assert_eq!(engine.leaves().map(|(view, _)| view.ahead).collect::<Vec<_>>(), [Some(ahead)]);
    assert_eq!(engine.peers()[0].ahead, None);
}
