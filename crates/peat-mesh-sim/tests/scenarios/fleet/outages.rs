//! Leaves with a sync interval that cannot reach any hub.

use peat_mesh_sim::{FleetWorld, Site};
use serde_json::json;

use super::has;
use super::sleep::{INTERVAL_MS, MINUTE_MS, ROUND_MS, next_sync, sleeper};

const HOUR_MS: u64 = 60 * MINUTE_MS;

/// Returns a hub and a leaf that have been cut off from each other for six hours.
fn cut_off(interval_ms: u64) -> (FleetWorld, Site, Site) {
    let (mut fleet, hub, leaf) = sleeper(1);
    fleet.world.split(&[leaf], &[hub]);
    fleet.world.set_sync_interval(leaf, Some(interval_ms));
    fleet.world.run_for(6 * HOUR_MS);
    (fleet, hub, leaf)
}

/// Runs until the leaf has dialed once more, and that dial has failed.
fn until_next_failure(fleet: &mut FleetWorld) {
    let before = fleet.world.traffic().dials();
    while fleet.world.traffic().dials() == before {
        fleet.world.run_for(1_000);
    }
    fleet.world.run_for(20_000);
}

#[test]
fn leaf_without_a_hub_dials_rarely_but_never_pauses_longer_than_its_interval_or_30_minutes() {
    for (interval_ms, pause_ms_max) in [(INTERVAL_MS, INTERVAL_MS), (12 * HOUR_MS, 30 * MINUTE_MS)] {
        let (mut fleet, _, leaf) = cut_off(interval_ms);
        let searches_count = |fleet: &FleetWorld| fleet.world.sleep(leaf).unwrap().searches_count;
        let (since_ms, searched_count) = (fleet.world.now_ms(), searches_count(&fleet));
        fleet.world.reset_traffic();
        while fleet.world.now_ms() < since_ms + 12 * HOUR_MS {
            let began_ms = fleet.world.now_ms();
            until_next_failure(&mut fleet);
            assert!(fleet.world.now_ms() - began_ms <= pause_ms_max + 20_000, "{interval_ms}");
        }
        assert!(fleet.world.traffic().dials() <= 80, "{}", fleet.world.traffic().dials());
        assert!((24..=28).contains(&(searches_count(&fleet) - searched_count)));
    }
}

#[test]
fn leaf_retries_quickly_again_in_the_outage_after_a_finished_sync() {
    let (mut fleet, hub, leaf) = cut_off(INTERVAL_MS);
    fleet.world.heal_all();
    next_sync(&mut fleet, leaf, ROUND_MS);
    fleet.world.split(&[leaf], &[hub]);
    until_next_failure(&mut fleet);
    fleet.world.heal_all();
    next_sync(&mut fleet, leaf, 20_000);
}

#[test]
fn client_that_needs_the_hub_ends_the_pause_and_gets_quick_retries() {
    for outage_ms in [0, 5 * MINUTE_MS] {
        let (mut fleet, hub, leaf) = cut_off(12 * HOUR_MS);
        until_next_failure(&mut fleet);
        fleet.world.put(leaf, "orders/truck-7:alarm", json!({}));
        assert!(fleet.world.sleep(leaf).unwrap().is_backing_off);
        if outage_ms == 0 {
            fleet.world.heal_all();
        }
        fleet.world.set_hub_needed(leaf, true);
        assert!(fleet.world.sleep(leaf).unwrap().is_connecting);
        fleet.world.run_for(outage_ms);
        fleet.world.heal_all();
        fleet.world.run_for(if outage_ms == 0 { 2_000 } else { 30_000 });
        assert!(has(&fleet, hub, "orders/truck-7:alarm"), "{outage_ms}");
    }
}

#[test]
fn write_ends_the_pause_at_half_its_ttl_even_after_an_earlier_write_has_found_no_hub() {
    let (mut fleet, hub, leaf) = cut_off(12 * HOUR_MS);
    until_next_failure(&mut fleet);
    fleet.world.put_row(leaf, "p~/truck-7:1", json!({}), Some(MINUTE_MS));
    fleet.world.put_row(leaf, "p~/truck-7:2", json!({}), Some(4 * MINUTE_MS));
    fleet.world.run_for(MINUTE_MS);
    fleet.world.heal_all();
    next_sync(&mut fleet, leaf, MINUTE_MS + 10_000);
    assert!(has(&fleet, hub, "p~/truck-7:2"));
}
