//! A full disk: the node refuses writes but still answers reads, and accepts writes again when there is space. Also a store at its
//! limit, and a corrupt one.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::Command;

use peat_mesh_testing::{
    Pair, Process, Setup, check_nothing_is_missing, content, is_root, skip, until, within,
};
use serde_json::{Value, json};

/// Mounts a disk of 8 MB at the data folder, which only the node sees. Then starts the node.
pub(crate) const DISK: &str = "mount -t tmpfs -o size=8m tmpfs \"$0\" && exec \"$@\"";

pub(crate) fn can_have_a_disk(folder: &Path) -> Result<(), String> {
    if !is_root() {
        return Err("only root can mount a disk".to_owned());
    }
    let folder = folder.to_str().unwrap();
    let tried = Command::new("unshare").args(["-m", "sh", "-c", DISK, folder, "true"]).output();
    match tried {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(String::from_utf8_lossy(&output.stderr).trim().to_owned()),
        Err(error) => Err(format!("unshare: {error}")),
    }
}

/// Fills the disk completely.
pub(crate) fn fill(node: &Process, folder: &Path) {
    let mut filler =
        File::options().create(true).append(true).open(within(node, &folder.join("filler"))).unwrap();
    for size in [1 << 20, 1 << 12, 1] {
        while filler.write_all(&vec![0; size]).is_ok() {}
    }
}

#[test]
#[ignore = "extended: needs root"]
fn erasure_on_a_full_disk_stays_pending_until_there_is_space() {
    let folder = tempfile::tempdir().unwrap();
    if let Err(reason) = can_have_a_disk(folder.path()) {
        skip(&format!("cannot mount: {reason}"));
        return;
    }
    let disk = folder.path().to_str().unwrap();
    let node = Setup::node("n", folder.path()).wrapper(&["unshare", "-m", "sh", "-c", DISK, disk]).serve();
    let post = |path: &str| node.http().request("POST", &format!("/api/v1/{path}"), None).unwrap();
    for id in 0..20 {
        assert_eq!(node.put(&format!("people/{id}"), &json!({"id": id})).0, 201);
    }
    fill(&node, folder.path());
    assert_eq!(post("documents/people/0/erase").0, 200);
    let check = |expected: u16, is_pending: bool| {
        let (status, answer) = post("compact");
        assert_eq!(status, expected, "{answer}");
        assert_eq!(node.get("/api/v1/sync").1["scrub_pending"], is_pending);
        assert_eq!(node.collection("people").len(), 19);
    };
    check(507, true);
    fs::remove_file(within(&node, &folder.path().join("filler"))).unwrap();
    check(200, false);
}

