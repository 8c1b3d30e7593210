//! Corrupt and missing files of blobs, and their repair.

use std::os::unix::fs::{FileExt, symlink};
use std::path::Path;

use peat_mesh_testing::{Process, until};

use super::{MIB, Mesh, metric, sent};
use crate::rig::{add, ask, content, get, state};

/// Starts two connected nodes that have the same blob. Returns them with its content and its hash.
fn two_copies(seed: u64, len: usize) -> (Mesh, Vec<Process>, Vec<u8>, String) {
    let mesh = Mesh::star(2);
    let nodes = mesh.serve();
    let bytes = content(seed, len);
    let hash = add(&nodes[0], &bytes);
    add(&nodes[1], &bytes);
    (mesh, nodes, bytes, hash)
}

/// Corrupts one byte in the file of a blob.
fn corrupt(folder: &Path, hash: &str, at: u64) {
    let path = folder.join(format!("blobs/data/{hash}.data"));
    let file = std::fs::OpenOptions::new().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[!byte[0]], at).unwrap();
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn corrupt_blob_of_a_provider_is_logged_and_repaired() {
    let mesh = Mesh::new(3, &[(0, 1), (0, 2), (1, 2)]);
    let nodes = mesh.serve();
    let bytes = content(5, 12 * MIB);
    let hash = add(&nodes[0], &bytes);
    add(&nodes[1], &bytes);
    for at in [20_000, 7 * MIB as u64] {
        corrupt(mesh.folders[0].path(), &hash, at);
    }
    assert!(get(&nodes[2], &hash).body == bytes);
    // The reader may have got the corrupt parts from the other provider. A read at this node finds them all.
    assert!(get(&nodes[0], &hash).body == bytes);
    nodes[0].line_with("Blob is corrupt on disk");
    nodes[0].line_with("Corrupt blob repaired");
    until("the blob is repaired", || metric(&nodes[0], "peat_blob_corrupt") == 0);
    let file = std::fs::read(mesh.folders[0].path().join(format!("blobs/data/{hash}.data"))).unwrap();
    assert!(file == bytes);
}

#[test]
fn blob_with_a_missing_file_is_fetched_again() {
    let (mesh, nodes, bytes, hash) = two_copies(9, 3 * MIB);
    std::fs::remove_file(mesh.folders[0].path().join(format!("blobs/data/{hash}.data"))).unwrap();
    until("it is whole again", || is_read(&nodes[0], &hash, &bytes));
    assert_eq!(state(&nodes[0], &hash), "complete");
}

/// Moves the file of a blob away, and puts a symlink to itself in its place. Not even root can open such a link.
fn make_unreadable(folder: &Path, hash: &str) {
    let [file, away] = ["data", "away"].map(|end| folder.join(format!("blobs/data/{hash}.{end}")));
    std::fs::rename(&file, away).unwrap();
    symlink(&file, &file).unwrap();
}

/// Moves the file back.
fn make_readable(folder: &Path, hash: &str) {
    let [file, away] = ["data", "away"].map(|end| folder.join(format!("blobs/data/{hash}.{end}")));
    assert!(file.is_symlink(), "it was dropped");
    std::fs::rename(away, file).unwrap();
}

/// Returns whether a node serves a blob with this content.
fn is_read(node: &Process, hash: &str, bytes: &[u8]) -> bool {
    let mut http = node.http();
    http.send_head("GET", &format!("/api/v1/blobs/{hash}"), "").unwrap();
    http.answer("GET").is_ok_and(|answer| answer.body == bytes)
}

#[test]
fn two_nodes_repair_their_copies_with_the_intact_parts_of_the_other() {
    let (mesh, nodes, bytes, hash) = two_copies(11, 3 * MIB);
    for (folder, at) in mesh.folders.iter().zip([20_000, 2 * MIB as u64]) {
        corrupt(folder.path(), &hash, at);
    }
    for node in &nodes {
        until("it is whole again", || is_read(node, &hash, &bytes));
        node.line_with("Corrupt blob repaired");
        assert!(sent(node) < MIB as u64, "only the corrupt part is sent");
    }
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn blob_is_repaired_although_a_slow_client_reads_it() {
    let (mesh, nodes, bytes, hash) = two_copies(13, 48 * MIB);
    corrupt(mesh.folders[0].path(), &hash, 40 * MIB as u64);
    // Gets the head, and no more than the sockets buffer.
    let mut slow = nodes[0].http();
    slow.send_head("GET", &format!("/api/v1/blobs/{hash}"), "").unwrap();
    is_read(&nodes[0], &hash, &bytes);
    drop(slow);
    until("it is whole again", || is_read(&nodes[0], &hash, &bytes));
    assert!(sent(&nodes[1]) < MIB as u64, "only the corrupt part is sent");
}

#[test]
fn lost_blob_is_kept_if_no_peer_can_send_it() {
    let (mesh, nodes, bytes, hash) = two_copies(12, 3 * MIB);
    std::fs::remove_file(mesh.folders[0].path().join(format!("blobs/data/{hash}.data"))).unwrap();
    make_unreadable(mesh.folders[1].path(), &hash);
    until("it cannot be read", || !is_read(&nodes[0], &hash, &bytes));
    nodes[0].line_with("Cannot repair corrupt blob: ");
    assert_eq!([&nodes[0], &nodes[1]].map(|node| state(node, &hash)), ["complete"; 2]);
    make_readable(mesh.folders[1].path(), &hash);
    for node in &nodes {
        until("it is read", || is_read(node, &hash, &bytes));
    }
}

#[test]
#[ignore = "extended: real timeouts"]
fn corrupt_blob_without_another_copy_is_not_served() {
    let mesh = Mesh::star(2);
    let nodes = mesh.serve();
    let bytes = content(6, 3 * MIB);
    let hash = add(&nodes[0], &bytes);
    corrupt(mesh.folders[0].path(), &hash, 2 * MIB as u64);
    let mut http = nodes[0].http();
    http.send_head("GET", &format!("/api/v1/blobs/{hash}"), "").unwrap();
    assert!(http.answer("GET").is_err(), "it has to end early");
    nodes[0].line_with("Cannot repair corrupt blob: no connected peer has the complete blob");
    // The intact parts are still served.
    let good = ask(&nodes[0], "GET", &format!("/{hash}"), "range: bytes=0-99999\r\n");
    assert!(good.body == bytes[..100_000]);
    let mut http = nodes[1].http();
    http.send_head("GET", &format!("/api/v1/blobs/{hash}"), "").unwrap();
    assert!(!http.answer("GET").is_ok_and(|answer| answer.status == 200));
    assert_ne!(state(&nodes[1], &hash), "complete");
}
