//! Several nodes: chains, several providers at once, lost providers, limits.

mod corruption;
mod sites;

use std::thread;

use peat_mesh_testing::{Process, Setup, reserve_port, until};
use tempfile::TempDir;

use crate::rig::{add, ask, content, get, metric, send, state, status};

const MIB: usize = 1024 * 1024;

/// Several nodes, and the connections between them.
struct Mesh {
    setups: Vec<Setup>,
    folders: Vec<TempDir>,
}

impl Mesh {
    /// Creates nodes with the names `a`, `b` and so on. Each link connects two of them, by index.
    fn new(count: usize, links: &[(usize, usize)]) -> Self {
        let name = |index: usize| String::from(char::from(b'a' + index as u8));
        let ports: Vec<u16> = (0..count).map(|_| reserve_port()).collect();
        let folders: Vec<TempDir> = (0..count).map(|_| tempfile::tempdir().unwrap()).collect();
        let setup = |index: usize| {
            let setup = Setup::node(&name(index), folders[index].path())
                .set("PEAT_IROH_BIND_PORT", &ports[index].to_string());
            let others = links.iter().filter_map(|(one, other)| match index {
                index if index == *one => Some(*other),
                index if index == *other => Some(*one),
                _ => None,
            });
            let peers: Vec<String> =
                others.map(|other| format!("{}@127.0.0.1:{}", name(other), ports[other])).collect();
            setup.peers(&peers)
        };
        Self { setups: (0..count).map(setup).collect(), folders }
    }

    /// Connects each node to the next one. Only a scope that leaves out collections keeps nodes from dialing the peers of their peers.
    fn chain(count: usize) -> Self {
        let links: Vec<_> = (1..count).map(|index| (index - 1, index)).collect();
        Self::new(count, &links).set("PEAT_SYNC_SCOPES", "*: send=maps receive=maps")
    }

    /// Connects all nodes to the last one.
    fn star(count: usize) -> Self {
        let links: Vec<_> = (0..count - 1).map(|index| (index, count - 1)).collect();
        Self::new(count, &links)
    }

    fn set(mut self, variable: &str, value: &str) -> Self {
        self.setups = self.setups.into_iter().map(|setup| setup.set(variable, value)).collect();
        self
    }

    /// Starts all nodes, and waits until they are connected to their peers and ready.
    fn serve(&self) -> Vec<Process> {
        let nodes: Vec<Process> = self.setups.iter().map(Setup::serve).collect();
        for (setup, node) in self.setups.iter().zip(&nodes) {
            for peer in setup.variables["PEAT_STATIC_PEERS"].split(',') {
                node.connected_to(peer.split('@').next().unwrap());
            }
            node.until_ready();
        }
        nodes
    }
}

