//! Nodes that take only some collections.

use peat_mesh_sim::{Edit, Reply, Site, World};
use serde_json::json;

/// Returns two nodes without a link. Only the first one has documents.
fn apart() -> (World, Site, Site) {
    let mut world = World::new(1);
    let [edge, depot] = world.nodes(["edge", "depot"]);
    for doc in ["logs/1", "logs/2", "orders/1"] {
        world.edit(edge, doc, Edit::Field);
    }
    world.delete(edge, "logs/2");
    world.run_for(1_000);
    (world, edge, depot)
}

#[test]
fn collection_stays_until_a_peer_has_every_document() {
    let (mut world, edge, depot) = apart();
    world.preload(edge, (0..300).map(|number| (format!("logs/x{number}"), json!({}))));
    world.take(edge, "orders");
    world.crash(edge);
    world.restart(edge);
    let refused = world.edit(edge, "logs/1", Edit::Field);
    world.run_for(60_000);
    assert!(matches!(world.reply(refused), Reply::Failed(_)));
    assert_eq!(world.evictions(edge)[0].unconfirmed, 302);
    world.edit(depot, "logs/1", Edit::Field);
    world.link(edge, depot);
    world.run_for(20_000);
    assert_eq!((world.evictions(edge), world.heads(edge, "logs/2")), (Vec::new(), None));
    assert!(world.get(edge, "orders/1").is_some() && world.peers(edge)[0].in_sync);
    world.take(edge, "*");
    world.come_together();
}

#[test]
fn write_to_a_collection_that_is_taken_again_merges() {
    let (mut world, edge, depot) = apart();
    world.link(edge, depot);
    world.take(edge, "");
    world.run_for(20_000);
    assert_eq!(world.heads(edge, "logs/1"), None);
    world.disconnect(edge, depot);
    world.take(edge, "*");
    world.edit(edge, "logs/1", Edit::Field);
    world.run_for(1_000);
    world.come_together();
}

#[test]
fn two_nodes_never_rely_on_each_other() {
    for delay_ms in (0..1_500).step_by(25) {
        let (mut world, edge, depot) = apart();
        world.link(edge, depot);
        world.run_for(2_000);
        world.set_disk_ms(200, 5);
        world.take(edge, "orders");
        world.run_for(delay_ms);
        world.take(depot, "orders");
        world.run_for(20_000);
        assert!(world.get(edge, "logs/1").or(world.get(depot, "logs/1")).is_some(), "{delay_ms}");
    }
}

#[test]
fn peer_that_would_not_send_back_does_not_count() {
    for (at_edge, at_depot) in [("depot: receive=orders", ""), ("", "edge: send=orders")] {
        let (mut world, edge, depot) = apart();
        world.set_scopes(edge, at_edge);
        world.set_scopes(depot, at_depot);
        world.link(edge, depot);
        world.take(edge, "orders");
        world.run_for(30_000);
        assert!(
            world.get(depot, "logs/1").is_some()
                && world.evictions(edge)[0].reason.contains("both directions")
        );
    }
}

#[test]
fn node_of_a_large_formation_syncs_what_it_takes() {
    let mut world = World::new(2);
    world.set_max_peers(4);
    let sites: Vec<_> = (0..8).map(|number| world.node(&format!("n{number}"))).collect();
    world.link_all(&sites);
    world.edit(sites[0], "logs/1", Edit::Field);
    world.run_for(20_000);
    world.take(sites[0], "orders");
    world.run_for(60_000);
    world.edit(sites[0], "orders/1", Edit::Field);
    world.edit(sites[5], "orders/2", Edit::Field);
    world.run_for(2_000);
    assert_eq!(world.heads(sites[0], "logs/1"), None);
    assert!(
        sites.iter().all(|site| world.get(*site, "orders/1").and(world.get(*site, "orders/2")).is_some())
    );
}
