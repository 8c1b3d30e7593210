use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::id::NodeName;

const ME: EndpointId = EndpointId([1; 32]);

fn id(number: u8) -> EndpointId {
    EndpointId([number; 32])
}

fn link(peer: u8) -> LinkReport {
    LinkReport {
        peer: id(peer).tag(),
        is_silent: false,
        measure: PathStats::default(),
        kind: Default::default(),
    }
}

fn silent(peer: u8) -> LinkReport {
    LinkReport { is_silent: true, ..link(peer) }
}

fn record(origin: u8, sequence: u64, links: Vec<LinkReport>) -> NodeRecord {
    NodeRecord {
        origin: id(origin),
        name: NodeName::new(&format!("n{origin}")).unwrap(),
        role: Label::new("node").unwrap(),
        version: Label::new("0.1.0").unwrap(),
        stamp: RecordVersion { epoch: 1_000, incarnation: 7, sequence },
        is_here: true,
        age_ms: 0,
        uptime_ms: 0,
        links_total: links.len() as u64,
        links,
    }
}

fn mine(peers: &[(u8, bool)]) -> BTreeMap<EndpointId, bool> {
    peers.iter().map(|(peer, is_heard)| (id(*peer), *is_heard)).collect()
}

/// Returns the states of all nodes, sorted by id.
fn states(members: &mut Members, now_ms: u64, peers: &[(u8, bool)]) -> Vec<NodeState> {
    let mine = mine(peers);
    members.look(now_ms, ME, &mine);
    members.topology(ME, &mine).nodes.iter().map(|node| node.state).collect()
}

use NodeState::{Left, Reachable, Unreachable};

#[test]
fn the_newest_record_wins_in_any_order_of_arrival() {
    let stamp = |epoch, incarnation, sequence| RecordVersion { epoch, incarnation, sequence };
    let rising = [stamp(1, 9, 9), stamp(2, 1, 1), stamp(2, 1, 2), stamp(2, 5, 1), stamp(3, 0, 0)];
    for (old, new) in rising.iter().flat_map(|a| rising.iter().map(move |b| (a, b))).filter(|(a, b)| a < b) {
        for (first, second, offer) in [(old, new, Offer::Changed), (new, old, Offer::Old)] {
            let mut members = Members::default();
            assert_eq!(
                members.offer(0, NodeRecord { stamp: *first, ..record(2, 0, vec![]) }),
                Offer::Changed
            );
            let other = NodeRecord { stamp: *second, ..record(2, 0, vec![link(3)]) };
            assert_eq!(members.offer(0, other), offer);
            assert_eq!(members.latest(id(2)).unwrap().stamp, *new);
        }
    }
    let mut members = Members::default();
    members.offer(0, record(2, 1, vec![]));
    assert_eq!(members.offer(0, record(2, 1, vec![link(3)])), Offer::Old);
    assert_eq!(members.offer(0, record(2, 2, vec![])), Offer::Refreshed);
}

#[test]
fn the_age_of_a_forwarded_record_includes_the_delay() {
    let mut members = Members::default();
    members.offer(1_000, NodeRecord { age_ms: 50, ..record(2, 1, vec![]) });
    assert_eq!(members.record(1_700, id(2)).unwrap().age_ms, 750);
}

#[test]
fn a_node_is_reachable_over_links_that_both_ends_report() {
    let mut members = Members::default();
    members.offer(0, record(2, 1, vec![link(1), link(3)]));
    members.offer(0, record(3, 1, vec![link(2), link(4)]));
    members.offer(0, record(4, 1, vec![]));
    assert_eq!(states(&mut members, 0, &[(2, true)]), [Reachable, Reachable, Unreachable]);
    members.offer(0, record(4, 2, vec![link(3)]));
    assert_eq!(states(&mut members, 0, &[(2, true)]), [Reachable, Reachable, Reachable]);
    // A link is down if one end receives nothing.
    members.offer(0, record(3, 2, vec![silent(2), link(4)]));
    assert_eq!(states(&mut members, 0, &[(2, true)]), [Reachable, Unreachable, Unreachable]);
    assert_eq!(states(&mut members, 0, &[(2, true), (4, true)]), [Reachable, Reachable, Reachable]);
    assert_eq!(states(&mut members, 0, &[(2, false), (4, true)]), [Unreachable, Reachable, Reachable]);
}

