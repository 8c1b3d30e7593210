//! A van with many stored readings. What it does costs what has changed, and not what is stored.

use std::ops::Range;

use peat_mesh_core::store::Store;
use peat_mesh_sim::{FleetWorld, Site};
use serde_json::json;

use super::{has, hubs, rights, settle};

fn reading(number: u32) -> String {
    format!("p~/van:{number:05}")
}

/// Returns a hub and its van, which has confirmed some readings.
fn van(read: &str, count: u32) -> (FleetWorld, Site, Site) {
    let mut fleet = hubs(1, 1);
    let (hub, van) = (fleet.hubs[0], fleet.add([("van".to_owned(), rights(read, "p/van"))])[0]);
    settle(&mut fleet);
    write(&mut fleet, van, 0..count);
    settle(&mut fleet);
    // A real leaf does that within 15 minutes.
    fleet.world.keep_confirmation(van);
    (fleet, hub, van)
}

fn write(fleet: &mut FleetWorld, site: Site, numbers: Range<u32>) {
    for number in numbers {
        fleet.world.put_row(site, &reading(number), json!({ "n": number }), None);
    }
    fleet.world.run_for(2_000);
}

fn write_in_dead_zone(fleet: &mut FleetWorld, van: Site, numbers: Range<u32>) {
    fleet.world.disconnect(fleet.hubs[0], van);
    fleet.world.run_for(60_000);
    write(fleet, van, numbers);
}

/// Returns the bytes until hub and van are in sync.
fn meet(fleet: &mut FleetWorld, van: Site) -> u64 {
    fleet.world.reset_traffic();
    fleet.world.heal_all();
    settle(fleet);
    fleet.world.traffic().of(van).iter().map(|count| count.bytes).sum()
}

fn arrived(fleet: &FleetWorld) -> Vec<String> {
    let changes = fleet.world.store(fleet.hubs[0]).changes_since(0, usize::MAX).unwrap();
    changes.iter().filter(|change| change.doc.is_row()).map(|change| change.doc.as_str().to_owned()).collect()
}

#[test]
fn readings_of_a_dead_zone_arrive_in_order_and_cost_the_same_after_many_earlier_ones() {
    for read in ["p/van", ""] {
        let [first, later] = [600, 4_000].map(|count| {
            let (mut fleet, _, van) = van(read, count);
            write_in_dead_zone(&mut fleet, van, 5_000..5_300);
            // The van finds its backlog in its store.
            fleet.world.crash(van);
            fleet.world.restart(van);
            let bytes = meet(&mut fleet, van);
            assert_eq!(arrived(&fleet)[count as usize..], Vec::from_iter((5_000..5_300).map(reading)));
            bytes
        });
        assert!(later < first * 11 / 10, "reads {read:?}: {first} bytes at first, {later} later");
    }
}

#[test]
fn order_of_the_hub_and_last_reading_pass_a_long_backlog() {
    let (mut fleet, hub, van) = van("p/van,orders/van", 20);
    write_in_dead_zone(&mut fleet, van, 20..3_000);
    write(&mut fleet, van, 3_000..3_001);
    fleet.world.put(hub, "orders/van:1", json!({}));
    fleet.world.set_thin_links(1, 50);
    fleet.world.heal_all();
    for _ in 0..600 {
        if !has(&fleet, van, "orders/van:1") || !has(&fleet, hub, &reading(3_000)) {
            fleet.world.run_for(100);
        }
    }
    assert!((21..1_500).contains(&arrived(&fleet).len()), "{}", arrived(&fleet).len());
    assert!(fleet.world.leaves(hub).iter().chain(&fleet.world.peers(van)).all(|view| !view.in_sync));
    settle(&mut fleet);
    assert_eq!(arrived(&fleet).len(), 3_001);
}

#[test]
fn backlog_continues_on_a_link_that_keeps_breaking() {
    let (mut fleet, hub, van) = van("p/van", 20);
    write_in_dead_zone(&mut fleet, van, 20..4_000);
    fleet.world.set_thin_links(1, 50);
    fleet.world.heal_all();
    let mut breaks_count = 0;
    for _ in 0..60 {
        // Enough for a block, and not for all.
        fleet.world.run_for(12_000);
        if arrived(&fleet).len() < 4_000 {
            breaks_count += 1;
            fleet.world.break_connections(hub, van);
        }
    }
    assert!(breaks_count > 2, "{breaks_count}");
    assert_eq!(arrived(&fleet).len(), 4_000);
}

#[test]
fn van_that_only_writes_lists_few_readings_for_its_restarted_hub() {
    let (mut fleet, hub, van) = van("orders/van", 3_000);
    fleet.world.crash(van);
    // Neither of these may make the van list all, and it must not hear of the reading.
    fleet.world.put(hub, "orders/van:1", json!({}));
    write(&mut fleet, hub, 9_000..9_001);
    fleet.world.crash(hub);
    [hub, van].into_iter().for_each(|site| fleet.world.restart(site));
    let bytes = meet(&mut fleet, van);
    assert!(bytes < 10_000, "{bytes}");
    assert!(has(&fleet, van, "orders/van:1") && !has(&fleet, van, &reading(9_000)));
}

#[test]
fn mark_of_an_absent_van_follows_the_readings_of_others_until_something_waits() {
    let (mut fleet, hub, van) = van("p/van", 1);
    fleet.world.put_row(van, &reading(1), json!({}), Some(200_000));
    settle(&mut fleet);
    fleet.world.crash(van);
    let write_others = |fleet: &mut FleetWorld, numbers: Range<u32>| {
        fleet.world.run_for(300_000);
        for number in numbers {
            fleet.world.put_row(hub, &format!("p~/other:{number}"), json!({}), None);
        }
        fleet.world.run_for(5_000);
        let mark = fleet.world.known_fleet(hub).unwrap().marks().map(|(_, seq)| seq).max().unwrap();
        let unread_count = fleet.world.store(hub).changes_since(mark, usize::MAX).unwrap().len();
        (fleet.world.waiting_count(hub, van), unread_count <= 1_100)
    };
    // A reading of the van expires meanwhile.
    assert_eq!(write_others(&mut fleet, 0..2_500), (Some(0), true));
    write(&mut fleet, hub, 2..3);
    assert_eq!(write_others(&mut fleet, 2_500..4_000), (Some(1), false));
    assert_eq!(fleet.world.is_delivered(hub, van, &reading(2)), Some(false));
}
