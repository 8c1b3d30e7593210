//! What each node knows about the formation: reachable, lost and returned nodes.

use peat_mesh_core::presence::{LinkState, NodeState, NodeView};
use peat_mesh_core::sync::io::Event;
use peat_mesh_sim::{Edit, Site, World};

const NAMES: [&str; 5] = ["alice", "bob", "carol", "dave", "erin"];

/// Creates a full mesh, in which all nodes know each other.
fn mesh(seed: u64, count: usize) -> (World, Vec<Site>) {
    let mut world = World::new(seed);
    let sites: Vec<Site> = NAMES[..count].iter().map(|name| world.node(name)).collect();
    world.link_all(&sites);
    world.run_for(5_000);
    world.take_news();
    (world, sites)
}

fn chain(seed: u64, count: usize) -> (World, Vec<Site>) {
    let mut world = World::new(seed);
    let sites: Vec<Site> = NAMES[..count].iter().map(|name| world.node(name)).collect();
    sites.windows(2).for_each(|pair| world.link(pair[0], pair[1]));
    world.run_for(5_000);
    world.take_news();
    (world, sites)
}

#[track_caller]
fn view(world: &World, at: Site, of: Site) -> NodeView {
    let topology = world.topology(at);
    let found = topology.nodes.iter().find(|node| node.name.as_str() == world.name(of));
    found.unwrap_or_else(|| panic!("{} does not know {}", world.name(at), world.name(of))).clone()
}

fn state(world: &World, at: Site, of: Site) -> NodeState {
    view(world, at, of).state
}

/// Returns the partition events: node, time, number of lost nodes (negative for returned ones), and their names.
fn turns(world: &mut World) -> Vec<(Site, u64, i64, Vec<String>)> {
    let names = |nodes: &[peat_mesh_core::sync::io::PeerRef]| {
        nodes.iter().map(|node| node.name.to_string()).collect()
    };
    let turn = |(site, ms, node_events): (Site, u64, Event)| match node_events {
        Event::Partition { nodes, count, .. } => Some((site, ms, count as i64, names(&nodes))),
        Event::Healed { nodes, count, .. } => Some((site, ms, -(count as i64), names(&nodes))),
        _ => None,
    };
    world.take_news().into_iter().filter_map(turn).collect()
}

#[test]
fn a_full_mesh_knows_all_nodes_and_links() {
    let (world, sites) = mesh(1, 5);
    for at in &sites {
        let topology = world.topology(*at);
        assert_eq!(topology.nodes.len(), 5);
        for node in &topology.nodes {
            assert_eq!(node.state, NodeState::Reachable, "{node:?}");
            assert_eq!(node.links.len(), 4, "{node:?}");
            assert!(node.links.iter().all(|link| link.state == LinkState::Up), "{node:?}");
        }
    }
}

#[test]
fn both_ends_of_a_chain_know_each_other() {
    let (mut world, sites) = chain(2, 5);
    for (at, of) in [(0, 4), (4, 0), (1, 3), (0, 2)] {
        assert_eq!(state(&world, sites[at], sites[of]), NodeState::Reachable);
        assert_eq!(view(&world, sites[at], sites[of]).links.len(), if of == 0 || of == 4 { 1 } else { 2 });
    }
    // The nodes stay reachable while the chain is idle.
    world.run_for(600_000);
    assert_eq!(state(&world, sites[0], sites[4]), NodeState::Reachable);
    assert_eq!(turns(&mut world), []);
}

#[test]
fn each_node_reports_a_partition_and_its_end_once() {
    let (mut world, sites) = mesh(3, 5);
    let (left, right) = sites.split_at(2);
    let split_ms = world.now_ms();
    world.split(left, right);
    world.run_for(8_000);
    let told = turns(&mut world);
    for at in &sites {
        let (own, other) = if left.contains(at) { (left, right) } else { (right, left) };
        for node in own {
            assert_eq!(state(&world, *at, *node), NodeState::Reachable);
        }
        for node in other {
            assert_eq!(state(&world, *at, *node), NodeState::Unreachable);
        }
        let here: Vec<_> = told.iter().filter(|(site, ..)| site == at).collect();
        let [(_, ms, count, _)] = here[..] else { panic!("{} reports {here:?}", world.name(*at)) };
        assert_eq!(*count, other.len() as i64);
        assert!((500..=3_000).contains(&(ms - split_ms)), "reported after {} ms", ms - split_ms);
    }
    world.heal_all();
    world.run_for(40_000);
    let told = turns(&mut world);
    for at in &sites {
        let others = if left.contains(at) { right.len() } else { left.len() };
        let found: i64 = told.iter().filter(|(site, ..)| site == at).map(|(_, _, count, _)| count).sum();
        assert_eq!(found, -(others as i64), "{}: {told:?}", world.name(*at));
        assert!(world.topology(*at).nodes.iter().all(|node| node.state == NodeState::Reachable));
    }
}

#[test]
fn a_crashed_node_becomes_unreachable_on_all_nodes() {
    let (mut world, sites) = chain(4, 4);
    world.crash(sites[3]);
    world.run_for(10_000);
    for at in &sites[..3] {
        assert_eq!(state(&world, *at, sites[3]), NodeState::Unreachable);
        assert_eq!(state(&world, *at, sites[2]), NodeState::Reachable);
    }
    let told = turns(&mut world);
    assert_eq!(told.len(), 3, "{told:?}");
    assert!(told.iter().all(|(_, _, count, names)| *count == 1 && names == &["dave"]), "{told:?}");
    world.restart(sites[3]);
    world.run_for(30_000);
    let told = turns(&mut world);
    assert_eq!(told.iter().map(|(_, _, count, _)| count).sum::<i64>(), -3, "{told:?}");
}

