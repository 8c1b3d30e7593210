//! A node that is behind several peers receives its backlog once.

use peat_mesh_core::limits;
use peat_mesh_core::membership::Keyring;
use peat_mesh_sim::{Site, World, large_document};
use serde_json::json;

/// Returns nodes in these places that all know each other, and are in sync.
fn formation(seed: u64, places: &[usize]) -> (World, Vec<Site>) {
    let mut world = World::new(seed);
    let sites: Vec<Site> = (0..places.len()).map(|number| world.node(&format!("n{number}"))).collect();
    for (site, place) in sites.iter().zip(places) {
        world.set_place(&[*site], *place);
        world.set_secret(*site, &Keyring::of_secret(&[1; 32]).to_text());
    }
    world.link_all(&sites);
    world.keep_latest(sites[0], "rows");
    world.run_for(10_000);
    world.come_together();
    (world, sites)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Backlog {
    New,
    Updates,
    Deletes,
    Rows,
    Large,
}

impl Backlog {
    const ALL: [Self; 5] = [Self::New, Self::Updates, Self::Deletes, Self::Rows, Self::Large];

    fn prepare(self, world: &mut World, site: Site) {
        if matches!(self, Self::Updates | Self::Deletes) {
            (0..200).for_each(|n| _ = world.put(site, &format!("d/{n}"), json!({})));
            world.come_together();
        }
    }

    /// Returns the number of documents.
    fn write(self, world: &mut World, site: Site) -> u64 {
        let count = if self == Self::Large { 3 } else { 200 };
        for n in 0..count {
            match self {
                Self::New | Self::Updates => _ = world.put(site, &format!("d/{n}"), large_document(n, 800)),
                Self::Deletes => _ = world.delete(site, &format!("d/{n}")),
                Self::Rows => world.put_row(site, &format!("rows~/{n}"), large_document(n, 800), None),
                Self::Large => _ = world.put(site, &format!("d/{n}"), large_document(n, 150_000)),
            }
        }
        count as u64
    }
}

/// Returns how often a document has reached any node, over a near or a far connection.
fn copies_count(world: &World) -> u64 {
    world.traffic().sends()
}

fn received_bytes(world: &World, site: Site) -> u64 {
    world.traffic().of(site)[1].bytes
}

/// Stops the last node, writes a backlog, and starts that node again. Returns the number of documents.
fn miss(world: &mut World, sites: &[Site], backlog: Backlog) -> u64 {
    let late = sites[sites.len() - 1];
    backlog.prepare(world, sites[0]);
    world.crash(late);
    let count = backlog.write(world, sites[0]);
    world.run_for(30_000);
    world.reset_traffic();
    world.restart(late);
    count
}

#[test]
fn returning_node_receives_each_kind_of_backlog_once() {
    for (seed, backlog) in (0..).zip(Backlog::ALL) {
        let (mut world, sites) = formation(seed, &[0; 6]);
        let count = miss(&mut world, &sites, backlog);
        let took_ms = world.run_until_converged(10_000).unwrap();
        println!("{backlog:?}: {} bytes in {took_ms} ms", received_bytes(&world, sites[5]));
        assert_eq!(copies_count(&world), count, "{backlog:?}");
    }
}

#[test]
fn returning_node_receives_its_backlog_from_one_of_several_far_sites() {
    for (seed, backlog) in (0..).zip([Backlog::New, Backlog::Updates, Backlog::Rows, Backlog::Large]) {
        let (mut world, sites) = formation(seed, &[0, 1, 2, 3]);
        let count = miss(&mut world, &sites, backlog);
        world.come_together();
        println!("{backlog:?}: {} bytes", received_bytes(&world, sites[3]));
        assert_eq!(copies_count(&world), count, "{backlog:?}");
    }
}

#[test]
fn returning_node_prefers_a_near_peer() {
    for (seed, backlog) in (0..).zip([Backlog::New, Backlog::Large]) {
        let (mut world, sites) = formation(seed, &[1, 2, 0, 0]);
        miss(&mut world, &sites, backlog);
        world.come_together();
        assert_eq!(world.traffic().crossed(), 0, "{backlog:?}");
    }
}

#[test]
fn new_node_receives_all_documents_once() {
    for seed in 0..3 {
        let (mut world, sites) = formation(seed, &[0; 6]);
        let count = Backlog::New.write(&mut world, sites[0]);
        world.come_together();
        world.reset_traffic();
        world.replace_disk(sites[5]);
        world.come_together();
        assert_eq!(copies_count(&world), count);
    }
}

#[test]
fn each_node_receives_the_other_side_of_a_healed_partition_once() {
    for seed in 0..3 {
        let (mut world, sites) = formation(seed, &[0; 6]);
        world.split(&sites[..3], &sites[3..]);
        world.run_for(30_000);
        let count = Backlog::New.write(&mut world, sites[0]) + Backlog::Rows.write(&mut world, sites[5]);
        world.run_for(30_000);
        world.reset_traffic();
        world.come_together();
        assert!(copies_count(&world) <= 3 * count * 11 / 10, "{} of {}", copies_count(&world), 3 * count);
    }
}

/// Returns the peer that has delivered the most documents to a node.
fn supplier(world: &World, site: Site) -> Site {
    let view = world.peers(site).into_iter().max_by_key(|view| view.documents_repaired).unwrap();
    world.sites().into_iter().find(|other| world.name(*other) == view.display_name()).unwrap()
}

#[test]
fn node_turns_to_another_peer_when_its_supplier_stalls_and_fresh_writes_do_not_wait() {
    let (mut world, sites) = formation(1, &[0, 1, 2, 3]);
    world.set_thin_links(20, 50);
    let (late, count) = (sites[3], miss(&mut world, &sites, Backlog::New));
    while world.traffic().crossed() == 0 {
        world.run_for(100);
    }
    world.run_for(100);
    let first = supplier(&world, late);
    let other = *sites.iter().find(|site| **site != first).unwrap();
    world.put(other, "alarms/fire", json!({}));
    world.run_for(500);
    assert!(world.get(late, "alarms/fire").is_some());
    assert!(world.peers(late).iter().all(|view| !view.in_sync && !view.sync.in_sync));

    world.disconnect(first, late);
    let stalled_count = world.traffic().crossed();
    world.run_for(5_000);
    assert!(world.traffic().crossed() > stalled_count + 10);
    world.run_for(10_000);
    assert!((0..count).all(|n| world.get(late, &format!("d/{n}")).is_some()));
    // The alarm has gone to three nodes.
    assert_eq!(copies_count(&world), count + 3);
}

#[test]
fn alarm_of_an_outage_passes_the_backlog_of_another_site() {
    let (mut world, sites) = formation(1, &[0, 1, 2]);
    let [hub, busy, quiet] = sites[..] else { unreachable!() };
    world.set_thin_links(3, 50);
    world.split(&[hub], &[busy, quiet]);
    world.disconnect(busy, quiet);
    world.run_for(30_000);
    (0..600).for_each(|n| _ = world.put(busy, &format!("d/{n}"), large_document(n, 800)));
    world.put(quiet, "alarms/fire", json!({}));
    world.heal(hub, busy);
    world.reset_traffic();
    while world.peers(hub).iter().all(|view| view.documents_repaired < 50) {
        world.run_for(100);
    }
    world.heal(busy, quiet);
    world.heal(hub, quiet);
    while world.connections(hub, quiet) == 0 {
        world.run_for(100);
    }
    world.run_for(4_000);
    assert!(world.get(hub, "alarms/fire").is_some());
}

#[test]
fn sites_without_a_link_between_them_deliver_in_parallel() {
    let mut world = World::new(1);
    let [hub, spare, busy, quiet] = world.nodes(["hub", "spare", "busy", "quiet"]);
    world.set_place(&[busy], 1);
    world.set_place(&[quiet], 2);
    world.set_thin_links(3, 50);
    Backlog::New.write(&mut world, busy);
    world.preload(quiet, [("reports/old".to_owned(), json!({}))]);
    world.link_all(&[hub, spare, busy]);
    world.run_for(10_000);
    world.link_all(&[hub, spare, quiet]);
    world.run_for(5_000);
    assert!(world.get(hub, "reports/old").is_some() && world.traffic().crossed() < 150);
}

#[test]
fn large_live_writes_and_imports_enter_each_site_once() {
    for (seed, backlog) in (0..).zip([Backlog::New, Backlog::Rows, Backlog::Large]) {
        let (mut world, sites) = formation(seed, &[0, 0, 1, 1, 2, 2]);
        // The sites finish at different times, so the first one could pass its copy on to the second.
        world.set_thin_links(25, 50);
        world.reset_traffic();
        let count = backlog.write(&mut world, sites[1]);
        world.come_together();
        world.run_for(30_000);
        println!(
            "{backlog:?}: {:?}",
            [(0, 1), (0, 2), (1, 2), (2, 1)].map(|(a, b)| world.crossed_bytes(a, b))
        );
        assert!(
            world.traffic().crossed() <= 2 * count * 11 / 10,
            "{backlog:?}: {}",
            world.traffic().crossed()
        );
        assert!(world.crossed_bytes(1, 2) + world.crossed_bytes(2, 1) < world.crossed_bytes(0, 1) / 2);
    }
}

#[test]
fn returning_site_with_several_gateways_receives_its_backlog_once() {
    for (seed, backlog) in (0..).zip([Backlog::New, Backlog::Rows, Backlog::Large]) {
        let (mut world, sites) = formation(seed, &[0, 0, 1, 1, 2, 2]);
        world.split(&sites[..4], &sites[4..]);
        world.run_for(30_000);
        let count = backlog.write(&mut world, sites[1]);
        world.run_for(30_000);
        let once_bytes = world.crossed_bytes(0, 1);
        world.reset_traffic();
        world.come_together();
        let bytes = world.crossed_bytes(0, 2) + world.crossed_bytes(1, 2);
        println!("{backlog:?}: {bytes} bytes, {} of {count} documents", world.traffic().crossed());
        // If a better gateway connects a moment later, the first one finishes the block that it has begun. Hex digits compress to half.
        let block_bytes = limits::BLOCK_BYTES_MAX as u64 / 2;
        assert!(bytes < once_bytes + block_bytes, "{backlog:?}: {bytes} instead of {once_bytes}");
    }
}
