//! An index that is lost, damaged or out of date: the node keeps what is on its disk, and names or fetches the rest.

use std::fs;
use std::path::{Path, PathBuf};

use peat_mesh_testing::{Pair, Process, Setup, unpack_released, until, warnings};
use serde_json::{Value, json};

use crate::rig::{add, ask, content, files, get, hash, send, state, status};

/// Data folders of version 0.3, the last one that stores small blobs in the index.
const INLINED: &str = "cases/small-blobs-89ddaa7";
/// Without a file, without a tree, with a tree in the index, and in two files.
const SIZES: [usize; 5] = [0, 100, 16_384, 300_000, 5_000_001];

/// Returns the content of a blob in [`INLINED`].
fn inlined_content(seed: usize, size: usize) -> Vec<u8> {
    format!("file {seed:03} ").bytes().cycle().take(size).collect()
}

fn index(folder: &Path) -> PathBuf {
    folder.join("blobs/blobs.db")
}

fn attach(node: &Process, collection: &str, bytes: &[u8]) -> String {
    let hash = add(node, bytes);
    assert_eq!(node.put(&format!("{collection}/{hash}"), &json!({"file": {"$blob": hash}})).0, 201);
    hash
}

fn change(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

/// Flips a bit wherever a file has this content.
fn flip_in(bytes: &mut [u8], content: &[u8]) {
    let places: Vec<_> = (0..bytes.len()).filter(|at| bytes[*at..].starts_with(content)).collect();
    assert!(!places.is_empty());
    places.into_iter().for_each(|at| bytes[at] ^= 1);
}

fn blobs_check(node: &Process) -> Option<Value> {
    let ready = node.get("/api/v1/ready").1;
    ready["checks"].as_array().unwrap().iter().find(|check| check["name"] == "blobs").cloned()
}

#[test]
#[ignore = "extended: kills processes"]
fn files_are_served_after_each_damage_of_the_index() {
    type Damage = fn(&Path);
    // With whether the small blobs are still in the file.
    let damages: [(&str, Damage, bool); 6] = [
        ("missing", |path| fs::remove_file(path).unwrap(), false),
        ("empty", |path| change(path, Vec::clear), false),
        ("garbage", |path| change(path, |bytes| *bytes = content(9, 50_000)), false),
        ("truncated", |path| change(path, |bytes| bytes.truncate(5_000)), false),
        ("header", |path| change(path, |bytes| bytes[..4096].fill(0)), true),
        ("pages", |path| change(path, |bytes| flip_in(bytes, b"blob:")), true),
    ];
    let runs = [false, true].into_iter().flat_map(|is_inlined| damages.map(|damage| (is_inlined, damage)));
    for (is_inlined, (name, damage, has_small)) in runs {
        let folder =
            if is_inlined { unpack_released(INLINED, "sizes") } else { tempfile::tempdir().unwrap() };
        let setup = Setup::node("sizes", folder.path());
        let blobs = SIZES.map(|size| inlined_content(1, size));
        if !is_inlined {
            let node = setup.serve();
            blobs.iter().for_each(|bytes| _ = attach(&node, "photos", bytes));
            node.stop();
        }
        damage(&index(folder.path()));

        let node = setup.serve();
        for bytes in &blobs {
            if has_small || !is_inlined || !(1..=16_384).contains(&bytes.len()) {
                assert!(get(&node, &hash(bytes)).body == *bytes, "{name}: {} bytes", bytes.len());
            } else {
                let line = node.line(|line| line.contains("Blob is lost") && line.contains(&hash(bytes)));
                assert!(line.contains("WARN") && line.contains("doc=photos/"), "{name}: {line}");
                let is_named = |check: Value| check["detail"].as_str().unwrap().contains(&hash(bytes));
                until("the check names it", || blobs_check(&node).is_some_and(is_named));
            }
        }
        node.until_ready();
        node.stop();

        // The entries are as good as those of an upload.
        let node = setup.serve();
        assert_eq!(warnings(&node.out.text()), [""; 0], "{name}");
        assert_eq!(send(&node, &blobs[4]).status, 200);
        blobs[if has_small || !is_inlined { 1 } else { 3 }..]
            .iter()
            .for_each(|bytes| assert_eq!(ask(&node, "DELETE", &format!("/{}", hash(bytes)), "").status, 204));
        assert_eq!(files(&folder.path().join("blobs/data")), [""; 0], "{name}");
    }
}

#[test]
fn one_bad_page_loses_one_small_blob_and_brings_no_deleted_one_back() {
    let folder = unpack_released(INLINED, "many");
    let setup = Setup::node("many", folder.path());
    // The first of these blobs was deleted.
    let blobs: Vec<_> = (0..100).map(|seed| inlined_content(seed, 40 + seed * seed * seed / 60)).collect();
    change(&index(folder.path()), |bytes| flip_in(bytes, &blobs[1]));

    let node = setup.serve();
    assert!(node.line_with("Blob is lost").contains(&hash(&blobs[1])));
    assert_eq!(ask(&node, "GET", "", "").json()["count"], 98);
    blobs[2..].iter().for_each(|bytes| assert!(get(&node, &hash(bytes)).body == *bytes));
    assert_eq!(files(&folder.path().join("blobs/damaged")), ["blobs.db"]);
    assert_eq!(node.http().request("POST", "/api/v1/compact", None).unwrap().0, 200);
    assert_eq!(files(&folder.path().join("blobs/damaged")), [""; 0]);
}

#[test]
fn upgrade_moves_small_blobs_out_of_the_index() {
    let folder = unpack_released(INLINED, "signatures");
    let has_content =
        || String::from_utf8_lossy(&fs::read(index(folder.path())).unwrap()).contains("SIGNATURE");
    assert!(has_content());
    let node = Setup::node("signatures", folder.path()).serve();
    assert!(!has_content());
    let kept = [b"SIGNATURE kept".to_vec(), inlined_content(0, 300_000)];
    kept.iter().for_each(|bytes| assert!(get(&node, &hash(bytes)).body == *bytes));
    assert_eq!(state(&node, &hash(b"SIGNATURE")), "absent");
    assert_eq!(files(&folder.path().join("blobs/data")).len(), kept.len());
    assert_eq!(warnings(&node.stop().out), [""; 0]);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn lazy_node_fetches_what_it_has_lost_also_after_another_restart() {
    // The data of early releases has no inventory.
    for has_inventory in [true, false] {
        let mut pair = Pair::new();
        pair.bob = pair.bob.set("PEAT_BLOB_POLICY", "*=lazy");
        let (alice, bob) = pair.serve();
        let blobs = [100, 300_000, 400_000].map(|size| content(2, size));
        let [small, damaged, never_read] = blobs.each_ref().map(|bytes| attach(&alice, "photos", bytes));
        bob.until("the documents are here", |bob| bob.collection("photos").len() == 3);
        [&small, &damaged].iter().for_each(|hash| assert_eq!(get(&bob, hash).status, 200));
        bob.stop();
        alice.stop();
        let folder = pair.folders[1].path();
        fs::remove_file(index(folder)).unwrap();
        fs::remove_file(folder.join(format!("blobs/data/{small}.data"))).unwrap();
        change(&folder.join(format!("blobs/data/{damaged}.data")), |bytes| bytes[200_000] ^= 1);
        if !has_inventory {
            fs::remove_file(folder.join("blobs/inventory")).unwrap();
        }

        let bob = pair.bob.serve();
        assert!(bob.line_with("its file is damaged").contains(&damaged));
        assert_eq!(state(&bob, &damaged), "absent");
        bob.kill();
        let (_alice, bob) = pair.serve();
        until("both are back", || [&small, &damaged].iter().all(|hash| state(&bob, hash) == "complete"));
        until("the check is gone", || blobs_check(&bob).is_none());
        until("no fetch is left", || status(&bob, &never_read)["fetch"].is_null());
        assert_eq!(state(&bob, &never_read), "absent");
        assert!(get(&bob, &damaged).body == blobs[1]);
        assert_eq!(files(&folder.join("blobs/damaged")), [format!("{damaged}.data")]);
    }
}

#[test]
fn older_index_gets_the_later_blobs_and_loses_the_deleted_ones() {
    let folder = tempfile::tempdir().unwrap();
    let setup = Setup::node("n", folder.path());
    let node = setup.serve();
    let deleted = add(&node, &content(1, 300_000));
    node.stop();
    let older = fs::read(index(folder.path())).unwrap();
    let node = setup.serve();
    let bytes = content(2, 300_000);
    let [large, small] = [&bytes[..], b"small"].map(|bytes| attach(&node, "photos", bytes));
    assert_eq!(ask(&node, "DELETE", &format!("/{deleted}"), "").status, 204);
    node.stop();
    fs::write(index(folder.path()), older).unwrap();

    let node = setup.serve();
    assert!(get(&node, &large).body == bytes);
    assert_eq!(get(&node, &small).body, b"small");
    assert_eq!(state(&node, &deleted), "absent");
}

#[test]
fn pins_outlast_the_index() {
    for has_inventory in [true, false] {
        let folder = tempfile::tempdir().unwrap();
        let setup = Setup::node("n", folder.path());
        let node = setup.clone().set("PEAT_BLOB_POLICY", "archive=pinned").serve();
        let [pinned, stray] =
            [attach(&node, "archive", &content(1, 50_000)), add(&node, &content(2, 50_000))];
        until("it is pinned", || status(&node, &pinned)["pinned"] == true);
        let path = format!("/api/v1/documents/archive/{pinned}");
        assert_eq!(node.http().request("DELETE", &path, None).unwrap().0, 204);
        node.stop();
        fs::remove_file(index(folder.path())).unwrap();
        if !has_inventory {
            fs::remove_file(folder.path().join("blobs/inventory")).unwrap();
        }
        let node = setup.serve();
        assert_eq!(
            [&pinned, &stray].map(|hash| status(&node, hash)["pinned"] == true),
            [true, !has_inventory]
        );
    }
}

#[test]
#[ignore = "extended: kills processes"]
fn rebuild_continues_after_crashes_and_copies_no_file() {
    use std::os::unix::fs::MetadataExt;
    let folder = tempfile::tempdir().unwrap();
    let setup = Setup::node("n", folder.path());
    let node = setup.serve();
    let blobs: Vec<_> = (0..12).map(|seed| content(seed, if seed < 4 { 1_000 } else { 5_000_000 })).collect();
    blobs.iter().for_each(|bytes| _ = add(&node, bytes));
    node.stop();
    let identities = || {
        let file =
            |bytes| fs::metadata(folder.path().join(format!("blobs/data/{}.data", hash(bytes)))).unwrap();
        Vec::from_iter(
            blobs[4..].iter().map(|bytes| file(bytes)).map(|file| (file.ino(), file.modified().unwrap())),
        )
    };
    let before = identities();
    change(&index(folder.path()), |bytes| bytes[..4096].fill(0));
    for step in ["The index of the blobs is damaged", "Verifying blob files"] {
        let node = setup.start();
        node.line(|line| line.contains(step) || line.contains("Mesh started"));
        node.kill();
    }
    let node = setup.serve();
    blobs.iter().for_each(|bytes| assert!(get(&node, &hash(bytes)).body == *bytes));
    assert_eq!(identities(), before);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn index_that_vanishes_under_a_node_fails_ready_and_uploads_but_not_reads() {
    let folder = tempfile::tempdir().unwrap();
    let node = Setup::node("n", folder.path()).serve();
    let kept = add(&node, b"kept");
    fs::remove_file(index(folder.path())).unwrap();
    node.line_with("This node is not ready");
    assert_eq!(node.get("/api/v1/ready").0, 503);
    assert!(blobs_check(&node).unwrap()["detail"].as_str().unwrap().contains("blobs.db is missing; restart"));
    assert_eq!(send(&node, b"not on any disk").status, 503);
    assert_eq!(get(&node, &kept).body, b"kept");
}

#[test]
#[cfg(not(target_os = "linux"))]
fn failed_write_to_the_index_fails_ready_until_a_restart() {
    peat_mesh_testing::skip("only Linux can limit the file size of a running process");
}

#[test]
#[cfg(target_os = "linux")]
fn failed_write_to_the_index_fails_ready_until_a_restart() {
    use rustix::process::{Pid, Resource, Rlimit, prlimit};
    let folder = tempfile::tempdir().unwrap();
    let setup = Setup::node("n", folder.path());
    let node = setup.clone().wrapper(&["sh", "-c", "trap '' XFSZ && exec \"$@\"", "sh"]).serve();
    let kept = add(&node, b"kept");
    // From now on, each write to a file fails.
    let no_bytes = Rlimit { current: Some(0), maximum: Some(0) };
    prlimit(Pid::from_raw(node.pid().try_into().unwrap()), Resource::Fsize, no_bytes).unwrap();
    assert_eq!(send(&node, b"not on any disk").status, 503);
    assert_eq!(send(&node, b"").status, 503, "the empty blob needs only the index");
    until("the check fails", || blobs_check(&node).is_some_and(|check| check["ok"] == false));
    assert!(node.line_with("This node is not ready").contains("blobs.db cannot be used"));
    assert_eq!(node.get("/api/v1/ready").0, 503);
    node.kill();
    assert_eq!(get(&setup.serve(), &kept).body, b"kept");
}
