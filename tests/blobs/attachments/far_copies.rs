//! Without a policy, a file crosses a far link only for its second copy, and only if its reference is new.
//!
//! A node asks about files in the order in which their references arrive. When it has a later file, it has passed over the earlier ones.

use std::path::Path;

use peat_mesh_testing::{Pair, Process, Setup, until};

use super::devices::attach;
use super::{has, naming, references, until_here};
use crate::rig::{add, content, hash, metric, state};

fn node(data: &Path, name: &str, site: &str, peers: &[&Process]) -> Setup {
    let setup = Setup::node(name, &data.join(name)).set("PEAT_SITE", site);
    match peers {
        [] => setup,
        _ => setup.peers(&Vec::from_iter(peers.iter().map(|peer| peer.entry()))),
    }
}

fn until_only_here(node: &Process, count: u64) {
    node.until_answer("/api/v1/sync", |sync| sync["blobs"]["only_here_count"] == count);
}

#[test]
#[ignore = "extended: real timeouts"]
fn only_one_of_several_far_peers_fetches_a_new_file() {
    let folder = tempfile::tempdir().unwrap();
    let ship = node(folder.path(), "ship", "sea", &[]).serve();
    let peers = ["north", "south", "west"].map(|name| node(folder.path(), name, name, &[&ship]).serve());
    peers.iter().for_each(Process::until_ready);
    let photos = [1, 2].map(|seed| {
        let photo = attach(&ship, &format!("photos/{seed}"), &content(seed, 100_000));
        until("all have the document", || peers.iter().all(|peer| references(peer, &photo) == 1));
        until("a peer has the photo", || peers.iter().any(|peer| has(peer, &photo)));
        photo
    });
    until_only_here(&ship, 0);
    for photo in &photos {
        assert_eq!(peers.iter().filter(|peer| state(peer, photo) != "absent").count(), 1);
    }
}

#[test]
#[ignore = "extended: real timeouts"]
fn far_peer_does_not_fetch_a_file_that_has_a_second_copy() {
    let folder = tempfile::tempdir().unwrap();
    let depot = node(folder.path(), "depot", "center", &[]).serve();
    let office = node(folder.path(), "office", "center", &[&depot]).serve();
    let safe = attach(&depot, "photos/1", b"with a second copy");
    until_here(&office, &safe);
    until_only_here(&depot, 0);
    office.stop();

    let ship = node(folder.path(), "ship", "sea", &[&depot]).serve();
    until("the document is here", || references(&ship, &safe) == 1);
    ship.until_answer("/api/v1/sync", |sync| sync["blobs"]["missing_count"] == 0);
    until_here(&ship, &attach(&depot, "photos/2", b"without one"));
    assert_eq!(state(&ship, &safe), "absent");
}

#[test]
#[ignore = "extended: real timeouts"]
fn older_file_stays_behind_a_far_link_and_status_lists_it() {
    let mut pair = Pair::new();
    pair.alice = pair.alice.set("PEAT_SITE", "sea");
    // This policy was the default of version 0.7.
    let (alice, bob) = (pair.alice.serve(), pair.bob.clone().set("PEAT_BLOB_POLICY", "*=lazy").serve());
    alice.until_ready();
    let older = attach(&alice, "photos/1", b"an older photo");
    until("the document is here", || references(&bob, &older) == 1);
    bob.stop();

    let bob = pair.bob.serve();
    let late = hash(b"a late photo");
    assert_eq!(alice.put("photos/2", &naming(&[&late])).0, 201);
    until("the document is here", || references(&bob, &late) == 1);
    until_here(&bob, &attach(&alice, "photos/3", b"a new photo"));
    // A reference stays new over a restart.
    bob.stop();
    add(&alice, b"a late photo");
    let bob = pair.bob.serve();
    until_here(&bob, &late);

    assert_eq!(state(&bob, &older), "absent");
    until_only_here(&alice, 1);
    let status = pair.alice.clone().set("PEAT_BROKER_PORT", &alice.broker().port().to_string());
    let status = status.arguments(&["status"]).run().all();
    assert!(status.contains(&older) && !status.contains(&late), "{status}");
}

#[test]
#[ignore = "extended: real timeouts"]
fn pod_that_replaces_another_one_does_not_fetch_the_older_files_of_a_far_peer() {
    let folder = tempfile::tempdir().unwrap();
    let ship = node(folder.path(), "ship", "sea", &[]).serve();
    let older = attach(&ship, "photos/1", &content(1, 100_000));
    let pod = |name: &str, peers: &[&Process]| {
        node(folder.path(), name, "center", peers).set("PEAT_EPHEMERAL", "true")
    };
    let old = pod("pod-0", &[&ship]).set("PEAT_BLOB_POLICY", "*=lazy").serve();
    until("the document is here", || references(&old, &older) == 1);
    old.until_ready();
    let new = pod("pod-1", &[&old, &ship]).serve();
    new.until_ready();
    old.stop();

    new.until_answer("/api/v1/sync", |sync| sync["blobs"]["missing_count"] == 0);
    until_here(&new, &attach(&ship, "photos/2", b"a new photo"));
    assert_eq!(metric(&ship, "peat_blob_sent_bytes_total"), b"a new photo".len() as u64);
}
