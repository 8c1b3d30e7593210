//! Hubs and leaves. The world checks each frame: a leaf learns nothing of other devices, and brings nothing outside its rights.

mod coalescing;
mod copies;
mod cost;
mod deliveries;
mod durations;
mod full_stores;
mod groups;
mod health;
mod hubs;
mod lost_settings;
mod outages;
mod pending;
mod purges;
mod readings;
mod removals;
mod restores;
mod shares;
mod sleep;
mod star;
mod unsent;
mod usage;
mod verdict;

use peat_mesh_core::NodeName;
use peat_mesh_core::latest::HORIZON_MS;
use peat_mesh_core::membership::MemberRights;
use peat_mesh_sim::{FleetWorld, Kind, OmittedRule, Site, World};
use serde_json::json;

use crate::random::{assert_all_pass, assert_noticed};

/// Longer than the pause between two reconciliations or sync checkpoints of a new leaf, in milliseconds.
const SETTLE_MS: u64 = 130_000;

fn rights(read: &str, write: &str) -> MemberRights {
    MemberRights::new(read, write).unwrap()
}

/// Returns a leaf that has its own orders and positions, and reads the maps.
fn truck(number: usize) -> (String, MemberRights) {
    let name = format!("truck-{number}");
    let rights = rights("maps", "").own("orders,p", &NodeName::new(&name).unwrap()).unwrap();
    (name, rights)
}

/// Returns hubs that are in sync, without devices.
fn hubs(seed: u64, count: usize) -> FleetWorld {
    let mut fleet = FleetWorld::new(World::new(seed), count);
    fleet.world.run_for(5_000);
    fleet
}

#[track_caller]
fn settle(fleet: &mut FleetWorld) {
    fleet.world.run_for(SETTLE_MS);
    fleet.check_leaves(|_| true).unwrap_or_else(|error| panic!("{error}"));
}

fn has(fleet: &FleetWorld, site: Site, doc: &str) -> bool {
    fleet.world.get(site, doc).is_some()
}

#[test]
fn forgotten_delete_reaches_a_row_whose_commit_was_stored_and_failed() {
    let mut fleet = hubs(1, 1);
    let hub = fleet.hubs[0];
    let leaf = fleet.add([truck(7)])[0];
    settle(&mut fleet);
    fleet.world.fail_after_next_commit(leaf);
    fleet.world.put_row(hub, "p~/truck-7", json!({}), None);
    settle(&mut fleet);
    fleet.world.crash(leaf);
    fleet.world.delete_row(hub, "p~/truck-7");
    fleet.world.run_for(SETTLE_MS);
    fleet.world.skip_ms(2 * HORIZON_MS);
    fleet.world.run_for(SETTLE_MS);
    fleet.world.restart(leaf);
    settle(&mut fleet);
    assert!(!has(&fleet, leaf, "p~/truck-7") && !has(&fleet, hub, "p~/truck-7"));
}

#[test]
fn write_only_leaf_does_not_undo_an_edit_after_the_clock_of_its_hub_has_gone_back() {
    // The leaf returns before and after the time has reached its stamp again.
    for away_ms in [0, 7_200_000] {
        let mut fleet = hubs(1, 1);
        let hub = fleet.hubs[0];
        let leaf = fleet.add([("sensor".to_owned(), rights("", "p/sensor").leaf(true))])[0];
        settle(&mut fleet);
        fleet.world.set_fields(leaf, "p~/sensor", json!({"by": "leaf"}), None);
        settle(&mut fleet);
        fleet.world.crash(leaf);
        fleet.world.crash(hub);
        fleet.world.set_clock_error_ms(hub, -3_600_000);
        fleet.world.restart(hub);
        fleet.world.run_for(5_000);
        for by in ["office", "hub"] {
            fleet.world.set_fields(hub, "p~/sensor", json!({ "by": by }), None);
            fleet.world.run_for(5_000);
        }
        fleet.world.run_for(away_ms);
        fleet.world.restart(leaf);
        settle(&mut fleet);
        assert_eq!(fleet.world.get(hub, "p~/sensor"), Some(json!({"by": "hub"})));
    }
}

