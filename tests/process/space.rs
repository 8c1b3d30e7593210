//! Each limit of a node is filled until it rejects something, and its warning comes before that.

use std::fs;
use std::path::{Path, PathBuf};

use peat_mesh_testing::{Process, Setup, content, skip, within};
use serde_json::{Value, json};

use crate::disk::{DISK, can_have_a_disk, on_disk, padded, send};

fn resources(node: &Process) -> Vec<Value> {
    serde_json::from_value(send(node, "GET", "space", None)["resources"].take()).unwrap()
}

fn resource(node: &Process, name: &str) -> Value {
    resources(node).into_iter().find(|one| one["name"] == name).unwrap_or_else(|| panic!("no {name}"))
}

/// Calls `write` until it returns `false`. The new node must be quiet, and stay so for the first third of the writes.
#[track_caller]
fn check_warning_comes_first(node: &Process, name: &str, mut write: impl FnMut(u64) -> bool) {
    assert!(resources(node).iter().all(|one| one["warning"].is_null()), "{:?}", resources(node));
    let mut quiet_count = 0;
    for count in 0..2_000 {
        let before = resource(node, name);
        quiet_count += u64::from(before["warning"].is_null());
        if !write(count) {
            assert!(before["warning"].is_string(), "write {count} failed without a warning: {before}");
            assert!(quiet_count >= count / 3, "{quiet_count} of {count} writes were quiet: {before}");
            return;
        }
    }
    panic!("{name} does not fill up");
}

fn fits(status: u16) -> bool {
    assert!(status < 300 || status == 507, "{status}");
    status < 300
}

fn put(node: &Process, number: u64) -> bool {
    fits(node.put(&format!("logs/{number}"), &padded(number, 50_000)).0)
}

fn upload(node: &Process, seed: u64, bytes: usize) -> bool {
    fits(node.http().exchange("POST", "/api/v1/blobs", "", &content(seed, bytes)).unwrap().status)
}

fn compact(node: &Process) -> bool {
    fits(node.http().request("POST", "/api/v1/compact", None).unwrap().0)
}

/// Writes five documents, and compacts the store.
fn put_and_compact(node: &Process, round: u64) -> bool {
    (0..5).all(|number| put(node, 5 * round + number)) && compact(node)
}

#[test]
fn store_limit_warns_first_even_if_all_documents_expire() {
    for settings in [json!({"history": "latest"}), json!({"history": "latest", "ttl": "1h"})] {
        let folder = tempfile::tempdir().unwrap();
        let node = Setup::node("n", folder.path()).set("PEAT_STORE_MAX_BYTES", "8MB").serve();
        send(&node, "PUT", "collections/logs", Some(settings));
        check_warning_comes_first(&node, "store", |number| put(&node, number));
    }
}

#[test]
fn blob_limit_warns_first() {
    let folder = tempfile::tempdir().unwrap();
    let node = Setup::node("n", folder.path()).set("PEAT_BLOB_MAX_BYTES", "100KB").serve();
    check_warning_comes_first(&node, "files", |seed| upload(&node, seed, 300));
}

#[test]
#[ignore = "extended: many compactions"]
fn folder_limit_warns_before_a_compaction_fails() {
    let folder = tempfile::tempdir().unwrap();
    let node = Setup::node("n", folder.path()).set("PEAT_COMPACTION_MAX_BYTES", "24MB").serve();
    check_warning_comes_first(&node, "folder", |round| put_and_compact(&node, round));
}

#[test]
#[ignore = "extended: many compactions"]
fn folder_limit_counts_files_and_the_rows_of_indexes() {
    let folder = tempfile::tempdir().unwrap();
    let node = Setup::node("n", folder.path()).set("PEAT_COMPACTION_MAX_BYTES", "24MB").serve();
    send(&node, "PUT", "indexes/reports/words", Some(json!({"text": ["doc.note"]})));
    check_warning_comes_first(&node, "folder", |round| {
        let report = |number: u64| {
            let words = content(number, 600);
            let words = Vec::from_iter(words.chunks(3).map(|word| data_encoding::HEXLOWER.encode(word)));
            json!({"op": "put", "collection": "reports", "id": format!("{number:036}"), "document": {"note": words.join(" ")}})
        };
        let operations = Vec::from_iter((20 * round..20 * round + 20).map(report));
        send(&node, "POST", "batch", Some(json!({"operations": operations})));
        upload(&node, round, 300_000) && compact(&node)
    });
}

