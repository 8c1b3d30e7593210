//! Leaves with a sync interval. The random fleets have them among all faults; these are single cases.

use std::time::Duration;

use peat_mesh_core::document::MarkerKind;
use peat_mesh_core::membership::GroupEdit;
use peat_mesh_core::sync::io::Event;
use peat_mesh_sim::{FleetWorld, Site};
use serde_json::json;

use super::groups::{edit, one_truck};
use super::shares::log;
use super::{has, hubs, rights, settle, truck};

pub(super) const MINUTE_MS: u64 = 60_000;
pub(super) const INTERVAL_MS: u64 = 15 * MINUTE_MS;
/// The longest sleep, and the time for a sync.
pub(super) const ROUND_MS: u64 = INTERVAL_MS * 11 / 10 + 10_000;

/// Returns hubs and `truck-7`, which has just fallen asleep.
pub(super) fn sleeper(hubs_count: usize) -> (FleetWorld, Site, Site) {
    let mut fleet = hubs(1, hubs_count);
    let (hub, leaf) = (fleet.hubs[0], fleet.add([truck(7)])[0]);
    fleet.world.set_sync_interval(leaf, Some(INTERVAL_MS));
    next_sync(&mut fleet, leaf, MINUTE_MS);
    (fleet, hub, leaf)
}

/// Runs until the next sync has ended. Returns how long that took.
#[track_caller]
pub(super) fn next_sync(fleet: &mut FleetWorld, leaf: Site, limit_ms: u64) -> u64 {
    let since_ms = fleet.world.now_ms();
    while !fleet.world.has_synced_since(leaf, since_ms) {
        assert!(
            fleet.world.now_ms() < since_ms + limit_ms,
            "no sync has ended: {:#?}",
            fleet.world.peers(leaf)
        );
        fleet.world.run_for(500);
    }
    fleet.world.run_for(1_000);
    assert_eq!(fleet.world.violations(), []);
    fleet.world.now_ms() - since_ms
}

fn set_group_interval(fleet: &mut FleetWorld, interval_ms: Option<u64>) {
    edit(
        fleet,
        &GroupEdit { sync_interval: Some(interval_ms.map(Duration::from_millis)), ..GroupEdit::default() },
    );
}

#[test]
fn leaf_is_silent_between_two_syncs_which_move_all_in_both_directions() {
    let (mut fleet, hub, leaf) = sleeper(2);
    fleet.world.take_news();
    fleet.world.reset_traffic();
    fleet.world.put(leaf, "orders/truck-7:up", json!({}));
    fleet.world.put(hub, "orders/truck-7:down", json!({}));
    fleet.world.run_for(INTERVAL_MS * 8 / 10);
    assert_eq!(
        (fleet.world.traffic().dials(), fleet.world.traffic().of(leaf).map(|it| it.frames)),
        (0, [0, 0])
    );
    assert!(fleet.world.peers(leaf).iter().all(|view| view.is_asleep && !view.in_sync));
    assert!(fleet.world.leaf_reports(hub)[0].sleep_ms().is_some());
    assert_eq!(fleet.world.is_delivered(hub, leaf, "orders/truck-7:down"), Some(false));

    next_sync(&mut fleet, leaf, INTERVAL_MS);
    assert_eq!(fleet.world.traffic().dials(), 1);
    assert!(has(&fleet, hub, "orders/truck-7:up") && has(&fleet, leaf, "orders/truck-7:down"));
    fleet.world.run_for(2 * MINUTE_MS);
    assert!(
        fleet
            .hubs
            .iter()
            .all(|hub| fleet.world.is_delivered(*hub, leaf, "orders/truck-7:down") == Some(true))
    );
    let mut news = fleet.world.take_news();
    news.retain(|(.., event)| {
        use Event::{NodeReachable, PeerConnected, PeerDisconnected};
        !matches!(
            event,
            PeerConnected { .. } | PeerDisconnected { .. } | NodeReachable { after_ms: None, .. }
        )
    });
    assert!(news.is_empty(), "{news:#?}");
}

#[test]
fn client_that_needs_the_hub_wakes_the_leaf_and_keeps_it_connected() {
    let (mut fleet, hub, leaf) = sleeper(1);
    fleet.world.put(leaf, "orders/truck-7:1", json!({}));
    fleet.world.set_hub_needed(leaf, true);
    fleet.world.run_for(2_000);
    assert!(has(&fleet, hub, "orders/truck-7:1"));
    settle(&mut fleet);
    fleet.world.set_hub_needed(leaf, false);
    next_sync(&mut fleet, leaf, 10_000);
}

