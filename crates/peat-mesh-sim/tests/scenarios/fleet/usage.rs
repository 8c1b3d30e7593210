//! How the data usage of a leaf reaches the hubs.

use peat_mesh_core::usage::{ByteCount, UsageReport};
use peat_mesh_core::wire::LeafHealth;
use peat_mesh_sim::{FleetWorld, Site};

use super::hubs::one_leaf;

fn used(bytes: u64) -> LeafHealth {
    let count = ByteCount { sent: bytes, received: 0 };
    let usage = UsageReport { day: 20_000, today: count, month: count, daily_bytes: Some(0) };
    LeafHealth { usage: Some(usage), own_interval_ms: Some(0), ..LeafHealth::default() }
}

fn known_bytes(fleet: &FleetWorld, hub: Site) -> Option<u64> {
    Some(fleet.world.leaf_reports(hub)[0].health().unwrap().usage?.today.total())
}

#[test]
fn usage_of_an_idle_leaf_reaches_all_hubs_only_along_with_other_frames() {
    let (mut fleet, [leaf, own, other]) = one_leaf(1);
    fleet.world.set_health(leaf, used(0));
    fleet.world.run_for(1_000);
    let mut reports_count = 0;
    for step in 1..=360 {
        fleet.world.reset_traffic();
        fleet.world.set_health(leaf, used(step * 10_000));
        fleet.world.run_for(5_000);
        let traffic = fleet.world.traffic();
        let [all, health] = [traffic.of(leaf)[0].frames, traffic.kind("health").frames];
        assert!(health == 0 || all > health, "the health was sent alone in step {step}");
        reports_count += traffic.kind("fleet").frames;
    }
    assert!(reports_count <= 31, "hubs report once a minute, but there were {reports_count} reports");
    for hub in [own, other] {
        // An idle leaf compares its documents every five minutes.
        assert!(known_bytes(&fleet, hub) >= Some((360 - 7 * 12) * 10_000));
    }
}
