//! Pods without a volume: what a new one waits for, and what one that stops hands over.

use peat_mesh_testing::{Process, Setup, until, warnings};
use serde_json::Value;
use tempfile::TempDir;

use super::naming;
use crate::rig::{add, content, get, hash, state};

/// A node with the variables of the chart.
struct Pod {
    setup: Setup,
    _folder: TempDir,
}

impl Pod {
    fn new(name: &str, peers: &[&Process]) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let mut setup = Setup::node(name, folder.path()).set("PEAT_EPHEMERAL", "true");
        if !peers.is_empty() {
            setup = setup.peers(&peers.iter().map(|peer| peer.entry()).collect::<Vec<_>>());
        }
        Self { setup: setup.set("PEAT_BLOB_POLICY", "*=eager"), _folder: folder }
    }

    fn set(self, variable: &str, value: &str) -> Self {
        Self { setup: self.setup.set(variable, value), ..self }
    }

    fn lazy(self) -> Self {
        self.set("PEAT_BLOB_POLICY", "*=lazy")
    }

    /// Starts the node, and waits until it is ready.
    fn ready(&self) -> Process {
        let node = self.setup.serve();
        node.until_ready();
        node
    }
}

/// Uploads blobs of these sizes, each with a document in `collection`.
fn attach(node: &Process, collection: &str, sizes: impl IntoIterator<Item = usize>) -> Vec<String> {
    let one = |size: usize| {
        let hash = add(node, &content(size as u64, size));
        assert_eq!(node.put(&format!("{collection}/{hash}"), &naming(&[&hash])).0, 201);
        hash
    };
    sizes.into_iter().map(one).collect()
}

fn count(node: &Process) -> u64 {
    node.get("/api/v1/blobs?limit=1").1["count"].as_u64().unwrap()
}

fn check(node: &Process) -> Value {
    let (_, ready) = node.get("/api/v1/ready");
    ready["checks"].as_array().unwrap().iter().find(|check| check["name"] == "attachments").unwrap().clone()
}

#[test]
#[ignore = "extended: real timeouts"]
fn new_pod_is_ready_only_with_the_blobs_of_its_replicas() {
    let first = Pod::new("pod-0", &[]).set("PEAT_BLOB_BANDWIDTH", "1MB");
    let old = first.ready();
    let hashes = attach(&old, "photos", 40_000..40_070);
    attach(&old, "maps", [1_000]);
    old.put("photos/lost", &naming(&[&hash(b"on no node")]));
    let second = Pod::new("pod-1", &[&old]).set("PEAT_BLOB_POLICY", "maps=lazy,*=eager");
    let new = second.ready();
    old.kill();
    assert_eq!(count(&new), 70);
    assert!(get(&new, &hashes[0]).body == content(40_000, 40_000));
}

#[test]
#[ignore = "extended: real timeouts"]
fn blobs_of_other_nodes_do_not_delay_a_new_pod() {
    let ship = Pod::new("ship", &[]).set("PEAT_BLOB_BANDWIDTH", "64KB");
    let far = ship.ready();
    attach(&far, "photos", 1_000_000..1_000_010);
    let first = Pod::new("pod-0", &[&far]).lazy();
    let old = first.ready();
    let own = attach(&old, "photos", 1..=80);
    let second = Pod::new("pod-1", &[&old, &far]);
    let new = second.ready();
    assert!(own.iter().all(|hash| state(&new, hash) == "complete"));
    assert!(count(&new) < 90, "the node has waited for the ship");
}

#[test]
#[ignore = "extended: real timeouts"]
fn blob_that_does_not_fit_is_named_at_the_start_and_at_the_stop() {
    let first = Pod::new("pod-0", &[]);
    let old = first.ready();
    let [small, large] = attach(&old, "photos", [1_000, 3_000_000]).try_into().unwrap();
    let second = Pod::new("pod-1", &[&old]).set("PEAT_BLOB_MAX_BYTES", "2MB");
    let new = second.ready();
    assert_eq!(state(&new, &small), "complete");
    assert!(check(&new)["detail"].as_str().unwrap().contains(&format!("1 did not fit, such as {large}")));
    assert!(new.line_with("Blob does not fit").contains(&large));

    let log = old.stop().all();
    let lost: Vec<_> = log.lines().filter(|line| line.contains("Blob was not handed over")).collect();
    assert!(
        lost.len() == 1 && lost[0].contains("does not fit") && lost[0].contains(&format!("photos/{large}")),
        "{log}"
    );
}

#[test]
#[ignore = "extended: real timeouts"]
fn pods_that_stop_together_hand_over_to_the_one_that_stays() {
    let first = Pod::new("pod-0", &[]).lazy();
    let staying = first.ready();
    let second = Pod::new("pod-1", &[&staying]).lazy();
    let one = second.ready();
    let third = Pod::new("pod-2", &[&staying, &one]).lazy();
    let other = third.ready();
    one.connected_to("pod-2");
    let mut kept = attach(&one, "photos", 20_000..20_040);
    kept.iter().for_each(|hash| assert_eq!(get(&other, hash).status, 200));
    // Its document follows after the stop.
    kept.push(add(&other, b"uploaded a moment ago"));
    let [garbage] = attach(&other, "photos", [7]).try_into().unwrap();
    super::delete(&other, &format!("photos/{garbage}"));

    one.signal("TERM");
    for log in [other.stop().all(), one.ended().all()] {
        assert!(!log.contains("not handed over"), "{log}");
    }
    assert!(kept.iter().all(|hash| state(&staying, hash) == "complete"));
    assert_eq!(state(&staying, &garbage), "absent");
}

#[test]
#[ignore = "extended: real timeouts"]
fn handover_ends_in_time_and_logs_the_rest() {
    let first = Pod::new("pod-0", &[]).lazy().set("PEAT_BLOB_BANDWIDTH", "200KB");
    let staying = first.ready();
    let second = Pod::new("pod-1", &[&staying]).lazy().set("PEAT_HANDOVER_SECS", "5");
    let stopping = second.ready();
    let [large, small] = attach(&stopping, "photos", [20_000_000, 100]).try_into().unwrap();
    let log = stopping.stop().all();
    assert_eq!(state(&staying, &small), "complete");
    let named = |hash: &str| {
        warnings(&log).iter().any(|line| line.contains("PEAT_HANDOVER_SECS") && line.contains(hash))
    };
    assert!(named(&large) && !named(&small), "{log}");
}

#[test]
#[ignore = "extended: real timeouts"]
fn pinned_blob_without_a_reference_stays_pinned_on_the_replica() {
    let first = Pod::new("pod-0", &[]).lazy();
    let staying = first.ready();
    let second = Pod::new("pod-1", &[&staying]).set("PEAT_BLOB_POLICY", "archive=pinned");
    let stopping = second.ready();
    let is_pinned =
        |node: &Process, hash: &str| node.get(&format!("/api/v1/blobs/{hash}/status")).1["pinned"] == true;
    let hashes = attach(&stopping, "archive", [100, 101]);
    // The replica has one of them already.
    assert_eq!(get(&staying, &hashes[0]).status, 200);
    for hash in &hashes {
        until("the blob is pinned", || is_pinned(&stopping, hash));
        super::delete(&stopping, &format!("archive/{hash}"));
    }
    stopping.stop();
    assert!(hashes.iter().all(|hash| state(&staying, hash) == "complete" && is_pinned(&staying, hash)));
}