#[test]
fn hub_asks_a_write_only_leaf_again_for_an_edit_that_its_disk_has_refused() {
    let mut fleet = hubs(1, 1);
    let hub = fleet.hubs[0];
    let leaf = fleet.add([("sensor".to_owned(), rights("", "d/sensor").leaf(true))])[0];
    settle(&mut fleet);
    fleet.world.put(leaf, "d/sensor", json!({"n": 1}));
    settle(&mut fleet);
    fleet.world.crash(hub);
    fleet.world.put(leaf, "d/sensor", json!({"n": 2}));
    fleet.world.run_for(1_000);
    fleet.world.crash(leaf);
    fleet.world.restart(hub);
    fleet.world.run_for(1_000);
    fleet.world.set_disk_failing(hub, true);
    fleet.world.restart(leaf);
    fleet.world.run_for(3_000);
    assert_eq!(fleet.world.get(hub, "d/sensor"), Some(json!({"n": 1})));

    fleet.world.set_disk_failing(hub, false);
    fleet.world.run_for(20_000);
    assert_eq!(fleet.world.get(hub, "d/sensor"), Some(json!({"n": 2})));
    fleet.check_leaves(|_| true).unwrap();
}

#[test]
fn random_fleets_keep_their_properties() {
    assert_all_pass(Kind::Fleet, 12);
}

#[test]
fn leaf_takes_the_change_of_a_restored_hub_over_its_own_later_copy() {
    let mut fleet = hubs(1, 1);
    let hub = fleet.hubs[0];
    let leaf = fleet.add([truck(7)])[0];
    let put = |world: &mut World, limit: u32| {
        world.put(hub, "maps/1", json!({ "limit": limit }));
        world.run_for(SETTLE_MS);
    };
    put(&mut fleet.world, 80);
    fleet.world.backup(hub);
    put(&mut fleet.world, 100);
    put(&mut fleet.world, 110);
    fleet.world.restore_backup(hub);
    fleet.world.run_for(SETTLE_MS);
    put(&mut fleet.world, 30);
    assert_eq!(fleet.world.get(leaf, "maps/1"), Some(json!({ "limit": 30 })));
}

#[test]
#[ignore = "extended: a large simulation"]
fn each_omitted_rule_breaks_its_property() {
    for (rule, violation) in [
        (OmittedRule::LastCopies, "nobody has deleted it"),
        (OmittedRule::Marks, "that did not happen"),
        (OmittedRule::Anchors, "has brought it back"),
        (OmittedRule::LineageOnDisk, "nobody has deleted it"),
        (OmittedRule::ReturnedMarkers, "lacks a marker"),
        (OmittedRule::ReturnedMarkers, "the hubs lack a marker"),
    ] {
        assert_noticed(Kind::Fleet, 150, rule, violation);
    }
}

#[test]
fn truck_7_neither_gets_nor_overwrites_anything_of_truck_70() {
    let mut fleet = hubs(1, 2);
    let [seven, seventy] = fleet.add([7, 70].map(truck))[..] else { unreachable!() };
    fleet.world.ignore_rights(seven);
    let (hub, world) = (fleet.hubs[0], &mut fleet.world);
    let docs =
        ["orders/truck-7", "orders/truck-7:1", "orders/truck-70", "orders/truck-70:1", "wages/truck-7"];
    docs.iter().for_each(|doc| _ = world.put(hub, doc, json!({ "by": "hub" })));
    world.run_for(10_000);
    for doc in ["orders/truck-70:2", "orders/truck-7:2", "maps/forged", "_blocked/forged"] {
        world.put(seven, doc, json!({ "by": "thief" }));
    }
    world.run_for(SETTLE_MS);
    fleet.check_leaves(|leaf| leaf == seventy).unwrap();
    assert_eq!(docs.map(|doc| has(&fleet, seven, doc)), [true, true, false, false, false]);
    assert_eq!(docs.map(|doc| has(&fleet, seventy, doc)), [false, false, true, true, false]);
    for hub in fleet.hubs.clone() {
        let docs = ["orders/truck-7:2", "orders/truck-70:2", "maps/forged", "_blocked/forged"];
        assert_eq!(docs.map(|doc| has(&fleet, hub, doc)), [true, false, false, false]);
    }
}

