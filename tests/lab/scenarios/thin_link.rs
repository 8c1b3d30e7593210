//! What crosses a thin link, and in which order. The scenarios check bytes and order, not times.

use std::thread;
use std::time::Duration;

use data_encoding::HEXLOWER;
use peat_mesh_testing::content;
use serde_json::{Value, json};

use super::Lab;
use super::two_sites::TwoSites;
use crate::agreement::until_in_sync;
use crate::net::Manners;
use crate::node::{LabNode, until};

/// A link of 1 Mbit/s.
pub const THIN: Manners =
    Manners { bytes_per_second: 125_000, delay: Duration::from_millis(20), lost_percent: 0 };
/// A link of 200 kbit/s, on which a backlog outlasts its scenario.
const THINNER: Manners = Manners { bytes_per_second: 25_000, ..THIN };

/// Returns a text that no compression makes smaller than this many bytes.
pub fn noise(seed: u64, bytes: usize) -> String {
    HEXLOWER.encode(&content(seed, bytes))
}

pub fn send(node: &LabNode, method: &str, path: &str, kind: &str, body: &[u8]) -> Vec<u8> {
    let (path, lines) = (format!("/api/v1{path}"), format!("content-type: application/{kind}\r\n"));
    let answer = node.http().unwrap().exchange(method, &path, &lines, body).unwrap();
    assert!(answer.status < 300, "{path}: {}", String::from_utf8_lossy(&answer.body));
    answer.body
}

pub fn put(node: &LabNode, path: &str, text: &str) -> Value {
    let document = json!({"text": text}).to_string();
    serde_json::from_slice(&send(node, "PUT", &format!("/documents/{path}"), "json", document.as_bytes()))
        .unwrap()
}

/// Writes documents into the collection `log`.
fn import(node: &LabNode, count: u64, text: impl Fn(u64) -> String) {
    let line = |id: u64| json!({"collection": "log", "id": id.to_string(), "document": {"text": text(id)}});
    let lines: Vec<String> = (0..count).map(|id| line(id).to_string()).collect();
    send(node, "POST", "/import", "x-ndjson", lines.join("\n").as_bytes());
}

/// Stores a blob. Returns its path.
pub fn upload(node: &LabNode, blob: &[u8]) -> String {
    let answer: Value = serde_json::from_slice(&send(node, "POST", "/blobs", "octet-stream", blob)).unwrap();
    format!("/blobs/{}", answer["hash"].as_str().unwrap())
}

fn count(node: &LabNode, collection: &str) -> u64 {
    node.get(&format!("/api/v1/documents/{collection}?limit=1"))["count"].as_u64().unwrap()
}

pub fn until_count(node: &LabNode, collection: &str, wanted: u64) {
    until(&format!("{wanted} documents in {collection}"), || match count(node, collection) {
        count if count >= wanted => Ok(()),
        count => Err(format!("{count}\n{}", node.log())),
    });
}

fn until_crossed(sites: &TwoSites, bytes: u64) {
    until(&format!("{bytes} bytes on the link"), || match sites.wire.bytes() {
        crossed if crossed >= bytes => Ok(()),
        crossed => Err(crossed.to_string()),
    });
}

pub fn six_nodes_connect_over_128_kbits(lab: &Lab) {
    let sites = TwoSites::new(lab, 3, Manners { bytes_per_second: 16_000, ..THIN });
    let nodes: [LabNode; 6] = sites.serve_all();
    lab.timeline.mark("all connected");
    put(&nodes[0], "alarms/1", "fire");
    nodes.iter().for_each(|node| until_count(node, "alarms", 1));
}

pub fn small_change_passes_a_backlog_and_a_large_document(lab: &Lab) {
    let sites = TwoSites::new(lab, 1, THINNER);
    let [a, b] = sites.serve_all();
    put(&a, "reports/large", &noise(0, 400_000));
    import(&a, 200, |id| noise(id, 4_000));
    until_count(&b, "log", 1);
    let written = lab.timeline.mark("an alarm");
    put(&a, "alarms/1", "fire");
    until_count(&b, "alarms", 1);
    lab.timeline.measured("the alarm has arrived", written);
    assert!(count(&b, "log") < 150 && count(&b, "reports") == 0);
}

pub fn large_change_continues_after_restarts(lab: &Lab) {
    let sites = TwoSites::new(lab, 1, THIN);
    let [a, b] = sites.serve_all();
    put(&a, "reports/large", &noise(0, 600_000));
    until_crossed(&sites, 500_000);
    sites.wire.set_cut(true);
    [a, b].into_iter().for_each(LabNode::kill);
    let before = sites.wire.bytes();
    sites.wire.set_cut(false);
    let [_a, b] = sites.serve_all();
    until_count(&b, "reports", 1);
    let again = sites.wire.bytes() - before;
    assert!(again < 600_000, "{again} bytes after the restart");
}