#[test]
fn a_node_with_one_connected_peer_stays_reachable() {
    let (mut world, sites) = mesh(5, 3);
    world.disconnect(sites[0], sites[1]);
    world.run_for(20_000);
    assert_eq!(turns(&mut world), []);
    assert_eq!(state(&world, sites[0], sites[1]), NodeState::Reachable);
    let links = view(&world, sites[0], sites[1]).links;
    let name = |link: &peat_mesh_core::presence::LinkView| link.peer.clone().unwrap().1.to_string();
    let up: Vec<String> = links.iter().filter(|link| link.state == LinkState::Up).map(name).collect();
    assert_eq!(up, ["carol"]);
}

#[test]
fn a_graceful_disconnect_is_not_reported_as_a_partition() {
    let (mut world, sites) = chain(6, 4);
    world.leave(sites[3]);
    world.run_for(1_000);
    world.crash(sites[3]);
    world.run_for(20_000);
    for at in &sites[..3] {
        assert_eq!(state(&world, *at, sites[3]), NodeState::Left);
    }
    assert_eq!(turns(&mut world), []);
    world.restart(sites[3]);
    world.run_for(30_000);
    for at in &sites[..3] {
        assert_eq!(state(&world, *at, sites[3]), NodeState::Reachable);
    }
}

#[test]
fn a_restart_with_a_wrong_clock_replaces_the_old_record() {
    for error_ms in [0, -3_600_000, 3_600_000] {
        let (mut world, sites) = chain(7, 4);
        world.set_clock_error_ms(sites[3], error_ms);
        world.leave(sites[3]);
        world.run_for(500);
        world.crash(sites[3]);
        world.run_for(5_000);
        let restarted_ms = world.now_ms() as i64;
        world.restart(sites[3]);
        world.run_for(30_000);
        for at in &sites {
            let dave = view(&world, *at, sites[3]);
            assert_eq!(dave.state, NodeState::Reachable, "{error_ms} at {}", world.name(*at));
            assert!((dave.started_ms - restarted_ms).abs() < 1_000, "{dave:?}");
        }
    }
}

#[test]
fn an_old_record_on_a_distant_node_does_not_win() {
    // The chain is broken behind Alice. Dave restarts with a clock that is one day slow. All other nodes on his side
    // restart too, so only Alice has his old record.
    let (mut world, sites) = chain(8, 5);
    world.disconnect(sites[0], sites[1]);
    world.run_for(8_000);
    for site in &sites[1..] {
        world.crash(*site);
    }
    world.set_clock_error_ms(sites[3], -86_400_000);
    for site in &sites[1..] {
        world.restart(*site);
    }
    world.run_for(20_000);
    world.heal_all();
    world.run_for(30_000);
    let started_ms = view(&world, sites[3], sites[3]).started_ms;
    for at in &sites {
        let dave = view(&world, *at, sites[3]);
        assert_eq!(dave.state, NodeState::Reachable, "at {}", world.name(*at));
        assert!((dave.started_ms - started_ms).abs() < 1_000, "{dave:?} at {}", world.name(*at));
    }
}

#[test]
fn a_disconnected_link_in_a_full_mesh_costs_few_records() {
    let (mut world, sites) = mesh(9, 5);
    world.reset_traffic();
    world.disconnect(sites[0], sites[1]);
    world.run_for(12_000);
    let presence = world.traffic().kind("presence");
    println!("a link of a full mesh of five is down: {presence:?}");
    // Each end reports a silent link, then a closed connection. Each of these 4 records is sent to 3 peers and over the
    // silent link, and the other end gets it from 2 nodes.
    assert!(presence.frames <= 4 * (3 + 1 + 2), "{presence:?}");
}

#[test]
fn an_idle_full_mesh_sends_each_record_once_a_minute() {
    let (mut world, _) = mesh(10, 5);
    world.run_for(60_000);
    world.reset_traffic();
    world.run_for(600_000);
    let presence = world.traffic().kind("presence");
    println!("ten minutes of a full mesh of five: {presence:?}");
    assert!((5 * 4 * 8..=5 * 4 * 12).contains(&presence.frames), "{presence:?}");
}

#[test]
fn records_held_back_by_a_full_window_are_sent_later() {
    let mut world = World::new(11);
    let [alice, bob, carol] = world.nodes(["alice", "bob", "carol"]);
    world.link(alice, bob);
    world.set_speed(alice, bob, 100);
    let text = "x".repeat(100_000);
    world.preload(alice, (0..40).map(|n| (format!("d/{n}"), serde_json::json!({ "text": text }))));
    world.run_for(2_000);
    world.link(alice, carol);
    world.run_for(1_000);
    world.edit(carol, "d/new", Edit::Field);
    world.run_for(120_000);
    assert_eq!(state(&world, bob, carol), NodeState::Reachable);
    assert_eq!(state(&world, carol, bob), NodeState::Reachable);
}

#[test]
fn unreachable_nodes_are_forgotten_after_one_day() {
    let (mut world, sites) = mesh(12, 3);
    world.crash(sites[2]);
    world.run_for(23 * 3_600_000);
    assert_eq!(world.topology(sites[0]).nodes.len(), 3);
    world.run_for(2 * 3_600_000);
    assert_eq!(world.topology(sites[0]).nodes.len(), 2);
    assert_eq!(world.topology(sites[1]).nodes.len(), 2);
}