#[test]
fn a_link_of_this_node_counts_before_the_peer_reports() {
    let mut members = Members::default();
    members.offer(0, record(2, 1, vec![]));
    assert_eq!(states(&mut members, 0, &[(2, true)]), [Reachable]);
    assert_eq!(states(&mut members, 0, &[]), [Unreachable]);
    members.offer(0, record(2, 2, vec![silent(1)]));
    assert_eq!(states(&mut members, 0, &[(2, true)]), [Unreachable]);
    // A link that only the peer reports does not count.
    members.offer(0, record(2, 3, vec![link(1)]));
    assert_eq!(states(&mut members, 0, &[]), [Unreachable]);
}

#[test]
fn links_missing_in_a_truncated_list_count() {
    let mut members = Members::default();
    members.offer(0, NodeRecord { links_total: 100, ..record(2, 1, vec![link(1)]) });
    members.offer(0, record(3, 1, vec![link(2)]));
    assert_eq!(states(&mut members, 0, &[(2, true)]), [Reachable, Reachable]);
    members.offer(0, NodeRecord { links_total: 100, ..record(2, 2, vec![link(1), silent(3)]) });
    assert_eq!(states(&mut members, 0, &[(2, true)]), [Reachable, Unreachable]);
}

#[test]
fn links_do_not_count_after_three_periods_without_a_report() {
    let mut members = Members::default();
    members.offer(0, record(2, 1, vec![link(3)]));
    members.offer(0, record(3, 1, vec![link(2)]));
    let over_ms = 3 * limits::PRESENCE_REFRESH_MS_MIN + 1;
    assert_eq!(states(&mut members, over_ms - 1, &[(2, true)]), [Reachable, Reachable]);
    assert_eq!(states(&mut members, over_ms, &[(2, true)]), [Reachable, Unreachable]);
    // A link counts if one end has reported it recently.
    members.offer(over_ms, record(2, 2, vec![link(3)]));
    assert_eq!(states(&mut members, over_ms, &[(2, true)]), [Reachable, Reachable]);
}

#[test]
fn a_node_is_gone_after_a_graceful_disconnect() {
    let mut members = Members::default();
    members.offer(0, record(2, 1, vec![link(3)]));
    let goodbye = NodeRecord { is_here: false, ..record(3, 2, vec![link(2)]) };
    members.offer(0, goodbye.clone());
    assert_eq!(
        states(&mut members, 0, &[(2, true), (3, true)]),
        [Reachable; 2],
        "only their own records count"
    );
    members.said_itself(0, goodbye);
    assert_eq!(states(&mut members, 0, &[(2, true), (3, true)]), [Reachable, Left]);
    members.said_goodbye(id(2), 99);
    assert_eq!(states(&mut members, 0, &[(2, true)]), [Reachable, Left], "another run");
    members.said_goodbye(id(2), 7);
    assert_eq!(states(&mut members, 0, &[]), [Left, Left]);
    assert_eq!(members.turns(ME), [], "their arrival was never reported");
}

#[test]
fn every_membership_change_is_reported_once() {
    let mut members = Members::default();
    members.offer(0, record(2, 1, vec![]));
    let mut turn = |now_ms, peers: &[(u8, bool)], told_since_ms| {
        states(&mut members, now_ms, peers);
        let turns = members.turns(ME);
        let told = turns.iter().map(|(node, _)| members.told(*node)).next();
        assert_eq!(told, told_since_ms);
        assert_eq!(members.turns(ME), []);
        turns.first().map(|(_, turn)| *turn)
    };
    assert_eq!(turn(0, &[], None), None, "the node was never reachable");
    assert_eq!(turn(1_000, &[(2, true)], Some(1_000)), Some(MembershipChange::Came));
    assert_eq!(turn(2_000, &[(2, true)], None), None);
    assert_eq!(turn(5_000, &[(2, false)], Some(5_000)), Some(MembershipChange::Lost));
    assert_eq!(turn(9_000, &[(2, true)], Some(9_000)), Some(MembershipChange::Found { lost_ms: 5_000 }));
    members.said_goodbye(id(2), 7);
    states(&mut members, 10_000, &[]);
    assert_eq!(members.turns(ME), [(id(2), MembershipChange::Left)]);
}