#[test]
#[ignore = "extended: needs root"]
fn node_with_a_full_disk_refuses_writes_and_recovers() {
    let folder = tempfile::tempdir().unwrap();
    if let Err(reason) = can_have_a_disk(folder.path()) {
        skip(&format!("cannot mount: {reason}"));
        return;
    }
    let disk = folder.path().to_str().unwrap();
    let node = Setup::node("n", folder.path()).wrapper(&["unshare", "-m", "sh", "-c", DISK, disk]).serve();
    let (mut answered, mut deleted) = (std::collections::BTreeMap::new(), Vec::new());
    let mut http = node.http();
    let mut put = |id: String| {
        let value = json!({"id": id, "text": "x".repeat(4000)});
        let path = format!("/api/v1/documents/load/{id}");
        let (status, answer) = http.request("PUT", &path, Some(&value)).unwrap();
        if status < 300 {
            answered.insert(id, value);
        }
        (status, answer)
    };
    for number in 0..20 {
        assert_eq!(put(format!("before-{number}")).0, 201);
    }

    fill(&node, folder.path());
    let check = |(status, answer): &(u16, Value)| {
        assert!(matches!(status, 507 | 503), "{status} {answer}");
        assert_eq!(answer["status"], json!(status));
        assert!(answer["error"].as_str().unwrap().contains("space"), "{answer}");
    };
    let refusal = (0..10_000).map(|number| put(format!("while-{number}"))).find(|(status, _)| *status >= 300);
    check(&refusal.expect("the disk did not fill up"));
    for number in 0..5 {
        check(&put(format!("refused-{number}")));
    }
    assert!(node.document("load/before-7").is_some());
    node.line_with("Store write failed, clients get errors until a write succeeds");
    // Deletes and settings have a reserve.
    let mut other = node.http();
    for number in 0..10 {
        let gone = format!("before-{number}");
        let (status, answer) =
            other.request("DELETE", &format!("/api/v1/documents/load/{gone}"), None).unwrap();
        assert!(status < 300, "{status} {answer}");
        deleted.push(gone);
        let rule = json!({"read": "true", "write": "true"});
        let (status, answer) = other.request("PUT", "/api/v1/rules/load", Some(&rule)).unwrap();
        assert!(status < 300, "{status} {answer}");
    }
    let (status, ready) = node.get("/api/v1/ready");
    assert_eq!((status, &ready["checks"][0]["ok"]), (503, &json!(false)), "{ready}");
    assert!(ready["checks"][0]["detail"].as_str().unwrap().contains("disk is full"), "{ready}");

    // The node is ready again without a write.
    fs::remove_file(within(&node, &folder.path().join("filler"))).unwrap();
    node.line_with("Store writes recovered");
    assert_eq!(node.get("/api/v1/ready").0, 200);
    for number in 0..20 {
        let (status, answer) = put(format!("after-{number}"));
        assert_eq!(status, 201, "{answer}");
    }
    deleted.iter().for_each(|id| _ = answered.remove(id));
    assert_eq!(node.get("/api/v1/ready").0, 200);
    assert!(answered.keys().all(|id| !id.starts_with("refused")));
    check_nothing_is_missing(&node, &answered);
    assert_eq!(node.collection("load").len(), answered.len(), "a refused write was stored");

    // A restarted node has the same documents. It uses a copy, because the disk is gone when the process ends.
    let copy = tempfile::tempdir().unwrap();
    fs::create_dir(copy.path().join("automerge")).unwrap();
    for file in ["automerge/documents.redb", "automerge/documents.wal"] {
        fs::copy(within(&node, &folder.path().join(file)), copy.path().join(file)).unwrap();
    }
    let again = Setup::node("n", copy.path()).serve();
    check_nothing_is_missing(&again, &answered);
}

#[track_caller]
pub(crate) fn send(node: &Process, method: &str, path: &str, body: Option<Value>) -> Value {
    let (status, answer) = node.http().request(method, &format!("/api/v1/{path}"), body.as_ref()).unwrap();
    assert!(status < 300, "{path}: {answer}");
    answer
}

/// Returns a document of about this size that cannot be compressed much.
pub(crate) fn padded(seed: u64, bytes: usize) -> Value {
    json!({"pad": content(seed, bytes).iter().map(|byte| char::from(b'a' + byte % 26)).collect::<String>()})
}

/// Starts a node on a disk of its own; `None` if the test must be skipped.
pub(crate) fn on_disk(setup: Setup, folder: &Path, size: &str) -> Option<Process> {
    if let Err(reason) = can_have_a_disk(folder) {
        skip(&format!("cannot mount: {reason}"));
        return None;
    }
    let mount = DISK.replace("8m", size);
    Some(setup.wrapper(&["unshare", "-m", "sh", "-c", &mount, folder.to_str().unwrap()]).serve())
}

