//! The bytes of a device. They depend on its own documents only.

use peat_mesh_sim::{Count, FleetWorld, Site};
use serde_json::{Value, json};

use super::groups::one_truck;
use super::{SETTLE_MS, hubs, rights, settle, truck};

/// What IP, UDP and QUIC add to a frame, with the packet that acknowledges it, in bytes.
const PACKETS_BYTES: u64 = 130;

fn bytes(fleet: &FleetWorld, device: Site) -> u64 {
    fleet.world.traffic().of(device).iter().map(|count| count.bytes).sum()
}

/// Returns about 100 bytes of JSON, in which most numbers change.
fn position(second: u64) -> Value {
    let noise = |salt: u64| blake3::hash(&(8 * second + salt).to_le_bytes()).as_bytes()[0] as u64;
    json!({
        "lat": (50_037_000 + 300 * second + noise(0)) as f64 / 1e6,
        "lon": (8_562_000 + 300 * second + noise(1)) as f64 / 1e6,
        "speed": noise(2) as f64 / 10.0,
        "heading": noise(3),
        "at": 1_800_000_000_000 + 1_000 * second + noise(4),
        "state": "driving",
    })
}

#[test]
#[ignore = "extended: a large simulation"]
fn small_write_is_one_small_frame() {
    const WRITES: u64 = 300;
    for (doc, read, bytes_max) in
        [("p~/t", "p/t", 240), ("p~/t", "", 240), ("d/t", "d/t", 329), ("d/t", "", 329)]
    {
        let mut fleet = hubs(1, 2);
        let leaf = fleet.add([("t".to_owned(), rights(read, "p/t,d/t"))])[0];
        settle(&mut fleet);
        fleet.world.reset_traffic();
        for second in 0..WRITES {
            if doc.starts_with("p~") {
                fleet.world.put_row(leaf, doc, position(second), None);
            } else {
                fleet.world.put(leaf, doc, position(second));
            }
            fleet.world.run_for(1_000);
            assert!(fleet.hubs.iter().all(|hub| fleet.world.get(*hub, doc) == Some(position(second))));
        }
        let [up, down]: [Count; 2] = fleet.world.traffic().of(leaf);
        let link_bytes = (up.bytes + down.bytes + (up.frames + down.frames) * PACKETS_BYTES) / WRITES;
        println!("{doc}, reads {read:?}: {link_bytes} bytes for a write; up {up:?}, down {down:?}");
        assert!(up.frames + down.frames < WRITES * 12 / 10 && link_bytes <= bytes_max);
        fleet.check_leaves(|_| true).unwrap();
    }
}

#[test]
fn ack_of_a_row_that_the_hub_already_has_is_one_small_frame_each_way() {
    let (mut fleet, doc) = (hubs(1, 1), "p~/t");
    let leaf = fleet.add([("t".to_owned(), rights("p/t", "p/t"))])[0];
    settle(&mut fleet);
    fleet.world.put_row(leaf, doc, position(0), None);
    settle(&mut fleet);
    fleet.world.reset_traffic();
    fleet.world.wait_for_acks(leaf, doc, 1);
    fleet.world.run_for(500);
    let [up, down]: [Count; 2] = fleet.world.traffic().of(leaf);
    println!("up {up:?}, down {down:?}");
    assert_eq!((fleet.world.acks_count(leaf, 1), up.frames, down.frames), (1, 1, 1));
    assert!(up.bytes + down.bytes <= 100);
}

#[test]
#[ignore = "extended: a large simulation"]
fn leaf_pays_nothing_for_other_leaves() {
    let [alone, in_a_crowd] = [0, 60].map(|others_count| {
        let mut fleet = hubs(1, 2);
        let leaves = fleet.add((0..=others_count).map(truck));
        for round in 0..10 {
            for (number, leaf) in leaves.iter().enumerate() {
                fleet.world.put_row(*leaf, &format!("p~/truck-{number}"), position(round), None);
                fleet.world.put(fleet.hubs[0], &format!("orders/truck-{number}:{round}"), json!({}));
            }
            fleet.world.run_for(5_000);
            leaves.iter().skip(1).take(3).for_each(|leaf| fleet.world.crash(*leaf));
            fleet.world.run_for(30_000);
            leaves.iter().for_each(|leaf| fleet.world.restart(*leaf));
        }
        settle(&mut fleet);
        let busy_bytes = bytes(&fleet, leaves[0]);
        fleet.world.reset_traffic();
        fleet.world.run_for(3_600_000);
        println!("{busy_bytes} bytes, then idle for an hour: {:?}", fleet.world.traffic().of(leaves[0]));
        assert!(bytes(&fleet, leaves[0]) < 4_000);
        busy_bytes
    });
    assert!(in_a_crowd < alone * 13 / 10, "{alone} {in_a_crowd}");
}