#[test]
fn write_leaves_at_half_its_lifetime_and_renews_the_copy_of_the_hub_in_time() {
    let (mut fleet, hub, leaf) = sleeper(1);
    fleet.world.put_row(leaf, "p~/truck-7", json!({}), Some(4 * MINUTE_MS));
    assert_eq!(next_sync(&mut fleet, leaf, INTERVAL_MS) / MINUTE_MS, 2);
    assert!(fleet.world.sleep(leaf).unwrap().short_ttl.is_some());
    fleet.world.reset_traffic();
    for step in 0..120 {
        fleet.world.put_row(leaf, "p~/truck-7", json!({ "step": step }), Some(4 * MINUTE_MS));
        fleet.world.run_for(10_000);
        assert!(has(&fleet, hub, "p~/truck-7"), "step {step}");
    }
    assert!((9..=12).contains(&fleet.world.traffic().dials()), "{}", fleet.world.traffic().dials());
}

#[test]
fn leaf_that_writes_or_receives_all_the_time_hangs_up() {
    for is_writer in [true, false] {
        let (mut fleet, hub, leaf) = sleeper(1);
        let (from, to) = if is_writer { (leaf, hub) } else { (hub, leaf) };
        fleet.world.run_for(fleet.world.sleep(leaf).unwrap().next_ms.unwrap() - fleet.world.now_ms() - 1_000);
        let since_ms = fleet.world.now_ms();
        for step in 0..1_000 {
            fleet.world.put_row(from, &format!("p~/truck-7:{step}"), json!({}), None);
            fleet.world.run_for(30);
        }
        assert!(fleet.world.has_synced_since(leaf, since_ms), "{is_writer}");
        assert!(has(&fleet, to, "p~/truck-7:20") && !has(&fleet, to, "p~/truck-7:999"));
        next_sync(&mut fleet, leaf, ROUND_MS);
        assert!((0..1_000).all(|step| has(&fleet, to, &format!("p~/truck-7:{step}"))));
    }
}

#[test]
fn long_transfer_is_finished() {
    let (mut fleet, hub, leaf) = sleeper(1);
    fleet.world.set_thin_links(2, 300);
    for number in 0..100 {
        fleet.world.put(leaf, &format!("orders/truck-7:up{number}"), log(number));
        fleet.world.put(hub, &format!("maps/{number}"), log(100 + number));
    }
    next_sync(&mut fleet, leaf, 2 * INTERVAL_MS);
    assert!((0..100).all(
        |n| has(&fleet, hub, &format!("orders/truck-7:up{n}")) && has(&fleet, leaf, &format!("maps/{n}"))
    ));
}

#[test]
fn leaf_stays_for_a_comparison_that_takes_long_on_a_slow_link() {
    let (mut fleet, hub, leaf) = sleeper(1);
    (0..2_000).for_each(|number| _ = fleet.world.put(hub, &format!("maps/{number}"), json!({})));
    next_sync(&mut fleet, leaf, ROUND_MS + MINUTE_MS);
    fleet.world.set_thin_links(8, 2_400);
    let changed: Vec<String> = (0..2_000).step_by(10).map(|number| format!("maps/{number}")).collect();
    changed.iter().for_each(|doc| _ = fleet.world.put(hub, doc, json!({"is_new": true})));
    next_sync(&mut fleet, leaf, 2 * INTERVAL_MS);
    let missing = changed.iter().filter(|doc| fleet.world.heads(leaf, doc) != fleet.world.heads(hub, doc));
    assert_eq!(missing.count(), 0);
}