/// The hub must not take the rows that are new for a leaf for ones that the leaf has deleted.
#[test]
fn wider_invitation_deletes_nothing() {
    for (key_number, wider) in [(0, "p/t,p/depot"), (0, "p"), (1, "p/t,p/depot"), (1, "p")] {
        let mut fleet = hubs(1, 1);
        let (hub, leaf) = (fleet.hubs[0], fleet.add([("t".to_owned(), rights("p/t", "p/t"))])[0]);
        ["p~/depot", "p~/t"].iter().for_each(|doc| fleet.world.set_fields(hub, doc, json!({ "n": 1 }), None));
        settle(&mut fleet);
        fleet.world.skip_ms(2 * HORIZON_MS);
        fleet.invite(leaf, rights(wider, wider).leaf(true), key_number);
        settle(&mut fleet);
        assert!(has(&fleet, hub, "p~/depot") && has(&fleet, leaf, "p~/depot"), "{key_number} {wider}");
    }
}

#[test]
fn leaf_adopts_a_delete_that_its_hub_has_forgotten() {
    for read in ["p/t", ""] {
        let mut fleet = hubs(1, 1);
        let (hub, leaf) = (fleet.hubs[0], fleet.add([("t".to_owned(), rights(read, "p/t"))])[0]);
        ["p~/t:1", "p~/t:2"]
            .iter()
            .for_each(|doc| fleet.world.set_fields(leaf, doc, json!({ "n": 1 }), None));
        settle(&mut fleet);
        fleet.world.crash(leaf);
        fleet.world.delete_row(hub, "p~/t:1");
        fleet.world.run_for(10_000);
        fleet.world.skip_ms(2 * HORIZON_MS);
        fleet.world.run_for(HORIZON_MS.min(4_000_000));
        assert_eq!(fleet.world.heads(hub, "p~/t:1"), None);
        fleet.world.crash(hub);
        [hub, leaf].into_iter().for_each(|site| fleet.world.restart(site));
        settle(&mut fleet);
        for site in [hub, leaf] {
            assert_eq!(["p~/t:1", "p~/t:2"].map(|doc| has(&fleet, site, doc)), [false, true], "{read:?}");
        }
    }
}

/// The hub's edit must not look like a new document with the same id.
#[test]
fn write_only_leaf_keeps_an_old_row_that_the_hub_edits() {
    let mut fleet = hubs(1, 1);
    let (hub, leaf) = (fleet.hubs[0], fleet.add([("t".to_owned(), rights("", "p/t"))])[0]);
    fleet.world.set_fields(leaf, "p~/t", json!({ "n": 1 }), None);
    settle(&mut fleet);
    fleet.world.skip_ms(2 * HORIZON_MS);
    fleet.world.set_fields(hub, "p~/t", json!({ "n": 2 }), None);
    fleet.world.run_for(1_000);
    fleet.world.crash(hub);
    fleet.world.restart(hub);
    settle(&mut fleet);
    assert_eq!(
        [leaf, hub].map(|site| fleet.world.get(site, "p~/t")),
        [1, 2].map(|n| Some(json!({ "n": n })))
    );
}

/// A hub passes on the write as it has arrived, so that write says nothing about the row of that hub.
#[test]
fn write_that_a_hub_passes_on_does_not_replace_an_old_row() {
    let mut fleet = hubs(1, 2);
    let (hubs, leaf) = (fleet.hubs.clone(), fleet.add([("t".to_owned(), rights("", "p/t"))])[0]);
    fleet.world.set_fields(hubs[0], "p~/t", json!({ "old": 1 }), None);
    settle(&mut fleet);
    fleet.world.skip_ms(2 * HORIZON_MS);
    // When the hubs meet again, each learns that the other has had the row.
    fleet.world.crash(hubs[1]);
    fleet.world.restart(hubs[1]);
    settle(&mut fleet);
    fleet.world.set_fields(leaf, "p~/t", json!({ "new": 2 }), None);
    for _ in 0..3_000 {
        fleet.world.run_for(1);
        for hub in &hubs {
            assert_eq!(fleet.world.get(*hub, "p~/t").unwrap()["old"], 1);
        }
    }
    for hub in hubs {
        assert_eq!(fleet.world.get(hub, "p~/t"), Some(json!({ "old": 1, "new": 2 })));
    }
}