/// Stores 50 receipts, whose ids lie far apart. Returns `false` if they do not fit.
fn add_receipts(node: &Process, page: u64, bytes: usize) -> bool {
    let put = |n: u64| {
        let id = format!("{:x}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15));
        json!({"op": "put", "collection": "receipts", "id": id, "document": padded(n, bytes)})
    };
    let batch = json!({"operations": Vec::from_iter((page * 50..page * 50 + 50).map(put))});
    let (status, answer) = node.http().request("POST", "/api/v1/batch", Some(&batch)).unwrap();
    assert!(status < 300 || status == 507, "{answer}");
    status < 300
}

fn receipts_count(node: &Process) -> u64 {
    send(node, "GET", "documents/receipts?limit=1", None)["count"].as_u64().unwrap()
}

fn until_it_takes_writes(node: &Process) {
    until("the node is ready", || node.get("/api/v1/ready").0 == 200);
    until("it takes a write", || node.put("orders/1", &json!({})).0 < 300);
}

#[test]
#[ignore = "extended: needs root"]
fn retention_frees_a_full_disk() {
    let folder = tempfile::tempdir().unwrap();
    let Some(node) = on_disk(Setup::node("n", folder.path()), folder.path(), "16m") else { return };
    assert!((0..1_000).any(|page| !add_receipts(&node, page, 10_000)));
    send(&node, "PUT", "retention/receipts", Some(json!({"delete_after": "1s", "purge_after": "1s"})));
    until("the receipts are gone", || {
        node.http().request("POST", "/api/v1/compact", None).unwrap().0 == 200 && receipts_count(&node) == 0
    });
    until_it_takes_writes(&node);
}

#[test]
#[ignore = "extended: needs root"]
fn drop_frees_a_disk_on_which_deletes_have_used_up_their_part_of_the_reserve() {
    let folder = tempfile::tempdir().unwrap();
    let Some(node) = on_disk(Setup::node("n", folder.path()), folder.path(), "32m") else { return };
    assert!((0..4).all(|page| add_receipts(&node, page, 10_000)));
    // Their deletes are larger than their content.
    let put = |n: u64| json!({"op": "put", "collection": "ticks", "id": n.to_string(), "document": {}});
    for page in 0..80 {
        let operations = Vec::from_iter((page * 100..page * 100 + 100).map(put));
        send(&node, "POST", "batch", Some(json!({"operations": operations})));
    }
    send(&node, "POST", "compact", None);
    fill(&node, folder.path());
    send(&node, "PUT", "retention/ticks", Some(json!({"delete_after": "1s"})));
    node.line_with("Cannot apply retention");
    send(&node, "PUT", "retention/ticks", Some(json!({"delete_after": "1h"})));
    send(&node, "DELETE", "collections/receipts?confirm=receipts", None);
    assert_eq!(receipts_count(&node), 0);
    until_it_takes_writes(&node);
}

#[test]
#[ignore = "extended: needs root"]
fn full_peer_answers_reads_and_is_freed_by_the_retention_of_another_node() {
    let [hub_folder, folder] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let hub = Setup::node("hub", hub_folder.path()).serve();
    let invite = Setup::empty().set("PEAT_BROKER_PORT", &hub.broker().port().to_string());
    let rights = ["--leaf", "--read", "receipts", "--write", "orders"];
    let invitation =
        invite.arguments(&[&["invite", "truck", "--peer", &hub.entry()][..], &rights].concat()).run().out;
    let setup = Setup::node("truck", folder.path()).set("PEAT_FORMATION_SECRET", invitation.trim());
    let setup = setup.unset("PEAT_DISCOVERY").unset("PEAT_STATIC_PEERS");
    let Some(truck) = on_disk(setup, folder.path(), "8m") else { return };
    assert!((0..8).all(|page| add_receipts(&hub, page, 10_000)));
    truck.line_with("Store write failed");
    send(&hub, "PUT", "retention/receipts", Some(json!({"delete_after": "1s", "purge_after": "1s"})));
    until("the receipts are gone", || receipts_count(&truck) + receipts_count(&hub) == 0);
    until_it_takes_writes(&truck);
}

#[test]
#[ignore = "extended: needs root"]
fn compaction_needs_space_for_its_copy_and_not_for_a_part_of_the_disk() {
    let folder = tempfile::tempdir().unwrap();
    let Some(node) = on_disk(Setup::node("n", folder.path()), folder.path(), "64m") else { return };
    assert!((0..8).all(|page| add_receipts(&node, page, 10_000)));
    fill(&node, folder.path());
    let filler = File::options().write(true).open(within(&node, &folder.path().join("filler"))).unwrap();
    filler.set_len(filler.metadata().unwrap().len() - (10 << 20)).unwrap();
    let (status, answer) = node.http().request("POST", "/api/v1/compact", None).unwrap();
    assert!(status == 507 && answer.to_string().contains("needs about"), "{answer}");
    send(&node, "DELETE", "collections/receipts?confirm=receipts", None);
    send(&node, "POST", "compact", None);
    fill(&node, folder.path());
    filler.set_len(filler.metadata().unwrap().len() - (4 << 20)).unwrap();
    send(&node, "POST", "compact", None);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn store_beyond_its_limit_takes_updates_of_equal_size() {
    let folder = tempfile::tempdir().unwrap();
    let setup = Setup::node("n", folder.path());
    let node = setup.serve();
    send(&node, "PUT", "collections/orders", Some(json!({"history": "latest"})));
    assert_eq!(node.put("orders/1", &json!({"item": "rope", "state": "open"})).0, 201);
    for n in 0..30 {
        assert_eq!(node.put(&format!("logs/{n}"), &padded(n, 100_000)).0, 201);
    }
    node.kill();
    let node = setup.set("PEAT_STORE_MAX_BYTES", "4MB").serve();
    assert_eq!(node.put("orders/1", &json!({"item": "rope", "state": "done"})).0, 200);
    assert_eq!(node.put("orders/1", &json!({"item": "rope", "state": "cancelled"})).0, 507);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn store_at_its_limit_takes_missed_deletes_and_updates_beside_changes_that_do_not_fit() {
    let mut pair = Pair::new();
    pair.alice = pair.alice.set("PEAT_STORE_MAX_BYTES", "6MB");
    // Both nodes must be ready first, because a full store cannot finish its initial sync.
    let (full, hub) = pair.serve();
    send(&hub, "PUT", "collections/orders", Some(json!({"history": "latest"})));
    for doc in ["orders/1", "orders/2", "keys/door", "keys/edited", "a/report", "z/report"] {
        assert_eq!(hub.put(&format!("{doc}?acks=2&timeout_ms=30000"), &json!({"state": "open"})).0, 201);
    }
    for bytes in [100_000, 10_000, 1_000] {
        assert!((0..200).any(|n| full.put(&format!("logs/{bytes}-{n}"), &padded(n, bytes)).0 == 507));
    }
    send(&full, "PUT", "network", Some(json!({"online": false})));
    for (seed, doc) in (1..).zip(["a/report", "z/report", "z/new", "keys/edited"]) {
        assert!(hub.put(doc, &padded(seed, if doc == "keys/edited" { 8_000 } else { 40_000 })).0 < 300);
    }
    hub.put("orders/1", &json!({"state": "done"}));
    for doc in ["orders/2", "keys/door", "keys/edited"] {
        send(&hub, "DELETE", &format!("documents/{doc}"), None);
    }
    send(&full, "PUT", "network", Some(json!({"online": true})));
    full.until("it has the deletes and the update", |node| {
        json!(node.collection("orders")) == json!({"1": {"state": "done"}})
            && node.collection("keys").is_empty()
    });
    assert_eq!((full.document("z/new"), full.get("/api/v1/ready").0), (None, 200));

    // Clients share commits, too.
    std::thread::scope(|scope| {
        for client in 0..4 {
            let mut http = full.http();
            scope.spawn(move || {
                let (path, body, status) = match client {
                    0 => ("orders/1", json!({}), 200),
                    _ => ("logs/more", padded(9, 40_000), 507),
                };
                for n in 10..40 {
                    let body = if client == 0 { json!({"state": n}) } else { body.clone() };
                    let answer = http.request("PUT", &format!("/api/v1/documents/{path}"), Some(&body));
                    assert_eq!(answer.unwrap().0, status, "{path}");
                }
            });
        }
    });
}

#[test]
fn node_is_not_ready_after_the_read_that_finds_corruption() {
    let folder = tempfile::tempdir().unwrap();
    let setup = Setup::node("n", folder.path());
    let node = setup.serve();
    let name = |n| format!("marker-{n}-{}", "x".repeat(500));
    let put =
        |n| json!({"op": "put", "collection": "maps", "id": format!("{n}"), "document": {"name": name(n)}});
    send(&node, "POST", "batch", Some(json!({"operations": (0..300).map(put).collect::<Vec<_>>()})));
    node.stop();
    let path = folder.path().join("automerge/documents.redb");
    let mut bytes = fs::read(&path).unwrap();
    let places: Vec<_> = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(b"marker-150-")).collect();
    places.into_iter().for_each(|at| bytes[at] = b'M');
    fs::write(&path, bytes).unwrap();

    let node = setup.serve();
    node.until_ready();
    assert!(node.get("/api/v1/documents/maps/150").0 >= 500);
    let (status, ready) = node.get("/api/v1/ready");
    assert!(status == 503 && ready["checks"][0]["detail"].to_string().contains("corrupt"), "{ready}");
}