#[test]
fn leaf_beyond_its_share_hangs_up_and_delivers_later() {
    let mut fleet = hubs(1, 1);
    let (hub, leaf) =
        (fleet.hubs[0], fleet.add([("wild".to_owned(), rights("d/wild", "d/wild").leaf(true))])[0]);
    fleet.world.set_leaf_share(hub, 20_000);
    fleet.world.set_sync_interval(leaf, Some(INTERVAL_MS));
    next_sync(&mut fleet, leaf, MINUTE_MS);
    let delivered_count =
        |fleet: &FleetWorld| (0..40).filter(|n| has(fleet, hub, &format!("d/wild:{n}"))).count();
    (0..40).for_each(|number| _ = fleet.world.put(leaf, &format!("d/wild:{number}"), log(number)));
    for _ in 0..2 {
        next_sync(&mut fleet, leaf, ROUND_MS + MINUTE_MS);
    }
    assert!(delivered_count(&fleet) < 40 && fleet.world.sleep(leaf).unwrap().unfinished.is_some());
    fleet.world.set_leaf_share(hub, u64::MAX);
    next_sync(&mut fleet, leaf, ROUND_MS);
    assert_eq!(delivered_count(&fleet), 40);
}

#[test]
fn leaf_hangs_up_and_says_why_while_its_own_store_or_that_of_its_hub_is_full() {
    for (is_hub_full, hubs_count) in [(true, 1), (true, 2), (false, 1)] {
        let (mut fleet, hub, leaf) = sleeper(hubs_count);
        let (from, full) = if is_hub_full { (leaf, fleet.hubs.clone()) } else { (hub, vec![leaf]) };
        full.iter().for_each(|site| fleet.world.store(*site).set_at_limit(true));
        (0..10)
            .for_each(|number| _ = fleet.world.put(from, &format!("orders/truck-7:{number}"), log(number)));
        for _ in 0..2 {
            next_sync(&mut fleet, leaf, ROUND_MS + MINUTE_MS);
            assert!(
                fleet.world.sleep(leaf).unwrap().unfinished.unwrap().last_error.is_some(),
                "{is_hub_full}"
            );
        }
        let to = full[0];
        fleet.world.store(to).set_at_limit(false);
        next_sync(&mut fleet, leaf, ROUND_MS + MINUTE_MS);
        assert!(has(&fleet, to, "orders/truck-7:9") && fleet.world.sleep(leaf).unwrap().unfinished.is_none());
    }
}

#[test]
fn failed_sync_is_repeated_at_the_next_hub_or_when_the_link_returns() {
    let (mut fleet, _, leaf) = sleeper(2);
    for hub in fleet.hubs.clone() {
        fleet.world.crash(hub);
        next_sync(&mut fleet, leaf, ROUND_MS + 20_000);
        fleet.world.restart(hub);
    }
    fleet.world.split(&[leaf], &fleet.hubs);
    fleet.world.run_for(2 * ROUND_MS);
    let sleep = fleet.world.sleep(leaf).unwrap();
    assert!(!sleep.is_asleep && sleep.overdue_ms.unwrap() < fleet.world.now_ms());
    fleet.world.heal_all();
    next_sync(&mut fleet, leaf, 2 * MINUTE_MS);
}

#[test]
fn group_sets_the_interval_unless_the_device_has_its_own() {
    let (mut fleet, hub, leaf) = one_truck(None);
    set_group_interval(&mut fleet, Some(INTERVAL_MS));
    next_sync(&mut fleet, leaf, MINUTE_MS);
    fleet.world.crash(leaf);
    fleet.world.restart(leaf);
    next_sync(&mut fleet, leaf, MINUTE_MS);

    // New rights, an erasure and the end of the sleep all arrive with the next sync.
    fleet.world.put(hub, "maps/secret", json!({}));
    next_sync(&mut fleet, leaf, ROUND_MS);
    fleet.world.put(hub, "prices/1", json!({}));
    fleet.world.purge(hub, "maps/secret", MarkerKind::Erase);
    edit(&mut fleet, &GroupEdit { read: Some("maps,prices".to_owned()), ..GroupEdit::default() });
    next_sync(&mut fleet, leaf, ROUND_MS);
    assert!(has(&fleet, leaf, "prices/1") && !has(&fleet, leaf, "maps/secret"));
    set_group_interval(&mut fleet, None);
    fleet.world.run_for(ROUND_MS);
    settle(&mut fleet);

    set_group_interval(&mut fleet, Some(INTERVAL_MS));
    fleet.world.set_sync_interval(leaf, Some(0));
    settle(&mut fleet);
    fleet.world.set_sync_interval(leaf, Some(MINUTE_MS));
    next_sync(&mut fleet, leaf, MINUTE_MS);
    assert!(next_sync(&mut fleet, leaf, INTERVAL_MS) < 70_000);
}