#[test]
fn revoked_leaf_is_out_at_all_hubs() {
    let mut fleet = hubs(1, 2);
    let leaves = fleet.add((0..4).map(truck));
    settle(&mut fleet);
    leaves.iter().for_each(|leaf| fleet.revoke(*leaf));
    fleet.world.run_for(1_000);
    assert!(fleet.hubs.iter().all(|hub| fleet.world.leaves(*hub).is_empty()));
    fleet.world.put(leaves[0], "orders/truck-0:1", json!({}));
    fleet.world.run_for(SETTLE_MS);
    assert!(fleet.hubs.iter().all(|hub| !has(&fleet, *hub, "orders/truck-0:1")));
    assert_eq!(fleet.world.violations(), []);
}

/// `LEAVES` sets another number.
#[test]
#[ignore = "extended: a large simulation"]
fn five_thousand_leaves_get_their_own_and_survive_a_hub() {
    let count = std::env::var("LEAVES").map_or(5_000, |count| count.parse().unwrap());
    let mut fleet = hubs(1, 2);
    let (leaves, hubs) = (fleet.add((0..count).map(truck)), fleet.hubs.clone());
    let write = |world: &mut World, round: usize| {
        for (number, leaf) in leaves.iter().enumerate() {
            world.set_fields(*leaf, &format!("p~/truck-{number}"), json!({ "round": round }), None);
            world.put(hubs[0], &format!("orders/truck-{number}:{round}"), json!({}));
        }
    };
    fleet.world.run_for(5_000);
    write(&mut fleet.world, 0);
    fleet.world.run_for(10_000);
    let share = fleet.world.leaves(hubs[0]).len();
    assert!(share.abs_diff(count / 2) < 30 + count / 20, "{share}");
    fleet.world.crash(hubs[1]);
    write(&mut fleet.world, 1);
    fleet.world.run_for(30_000);
    fleet.check_leaves(|_| true).unwrap_or_else(|error| panic!("{error}"));
    for (number, leaf) in leaves.iter().enumerate() {
        let position = fleet.world.get(hubs[0], &format!("p~/truck-{number}"));
        assert_eq!(position, Some(json!({ "round": 1 })), "{number}");
        assert!(
            (0..2).all(|round| has(&fleet, *leaf, &format!("orders/truck-{number}:{round}"))),
            "{number}"
        );
    }
}

#[test]
fn write_only_leaf_does_not_undo_the_delete_of_another_one_after_its_hub_was_slow() {
    let mut fleet = hubs(1, 1);
    let hub = fleet.hubs[0];
    let leaves = fleet.add(["writer", "deleter"].map(|name| (name.to_owned(), rights("", "p").leaf(true))));
    let [writer, deleter] = leaves[..] else { unreachable!() };
    settle(&mut fleet);
    let restart_hub = |world: &mut World, error_ms: i64| {
        world.crash(hub);
        world.set_clock_error_ms(hub, error_ms);
        world.restart(hub);
        world.run_for(SETTLE_MS);
    };
    fleet.world.crash(hub);
    fleet.world.set_fields(writer, "p~/a", json!({ "n": 1 }), None);
    restart_hub(&mut fleet.world, -3_600_000);
    assert!(has(&fleet, hub, "p~/a"));
    restart_hub(&mut fleet.world, 0);
    fleet.world.set_fields(deleter, "p~/a", json!({ "n": 2 }), None);
    fleet.world.delete_row(deleter, "p~/a");
    settle(&mut fleet);
    assert!(!has(&fleet, hub, "p~/a"));
}
