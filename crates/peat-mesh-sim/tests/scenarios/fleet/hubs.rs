//! How leaves choose their hubs, and what hubs tell each other about them.

use peat_mesh_core::presence::{Label, NodeState};
use peat_mesh_core::required::RequiredSetting;
use peat_mesh_core::sync::io::Event;
use peat_mesh_core::wire::LeafReport;
use peat_mesh_core::{EndpointId, NodeName};
use peat_mesh_sim::{FleetWorld, Site};
use serde_json::json;

use super::{has, hubs, settle, truck};

const HOUR_MS: u64 = 3_600_000;

/// Returns a fleet with one leaf, the hub of that leaf, and the other hub.
pub(super) fn one_leaf(seed: u64) -> (FleetWorld, [Site; 3]) {
    let mut fleet = hubs(seed, 2);
    let leaf = fleet.add([truck(0)])[0];
    settle(&mut fleet);
    let own = fleet.uplink(leaf).unwrap().0;
    let other = *fleet.hubs.iter().find(|hub| **hub != own).unwrap();
    (fleet, [leaf, own, other])
}

fn last_errors(fleet: &FleetWorld, leaf: Site) -> String {
    fleet.world.peers(leaf).into_iter().filter_map(|view| view.last_error).collect()
}

#[test]
fn writes_reach_the_other_hub_within_30_s() {
    type Fault = fn(&mut FleetWorld, Site, Site);
    let faults: [(&str, Fault); 4] = [
        ("killed", |fleet, _, hub| fleet.world.crash(hub)),
        ("cut", |fleet, leaf, hub| fleet.world.disconnect(leaf, hub)),
        ("cannot commit", |fleet, _, hub| fleet.world.set_disk_failing(hub, true)),
        ("full", |fleet, leaf, hub| {
            fleet.world.set_leaves_count_max(hub, 0);
            fleet.world.break_connections(leaf, hub);
        }),
    ];
    for ((name, fault), seed) in faults.into_iter().flat_map(|fault| (0..4).map(move |seed| (fault, seed))) {
        let (mut fleet, [leaf, own, other]) = one_leaf(seed);
        fault(&mut fleet, leaf, own);
        for number in 0..30 {
            fleet.world.put(leaf, &format!("orders/truck-0:{number}"), json!({}));
            fleet.world.run_for(1_000);
        }
        assert_eq!(fleet.uplink(leaf).map(|(hub, _)| hub), Some(other), "{name} {seed}");
        assert!(
            (0..30).all(|number| has(&fleet, other, &format!("orders/truck-0:{number}"))),
            "{name} {seed}"
        );
        assert_eq!(fleet.world.violations(), []);
    }
}

#[test]
fn leaf_says_that_all_hubs_are_full_and_dials_rarely() {
    let mut fleet = hubs(1, 2);
    fleet.hubs.iter().for_each(|hub| fleet.world.set_leaves_count_max(*hub, 0));
    let leaf = fleet.add([truck(0)])[0];
    fleet.world.run_for(600_000);
    assert!(last_errors(&fleet, leaf).contains("the hub is full"), "{:#?}", fleet.world.peers(leaf));
    assert!(fleet.world.traffic().far_dials() < 110, "{}", fleet.world.traffic().far_dials());
    fleet.world.set_leaves_count_max(fleet.hubs[1], 1);
    settle(&mut fleet);
}

#[test]
fn leaf_returns_to_its_own_hub_and_stays_there() {
    let (mut fleet, [leaf, own, other]) = one_leaf(1);
    fleet.world.crash(own);
    settle(&mut fleet);
    fleet.world.restart(own);
    settle(&mut fleet);
    assert_eq!(fleet.uplink(leaf).unwrap().0, other);
    fleet.world.run_for(3 * HOUR_MS / 2);
    assert_eq!(fleet.uplink(leaf).unwrap().0, own);
    fleet.world.reset_traffic();
    fleet.world.take_news();
    fleet.world.run_for(26 * HOUR_MS);
    assert_eq!((fleet.world.traffic().far_dials(), fleet.world.take_news()), (0, Vec::new()));
    let states: Vec<NodeState> = fleet.world.topology(leaf).nodes.iter().map(|node| node.state).collect();
    assert_eq!(states, [NodeState::Reachable; 2]);
}

