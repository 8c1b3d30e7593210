//! Whether a node has caught up with a peer, and when it is ready.

use peat_mesh_core::sync::SyncVerdict::{Behind, CaughtUp, Unknown};
use peat_mesh_core::sync::WhyUnknown::{NotConnected, NotReceived};
use peat_mesh_sim::{Site, World};
use serde_json::json;

use super::{SETTLE_MS, hubs, rights};

#[test]
fn verdict_is_unknown_only_without_a_connection_or_for_a_collection_that_the_peer_does_not_send() {
    for (read, write) in [("jobs", "jobs"), ("", "jobs"), ("jobs/t", "jobs/t"), ("jobs/t", "jobs")] {
        let mut fleet = hubs(1, 1);
        let hub = fleet.hubs[0];
        fleet.world.put(hub, "jobs/other", json!({}));
        fleet.add([("t".to_owned(), rights(read, write).leaf(false))]);
        let world = &mut fleet.world;
        assert!(world.peers(hub).iter().all(|view| view.verdict("jobs") == Unknown(NotConnected)));
        world.run_for(SETTLE_MS);
        let view = &world.peers(hub)[0];
        assert_eq!(
            [view.verdict("jobs"), view.verdict("maps")],
            [CaughtUp, Unknown(NotReceived)],
            "{read} {write}"
        );
        assert_eq!(view.verdict_since(world.now_ms() + 1), Behind);
    }
}

/// Returns a gateway, a node of its cluster, and a scoped peer. The gateway is down, and cannot store a document of that peer.
fn gateway_that_is_behind() -> (World, [Site; 3]) {
    let mut fleet = hubs(1, 3);
    let [gateway, own, scoped] = fleet.hubs[..] else { unreachable!() };
    let world = &mut fleet.world;
    world.set_scopes(scoped, "hub-0: send=jobs");
    world.crash(gateway);
    world.disconnect(own, scoped);
    world.put(scoped, "jobs/1", json!({}));
    world.run_for(20_000);
    world.set_disk_failing(gateway, true);
    (fleet.world, [gateway, own, scoped])
}

#[test]
fn gateway_that_has_caught_up_with_its_cluster_waits_for_no_scoped_peer() {
    let (mut world, [gateway, ..]) = gateway_that_is_behind();
    world.restart(gateway);
    world.run_for(2_000);
    assert!(world.is_ready(gateway));
}

#[test]
fn gateway_without_its_cluster_waits_30_seconds_for_a_scoped_peer() {
    let (mut world, [gateway, own, _]) = gateway_that_is_behind();
    world.crash(own);
    world.restart(gateway);
    world.run_for(29_000);
    assert!(!world.is_ready(gateway));
    world.run_for(2_000);
    assert!(world.is_ready(gateway));
}

#[test]
fn empty_device_is_not_ready_before_it_has_a_document_of_its_scoped_peer() {
    let mut fleet = hubs(1, 1);
    let device = fleet.add([("t".to_owned(), rights("p", "p"))])[0];
    fleet.world.set_disk_failing(device, true);
    fleet.world.run_for(SETTLE_MS);
    assert!(!fleet.world.is_ready(device));
    fleet.world.set_disk_failing(device, false);
    fleet.world.run_for(5 * SETTLE_MS);
    assert!(fleet.world.is_ready(device));
}

#[test]
fn emptied_hub_waits_for_the_documents_of_a_limited_device_but_not_for_its_settings() {
    for has_document in [false, true] {
        let mut fleet = hubs(1, 1);
        let hub = fleet.hubs[0];
        let device = fleet.add([("t".to_owned(), rights("jobs", "jobs").leaf(false))])[0];
        let world = &mut fleet.world;
        world.leave_nat(device);
        world.link(hub, device);
        if has_document {
            world.put(device, "jobs/1", json!({}));
        }
        world.run_for(SETTLE_MS);
        world.set_disk_failing(hub, has_document);
        world.replace_disk(hub);
        world.run_for(29_000);
        assert!(!world.is_ready(hub));
        world.run_for(SETTLE_MS);
        assert_eq!(world.peers(hub)[0].verdict("jobs"), Behind);
        assert_eq!(world.is_ready(hub), !has_document);
        world.set_disk_failing(hub, false);
        world.run_for(5 * SETTLE_MS);
        assert!(world.is_ready(hub));
    }
}
