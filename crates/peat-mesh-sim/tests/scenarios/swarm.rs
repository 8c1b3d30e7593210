//! Gossip among many nodes. The program `gossip` prints the figures for 1,000 nodes.

use peat_mesh_gossip::{GossipSettings, limits};
use peat_mesh_sim::swarm::{Swarm, measure, update};

#[test]
#[ignore = "extended: a large simulation"]
fn gossip_among_300_nodes_meets_all_requirements() {
    let measured = measure(300, 300, GossipSettings::default(), 1);
    assert_eq!(measured.broken(), Vec::<String>::new());
}

#[test]
fn stored_updates_stay_within_the_memory_limit() {
    let mut swarm = Swarm::new(10, GossipSettings::default(), 1);
    swarm.run_for(30_000);
    let writer = swarm.any();
    for number in 0..400u32 {
        let mut content = vec![0; limits::PAYLOAD_BYTES_MAX];
        content[..4].copy_from_slice(&number.to_be_bytes());
        swarm.send(writer, content.into());
        swarm.run_for(5);
    }
    swarm.run_for(1_000);
    let most = swarm.most_kept_bytes();
    assert!(most <= limits::KEPT_BYTES_MAX && most > limits::KEPT_BYTES_MAX / 2, "{most}");
    // Gossip sends updates again after the stored ones have expired.
    swarm.run_for(60_000);
    let last = swarm.send(writer, update(1, 300));
    swarm.run_for(5_000);
    assert_eq!(swarm.reached(last).hops.len(), 10);
}
