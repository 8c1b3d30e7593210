//! Devices with plain invitations that reach only one hub.

use peat_mesh_core::membership::MemberRights;
use peat_mesh_core::sync::io::Event;
use peat_mesh_sim::{FleetWorld, World};
use serde_json::json;

#[test]
#[ignore = "extended: a large simulation"]
fn star_keeps_its_links_and_stops_dialing() {
    for (count, hubs_count, is_far) in [(40, 1, true), (40, 1, false), (10, 1, true), (40, 2, true)] {
        println!("{count} devices, {hubs_count} hubs, far: {is_far}");
        let mut world = World::new(1);
        world.set_max_peers(16);
        let mut fleet = FleetWorld::new(world, hubs_count);
        let devices = fleet.add((0..count).map(|number| (format!("v{number}"), MemberRights::ALL)));
        let world = &mut fleet.world;
        if !is_far {
            world.set_place(&devices, 0);
        }
        for (number, device) in devices.iter().enumerate() {
            world.put(*device, &format!("positions/v{number}"), json!({}));
        }
        world.run_for(5_000);
        assert!((0..count).all(|number| world.get(fleet.hubs[0], &format!("positions/v{number}")).is_some()));
        // The hub reports the public addresses of the devices.
        world.measure_paths(100_000);
        world.run_for(300_000);
        let dials = world.traffic().dials();
        world.reset_traffic();
        world.run_for(600_000);
        let mut news = world.take_news();
        news.retain(|(_, _, event)| matches!(event, Event::PeerDisconnected { .. }));
        let idle_bytes =
            devices.iter().flat_map(|device| world.traffic().of(*device)).map(|it| it.bytes).sum::<u64>();
        println!(
            "{dials} dials, then {}; {} lost; {} bytes a day",
            world.traffic().dials(),
            news.len(),
            idle_bytes * 144 / count as u64
        );
        assert_eq!(news, []);
        // Within one site, the few neighbors of the hub still hear of each other by gossip.
        assert!(world.traffic().dials() <= if is_far { 0 } else { 60 });
        assert!(!is_far || idle_bytes * 144 / (count as u64) < 4_000_000, "{idle_bytes}");
        world.put(devices[0], "positions/new", json!({}));
        world.run_for(2_000);
        assert!(devices.iter().all(|device| world.get(*device, "positions/new").is_some()));
        assert_eq!(world.violations(), []);
    }
}
