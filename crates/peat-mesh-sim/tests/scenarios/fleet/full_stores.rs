//! A hub or a leaf that has no space. Nothing may be sent again and again.

use peat_mesh_sim::{FleetWorld, Site, large_document};
use serde_json::json;

use super::shares::log;
use super::sleep::{INTERVAL_MS, ROUND_MS, next_sync};
use super::{has, hubs, rights, settle, truck};

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
/// The backlog has 100 documents of 4 kB, which are 250 kB on the wire.
const BACKLOG_COUNT: u32 = 100;

/// Returns hubs, and a truck whose order `old` they all have.
fn fleet(hubs_count: usize, interval_ms: u64) -> (FleetWorld, Site) {
    let mut fleet = hubs(1, hubs_count);
    let leaf = fleet.add([truck(7)])[0];
    fleet.world.put(leaf, "orders/truck-7:old", json!({}));
    settle(&mut fleet);
    fleet.world.set_sync_interval(leaf, Some(interval_ms));
    fleet.world.run_for(MINUTE_MS);
    (fleet, leaf)
}

fn write_backlog(fleet: &mut FleetWorld, site: Site, keyspace: &str) {
    for number in 0..BACKLOG_COUNT {
        let doc = format!("{keyspace}/truck-7:{number}");
        match keyspace {
            "p~" => fleet.world.put_row(site, &doc, log(number), None),
            _ => _ = fleet.world.put(site, &doc, log(number)),
        }
    }
}

fn has_backlog(fleet: &FleetWorld, site: Site, keyspace: &str) -> bool {
    (0..BACKLOG_COUNT).all(|number| has(fleet, site, &format!("{keyspace}/truck-7:{number}")))
}

/// Returns the bytes of a leaf in both directions since the last call.
fn take_bytes(fleet: &mut FleetWorld, leaf: Site) -> u64 {
    let bytes = fleet.world.traffic().of(leaf).iter().map(|count| count.bytes).sum();
    fleet.world.reset_traffic();
    bytes
}

fn sync_bytes(fleet: &mut FleetWorld, leaf: Site) -> u64 {
    fleet.world.reset_traffic();
    next_sync(fleet, leaf, ROUND_MS + 2 * MINUTE_MS);
    take_bytes(fleet, leaf)
}

fn set_full(fleet: &mut FleetWorld, site: Site, is_disk: bool, is_full: bool) {
    match (is_disk, is_full) {
        (false, _) => fleet.world.store(site).set_at_limit(is_full),
        (true, true) => fleet.world.fill_disk(site, 10_000),
        (true, false) => fleet.world.store(site).free_disk(),
    }
}

#[test]
fn syncs_with_a_full_hub_are_cheap_and_the_backlog_follows_when_there_is_space() {
    for (keyspace, is_disk) in [("orders", false), ("p~", false), ("orders", true), ("p~", true)] {
        let case = format!("{keyspace} {is_disk}");
        let (mut fleet, leaf) = fleet(1, INTERVAL_MS);
        let hub = fleet.hubs[0];
        fleet.world.put(hub, "maps/news", json!({}));
        fleet.world.run_for(1_000);
        set_full(&mut fleet, hub, is_disk, true);
        write_backlog(&mut fleet, leaf, keyspace);
        let first_bytes = sync_bytes(&mut fleet, leaf);
        assert!(has(&fleet, leaf, "maps/news"), "{case}");
        fleet.world.delete(leaf, "orders/truck-7:old");
        fleet.world.delete(hub, "maps/news");
        let bytes = [(); 3].map(|()| sync_bytes(&mut fleet, leaf));
        println!("{case}: {first_bytes} bytes, then {bytes:?}");
        // The hub learns that it is full from the first block of the backlog.
        assert!(first_bytes < 125_000 && bytes.iter().all(|bytes| *bytes < 15_000), "{case}");
        assert!(!has(&fleet, hub, "orders/truck-7:old") && !has(&fleet, leaf, "maps/news"), "{case}");
        assert!(fleet.world.sleep(leaf).unwrap().unfinished.is_some(), "{case}");

        set_full(&mut fleet, hub, is_disk, false);
        sync_bytes(&mut fleet, leaf);
        assert!(has_backlog(&fleet, hub, keyspace), "{case}");
        assert!(fleet.world.sleep(leaf).unwrap().unfinished.is_none(), "{case}");
    }
}

