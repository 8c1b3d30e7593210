//! A leaf that writes more than its share of the hubs.

use std::ops::Range;

use peat_mesh_core::wire::LeafWarning;
use peat_mesh_sim::{FleetWorld, Site};
use serde_json::{Value, json};

use super::{SETTLE_MS, has, hubs, rights, settle};

const SHARE_BYTES: u64 = 100_000;
const OWN: &str = "d/wild,p/wild";
/// Rights to read and to write: own prefixes, the same in one direction, and collections that all leaves share.
const RIGHTS: [(&str, &str); 3] = [(OWN, OWN), ("", OWN), ("d,p", "d,p")];
const HOUR_MS: u64 = 3_600_000;

/// Returns two hubs, the leaf `wild` with these rights, and the leaf `good`, which may write all that `wild` may.
fn limited((read, write): (&str, &str)) -> (FleetWorld, Site, Site) {
    let mut fleet = hubs(1, 2);
    let wild = fleet.add([("wild".to_owned(), rights(&format!("{read},maps"), write).leaf(true))])[0];
    let good = fleet.add([("good".to_owned(), rights("d,p", "d,p").leaf(true))])[0];
    set_shares(&mut fleet, SHARE_BYTES);
    settle(&mut fleet);
    (fleet, wild, good)
}

fn set_shares(fleet: &mut FleetWorld, bytes: u64) {
    for hub in &fleet.hubs {
        fleet.world.set_leaf_share(*hub, bytes);
    }
}

/// Returns about 4 kB of JSON.
pub(super) fn log(number: u32) -> Value {
    let lines = (0..64).map(|line| blake3::hash(format!("{number} {line}").as_bytes()).to_string());
    json!({ "text": String::from_iter(lines) })
}

fn flood(fleet: &mut FleetWorld, wild: Site, numbers: Range<u32>) {
    for number in numbers {
        fleet.world.put(wild, &format!("d/wild:{number}"), log(number));
        fleet.world.run_for(1_000);
    }
}

fn logs_count(fleet: &FleetWorld, site: Site, keyspace: &str) -> usize {
    (0..100).filter(|number| has(fleet, site, &format!("{keyspace}/wild:{number}"))).count()
}

fn is_named(fleet: &FleetWorld, leaf: Site) -> bool {
    let mut views = fleet.hubs.iter().flat_map(|hub| fleet.world.leaves(*hub));
    views.any(|view| {
        view.display_name() == fleet.world.name(leaf) && view.warnings.has(LeafWarning::OverShare)
    })
}

fn bytes(fleet: &FleetWorld, leaf: Site) -> u64 {
    fleet.world.traffic().of(leaf).iter().map(|count| count.bytes).sum()
}

#[test]
fn share_holds_after_a_failover_and_on_new_disks_and_loses_nothing() {
    for rights in RIGHTS {
        let (mut fleet, wild, good) = limited(rights);
        flood(&mut fleet, wild, 0..40);
        let first = fleet.uplink(wild).unwrap().0;
        let count = logs_count(&fleet, first, "d");
        assert!((12..=16).contains(&count), "{rights:?}: {count}");
        // Neither the office nor another leaf takes over the bytes with an edit.
        for (number, editor) in [(0, first), (1, good), (2, first), (3, good)] {
            fleet.world.put(
                editor,
                &format!("d/wild:{number}"),
                json!({ "text": log(number)["text"], "seen": true }),
            );
        }
        fleet.world.run_for(5_000);
        fleet.world.crash(first);
        fleet.world.run_for(SETTLE_MS);
        fleet.world.restart(first);
        for hub in fleet.hubs.clone() {
            fleet.world.run_for(SETTLE_MS);
            assert_eq!(logs_count(&fleet, hub, "d"), count, "{rights:?}");
            fleet.world.replace_disk(hub);
        }
        fleet.world.put(good, "d/good", log(0));
        fleet.world.run_for(SETTLE_MS);
        assert_eq!([is_named(&fleet, wild), is_named(&fleet, good)], [true, false]);
        assert_eq!(logs_count(&fleet, first, "d"), count);
        assert!(has(&fleet, first, "d/good") && !fleet.uplink(wild).unwrap().1.in_sync);

        set_shares(&mut fleet, u64::MAX);
        settle(&mut fleet);
        assert_eq!((logs_count(&fleet, first, "d"), is_named(&fleet, wild)), (40, false));
    }
}

#[test]
fn full_leaf_gets_documents_and_sends_deletes_and_positions() {
    for rights in RIGHTS {
        let (mut fleet, wild, _) = limited(rights);
        let hub = fleet.hubs[0];
        fleet.world.put_row(wild, "p~/wild", json!({ "lat": 1 }), None);
        flood(&mut fleet, wild, 0..40);
        fleet.world.put(wild, "d/wild:0", log(99));
        fleet.world.run_for(HOUR_MS);
        fleet.world.delete(wild, "d/wild:0");
        fleet.world.put_row(wild, "p~/wild", json!({ "lat": 1.2345 }), None);
        fleet.world.put(hub, "maps/pushed", json!({}));
        fleet.world.run_for(3_000);
        assert!(!has(&fleet, hub, "d/wild:0") && has(&fleet, wild, "maps/pushed"), "{rights:?}");
        assert_eq!(fleet.world.get(hub, "p~/wild"), Some(json!({ "lat": 1.2345 })));

        fleet.world.crash(wild);
        fleet.world.put(hub, "maps/missed", json!({}));
        fleet.world.run_for(SETTLE_MS);
        fleet.world.restart(wild);
        fleet.world.delete(wild, "d/wild:1");
        fleet.world.run_for(10_000);
        assert!(!has(&fleet, hub, "d/wild:1") && has(&fleet, wild, "maps/missed"), "{rights:?}");
        assert!(fleet.world.is_ready(wild) && is_named(&fleet, wild));

        for number in (2..40).rev() {
            fleet.world.delete(wild, &format!("d/wild:{number}"));
        }
        fleet.world.run_for(SETTLE_MS);
        flood(&mut fleet, wild, 40..41);
        assert_eq!((logs_count(&fleet, hub, "d"), has(&fleet, hub, "d/wild:40")), (1, true), "{rights:?}");
        fleet.check_leaves(|leaf| leaf != wild).unwrap();
    }
}

