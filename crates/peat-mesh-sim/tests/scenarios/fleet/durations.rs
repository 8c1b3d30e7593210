//! How long hubs have seen a wrong clock or a missing file. Only time in which the leaf could have ended them counts.

use peat_mesh_core::sync::io::MissingFiles;
use peat_mesh_core::wire::LeafReport;
use peat_mesh_sim::{FleetWorld, Site};

use super::hubs::one_leaf;
use super::sleep::{MINUTE_MS, ROUND_MS, next_sync, sleeper};

const HOUR_MS: u64 = 60 * MINUTE_MS;

fn minutes(fleet: &FleetWorld, hub: Site, duration_ms: fn(&LeafReport) -> Option<u64>) -> Option<u64> {
    duration_ms(&fleet.world.leaf_reports(hub)[0]).map(|ms| ms / MINUTE_MS)
}

fn park_overnight(fleet: &mut FleetWorld, leaf: Site) {
    fleet.world.crash(leaf);
    fleet.world.run_for(MINUTE_MS);
    fleet.world.skip_ms(12 * HOUR_MS);
    fleet.world.restart(leaf);
    fleet.world.run_for(20_000);
}

#[test]
fn clock_that_stays_wrong_counts_its_running_time_on_all_hubs_until_it_is_set() {
    let (mut fleet, [leaf, own, other]) = one_leaf(1);
    fleet.world.set_clock_error_ms(leaf, -3_600_000);
    fleet.world.run_for(13 * MINUTE_MS);
    for hub in [own, other] {
        let found = minutes(&fleet, hub, LeafReport::wrong_clock_ms);
        assert!(matches!(found, Some(11..=13)), "{found:?}");
    }
    fleet.world.set_clock_error_ms(leaf, 0);
    fleet.world.run_for(5_000);
    assert_eq!(minutes(&fleet, other, LeafReport::wrong_clock_ms), None);
}

#[test]
fn night_without_power_adds_five_minutes_to_a_wrong_clock() {
    let (mut fleet, hub, leaf) = sleeper(1);
    fleet.world.set_clock_error_ms(leaf, -3_600_000);
    for expected in [0, 5, 10] {
        park_overnight(&mut fleet, leaf);
        assert_eq!(minutes(&fleet, hub, LeafReport::wrong_clock_ms), Some(expected));
    }
}

#[test]
fn sleeping_leaf_syncs_once_when_its_clock_is_corrected() {
    let (mut fleet, hub, leaf) = sleeper(1);
    fleet.world.set_clock_error_ms(leaf, -3_600_000);
    next_sync(&mut fleet, leaf, ROUND_MS);
    assert_eq!(minutes(&fleet, hub, LeafReport::wrong_clock_ms), Some(0));
    fleet.world.reset_traffic();
    fleet.world.set_clock_error_ms(leaf, 0);
    fleet.world.run_for(5 * MINUTE_MS);
    assert_eq!((minutes(&fleet, hub, LeafReport::wrong_clock_ms), fleet.world.traffic().dials()), (None, 1));
}

#[test]
fn night_adds_an_hour_to_a_missing_file_and_the_next_file_starts_over() {
    let (mut fleet, hub, leaf) = sleeper(1);
    let missing = MissingFiles::from([(fleet.world.leaf_reports(hub).remove(0).name, Vec::new())]);
    fleet.world.set_missing_files(hub, missing.clone());
    park_overnight(&mut fleet, leaf);
    assert_eq!(minutes(&fleet, hub, LeafReport::missing_files_ms), Some(60));
    fleet.world.set_missing_files(hub, MissingFiles::new());
    assert_eq!(minutes(&fleet, hub, LeafReport::missing_files_ms), None);
    fleet.world.set_missing_files(hub, missing);
    assert_eq!(minutes(&fleet, hub, LeafReport::missing_files_ms), Some(0));
}