/// `scripts/fleet` measures a leaf with real packets, and the probes of the transport.
#[test]
fn group_adds_no_bytes_to_an_idle_leaf_or_to_a_position() {
    const WRITES: u64 = 300;
    let (mut fleet, _, grouped) = one_truck(None);
    let leaves = [grouped, fleet.add([truck(8)])[0]];
    let link_bytes = |fleet: &mut FleetWorld| {
        let counts = leaves.map(|leaf| fleet.world.traffic().of(leaf));
        fleet.world.reset_traffic();
        counts.map(|both| both.iter().map(|it| it.bytes + it.frames * PACKETS_BYTES).sum::<u64>())
    };
    fleet.world.run_for(600_000);
    fleet.world.take_renewal_costs();
    fleet.world.reset_traffic();
    fleet.world.run_for(4 * 3_600_000);
    let day = link_bytes(&mut fleet).map(|bytes| bytes * 6);
    for second in 0..WRITES {
        for (leaf, doc) in leaves.into_iter().zip(["p~/truck-7", "p~/truck-8"]) {
            fleet.world.put_row(leaf, doc, position(second), None);
        }
        fleet.world.run_for(1_000);
    }
    let write = link_bytes(&mut fleet).map(|bytes| bytes / WRITES);
    println!("with and without a group: {day:?} bytes for an idle day, {write:?} for a position");
    assert!(day[0] <= day[1] * 105 / 100 && write[0] <= write[1] + 1 && write[0] <= 220);
    assert_eq!(fleet.world.take_renewal_costs(), Default::default());
}

#[test]
fn one_way_rights_get_in_sync_whatever_the_hub_has() {
    for (doc, is_leaf) in [("p~", true), ("p~", false), ("tracks", true), ("tracks", false)] {
        let [few, many] = [1, 1_000].map(|count| {
            let mut fleet = hubs(1, 1);
            let hub = fleet.hubs[0];
            let put = |fleet: &mut FleetWorld, site, id: &str, second| match doc {
                "p~" => fleet.world.put_row(site, &format!("p~/{id}"), position(second), None),
                _ => _ = fleet.world.put(site, &format!("tracks/{id}"), position(second)),
            };
            (0..count).for_each(|number| put(&mut fleet, hub, &format!("other-{number}"), number));
            let device = fleet.add([("t".to_owned(), rights("maps", "p,tracks").leaf(is_leaf))])[0];
            for round in 0..6 {
                put(&mut fleet, device, &format!("own-{}", round % 3), round);
                fleet.world.run_for(5_000);
                (0..count.min(20)).for_each(|number| put(&mut fleet, hub, &format!("other-{number}"), round));
                put(&mut fleet, hub, "own-0", 100 + round);
                fleet.world.run_for(1_000);
                fleet.world.crash([hub, device][round as usize % 2]);
                [hub, device].into_iter().for_each(|site| fleet.world.restart(site));
                fleet.world.run_for(SETTLE_MS);
                let at_hub = fleet.world.peers(hub).into_iter().chain(fleet.world.leaves(hub));
                let views: Vec<_> = at_hub.chain(fleet.world.peers(device)).collect();
                assert!(
                    views.len() == 2 && views.iter().all(|it| it.sync.in_sync),
                    "{doc} {round} {views:#?}"
                );
            }
            assert_eq!(fleet.world.violations(), []);
            bytes(&fleet, device)
        });
        println!("{doc}, leaf: {is_leaf}: {few} and {many} bytes");
        assert!(many < few * 12 / 10);
    }
}
