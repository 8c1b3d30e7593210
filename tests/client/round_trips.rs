//! `put`, `get`, `ls` and `rm` with real nodes.

use std::fs;

use peat_mesh_testing::Pair;
use serde_json::{Value, json};

use crate::rig::{blob, blob_with_input, content, hash, node};

#[test]
#[ignore = "extended: a long run of real processes"]
fn get_returns_the_bytes_that_were_put() {
    let (folder, node) = node();
    let (at, folder) = (node.broker(), folder.path());
    for (name, size) in [("empty", 0), ("a name with spaces", 1), ("small", 16 * 1024), ("large", 5_000_000)]
    {
        let bytes = content(size as u64 + 1, size);
        fs::write(folder.join(name), &bytes).unwrap();
        let hash = hash(&bytes);
        assert_eq!(blob(at, folder, &["put", name]).well(), format!("{hash}  {name}\n"));
        assert_eq!(blob(at, folder, &["get", &hash, "-o", "again"]).well(), "");
        assert!(fs::read(folder.join("again")).unwrap() == bytes, "{name}");
        // Without `-o`, the name of the file is the hash.
        blob(at, folder, &["get", &hash]).well();
        assert!(fs::read(folder.join(&hash)).unwrap() == bytes, "{name}");
        assert!(!folder.join("again.part").exists());
    }
}

#[test]
fn put_reads_stdin_and_get_writes_stdout() {
    let (folder, node) = node();
    let (at, folder) = (node.broker(), folder.path());
    for size in [0, 3_000_000] {
        let bytes = content(7, size);
        let hash = hash(&bytes);
        let put = blob_with_input(at, folder, &["put", "-"], &bytes);
        assert_eq!(put.well(), format!("{hash}  -\n"));
        let got = blob(at, folder, &["get", &hash, "-o", "-"]);
        assert_eq!((got.code, got.err.as_str()), (Some(0), ""));
        assert!(got.out == bytes, "{size} bytes");
        // `get` writes to a device and does not replace it with a file.
        blob(at, folder, &["get", &hash, "-o", "/dev/null"]).well();
    }
    assert!(!fs::metadata("/dev/null").unwrap().is_file());
}

#[test]
fn put_stores_readable_files_and_reports_the_others() {
    let (folder, node) = node();
    let (at, folder) = (node.broker(), folder.path());
    for name in ["a", "b"] {
        fs::write(folder.join(name), name).unwrap();
    }
    let done = blob(at, folder, &["put", "a", "nowhere", ".", "b"]);
    assert_eq!(done.code, Some(1));
    let wanted = format!("{}  a\n{}  b\n", hash(b"a"), hash(b"b"));
    assert_eq!(String::from_utf8_lossy(&done.out), wanted);
    let lines = done.warnings();
    assert_eq!(lines.len(), 2, "{}", done.err);
    assert!(lines[0].contains("nowhere: No such file"), "{}", done.err);
    assert!(lines[1].contains(".: this is a folder"), "{}", done.err);
}

#[test]
fn ls_lists_blobs_and_rm_removes_them() {
    let (folder, node) = node();
    let (at, folder) = (node.broker(), folder.path());
    let none = blob(at, folder, &["ls"]);
    assert_eq!((none.code, none.out.len()), (Some(0), 0));
    assert!(none.err.contains("no blob"), "{}", none.err);
    let list = |words: &[&str]| -> Value { serde_json::from_str(blob(at, folder, words).well()).unwrap() };
    assert_eq!(list(&["ls", "--json"]), json!([]));

    let mut hashes: Vec<String> = [&b"one"[..], b"three"]
        .map(|bytes| {
            let put = blob_with_input(at, folder, &["put", "-"], bytes);
            put.well().split(' ').next().unwrap().to_owned()
        })
        .into();
    let one = hash(b"one");
    let sizes = |hash: &str| if hash == one { 3 } else { 5 };
    hashes.sort();
    let lines: String = hashes.iter().map(|hash| format!("{hash}  {:>15}\n", sizes(hash))).collect();
    assert_eq!(blob(at, folder, &["ls"]).well(), lines);
    let all: Vec<Value> = hashes.iter().map(|hash| json!({"hash": hash, "size": sizes(hash)})).collect();
    assert_eq!(list(&["ls", "--json"]), Value::from(all));

    let unknown = hash(b"unknown");
    let removed = blob(at, folder, &["rm", &hashes[0], &unknown, &hashes[1]]);
    assert!(removed.failed(1).contains(&format!("blob {unknown} is not on this node")), "{}", removed.err);
    assert_eq!(removed.warnings().len(), 1);
    assert_eq!(list(&["ls", "--json"]), json!([]));
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn blob_from_one_node_is_downloaded_through_another() {
    let pair = Pair::new();
    let (alice, bob) = pair.serve();
    let folder = tempfile::tempdir().unwrap();
    let bytes = content(3, 2_000_000);
    let put = blob_with_input(alice.broker(), folder.path(), &["put", "-"], &bytes);
    let hash = put.well().split(' ').next().unwrap();
    let there = format!("http://{}", bob.broker());
    blob(alice.broker(), folder.path(), &["get", hash, "-o", "map", "--node", &there]).well();
    assert!(fs::read(folder.path().join("map")).unwrap() == bytes);
    let listed = blob(alice.broker(), folder.path(), &["--node", &there, "ls"]);
    assert_eq!(listed.well(), format!("{hash}  {:>15}\n", bytes.len()));
}

#[test]
fn list_of_blobs_takes_the_option_output() {
    let (folder, node) = node();
    let run = |words: &[&str]| blob(node.broker(), folder.path(), words).well().to_owned();
    blob_with_input(node.broker(), folder.path(), &["put", "-"], b"x").well();
    let line = format!(r#"{{"hash":"{}","size":1}}"#, hash(b"x"));
    assert_eq!(run(&["ls", "-o", "json"]), format!("[\n{line}\n]\n"));
    assert_eq!(run(&["ls", "--json"]), run(&["ls", "-o", "json"]));
    assert_eq!(run(&["ls", "--output", "ndjson"]), line + "\n");
}