#[test]
fn order_that_another_hub_brings_late_reaches_a_full_leaf_at_once() {
    let (mut fleet, wild, _) = limited(RIGHTS[0]);
    flood(&mut fleet, wild, 0..60);
    fleet.world.run_for(HOUR_MS);
    let hub = fleet.uplink(wild).unwrap().0;
    let other = *fleet.hubs.iter().find(|other| **other != hub).unwrap();
    fleet.world.disconnect(hub, other);
    fleet.world.run_for(SETTLE_MS);
    fleet.world.put(other, "d/wild:order", json!({}));
    fleet.world.put(other, "maps/large", json!({ "all": Vec::from_iter((0..40).map(log)) }));
    fleet.world.run_for(5_000);
    fleet.world.heal_all();
    fleet.world.run_for(SETTLE_MS);
    assert!(has(&fleet, wild, "d/wild:order") && has(&fleet, wild, "maps/large"));
}

#[test]
fn waiting_writes_cost_few_bytes() {
    // The 80 waiting documents have 330 kB.
    let (mut fleet, wild, _) = limited(RIGHTS[0]);
    flood(&mut fleet, wild, 0..20);
    fleet.world.reset_traffic();
    flood(&mut fleet, wild, 20..80);
    for number in 80..100 {
        fleet.world.put(wild, "d/wild:0", log(number));
        fleet.world.run_for(1_000);
    }
    fleet.world.run_for(HOUR_MS);
    println!("{} bytes", bytes(&fleet, wild));
    assert!(bytes(&fleet, wild) < 60_000);
    fleet.check_leaves(|leaf| leaf != wild).unwrap();
}

#[test]
fn expired_rows_make_space_for_those_that_wait() {
    let (mut fleet, wild, _) = limited(RIGHTS[0]);
    for number in 0..40 {
        fleet.world.put_row(
            wild,
            &format!("p~/wild:{number}"),
            log(number),
            (number < 25).then_some(100_000),
        );
        fleet.world.run_for(1_000);
    }
    assert!(is_named(&fleet, wild) && !has(&fleet, fleet.hubs[0], "p~/wild:25"));
    fleet.world.run_for(SETTLE_MS);
    settle(&mut fleet);
    assert_eq!((logs_count(&fleet, fleet.hubs[0], "p~"), is_named(&fleet, wild)), (15, false));
}

#[test]
fn document_larger_than_the_share_holds_up_no_other() {
    let (mut fleet, wild, _) = limited(RIGHTS[0]);
    let hub = fleet.hubs[0];
    fleet.world.put(wild, "d/wild", json!({ "all": Vec::from_iter((0..40).map(log)) }));
    fleet.world.run_for(SETTLE_MS);
    flood(&mut fleet, wild, 0..3);
    assert_eq!(
        (has(&fleet, hub, "d/wild"), logs_count(&fleet, hub, "d"), is_named(&fleet, wild)),
        (false, 3, true)
    );
}

#[test]
fn each_hub_knows_that_documents_wait_until_the_last_one_has_arrived() {
    for rights in RIGHTS {
        let (mut fleet, wild, _) = limited(rights);
        let waiting = |fleet: &FleetWorld, hub: Site| {
            let reports = fleet.world.leaf_reports(hub);
            let waiting = reports.iter().filter(|report| report.warnings.do_documents_wait());
            String::from_iter(waiting.map(|report| report.name.as_str()))
        };
        flood(&mut fleet, wild, 0..40);
        fleet.world.crash(wild);
        fleet.world.run_for(SETTLE_MS);
        set_shares(&mut fleet, u64::MAX);
        fleet.world.restart(wild);
        for _ in 0..500 {
            let have_arrived = fleet.hubs.iter().any(|hub| logs_count(&fleet, *hub, "d") == 40);
            assert!(
                have_arrived || fleet.hubs.iter().all(|hub| waiting(&fleet, *hub) == "wild"),
                "{rights:?}"
            );
            fleet.world.run_for(10);
        }
        settle(&mut fleet);
        assert!(fleet.hubs.iter().all(|hub| waiting(&fleet, *hub).is_empty()), "{rights:?}");
    }
}

#[test]
fn writes_of_the_office_use_no_share() {
    let (mut fleet, wild, _) = limited(RIGHTS[0]);
    let hub = fleet.hubs[0];
    flood(&mut fleet, hub, 0..40);
    for number in 0..40 {
        fleet.world.put(
            wild,
            &format!("d/wild:{number}"),
            json!({ "text": log(number)["text"], "done": true }),
        );
    }
    settle(&mut fleet);
    for hub in &fleet.hubs {
        fleet.world.crash(*hub);
        fleet.world.restart(*hub);
    }
    flood(&mut fleet, wild, 40..45);
    settle(&mut fleet);
    assert!(!is_named(&fleet, wild));
}