pub fn documents_cross_once_and_survive_a_lost_node(lab: &Lab) {
    let sites = TwoSites::new(lab, 2, THIN);
    let [a0, a1, b0, b1] = sites.serve_all();
    assert_eq!([&a0.peer("a1")["distance"], &a0.peer("b0")["distance"]], ["near", "far"]);
    let active = |node: &LabNode| {
        ["a0", "a1"].iter().filter(|peer| node.peer(peer)["link"]["standby"] == false).count()
    };
    until("one connection that is not on standby", || match active(&b0) + active(&b1) {
        1 => Ok(()),
        count => Err(count.to_string()),
    });
    let before = sites.wire.bytes();
    import(&a0, 60, |id| noise(id, 4_000));
    [&a1, &b0, &b1].into_iter().for_each(|node| until_count(node, "log", 60));
    until_in_sync(&[&a0, &a1, &b0, &b1]);
    let crossed = sites.wire.bytes() - before;
    assert!(crossed < 2 * 240_000, "{crossed} bytes");

    let (carrier, other) = if active(&b0) == 1 { (b0, b1) } else { (b1, b0) };
    carrier.kill();
    let killed = lab.timeline.mark("the node that got the documents is killed");
    put(&a0, "alarms/1", "fire");
    until_count(&other, "alarms", 1);
    lab.timeline.measured("the other node has taken over", killed);
}

pub fn similar_documents_cross_compressed(lab: &Lab) {
    let sites = TwoSites::new(lab, 1, THIN);
    let [a, b] = sites.serve_all();
    let before = sites.wire.bytes();
    import(&a, 500, |id| format!("{id} {}", noise(0, 500)));
    until_count(&b, "log", 500);
    let crossed = sites.wire.bytes() - before;
    assert!(crossed < 150_000, "{crossed} bytes for 500 kB");
}

pub fn idle_link_is_quiet_and_a_write_notices_a_cut(lab: &Lab) {
    let sites = TwoSites::new(lab, 1, THIN);
    let [a, b] = sites.serve_all();
    until_in_sync(&[&a, &b]);
    let mut samples = Vec::new();
    until("6 s with at most two pings", || {
        samples.push(sites.wire.bytes());
        lab.timeline.pass(Duration::from_secs(1));
        let first = samples.iter().nth_back(5).unwrap_or(&0);
        if sites.wire.bytes() - first <= 300 { Ok(()) } else { Err(format!("{samples:?}")) }
    });
    sites.wire.set_cut(true);
    let cut = lab.timeline.mark("cut");
    put(&a, "alarms/1", "fire");
    a.until_peer("b0", "silent", |peer| peer["silent_secs"].is_u64() || peer["connected"] == false);
    lab.timeline.measured("a write has noticed the cut", cut);
    sites.wire.set_cut(false);
    until_count(&b, "alarms", 1);
}

pub fn acks_count_far_nodes_during_a_backlog(lab: &Lab) {
    let sites = TwoSites::new(lab, 2, THINNER);
    let [a0, _a1, b0, _b1] = sites.serve_all();
    import(&a0, 250, |id| noise(id, 4_000));
    let written = lab.timeline.mark("20 writes wait for all nodes");
    thread::scope(|scope| {
        for id in 0..20 {
            let a0 = &a0;
            scope.spawn(move || {
                assert_eq!(put(a0, &format!("orders/{id}?acks=4&timeout_ms=25000"), "go")["acks"], 4)
            });
        }
    });
    lab.timeline.measured("acknowledged", written);
    assert!(count(&b0, "orders") == 20 && count(&b0, "log") < 250);
}

pub fn sync_status_explains_a_backlog(lab: &Lab) {
    let sites = TwoSites::new(lab, 1, THINNER);
    let [a, _b] = sites.serve_all();
    import(&a, 200, |id| noise(id, 4_000));
    until("speed, backlog and time in /sync", || {
        let peer = a.get("/api/v1/sync")["peers"][0].take();
        let ranges = [
            ("bytes_per_sec", 12_000..40_000),
            ("bytes_left", 200_000..2_000_000),
            ("ms_left", 8_000..120_000),
        ];
        let is_right = ranges
            .iter()
            .all(|(name, range)| peer["link"][name].as_u64().is_some_and(|value| range.contains(&value)));
        let has_reason = peer["reason"].as_str().is_some_and(|reason| reason.contains("kB/s"));
        if is_right && has_reason { Ok(()) } else { Err(peer.to_string()) }
    });
}

pub fn limit_of_the_receiver_covers_documents_and_blobs(lab: &Lab) {
    let mut sites = TwoSites::new(lab, 1, Manners { bytes_per_second: 10_000_000, ..THIN });
    sites.change(1, |setup| setup.set("PEAT_PEER_BANDWIDTH", "a0=100KB"));
    let [a, b] = sites.serve_all();
    let blob = content(1, 250_000);
    let path = upload(&a, &blob);
    let started = lab.timeline.mark("250 kB of documents, and a blob of 250 kB");
    import(&a, 50, |id| noise(id, 5_000));
    assert!(send(&b, "GET", &path, "json", &[]) == blob);
    until_count(&b, "log", 50);
    // A busy machine only makes this longer.
    assert!(lab.timeline.measured("both have arrived", started) > Duration::from_secs(4));
}

pub fn blob_leaves_a_deep_queue_almost_empty(lab: &Lab) {
    let sites = TwoSites::new(lab, 1, THIN);
    let [a, b] = sites.serve_all();
    let blob = content(1, 600_000);
    let path = upload(&a, &blob);
    send(&b, "POST", &format!("{path}/fetch"), "json", &[]);
    until_crossed(&sites, 500_000);
    // CUBIC alone has 2 s in the queue by now.
    assert!(sites.wire.queue() < Duration::from_millis(700), "{:?}", sites.wire.queue());
    assert!(send(&b, "GET", &path, "json", &[]) == blob);
}
