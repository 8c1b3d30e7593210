//! Which nodes connect across thin links, and what presence and dials cost there.

use peat_mesh_core::presence::NodeState;
use peat_mesh_core::sync::io::Distance;
use peat_mesh_sim::{Site, Weather, World, check};
use serde_json::json;

const MINUTE_MS: u64 = 60_000;

/// Creates places with these numbers of nodes, which do not know each other yet.
fn places(seed: u64, sizes: &[usize]) -> (World, Vec<Vec<Site>>) {
    let mut world = World::new(seed);
    world.set_max_peers(16);
    let place = |(place, size): (usize, &usize)| {
        let sites: Vec<Site> = (0..*size).map(|number| world.node(&format!("p{place}-{number}"))).collect();
        world.set_place(&sites, place);
        sites
    };
    let places = sizes.iter().enumerate().map(place).collect();
    (world, places)
}

/// Creates places whose nodes all know each other, and lets them run for a minute.
fn formation(seed: u64, sizes: &[usize]) -> (World, Vec<Vec<Site>>) {
    let (mut world, places) = places(seed, sizes);
    world.link_all(&world.sites());
    world.run_for(MINUTE_MS);
    (world, places)
}

fn running(world: &World) -> Vec<Site> {
    world.sites().into_iter().filter(|site| world.is_up(*site)).collect()
}

/// Returns the ends of all far connections.
fn far_ends(world: &World) -> Vec<Site> {
    let ends =
        |site| world.peers(site).into_iter().filter(|peer| peer.distance == Distance::Far).map(move |_| site);
    world.sites().into_iter().flat_map(ends).collect()
}

fn most_connections(world: &World) -> usize {
    let count = |site| world.peers(site).iter().filter(|peer| peer.conn.is_some()).count();
    world.sites().into_iter().map(count).max().unwrap()
}

/// Writes one document on each running node. Returns their number.
fn write_everywhere(world: &mut World) -> u64 {
    let sites = running(world);
    for site in &sites {
        world.put(*site, &format!("d/{}", world.now_ms()), json!({"n": 1}));
        world.run_for(20);
    }
    sites.len() as u64
}

#[track_caller]
fn assert_all_know_who_runs(world: &World) {
    let sites = running(world);
    for site in &sites {
        let nodes = world.topology(*site).nodes;
        let reachable = nodes.iter().filter(|node| node.state == NodeState::Reachable).count();
        assert_eq!(reachable, sites.len(), "at {}", world.name(*site));
    }
}

#[test]
#[ignore = "extended: a large simulation"]
fn each_write_enters_each_site_once() {
    for (seed, sizes) in [(1, &[20, 20][..]), (2, &[20, 1]), (3, &[12, 8, 3, 2]), (4, &[2; 15])] {
        let (mut world, _) = formation(seed, sizes);
        let bridges = sizes.len() - 1;
        assert_eq!(far_ends(&world).len(), 2 * bridges, "{sizes:?}");
        assert_all_know_who_runs(&world);
        world.reset_traffic();
        let needed = write_everywhere(&mut world) * bridges as u64;
        world.run_until_converged(3_000).unwrap();
        world.run_for(MINUTE_MS);
        let crossed = world.traffic().crossed();
        println!("{sizes:?}: {crossed} copies crossed, {needed} needed");
        assert!(crossed * 10 <= needed * 12, "{sizes:?}: {crossed} copies instead of {needed}");
        assert_eq!(world.traffic().far_dials(), 0, "{sizes:?}");
        check(&world).unwrap();
    }
}

#[test]
fn bridge_passes_on_a_repair_at_once() {
    let (mut world, places) = formation(3, &[16, 2]);
    let end = far_ends(&world)[0];
    let writer = *places[0].iter().find(|site| **site != end).unwrap();
    for number in 0..8 {
        // The pushes are lost, so the write spreads by reconciliations.
        let doc = format!("d/{number}");
        world.set_weather(Weather { lost: 1.0, ..Weather::calm() });
        world.put(writer, &doc, json!({}));
        world.run_for(30);
        world.set_weather(Weather::calm());
        let deadline_ms = world.now_ms() + MINUTE_MS;
        while world.get(end, &doc).is_none() && world.now_ms() < deadline_ms {
            world.run_for(10);
        }
        world.run_for(200);
        assert!(places[1].iter().all(|site| world.get(*site, &doc).is_some()), "{doc}");
    }
}