#[test]
fn file_size_limit_warns_first_and_does_not_kill_the_node() {
    let folder = tempfile::tempdir().unwrap();
    // In blocks of 512 bytes.
    let node = Setup::node("n", folder.path())
        .wrapper(&["sh", "-c", "ulimit -f 20000 && exec \"$@\"", "sh"])
        .serve();
    check_warning_comes_first(&node, "file_size", |number| put(&node, number));
    let too_large = node.http().exchange("POST", "/api/v1/blobs", "", &content(0, 11_000_000));
    assert!(!too_large.is_ok_and(|answer| answer.status < 300));
    assert!(upload(&node, 1, 1_000) && node.document("logs/0").is_some());
}

#[test]
#[ignore = "extended: needs root"]
fn disk_warns_before_it_rejects_a_document_a_compaction_or_a_file() {
    type Filler = fn(&Process, u64) -> bool;
    let fillers: [(&str, Filler); 3] =
        [("16m", put), ("24m", put_and_compact), ("64m", |node, seed| upload(node, seed, 500_000))];
    for (size, write) in fillers {
        let folder = tempfile::tempdir().unwrap();
        let Some(node) = on_disk(Setup::node("n", folder.path()), folder.path(), size) else { return };
        check_warning_comes_first(&node, "disk", |number| write(&node, number));
    }
}

#[test]
#[ignore = "extended: needs root"]
fn separate_disk_for_files_warns_first() {
    let folder = tempfile::tempdir().unwrap();
    let blobs = folder.path().join("blobs");
    fs::create_dir(&blobs).unwrap();
    let Some(node) = on_disk(Setup::node("n", folder.path()), &blobs, "56m") else { return };
    check_warning_comes_first(&node, "files_disk", |seed| upload(&node, seed, 500_000));
    assert_eq!(resource(&node, "disk")["warning"], Value::Null);
}

#[test]
#[ignore = "extended: needs root"]
fn inodes_warn_first_and_the_node_starts_without_any() {
    // The first node only keeps the disk mounted while the second one restarts.
    let folder = tempfile::tempdir().unwrap();
    let size = "100m,nr_inodes=150";
    let Some(holder) = on_disk(Setup::node("holder", folder.path()), folder.path(), size) else { return };
    let disk = within(&holder, folder.path());
    let setup = Setup::node("n", &disk.join("n"));
    let mut node = setup.serve();
    check_warning_comes_first(&node, "inodes", |seed| upload(&node, seed, 5_000) && put_small(&node, seed));
    let inodes = resource(&node, "inodes");
    let metrics = node.http().exchange("GET", "/metrics", "", b"").unwrap().body;
    let metrics = String::from_utf8_lossy(&metrics);
    assert_eq!(inodes["unit"], "inodes");
    assert!(
        metrics.contains(&format!("peat_space_used_inodes{{resource=\"inodes\"}} {}\n", inodes["bytes"]))
    );
    assert!(!metrics.contains("_bytes{resource=\"inodes\"}"), "{metrics}");

    for (round, is_killed) in [false, true].into_iter().enumerate() {
        if is_killed {
            node.kill()
        } else {
            _ = node.stop()
        }
        assert!((0..150).any(|number| fs::write(disk.join(format!("{round}-{number}")), b"").is_err()));
        node = setup.serve();
        assert!(node.document("notes/0").is_some() && put_small(&node, 1_000 + round as u64));
        assert!(resource(&node, "inodes")["warning"].is_string());
    }
}

fn put_small(node: &Process, number: u64) -> bool {
    fits(node.put(&format!("notes/{number}"), &json!({})).0)
}

/// A control group with a memory limit, which is removed when this is dropped.
struct MemoryGroup(PathBuf);

