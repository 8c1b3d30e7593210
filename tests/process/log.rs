//! The log: lines that operators search for, levels, and the JSON format.

use std::io::{BufRead, BufReader};
use std::net::{SocketAddr, UdpSocket};
use std::process::Command;

use peat_mesh_testing::{Http, Lines, PATIENCE, Pair, Setup, until, warnings};
use serde_json::{Value, json};

fn is_hex(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// Returns the value of a field that is logged as `name=value`.
fn field<'a>(line: &'a str, name: &str) -> &'a str {
    let (_, rest) = line.split_once(&format!(" {name}=")).unwrap_or_else(|| panic!("no {name} in {line}"));
    rest.split(' ').next().unwrap()
}

#[test]
fn log_has_the_lines_that_operators_search_for() {
    let pair = Pair::new();
    let (alice, bob) = pair.serve();

    let opened = alice.line_with("Opening redb database with cache_size=16777216 bytes");
    assert!(opened.contains("automerge"), "grep -E \"automerge|blob store ready\" does not find: {opened}");

    let alice_id = alice.get("/api/v1/node").1["endpoint_id"].as_str().unwrap().to_owned();
    let ready = alice.line_with("blob store ready");
    let words = "Iroh blob store ready (blobs + automerge sync) iroh_endpoint_id=";
    assert!(ready.ends_with(&format!("{words}{}", &alice_id[..10])), "{ready}");

    let started = alice.line_with("Mesh started node_id=alice device_id=");
    assert!(is_hex(field(&started, "device_id"), 32), "{started}");
    assert!(started.ends_with(field(&started, "device_id")), "{started}");

    let connected = alice.line_with("Peer connected to Iroh peer=bob endpoint_id=");
    let bob_id = bob.get("/api/v1/node").1["endpoint_id"].as_str().unwrap().to_owned();
    assert_eq!(field(&connected, "endpoint_id"), &bob_id[..10], "{connected}");
    let (_, list) = connected.strip_suffix(']').unwrap().split_once(" addresses=[").unwrap();
    let mut addresses: Vec<SocketAddr> = list.split(", ").map(|address| address.parse().unwrap()).collect();
    assert_eq!(addresses.pop(), Some(bob.quic()), "{connected}");
    // Bob listens on all interfaces. If iroh already uses another one, that address comes before the configured one.
    if let Some(reached) = addresses.pop() {
        assert!(reached.ip() != bob.quic().ip() && reached.port() == bob.quic().port(), "{connected}");
    }
    assert!(addresses.is_empty(), "{connected}");
}

#[test]
fn healthy_nodes_log_no_errors_and_no_escape_codes() {
    let pair = Pair::new();
    let (alice, bob) = pair.serve();
    for number in 0..20 {
        assert_eq!(alice.put(&format!("c/a{number}"), &json!({"n": number})).0, 201);
        assert_eq!(bob.put(&format!("c/b{number}"), &json!({"n": number})).0, 201);
    }
    for node in [&alice, &bob] {
        node.until("40 documents are there", |node| node.collection("c").len() == 40);
    }
    for ended in [alice.stop(), bob.stop()] {
        assert_eq!(ended.err, "");
        assert!(ended.out.contains("SIGTERM: shutting down"), "{}", ended.out);
        assert!(ended.out.contains("Mesh stopped"), "{}", ended.out);
        assert!(!ended.out.contains('\u{1b}'), "{}", ended.out);
        assert!(!ended.out.to_lowercase().contains("error"), "{}", ended.out);
        assert_eq!(warnings(&ended.out), [""; 0], "{}", ended.out);
    }
}

#[test]
fn node_with_an_unreachable_peer_stops_without_errors() {
    let folder = tempfile::tempdir().unwrap();
    // This socket receives packets and never answers, so the node is dialing when it stops.
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    silent.set_read_timeout(Some(PATIENCE)).unwrap();
    let away = format!("away@{}", silent.local_addr().unwrap());
    let node = Setup::node("n", folder.path()).peers(&[away]).serve();
    silent.recv(&mut [0; 2048]).unwrap();
    let ended = node.stop();
    assert!(!ended.all().to_lowercase().contains("error"), "{}", ended.all());
}

#[test]
fn json_log_has_one_object_per_line() {
    let pair = Pair::new();
    let alice = pair.alice.clone().set("PEAT_LOG_FORMAT", "json").serve();
    let bob = pair.bob.serve();
    bob.connected_to("alice");
    alice.line_with("Peer connected to Iroh");
    let ended = alice.stop();
    let lines: Vec<Value> = ended
        .out
        .lines()
        .map(|line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {line}")))
        .collect();
    assert!(lines.iter().all(|line| line.is_object() && line["level"].is_string()), "{lines:#?}");
    let with = |message: &str| {
        lines.iter().find(|line| line["message"] == message).unwrap_or_else(|| panic!("no {message}"))
    };
    assert_eq!(with("Mesh started")["node_id"], "alice");
    assert_eq!(with("Peer connected to Iroh")["peer"], "bob");
    assert!(is_hex(with("Peer connected to Iroh")["endpoint_id"].as_str().unwrap(), 10));
}

#[test]
fn rust_log_replaces_the_default_filter() {
    let folder = tempfile::tempdir().unwrap();
    let ended = Setup::node("n", folder.path()).serve().stop();
    assert!(ended.out.contains("DEBUG"), "the default filter must show debug lines\n{}", ended.out);
    let ended = Setup::node("n", folder.path()).set("RUST_LOG", "info").serve().stop();
    assert!(!ended.out.contains("DEBUG"), "{}", ended.out);
}

#[test]
fn log_that_nobody_reads_drops_lines_and_stops_neither_sync_nor_the_exit() {
    for reader_returns in [true, false] {
        let pair = Pair::new();
        let pipe = pair.folders[0].path().join("log");
        assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
        let alice =
            pair.alice.clone().wrapper(&["sh", "-c", &format!("exec \"$0\" > '{}'", pipe.display())]).start();
        let mut log = BufReader::new(std::fs::File::open(&pipe).unwrap());
        let address = (&mut log)
            .lines()
            .find_map(|line| line.unwrap().split_once("Broker listening on http://")?.1.parse().ok());
        let mut http = Http::connect(address.unwrap()).unwrap();
        // The audit log has the path of each request.
        let path = format!("/api/v1/rules/{}", "x".repeat(8_000));
        until("lines are dropped", || {
            for _ in 0..50 {
                http.exchange("DELETE", &path, "", b"").unwrap();
            }
            let metrics = String::from_utf8(http.exchange("GET", "/metrics", "", b"").unwrap().body).unwrap();
            let count = metrics.lines().find_map(|line| line.strip_prefix("peat_log_lines_dropped_total "));
            count.unwrap() != "0"
        });
        drop(http);
        let bob = pair.bob.serve();
        bob.until_ready();
        assert_eq!(bob.put("c/a?acks=2&timeout_ms=25000", &json!({"n": 1})).0, 201);
        if reader_returns {
            let line = Lines::follow(log).find(0, |line| line.contains("Dropped lines of the log")).unwrap();
            assert!(field(&line, "lines").parse::<u64>().unwrap() > 0, "{line}");
        }
        alice.stop();
    }
}