#[test]
#[ignore = "extended: a large simulation"]
fn other_nodes_take_over_a_failed_bridge() {
    let (mut world, _) = formation(5, &[20, 20]);
    for failing in [0..1, 1..2, 0..2, 0..2] {
        let ends = far_ends(&world);
        assert_eq!(ends.len(), 2);
        ends[failing].iter().for_each(|site| world.crash(*site));
        write_everywhere(&mut world);
        println!("takeover in {} ms", world.run_until_converged(15_000).unwrap());
        world.run_for(20_000);
        assert_all_know_who_runs(&world);
    }
    world.sites().into_iter().for_each(|site| world.restart(site));
    world.run_for(MINUTE_MS);
    check(&world).unwrap();
    assert_eq!(far_ends(&world).len(), 2);
}

#[test]
#[ignore = "extended: a large simulation"]
fn sites_sync_if_only_one_pair_can_connect() {
    let (mut world, places) = places(6, &[20, 3]);
    places.iter().for_each(|sites| world.link_all(sites));
    world.link(places[0][7], places[1][1]);
    world.run_for(5 * MINUTE_MS);
    world.break_connections(places[0][7], places[1][1]);
    write_everywhere(&mut world);
    world.run_until_converged(15_000).unwrap();
}

#[test]
#[ignore = "extended: a large simulation"]
fn sites_sync_soon_after_an_outage() {
    for size in [1, 3, 20] {
        let (mut world, places) = formation(7, &[size, size]);
        for outage_ms in [20_000, 90_000] {
            world.split(&places[0], &places[1]);
            write_everywhere(&mut world);
            world.run_for(outage_ms);
            world.heal_all();
            // A simulated dial that began during the outage fails, which takes up to 3 s.
            println!("{size} + {size}: {} ms", world.run_until_converged(8_000).unwrap());
            world.run_for(20_000);
            assert_all_know_who_runs(&world);
        }
    }
}

#[test]
#[ignore = "extended: a large simulation"]
fn few_nodes_dial_during_a_long_outage() {
    let (mut world, places) = formation(8, &[20, 20]);
    world.split(&places[0], &places[1]);
    world.run_for(11 * MINUTE_MS);
    world.reset_traffic();
    world.run_for(5 * MINUTE_MS);
    // Two nodes of each site dial every 15 s, and each other node at most once.
    let dials = world.traffic().far_dials();
    assert!(dials <= 4 * 20 + 36, "{dials}");
    write_everywhere(&mut world);
    world.heal_all();
    world.run_until_converged(25_000).unwrap();
}

fn vehicles_sync_with_few_connections(headquarters: usize, count: usize) {
    let (mut world, places) = formation(9, &[vec![headquarters], vec![1; count]].concat());
    assert!(most_connections(&world) <= 12, "{}", most_connections(&world));
    assert_all_know_who_runs(&world);
    places.iter().step_by(5).for_each(|sites| world.crash(sites[0]));
    write_everywhere(&mut world);
    world.run_until_converged(30_000).unwrap();
}

#[test]
#[ignore = "extended: a large simulation"]
fn nodes_that_are_all_far_keep_few_connections() {
    vehicles_sync_with_few_connections(1, 40);
    vehicles_sync_with_few_connections(3, 40);
}

#[test]
#[ignore = "extended: a large simulation"]
fn eighty_far_nodes_keep_few_connections() {
    vehicles_sync_with_few_connections(3, 80);
}