#[test]
fn leaves_spread_over_the_hubs_and_raise_no_alert_there() {
    let mut fleet = hubs(1, 3);
    let leaves = fleet.add((0..90).map(truck));
    settle(&mut fleet);
    for hub in &fleet.hubs {
        assert!((18..=42).contains(&fleet.world.leaves(*hub).len()), "{}", fleet.world.leaves(*hub).len());
        assert_eq!((fleet.world.peers(*hub).len(), fleet.world.topology(*hub).nodes.len()), (2, 3));
    }
    fleet.world.take_news();
    leaves.iter().for_each(|leaf| fleet.world.crash(*leaf));
    fleet.world.reset_traffic();
    fleet.world.run_for(120_000);
    let news = fleet.world.take_news();
    assert!(news.iter().all(|(_, _, event)| matches!(event, Event::PeerDisconnected { .. })), "{news:?}");
    assert_eq!((news.len(), fleet.world.traffic().far_dials()), (90, 0));
}

#[test]
fn all_hubs_have_the_newest_report_of_a_leaf() {
    let (mut fleet, [leaf, own, other]) = one_leaf(1);
    let report = |hub: &str, contact_ms| LeafReport {
        ahead: None,
        lost_settings: vec![RequiredSetting::Rule("orders".to_owned())],
        key: EndpointId([7; 32]),
        name: NodeName::new("truck-0").unwrap(),
        hub: NodeName::new(hub).unwrap(),
        version: Label::default(),
        is_connected: true,
        is_in_sync: true,
        contact_ms,
        in_sync_ms: 0,
        waiting_count: 0,
        sent_bytes: 0,
        received_bytes: 0,
        clock_ahead_secs: None,
        warnings: Default::default(),
        run: None,
        receipt: None,
        details: None,
    };
    fleet.world.add_leaf_reports(own, vec![report("new", 2)]);
    fleet.world.add_leaf_reports(other, vec![report("old", 1)]);
    fleet.world.run_for(1_000);
    fleet.world.restore_backup(own);
    settle(&mut fleet);
    let expected = [vec![report("new", 2)], vec![report("new", 2)], Vec::new()];
    let given =
        |site| Vec::from_iter(fleet.world.leaf_reports(site).into_iter().filter(|it| it.run.is_none()));
    assert_eq!([own, other, leaf].map(given), expected);
}

#[test]
fn emptied_hub_takes_no_leaf_until_it_has_the_documents_of_the_other_hub() {
    let (mut fleet, [leaf, own, other]) = one_leaf(1);
    fleet.world.crash(other);
    fleet.world.restore_backup(own);
    fleet.world.run_for(600_000);
    assert!(!fleet.world.is_ready(own) && fleet.world.leaves(own).is_empty());
    fleet.world.disconnect(leaf, other);
    fleet.world.restart(other);
    settle(&mut fleet);
    assert_eq!(fleet.uplink(leaf).unwrap().0, own);
}

#[test]
fn hub_keeps_the_version_of_a_leaf_whose_connections_end_early() {
    let mut fleet = hubs(1, 1);
    let (hub, leaf) = (fleet.hubs[0], fleet.add([truck(0)])[0]);
    settle(&mut fleet);
    for pause_ms in (0..2_000).step_by(7) {
        fleet.world.crash(leaf);
        fleet.world.restart(leaf);
        fleet.world.run_for(pause_ms);
        fleet.world.break_connections(leaf, hub);
        fleet.world.run_for(100);
        assert_ne!(fleet.world.leaf_reports(hub)[0].version, Label::default(), "{pause_ms}");
    }
}

#[test]
fn hub_counts_no_leaf_for_acks() {
    for (doc, is_away) in [("orders/truck-7:1", true), ("p~/truck-7", true), ("p~/truck-7", false)] {
        let mut fleet = hubs(1, 1);
        let (hub, leaf) = (fleet.hubs[0], fleet.add([truck(7)])[0]);
        settle(&mut fleet);
        if is_away {
            fleet.world.crash(leaf);
        }
        match doc.starts_with("p~") {
            true => fleet.world.put_row(hub, doc, json!({ "n": 1 }), None),
            false => _ = fleet.world.put(hub, doc, json!({ "n": 1 })),
        }
        fleet.world.run_for(1_000);
        fleet.world.wait_for_acks(hub, doc, 1);
        fleet.world.restart(leaf);
        settle(&mut fleet);
        assert!(has(&fleet, leaf, doc));
        assert_eq!(fleet.world.acks_count(hub, 1), 0, "{doc}");
    }
}
