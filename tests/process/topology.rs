//! `/topology`, and the log lines when a node becomes unreachable, with real processes.

use std::time::{Duration, Instant};

use peat_mesh_testing::{Process, Setup, reserve_port};
use serde_json::{Value, json};
use tempfile::TempDir;

const NAMES: [&str; 3] = ["alpha/alice", "bob", "carol"];
/// Longest time until a suspended node is reported. It takes about 3 s, and after 12 s its connections time out.
const DETECTION_MAX: Duration = Duration::from_secs(9);

/// Three nodes that have each other as static peers.
struct Three {
    setups: [Setup; 3],
    _folders: [TempDir; 3],
}

impl Three {
    fn new() -> Self {
        let folders = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let ports = [(); 3].map(|()| reserve_port());
        let entry = |index: usize| format!("{}@127.0.0.1:{}", NAMES[index], ports[index]);
        let setup = |index: usize| {
            let others: Vec<String> = (0..3).filter(|other| *other != index).map(entry).collect();
            let setup = Setup::node(NAMES[index], folders[index].path())
                .set("PEAT_IROH_BIND_PORT", &ports[index].to_string())
                .peers(&others);
            match NAMES[index].split_once('/') {
                Some((cluster, host)) => setup.set("PEAT_CLUSTER", cluster).set("HOSTNAME", host),
                None => setup,
            }
        };
        Self { setups: [setup(0), setup(1), setup(2)], _folders: folders }
    }

    /// Starts all nodes and waits until each reports all of them as reachable.
    fn serve(&self) -> [Process; 3] {
        let nodes = self.setups.each_ref().map(Setup::serve);
        nodes.iter().for_each(until_all_are_up);
        // A node can be reachable through the third one before the two are connected.
        for (index, node) in nodes.iter().enumerate() {
            for other in (0..3).filter(|other| *other != index) {
                node.connected_to(NAMES[other]);
            }
            node.until_ready();
        }
        nodes
    }
}

fn topology(node: &Process) -> Value {
    let (status, topology) = node.get("/api/v1/topology");
    assert_eq!(status, 200, "{topology}");
    topology
}

fn node_in(topology: &Value, name: &str) -> Option<Value> {
    topology["nodes"].as_array().unwrap().iter().find(|node| node["node_id"] == name).cloned()
}

fn state_of(node: &Process, name: &str) -> Option<String> {
    let found = node_in(&topology(node), name)?;
    found["state"].as_str().map(str::to_owned)
}

fn until_all_are_up(node: &Process) {
    node.until("all nodes are reachable", |node| topology(node)["formation"]["reachable"] == json!(3));
}

#[test]
fn every_node_reports_all_nodes_and_links() {
    let three = Three::new();
    let nodes = three.serve();
    for asked in &nodes {
        // Nodes publish their connections shortly after they are reachable.
        let links = |topology: &Value| -> usize {
            let nodes = topology["nodes"].as_array().unwrap().clone();
            let up = |node: &Value| {
                let links = node["links"].as_array().unwrap();
                links.iter().filter(|link| link["state"] == "up" && link["path"] == "direct").count()
            };
            nodes.iter().map(up).sum()
        };
        let seen = asked.until_answer("/api/v1/topology", |seen| links(seen) == 6);
        for name in NAMES {
            let node = node_in(&seen, name).unwrap();
            let cluster = name.split_once('/').map(|(cluster, _)| cluster);
            assert_eq!(node["cluster"], json!(cluster));
            assert_eq!(node["version"], env!("CARGO_PKG_VERSION"));
            let role = if cluster.is_some() { "gateway" } else { "node" };
            assert_eq!(node["role"], role, "{node}");
            assert_eq!(node["unreachable_since"], json!(null));
            let links = node["links"].as_array().unwrap();
            assert_eq!(links.len(), 2, "{node:#}");
            assert!(links.iter().all(|link| link["address"].is_string()), "{node:#}");
        }
    }
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn killed_node_is_unreachable_until_it_runs_again() {
    let three = Three::new();
    let [alice, bob, carol] = three.serve();
    let killed = Instant::now();
    carol.kill();
    for node in [&alice, &bob] {
        let line = node.line_with("Partition: carol unreachable");
        println!("{}: reported after at most {} ms", node.name, killed.elapsed().as_millis());
        assert!(
            line.contains("WARN") && line.contains("reachable=1") && line.contains("unreachable=1"),
            "{line}"
        );
        // When this line is logged, the API already shows the new state.
        assert_eq!(state_of(node, "carol").as_deref(), Some("unreachable"));
        let carol = node_in(&topology(node), "carol").unwrap();
        assert!(carol["unreachable_since"].is_string() && carol["uptime_secs"].is_null(), "{carol}");
    }
    let carol = three.setups[2].serve();
    for node in [&alice, &bob] {
        node.line_with("Partition healed: carol reachable again");
        assert_eq!(state_of(node, "carol").as_deref(), Some("reachable"));
    }
    until_all_are_up(&carol);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn suspended_node_recovers_on_the_same_connection() {
    let three = Three::new();
    let [alice, bob, carol] = three.serve();
    let lines = [&alice, &bob, &carol].map(Process::lines_count);
    carol.freeze();
    let frozen = Instant::now();
    let silent = std::thread::scope(|scope| {
        // Beside the detection, so that a busy disk cannot keep Carol suspended until her connections time out.
        scope.spawn(|| alice.put("c/while", &json!({ "carol": "sleeps" })));
        for (node, lines) in [&alice, &bob].into_iter().zip(lines) {
            node.line_after(lines, |line| line.contains("Partition: carol unreachable"));
        }
        let detected = frozen.elapsed();
        let silent = alice.get("/api/v1/peers/carol").1;
        carol.signal("CONT");
        assert!(detected < DETECTION_MAX, "the partition was reported after {detected:?}");
        silent
    });
    for (node, lines) in [&alice, &bob].into_iter().zip(lines) {
        node.line_after(lines, |line| line.contains("Partition healed: carol reachable again"));
    }
    carol.until_document("c/while", &json!({ "carol": "sleeps" }));
    assert_eq!((&silent["connected"], silent["silent_secs"].is_u64()), (&json!(true), true), "{silent}");
    for (node, lines) in [&alice, &bob, &carol].into_iter().zip(lines) {
        let all = node.out.all();
        let is_reconnect =
            |line: &&String| line.contains("Peer connected") || line.contains("Peer disconnected");
        let reconnects: Vec<&String> = all[lines..].iter().filter(is_reconnect).collect();
        assert!(reconnects.is_empty(), "{}: {reconnects:#?}", node.name);
    }
}

#[test]
fn gracefully_stopped_node_has_left() {
    let three = Three::new();
    let [alice, bob, carol] = three.serve();
    carol.stop();
    for node in [&alice, &bob] {
        node.until("carol has left", |node| state_of(node, "carol").as_deref() == Some("left"));
    }
}