#[test]
fn hub_asks_a_write_only_leaf_again_for_writes_that_it_has_held_back_twice() {
    let mut fleet = hubs(1, 1);
    let hub = fleet.hubs[0];
    let leaf = fleet.add([("sensor".to_owned(), rights("", "d/sensor").leaf(true))])[0];
    let docs = ["d/sensor:1", "d/sensor:2"];
    let write = |fleet: &mut FleetWorld, value: u32| {
        docs.iter().for_each(|doc| _ = fleet.world.put(leaf, doc, json!({ "value": value })));
    };
    write(&mut fleet, 1);
    settle(&mut fleet);
    fleet.world.set_sync_interval(leaf, Some(INTERVAL_MS));
    next_sync(&mut fleet, leaf, MINUTE_MS);
    fleet.world.set_disk_failing(hub, true);
    write(&mut fleet, 2);
    next_sync(&mut fleet, leaf, ROUND_MS + 2 * MINUTE_MS);
    fleet.world.set_disk_failing(hub, false);
    fleet.world.run_for(MINUTE_MS);

    // The leaf answers two requests with only a sample, because the first sample fails.
    fleet.world.fail_next_commit(hub);
    fleet.world.set_hub_needed(leaf, true);
    fleet.world.run_for(10_000);
    assert_eq!(docs.map(|doc| fleet.world.get(hub, doc)), docs.map(|_| Some(json!({ "value": 2 }))));
    assert_eq!(fleet.world.violations(), []);
}

#[test]
fn leaf_without_waiting_writes_stays_in_sync_with_a_full_hub() {
    let (mut fleet, leaf) = fleet(2, 0);
    for hub in fleet.hubs.clone() {
        set_full(&mut fleet, hub, false, true);
        fleet.world.put(hub, "maps/rejected", json!({}));
    }
    fleet.world.reset_traffic();
    fleet.world.delete(leaf, "orders/truck-7:old");
    settle(&mut fleet);
    assert_eq!(fleet.world.traffic().far_dials(), 0);
    assert_eq!(fleet.uplink(leaf).unwrap().1.last_error, None);
}

#[test]
fn leaf_delivers_to_the_only_hub_that_has_space() {
    for (interval_ms, open) in [0, INTERVAL_MS].into_iter().flat_map(|ms| (0..3).map(move |open| (ms, open)))
    {
        let (mut fleet, leaf) = fleet(3, interval_ms);
        let open = fleet.hubs[open];
        for hub in fleet.hubs.clone() {
            set_full(&mut fleet, hub, false, hub != open);
        }
        write_backlog(&mut fleet, leaf, "orders");
        fleet.world.run_for(interval_ms * 11 / 10 + MINUTE_MS);
        assert!(has_backlog(&fleet, open, "orders"), "{interval_ms} {open:?}");
    }
}

#[test]
fn connected_leaf_moves_between_full_hubs_rarely_and_notices_space_within_seconds() {
    let (mut fleet, leaf) = fleet(2, 0);
    for hub in fleet.hubs.clone() {
        set_full(&mut fleet, hub, false, true);
    }
    write_backlog(&mut fleet, leaf, "orders");
    fleet.world.run_for(HOUR_MS);
    fleet.world.reset_traffic();
    fleet.world.run_for(HOUR_MS);
    let (dials, bytes) = (fleet.world.traffic().far_dials(), take_bytes(&mut fleet, leaf));
    println!("{dials} dials and {bytes} bytes in an hour");
    assert!((1..=4).contains(&dials) && bytes < 100_000);
    let (hub, view) = fleet.uplink(leaf).unwrap();
    assert!(!view.in_sync && view.last_error.unwrap().contains("its store is full"));
    set_full(&mut fleet, hub, false, false);
    fleet.world.run_for(10_000);
    assert!(has_backlog(&fleet, hub, "orders"));
}

#[test]
fn full_leaf_gets_only_a_sample_at_each_sync() {
    let (mut fleet, leaf) = fleet(1, INTERVAL_MS);
    let hub = fleet.hubs[0];
    set_full(&mut fleet, leaf, false, true);
    write_backlog(&mut fleet, hub, "orders");
    sync_bytes(&mut fleet, leaf);
    fleet.world.delete(hub, "orders/truck-7:old");
    let bytes = [(); 3].map(|()| sync_bytes(&mut fleet, leaf));
    assert!(bytes.iter().all(|bytes| *bytes < 15_000), "{bytes:?}");
    assert!(!has(&fleet, leaf, "orders/truck-7:old"));
    set_full(&mut fleet, leaf, false, false);
    sync_bytes(&mut fleet, leaf);
    assert!(has_backlog(&fleet, leaf, "orders"));
}

#[test]
fn document_larger_than_the_share_is_sent_ever_more_rarely_across_sleeps() {
    let (mut fleet, leaf) = fleet(1, MINUTE_MS);
    let hub = fleet.hubs[0];
    fleet.world.set_leaf_share(hub, 30_000);
    fleet.world.put(leaf, "orders/truck-7:large", large_document(0, 50_000));
    fleet.world.run_for(HOUR_MS);
    fleet.world.reset_traffic();
    fleet.world.run_for(HOUR_MS);
    assert!((1..=3).contains(&fleet.world.traffic().crossed()), "{}", fleet.world.traffic().crossed());
    fleet.world.put(leaf, "orders/truck-7:small", json!({}));
    sync_bytes(&mut fleet, leaf);
    assert!(has(&fleet, hub, "orders/truck-7:small"));
    fleet.world.set_leaf_share(hub, u64::MAX);
    fleet.world.run_for(32 * MINUTE_MS);
    assert!(has(&fleet, hub, "orders/truck-7:large"));
}