/// Returns the value of a metric.
fn sent(node: &Process) -> u64 {
    metric(node, "peat_blob_sent_bytes_total")
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn a_blob_crosses_a_chain_of_nodes() {
    let mesh = Mesh::chain(4);
    let nodes = mesh.serve();
    for (seed, size) in [(1, 100), (2, 5 * MIB)] {
        let bytes = content(seed, size);
        let hash = add(&nodes[0], &bytes);
        assert!(get(&nodes[3], &hash).body == bytes);
        // The nodes in between keep a copy.
        until("the middle has it", || state(&nodes[2], &hash) == "complete");
    }
    let missing = crate::rig::hash(b"missing");
    assert!(get(&nodes[3], &missing).error(404).contains("not found on this node or on"));
}

#[test]
#[ignore = "extended: much data"]
fn several_providers_each_send_a_part() {
    let mesh = Mesh::star(4).set("PEAT_BLOB_BANDWIDTH", "20MB");
    let nodes = mesh.serve();
    // A node that answers late because the machine stalls is left out, so there are three attempts.
    let all_share = (0..3).any(|attempt| {
        let bytes = content(3 + 100 * attempt, 48 * MIB);
        let before = [0, 1, 2].map(|index| sent(&nodes[index]));
        let hashes = [0, 1, 2].map(|index| add(&nodes[index], &bytes));
        assert!(get(&nodes[3], &hashes[0]).body == bytes);
        let parts = [0, 1, 2].map(|index| sent(&nodes[index]) - before[index]);
        println!("the providers sent {parts:?} bytes");
        let all: u64 = parts.iter().sum();
        assert!(all < 60 * MIB as u64, "{all} bytes were sent for {}", bytes.len());
        parts.iter().all(|part| *part > 4 * MIB as u64)
    });
    assert!(all_share);
}

#[test]
#[ignore = "extended: kills processes"]
fn fetch_continues_when_one_of_two_providers_crashes() {
    let mesh = Mesh::star(3).set("PEAT_BLOB_BANDWIDTH", "20MB");
    let mut nodes = mesh.serve();
    let bytes = content(4, 48 * MIB);
    let hash = add(&nodes[0], &bytes);
    add(&nodes[1], &bytes);
    let reader = nodes.pop().unwrap();
    thread::scope(|scope| {
        let reading = scope.spawn(|| get(&reader, &hash));
        let first = until("one brings some", || nodes.iter().position(|node| sent(node) > 2 * MIB as u64));
        nodes.swap_remove(first).kill();
        assert!(reading.join().unwrap().body == bytes);
    });
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn blobs_over_the_quota_are_refused() {
    let mesh = Mesh::star(2);
    let small = mesh.setups[0].clone().set("PEAT_BLOB_MAX_BYTES", "1MB").serve();
    let large = mesh.setups[1].serve();
    small.until_ready();
    large.until_ready();
    let full = "PEAT_BLOB_MAX_BYTES";
    // If the length is known, the node responds before it reads the body.
    let mut http = small.http();
    http.send_head("POST", "/api/v1/blobs", "content-length: 1000001\r\n").unwrap();
    assert!(http.answer("POST").unwrap().error(507).contains(full));
    let kept = add(&small, &content(1, 600_000));
    assert!(send(&small, &content(2, 500_000)).error(507).contains(full));
    // The quota also applies to blobs from peers.
    let foreign = add(&large, &content(3, 500_000));
    assert!(get(&small, &foreign).error(507).contains(full));
    assert_eq!(get(&small, &kept).body.len(), 600_000);
    assert_eq!(ask(&small, "DELETE", &format!("/{kept}"), "").status, 204);
    assert_eq!(get(&small, &foreign).body.len(), 500_000);
    // Stored blobs still count after a restart.
    small.stop();
    let small = mesh.setups[0].clone().set("PEAT_BLOB_MAX_BYTES", "1MB").serve();
    assert!(send(&small, &content(2, 600_000)).error(507).contains(full));
    assert_eq!(metric(&small, "peat_blob_stored_bytes"), 500_000);
    drop(large);
}

#[test]
fn simultaneous_uploads_stay_within_the_quota() {
    const SIZE: usize = 300_000;
    let folder = tempfile::tempdir().unwrap();
    let node = Setup::node("n", folder.path()).set("PEAT_BLOB_MAX_BYTES", "1MB").serve();
    // The node refuses some uploads, and may close the connection before the client has sent everything.
    let send = |seed| drop(node.http().exchange("POST", "/api/v1/blobs", "", &content(seed, SIZE)));
    thread::scope(|scope| {
        for client in 0..6 {
            let send = &send;
            scope.spawn(move || (0..40).for_each(|round| send(client * 1_000 + round)));
        }
    });
    assert_eq!(metric(&node, "peat_blob_stored_bytes"), 3 * SIZE as u64);
}

#[test]
#[ignore = "extended: much data"]
fn blob_uploaded_during_its_deletion_is_on_disk_and_counted() {
    let folder = tempfile::tempdir().unwrap();
    let node = Setup::node("n", folder.path()).serve();
    let bytes = content(13, 50_000);
    let path = format!("/{}", add(&node, &bytes));
    let file = folder.path().join(format!("blobs/data{path}.data"));
    for round in 0..100 {
        let sent = thread::scope(|scope| {
            scope.spawn(|| ask(&node, "DELETE", &path, "").status);
            send(&node, &bytes).status
        });
        assert!([200, 201, 503].contains(&sent), "{sent}");
        if sent == 201 {
            // The blob was deleted already, so this upload has stored it again.
            assert!(file.exists(), "it is gone in round {round}");
            assert_eq!(metric(&node, "peat_blob_stored_bytes"), 50_000, "in round {round}");
        }
        send(&node, &bytes);
    }
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn interrupted_background_fetch_requests_only_missing_bytes() {
    let mesh = Mesh::star(2).set("PEAT_BLOB_BANDWIDTH", "10MB");
    let bytes = content(7, 24 * MIB);
    let alone = mesh.setups[1].serve();
    let hash = crate::rig::hash(&bytes);
    assert_eq!(ask(&alone, "POST", &format!("/{hash}/fetch"), "content-length: 0\r\n").status, 202);
    until("it waits", || status(&alone, &hash)["fetch"]["state"] == "waiting");
    let provider = mesh.setups[0].serve();
    assert_eq!(add(&provider, &bytes), hash);
    until("a part is here", || status(&alone, &hash)["have_bytes"].as_u64().unwrap() > 2 * MIB as u64);
    alone.kill();
    provider.kill();
    let [provider, again] = [0, 1].map(|index| mesh.setups[index].serve());
    until("it is whole", || state(&again, &hash) == "complete");
    assert!(sent(&provider) < bytes.len() as u64, "it began again: {}", sent(&provider));
    assert!(get(&again, &hash).body == bytes);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn range_requests_fetch_only_their_bytes() {
    let mesh = Mesh::star(2);
    let nodes = mesh.serve();
    let bytes = content(8, 64 * MIB);
    let hash = add(&nodes[0], &bytes);
    for start in [40 * MIB + 1, 1, 64 * MIB - 50_000] {
        let line = format!("range: bytes={start}-{}\r\n", start + 49_999);
        let part = ask(&nodes[1], "GET", &format!("/{hash}"), &line);
        assert!(part.status == 206 && part.body == bytes[start..start + 50_000], "{}", part.status);
    }
    assert_eq!(state(&nodes[1], &hash), "partial");
    assert!(sent(&nodes[0]) < MIB as u64, "{} bytes were sent", sent(&nodes[0]));
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn partial_blobs_count_towards_the_quota() {
    let mesh = Mesh::star(2);
    let other = mesh.setups[0].serve();
    let small = mesh.setups[1].clone().set("PEAT_BLOB_MAX_BYTES", "20MiB").serve();
    small.until_ready();
    other.until_ready();
    let hash = add(&other, &content(14, 16 * MIB));
    let range = format!("range: bytes=0-{}\r\n", 8 * MIB - 1);
    assert_eq!(ask(&small, "GET", &format!("/{hash}"), &range).status, 206);
    until("it counts", || metric(&small, "peat_blob_stored_bytes") >= 8 * MIB as u64);
    let full = send(&small, &content(15, 13 * MIB));
    assert!(full.error(507).contains("PEAT_BLOB_MAX_BYTES"));
    // The bytes of the complete blob count once.
    assert_eq!(get(&small, &hash).body.len(), 16 * MIB);
    until("it counts as one", || metric(&small, "peat_blob_stored_bytes") == 16 * MIB as u64);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn slow_readers_with_fetched_ranges_block_no_other_fetch() {
    const PART: usize = 16 * MIB;
    let mesh = Mesh::star(2);
    let nodes = mesh.serve();
    // The node closes a connection that reads nothing for 30 s, so it gets all but the start of each range first.
    let hashes: Vec<_> = (0..8).map(|seed| add(&nodes[0], &content(20 + seed, PART + MIB))).collect();
    for hash in &hashes {
        let range = format!("range: bytes={}-{}\r\n", MIB / 16, PART - 1);
        let answer = nodes[1].http().exchange("GET", &format!("/api/v1/blobs/{hash}"), &range, b"");
        assert_eq!(answer.unwrap().status, 206);
        until("the fetch has ended", || status(&nodes[1], hash)["fetch"].is_null());
        assert!(status(&nodes[1], hash)["have_bytes"].as_u64().unwrap() < PART as u64);
    }
    let readers: Vec<_> = hashes
        .into_iter()
        .map(|hash| {
            let mut http = nodes[1].http();
            let range = format!("range: bytes=0-{}\r\n", PART - 1);
            http.send_head("GET", &format!("/api/v1/blobs/{hash}"), &range).unwrap();
            // The client reads only the head of the response.
            assert_eq!(http.answer_head().unwrap().0, 206);
            until("the part is here", || {
                status(&nodes[1], &hash)["have_bytes"].as_u64().unwrap() >= PART as u64
            });
            (http, hash)
        })
        .collect();
    let bytes = content(30, 2 * MIB);
    let hash = add(&nodes[0], &bytes);
    assert!(get(&nodes[1], &hash).body == bytes);
    for (_, hash) in &readers {
        assert_ne!(status(&nodes[1], hash)["fetch"], serde_json::Value::Null, "it is not read any more");
    }
}
