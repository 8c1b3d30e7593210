//! Several nodes of one site want the same blobs from another site.

use peat_mesh_testing::{Process, until};
use serde_json::json;

use super::{MIB, Mesh, sent};
use crate::rig::{add, content, metric, state};

/// Returns four nodes that fetch all blobs. The first one is alone at its site, and sends at this rate.
fn two_sites(bandwidth: &str) -> Mesh {
    let links = [(0, 1), (0, 2), (0, 3), (1, 2), (1, 3), (2, 3)];
    let mut mesh = Mesh::new(4, &links).set("PEAT_BLOB_POLICY", "*=eager").set("PEAT_SITE", "depot");
    mesh.setups[0] = mesh.setups[0].clone().set("PEAT_SITE", "center").set("PEAT_BLOB_BANDWIDTH", bandwidth);
    mesh
}

fn attach(node: &Process, seed: u64, size: usize) -> String {
    let hash = add(node, &content(seed, size));
    assert_eq!(node.put(&format!("maps/{seed}"), &json!({"file": {"$blob": hash}})).0, 201);
    hash
}

#[test]
fn blobs_that_a_whole_site_wants_cross_the_far_link_once() {
    let mesh = two_sites("1MB");
    let nodes = mesh.serve();
    let sizes = [MIB + 100_000, 100_000, 100];
    let hashes = Vec::from_iter((1..).zip(sizes).map(|(seed, size)| attach(&nodes[0], seed, size)));
    for node in &nodes[1..] {
        until("the node has all blobs", || hashes.iter().all(|hash| state(node, hash) == "complete"));
    }
    assert_eq!(sent(&nodes[0]), sizes.iter().sum::<usize>() as u64);
}

#[test]
#[ignore = "extended: faults of processes"]
fn another_node_takes_over_when_the_one_that_supplies_its_site_freezes() {
    let mesh = two_sites("500KB");
    let nodes = mesh.serve();
    let hash = attach(&nodes[0], 1, 3 * MIB);
    // The supplier passes on the most.
    until("a third has been passed on", || nodes[1..].iter().any(|node| sent(node) > MIB as u64));
    let supplier = (1..4).max_by_key(|index| sent(&nodes[*index])).unwrap();
    assert!(metric(&nodes[supplier], "peat_blob_received_bytes_total") < 3 * MIB as u64);
    nodes[supplier].freeze();
    for index in (1..4).filter(|index| *index != supplier) {
        until("the others have the blob", || state(&nodes[index], &hash) == "complete");
    }
    // The parts that the frozen node had requested are sent a second time.
    assert!(sent(&nodes[0]) < 6 * MIB as u64, "{}", sent(&nodes[0]));
}