#[test]
fn an_unreached_node_is_away_since_its_last_record() {
    let mut members = Members::default();
    members.offer(1_000, NodeRecord { age_ms: 61_000, ..record(2, 1, vec![]) });
    members.look(1_000, ME, &mine(&[]));
    let topology = members.topology(ME, &mine(&[]));
    assert_eq!((topology.nodes[0].state, topology.nodes[0].since_ms), (Unreachable, -60_000));
}

#[test]
fn a_full_table_drops_the_node_that_left_first() {
    let mut members = Members::default();
    let origin = |number: u32| {
        let mut id = [9; 32];
        id[..4].copy_from_slice(&number.to_be_bytes());
        EndpointId(id)
    };
    let max = limits::PRESENCE_RECORDS_COUNT_MAX as u32;
    for number in 0..max {
        members.offer(u64::from(number), NodeRecord { origin: origin(number), ..record(2, 1, vec![]) });
    }
    assert_eq!(members.len(), max as usize);
    let mut newcomer = NodeRecord { origin: origin(max), ..record(2, 1, vec![]) };
    assert_eq!(members.offer(0, newcomer.clone()), Offer::Old, "no node is known to be away");
    let all_but_three: BTreeMap<_, _> = (3..max).map(|number| (origin(number), true)).collect();
    members.look(20_000, ME, &all_but_three);
    assert_eq!(members.offer(0, newcomer.clone()), Offer::Changed);
    assert!(members.latest(origin(0)).is_none(), "the node that was away for longest is dropped");
    assert_eq!(members.len(), max as usize);
    newcomer.origin = origin(max + 1);
    newcomer.age_ms = limits::PRESENCE_FORGET_MS;
    assert_eq!(members.offer(0, newcomer), Offer::Old, "very old records are ignored");
}

#[test]
fn small_changes_of_quality_are_ignored() {
    let measure = |rtt_us, loss_per_mille| PathStats { rtt_us, loss_per_mille, ..PathStats::default() };
    let differs = |a: (u64, u16), b: (u64, u16)| measure(a.0, a.1).is_another_quality(&measure(b.0, b.1));
    assert!(!differs((300, 0), (900, 0)), "less than 2 ms");
    assert!(!differs((30_000, 0), (50_000, 0)), "less than a factor of 2");
    assert!(differs((30_000, 0), (70_000, 0)));
    assert!(differs((70_000, 0), (30_000, 0)));
    assert!(!differs((300, 0), (300, 10)));
    assert!(differs((300, 0), (300, 50)));
    assert!(differs((0, 0), (300, 0)), "the time was unknown");
    let moved = PathStats { address: Some("10.0.0.1:1".parse().unwrap()), ..measure(300, 0) };
    assert!(moved.is_another_path(&measure(300, 0)) && !moved.is_another_quality(&measure(300, 0)));
}

#[test]
fn a_label_is_short_and_printable() {
    assert!(Label::new("gateway").is_ok() && Label::new(&"x".repeat(32)).is_ok());
    for bad in ["", "two words", "new\nline", "größe", &"x".repeat(33)] {
        assert!(Label::new(bad).is_err(), "{bad:?}");
    }
}

proptest! {
    #[test]
    fn any_combination_of_reported_links_gives_a_topology(
        said in prop::collection::vec((1u8..8, 0u64..4, prop::collection::btree_set(0u8..8, 0..6), any::<bool>()), 0..20),
        own in prop::collection::btree_map(2u8..8, any::<bool>(), 0..5),
    ) {
        let mut members = Members::default();
        for (origin, sequence, peers, is_here) in said {
            let links = peers.into_iter().map(|peer| if sequence % 2 == 0 { link(peer) } else { silent(peer) });
            members.offer(0, NodeRecord { is_here, ..record(origin, sequence, links.collect()) });
        }
        let mine = own.into_iter().map(|(peer, is_heard)| (id(peer), is_heard)).collect();
        members.look(0, ME, &mine);
        let topology = members.topology(ME, &mine);
        prop_assert_eq!(topology.nodes.len(), members.len());
        prop_assert!(topology.nodes.iter().all(|node| node.state != NodeState::Unknown));
        // Without a working link of this node, no other node is reachable.
        if mine.values().all(|is_heard| !is_heard) {
            let reached = topology.nodes.iter().filter(|node| node.state == Reachable && !node.is_self).count();
            prop_assert_eq!(reached, 0);
        }
    }
}