#[test]
fn gossiped_document_never_passes_its_rule() {
    let (mut world, places) = places(11, &[20]);
    let writer = places[0][0];
    world.link_all(&places[0]);
    world.set_rule(writer, "other", 1);
    world.run_for(MINUTE_MS);
    for number in 0..10 {
        // Lost and late frames let documents pass their rules. The simulator checks each commit.
        world.set_weather(Weather { lost: 0.3, ..Weather::calm() });
        world.set_rule(writer, &format!("c{number}"), 2);
        world.run_for(30);
        world.set_weather(Weather::calm());
        world.put(writer, &format!("c{number}/secret"), json!({"n": number}));
        world.run_until_converged(30_000).unwrap();
    }
}

#[test]
#[ignore = "extended: a large simulation"]
fn idle_sites_are_nearly_silent_while_round_trip_times_swing() {
    for (size, bytes_per_s_max) in [(1, 1), (3, 5), (20, 20)] {
        let (mut world, _) = formation(12, &[size, size]);
        world.measure_paths(50_000);
        world.run_for(MINUTE_MS);
        world.reset_traffic();
        for round in 0..60 {
            world.measure_paths([900_000, 50_000][round % 2]);
            world.run_for(10_000);
        }
        let bytes = world.crossed_bytes(0, 1).max(world.crossed_bytes(1, 0));
        println!("{size} + {size}: {bytes} bytes in 10 minutes");
        assert!(bytes <= 600 * bytes_per_s_max, "{size}: {bytes}");
        assert_all_know_who_runs(&world);
    }
}

#[test]
fn records_cross_on_another_link_after_any_node_fails() {
    for failing in 0..7 {
        let (mut world, _) = formation(13, &[3, 3, 1]);
        let failing = world.sites()[failing];
        world.crash(failing);
        world.run_for(15_000);
        for site in running(&world) {
            let nodes = world.topology(site).nodes;
            assert_eq!(nodes.iter().filter(|node| node.links.len() == 5).count(), 6, "{nodes:?}");
        }
        world.set_clock_error_ms(failing, -3_600_000);
        world.restart(failing);
        world.run_for(15_000);
        assert_all_know_who_runs(&world);
    }
}

/// Creates nodes that know only the first one, which has these scopes.
fn star(names: [&str; 4], scopes: &str) -> (World, [Site; 4]) {
    let mut world = World::new(14);
    let sites = world.nodes(names);
    world.set_scopes(sites[0], scopes);
    world.route_all(&sites);
    sites[1..].iter().for_each(|site| world.link(sites[0], *site));
    for _ in 0..10 {
        world.run_for(1_000);
        world.measure_paths(1_000);
    }
    (world, sites)
}

#[test]
fn nodes_that_know_only_the_first_sync_without_it() {
    let (mut world, [first, b, c, d]) = star(["a", "b", "c", "d"], "");
    world.crash(first);
    world.crash(d);
    world.run_for(MINUTE_MS);
    world.restart(d);
    write_everywhere(&mut world);
    world.run_for(10_000);
    world.run_until_converged(0).unwrap();
    assert_eq!([(b, c), (b, d), (c, d)].map(|(a, b)| world.connections(a, b)), [1; 3]);
}

#[test]
fn learned_addresses_bypass_no_scope_and_no_gateway() {
    for (names, scopes) in [(["a", "b", "c", "d"], "d: send=tracks"), (["x/a", "x/b", "x/c", "y/d"], "")] {
        let (world, [_, b, c, d]) = star(names, scopes);
        assert_eq!([(b, c), (b, d), (c, d)].map(|(a, b)| world.connections(a, b)), [1, 0, 0], "{names:?}");
    }
}

#[test]
fn peer_of_a_peer_without_a_route_is_not_dialed_again() {
    let (mut world, _) = places(15, &[1, 1, 1]);
    let [a, b, c] = world.sites()[..] else { unreachable!() };
    world.link(a, b);
    world.link(b, c);
    world.run_for(1_000);
    world.measure_paths(1_000);
    world.run_for(MINUTE_MS);
    world.reset_traffic();
    world.run_for(10 * MINUTE_MS);
    assert_eq!(world.traffic().far_dials(), 0);
    assert_eq!(world.peers(a).len(), 1, "the failed dials are no error");
}