impl MemoryGroup {
    fn new(bytes: u64) -> std::io::Result<Self> {
        let root = Path::new("/sys/fs/cgroup");
        let (parent, file) = match root.join("cgroup.controllers").exists() {
            true => (root.to_owned(), "memory.max"),
            false => (root.join("memory"), "memory.limit_in_bytes"),
        };
        let group = Self(parent.join(format!("peat-test-{}-{bytes}", std::process::id())));
        fs::create_dir(&group.0)?;
        fs::File::options().write(true).open(group.0.join(file))?;
        fs::write(group.0.join(file), bytes.to_string())?;
        Ok(group)
    }
}

impl Drop for MemoryGroup {
    fn drop(&mut self) {
        let _ = fs::remove_dir(&self.0);
    }
}

#[test]
#[ignore = "extended: needs root"]
fn control_group_warns_before_a_data_folder_in_memory_gets_the_node_killed() {
    const LIMIT_BYTES: u64 = 160 << 20;
    let folder = tempfile::tempdir().unwrap();
    if let Err(reason) = can_have_a_disk(folder.path()) {
        return skip(&format!("cannot mount: {reason}"));
    }
    let group = match MemoryGroup::new(LIMIT_BYTES) {
        Ok(group) => group,
        Err(reason) => return skip(&format!("cannot create a control group: {reason}")),
    };
    let script = format!("echo $$ >{}/cgroup.procs && {}", group.0.display(), DISK.replace("8m", "400m"));
    let wrapper = ["unshare", "-m", "sh", "-c", &script, folder.path().to_str().unwrap()];
    let node = Setup::node("n", folder.path()).wrapper(&wrapper).serve();
    assert_eq!(resource(&node, "memory")["warning"], Value::Null);
    let count = (0..200)
        .take_while(|seed| upload(&node, *seed, 1 << 20) && resource(&node, "memory")["warning"].is_null());
    let files_bytes = (count.count() as u64) << 20;
    // The kernel would have killed the node at the limit.
    assert!((LIMIT_BYTES / 4..LIMIT_BYTES * 3 / 4).contains(&files_bytes), "{files_bytes}");
    assert!(resource(&node, "memory")["warning"].to_string().contains("which is in memory"));
    node.kill();
}

#[test]
#[ignore = "extended: needs root"]
fn large_store_gets_a_larger_page_cache_only_if_its_control_group_has_the_memory() {
    let folder = tempfile::tempdir().unwrap();
    let node = Setup::node("n", folder.path()).serve();
    for number in 0..80 {
        assert!(fits(node.put(&format!("notes/{number}"), &json!({"text": "x".repeat(900_000)})).0));
    }
    node.kill();
    for (limit_mib, cache_bytes) in [(256, 16_777_216), (1_024, 33_554_432)] {
        let group = match MemoryGroup::new(limit_mib << 20) {
            Ok(group) => group,
            Err(reason) => return skip(&format!("cannot create a control group: {reason}")),
        };
        let wrapper = ["sh", "-c", "echo $$ >\"$0/cgroup.procs\" && exec \"$@\"", group.0.to_str().unwrap()];
        let node = Setup::node("n", folder.path()).wrapper(&wrapper).serve();
        let line = node.line_with("Opening redb database");
        assert!(line.contains(&format!("cache_size={cache_bytes} bytes")), "{line}");
        node.kill();
    }
}

#[test]
#[ignore = "extended: needs root"]
fn memory_of_the_machine_is_known_without_proc_meminfo() {
    let folder = tempfile::tempdir().unwrap();
    if let Err(reason) = can_have_a_disk(folder.path()) {
        return skip(&format!("cannot mount: {reason}"));
    }
    let hide = "mount -t tmpfs none /sys/fs/cgroup && mount --bind /dev/null /proc/meminfo && exec \"$@\"";
    let node = Setup::node("n", folder.path()).wrapper(&["unshare", "-m", "sh", "-c", hide, "sh"]).serve();
    let meminfo = fs::read_to_string("/proc/meminfo").unwrap();
    let total_kib: u64 = meminfo.split_whitespace().nth(1).unwrap().parse().unwrap();
    assert_eq!(resource(&node, "memory")["bytes_max"], total_kib * 1024);
}
