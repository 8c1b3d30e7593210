//! Someone deletes or replaces the data folder under a running node.

use std::fs;
use std::path::Path;
use std::process::Command;

use peat_mesh_testing::{Pair, Process, Setup, content, until, warnings};
use serde_json::json;

/// Runs a shell script in a folder, and returns its output.
fn shell(folder: &Path, script: &str) -> String {
    let output = Command::new("sh").args(["-ec", script]).current_dir(folder).output().unwrap();
    assert!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the name, size and checksum of each file in the data folder, and the names of its folders.
fn listing(top: &Path) -> String {
    shell(top, "[ ! -e data ] || find data/ -type f -exec cksum {} + -o -print | sort")
}

fn upload(node: &Process, seed: u64) -> u16 {
    node.http().exchange("POST", "/api/v1/blobs", "", &content(seed, 50_000)).unwrap().status
}

/// Starts a node in `data`, beside a `copy` that lacks its second document and its second file.
fn node_with_earlier_copy(top: &Path) -> (Setup, Process) {
    let setup = Setup::node("n", &top.join("data"));
    let write = |number: u64| {
        let node = setup.serve();
        assert_eq!(
            (node.put(&format!("readings/{number}"), &json!({"n": 1})).0, upload(&node, number)),
            (201, 201)
        );
        node
    };
    write(1).stop();
    shell(top, "cp -r data copy");
    let node = write(2);
    (setup, node)
}

/// Runs a script under a node. Checks what the node does then, and returns what `backup` has printed.
fn check_loss(script: &str) -> String {
    let top = tempfile::tempdir().unwrap();
    let (_, node) = node_with_earlier_copy(top.path());
    // This waits until the index of the files is on disk.
    assert_eq!(node.get("/api/v1/blobs").0, 200);
    shell(top.path(), script);
    node.line_with("Lost the data folder");
    let before = listing(top.path());

    let (status, ready) = node.get("/api/v1/ready");
    let reason = ready["checks"][0]["detail"].as_str().unwrap();
    assert!(status == 503 && reason.contains("while this node was running"), "{ready}");
    assert_eq!(node.get("/api/v1/health").0, 200);
    let sync = node.get("/api/v1/sync").1;
    assert!(sync["in_sync"] == false && sync["summary"].as_str().unwrap().contains("data folder"), "{sync}");
    for doc in ["readings/new", "readings/2"] {
        let (status, answer) = node.put(doc, &json!({"n": 1}));
        assert_eq!((status, &answer["error"]), (503, &json!(reason)));
    }
    for (method, path) in [("DELETE", "documents/readings/absent"), ("POST", "compact")] {
        assert_eq!(node.http().request(method, &format!("/api/v1/{path}"), None).unwrap().0, 503, "{path}");
    }
    let group = node.http().request("PUT", "/api/v1/groups/trucks", Some(&json!({"own": ["readings"]})));
    assert_eq!((group.unwrap().0, node.get("/api/v1/groups/trucks").0), (503, 404));
    assert_eq!([2, 3].map(|seed| upload(&node, seed)), [503; 2]);

    let (archive, address) = (top.path().join("all.tar"), node.broker().to_string());
    let backup = Setup::empty().arguments(&["backup", "--node", &address, archive.to_str().unwrap()]).run();
    let log = node.stop().all();
    assert_eq!(listing(top.path()), before, "{script}");
    assert_eq!(log.lines().filter(|line| line.contains("ERROR")).count(), 1, "{log}");
    backup.all()
}

#[test]
fn node_whose_folder_is_swapped_confirms_nothing_and_backs_up_everything() {
    let backup = check_loss("mv data old; mv copy data");
    let blobs = if Path::new("/proc/self/fd").exists() { "2 blobs" } else { "1 blob" };
    assert!(backup.contains(&format!("2 documents and {blobs} saved")), "{backup}");
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn node_notices_the_loss_of_each_part_of_its_folder() {
    for (script, blobs_count) in [
        ("rm -r data", 0),
        ("rm -r data; mv copy data", 0),
        ("rm data/automerge/documents.redb", 2),
        ("rm data/automerge/documents.wal", 2),
        ("rm -r data/blobs", 0),
        ("rm -r data/blobs/*", 0),
    ] {
        let backup = check_loss(script);
        assert!(backup.contains(&format!("2 documents and {blobs_count} blobs saved")), "{script}: {backup}");
    }
    check_loss("cp -r copy/* data/");
}

#[test]
fn copies_of_the_folder_and_a_compaction_are_no_loss() {
    let top = tempfile::tempdir().unwrap();
    let (setup, node) = node_with_earlier_copy(top.path());
    fs::hard_link(top.path().join("data/automerge/documents.wal"), top.path().join("link")).unwrap();
    shell(top.path(), "cp -r data/automerge snapshot; chmod -R go-rwx data; touch data/automerge/*");
    assert_eq!(node.http().request("POST", "/api/v1/compact", None).unwrap().0, 200);
    assert_eq!((node.put("readings/3", &json!({"n": 1})).0, upload(&node, 3)), (201, 201));
    let log = node.stop().all();
    assert_eq!(warnings(&log), [""; 0]);
    assert_eq!(setup.serve().collection("readings").len(), 3);
}

#[test]
fn peer_gets_no_acknowledgment_from_a_node_without_its_folder() {
    let pair = Pair::new();
    let (alice, bob) = pair.serve();
    fs::remove_file(pair.folders[1].path().join("automerge/documents.wal")).unwrap();
    let (status, answer) = alice.put("readings/1?acks=2&timeout_ms=500", &json!({"n": 1}));
    assert_eq!(status, 504, "{answer}");
    until("alice has no connected peer", || alice.get("/api/v1/sync").1["connected"] == 0);
    let switched = bob.http().request("PUT", "/api/v1/network", Some(&json!({"online": true}))).unwrap();
    assert_eq!(switched.1["online"], false);
}
