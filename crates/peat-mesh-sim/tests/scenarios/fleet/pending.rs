//! A device that waits for approval: how soon it joins, and what the wait costs.

use peat_mesh_core::membership::GroupEdit;
use peat_mesh_sim::{FleetWorld, Site, World};

const MINUTE_MS: u64 = 60_000;
/// The most that a question and a refused dial of the program cost, with IP headers.
const QUESTION_BYTES: u64 = 15_000;
const DIAL_BYTES: u64 = 20_000;

/// Returns a fleet, its first hub, and a device that has just started. With `is_retired`, the hubs have another secret than its line.
fn pending(seed: u64, hubs_count: usize, is_retired: bool) -> (FleetWorld, Site, Site) {
    let mut fleet = FleetWorld::new(World::new(seed), hubs_count);
    fleet.set_ports(&[1]);
    let (hub, hubs) = (fleet.hubs[0], Some(fleet.addresses(1)));
    let edit = GroupEdit { own: Some("orders".to_owned()), hubs, ..GroupEdit::default() };
    fleet.set_group(hub, "vans", &edit).unwrap();
    let line = fleet.enroll(hub, "vans", (10, true)).unwrap();
    if is_retired {
        (1..=2).for_each(|steps_count| fleet.set_secret_steps(hub, steps_count, &[]));
    }
    fleet.world.run_for(MINUTE_MS);
    let van = fleet.add_enrolling("van", &line);
    (fleet, hub, van)
}

fn joins_within(fleet: &mut FleetWorld, van: Site, within_ms: u64) -> bool {
    assert!(fleet.uplink(van).is_none());
    fleet.set_places(fleet.hubs[0], &[van], "vans").unwrap();
    fleet.world.run_for(within_ms);
    fleet.uplink(van).is_some()
}

#[test]
fn approved_device_joins_within_45_s_in_its_first_hour_and_then_within_15_minutes() {
    for (minutes, within_ms) in [(3, 45_000), (25, 45_000), (59, 45_000), (61, 900_000), (300, 900_000)] {
        for (hubs_count, is_retired) in [(1, false), (1, true), (2, false)] {
            let (mut fleet, _, van) = pending(minutes, hubs_count, is_retired);
            fleet.world.run_for(minutes * MINUTE_MS);
            assert!(joins_within(&mut fleet, van, within_ms), "{minutes} {hubs_count} {is_retired}");
        }
    }
}

#[test]
fn approved_device_joins_within_45_s_after_outages_of_its_link() {
    for outage_ms in [40_000, 100_000, 400_000] {
        let (mut fleet, hub, van) = pending(outage_ms, 1, false);
        for _ in 0..6 {
            fleet.world.run_for(MINUTE_MS);
            fleet.world.disconnect(hub, van);
            fleet.world.run_for(outage_ms);
            fleet.world.heal_all();
        }
        assert!(joins_within(&mut fleet, van, 45_000), "{outage_ms}");
    }
}

#[test]
fn pending_device_costs_at_most_5_mb_on_its_first_day() {
    let (mut fleet, _, van) = pending(1, 1, true);
    fleet.world.run_for(24 * 60 * MINUTE_MS);
    let questions = fleet.world.take_renewal_costs().questions.len() as u64;
    let dials = fleet.world.traffic().dials();
    println!("{questions} questions, {dials} dials");
    assert!(questions * QUESTION_BYTES + dials * DIAL_BYTES <= 5_000_000);
    assert!(joins_within(&mut fleet, van, 15 * MINUTE_MS));
}
