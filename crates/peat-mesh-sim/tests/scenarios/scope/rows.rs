//! Evictions of a collection without history. Each test names a broken rule with which a write would be lost.

use peat_mesh_sim::{Site, Weather, World};
use serde_json::json;

const ROW: &str = "p~/a";
/// Longer than a commit and shorter than the latency, in milliseconds.
const WRITE_MS: u64 = 80;

/// Returns two connected nodes with these scopes. Both have [`ROW`], and remember that.
fn pair(scopes: [&str; 2]) -> (World, Site, Site) {
    let mut world = World::new(1);
    world.set_weather(Weather { latency_ms: 200..=200, ..Weather::calm() });
    world.set_disk_ms(20, 5);
    let [edge, depot] = world.nodes(["edge", "depot"]);
    world.keep_latest(edge, "p");
    world.set_scopes(edge, scopes[0]);
    world.set_scopes(depot, scopes[1]);
    world.link(edge, depot);
    write(&mut world, edge, 0);
    world.run_for(30_000);
    assert_eq!(read(&world, depot), Some(0));
    world.reset_traffic();
    (world, edge, depot)
}

fn write(world: &mut World, site: Site, number: u64) {
    world.set_fields(site, ROW, json!({ "n": number }), None);
    world.run_for(WRITE_MS);
}

fn read(world: &World, site: Site) -> Option<u64> {
    world.get(site, ROW)?["n"].as_u64()
}

fn run_until(world: &mut World, is_done: impl Fn(&World) -> bool) {
    let limit_ms = world.now_ms() + 30_000;
    while !is_done(world) {
        assert!(world.now_ms() < limit_ms, "the condition is false after 30 s");
        world.run_for(1);
    }
}

/// Begins an eviction, and runs until the ack of the peer is in transit.
fn evict_until_answered(world: &mut World, site: Site) {
    world.take(site, "other");
    run_until(world, |world| world.traffic().kind("confirmed").frames > 0);
    assert_eq!(world.evictions(site)[0].unconfirmed, 1);
}

/// Runs for 10 s in which the commits of a node fail.
fn run_with_full_disk(world: &mut World, site: Site) {
    for _ in 0..10_000 {
        world.fail_next_commit(site);
        world.run_for(1);
    }
}

fn finish_eviction(world: &mut World, site: Site) {
    world.run_for(60_000);
    assert_eq!((world.evictions(site), world.heads(site, ROW)), (Vec::new(), None));
}

/// Broken rule `AsksBeforeItLeaves`: a node still accepts writes after it has asked its peer.
#[test]
fn write_between_a_request_and_its_ack_is_refused() {
    let (mut world, edge, depot) = pair(["", ""]);
    evict_until_answered(&mut world, edge);
    write(&mut world, edge, 1);
    let accepted = read(&world, edge);
    run_with_full_disk(&mut world, depot);
    finish_eviction(&mut world, edge);
    assert_eq!(read(&world, depot), accepted, "a write is lost");
    assert_eq!(accepted, Some(0));
}

/// Broken rule `LeaversSayYes`: a node confirms rows of a collection that it evicts.
#[test]
fn one_of_two_evicting_nodes_keeps_the_row() {
    for delay_ms in (0..3_000).step_by(100) {
        let (mut world, edge, depot) = pair(["", ""]);
        world.take(edge, "other");
        world.run_for(delay_ms);
        world.take(depot, "other");
        world.run_for(20_000);
        assert_eq!(read(&world, edge).or(read(&world, depot)), Some(0), "delay: {delay_ms} ms");
    }
}

/// Broken rule `OldAnswersCount`: an ack counts although the node has taken the collection again since its request.
#[test]
fn ack_for_an_earlier_eviction_does_not_count() {
    for has_arrived in [false, true] {
        let (mut world, edge, depot) = pair(["", ""]);
        evict_until_answered(&mut world, edge);
        if has_arrived {
            run_until(&mut world, |world| world.evictions(edge)[0].unconfirmed == 0);
        }
        world.take(edge, "*");
        write(&mut world, edge, 1);
        world.take(edge, "other");
        run_with_full_disk(&mut world, depot);
        assert_eq!([edge, depot].map(|site| read(&world, site)), [Some(1), Some(0)], "{has_arrived}");
        finish_eviction(&mut world, edge);
        assert_eq!(read(&world, depot), Some(1));
    }
}

/// Broken rule `RefusedRowsCount`: a node confirms a row that it has not stored.
#[test]
fn row_stays_while_the_peer_cannot_store_it() {
    let (mut world, edge, depot) = pair(["", ""]);
    write(&mut world, edge, 1);
    world.take(edge, "other");
    run_with_full_disk(&mut world, depot);
    assert!(world.traffic().kind("confirm").frames > 0);
    assert_eq!([edge, depot].map(|site| read(&world, site)), [Some(1), Some(0)]);
    finish_eviction(&mut world, edge);
    assert_eq!(read(&world, depot), Some(1));
}

/// Broken rule `OneWayPeersConfirm`: the ack of a peer counts although this peer may not send the collection.
#[test]
fn row_stays_if_the_peer_cannot_send_it_back() {
    for scopes in [["depot: receive=other", ""], ["", "edge: send=other"]] {
        let (mut world, edge, _) = pair(scopes);
        world.take(edge, "other");
        world.run_for(30_000);
        world.take(edge, "*");
        world.run_for(30_000);
        assert_eq!(read(&world, edge), Some(0), "{scopes:?}");
    }
}

/// Broken rule `EvictionKeepsMemory`: the engine or the disk keeps the sync checkpoints of an evicted collection.
#[test]
fn evicted_row_returns_when_its_collection_is_taken_again() {
    for is_restarted in [false, true] {
        let (mut world, edge, depot) = pair(["", ""]);
        world.take(edge, "other");
        finish_eviction(&mut world, edge);
        if is_restarted {
            world.crash(edge);
            world.restart(edge);
        }
        world.take(edge, "*");
        world.come_together();
        assert_eq!([edge, depot].map(|site| read(&world, site)), [Some(0); 2], "{is_restarted}");
    }
}
