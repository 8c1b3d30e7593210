//! `backup` and `restore`.

mod incomplete;
mod starting;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use peat_mesh_testing::Process;
use serde_json::{Value, json};

use crate::rig::{Done, node, program};

fn documents(node: &Process) -> Value {
    let (_, list) = node.http().request("GET", "/api/v1/documents/orders?fields=doc", None).unwrap();
    list["documents"].clone()
}

/// Returns the archives that `backup all.tar` has saved under another name, because they are incomplete.
fn set_aside(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.to_str().unwrap().contains("/all.tar.incomplete-")).collect()
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn everything_can_be_deleted_and_restored() {
    let (folder, first) = node();
    let (_other, second) = node();
    let run = |node: &Process, words: &[&str]| {
        Done::new(program(node.broker(), folder.path(), words).output().unwrap())
    };
    let lines: String = (0..5_000)
        .map(|number| {
            let document = json!({"number": number, "text": "x".repeat(1_000)});
            format!(
                "{}\n",
                json!({"collection": "orders", "id": format!("{number:05}"), "document": document})
            )
        })
        .collect();
    fs::write(folder.path().join("lines"), lines).unwrap();
    run(&first, &["import", "lines"]).well();
    fs::write(folder.path().join("map"), vec![7; 100_001]).unwrap();
    let stored = run(&first, &["blob", "put", "map"]);
    let hash = &stored.well()[..64];
    run(&first, &["put", "maps/a", &json!({"file": {"$blob": hash}}).to_string()]).well();
    let put = |path: &str, body: Value| first.http().request("PUT", path, Some(&body)).unwrap().0;
    assert_eq!(put("/api/v1/rules/orders", json!({"read": "doc.number < 10"})), 200);
    assert!(put("/api/v1/indexes/orders/by-number", json!({"fields": ["doc.number"]})) < 300);

    let before = documents(&first);
    assert!(run(&first, &["backup", "all.tar"]).well().ends_with(" documents and 1 blob saved\n"));
    assert_eq!(fs::metadata(folder.path().join("all.tar")).unwrap().mode() & 0o777, 0o600);
    // The rig limits the time of each request, so no single one may do all the work.
    for end in (500..=5_000).step_by(500) {
        let path = format!("/api/v1/documents/orders?filter=doc.number%3C{end}");
        assert_eq!(first.http().request("DELETE", &path, None).unwrap().1["deleted"], 500);
    }
    first.http().request("DELETE", "/api/v1/rules/orders", None).unwrap();
    assert_eq!(documents(&first), json!([]));

    // New edits win over the deletes.
    let restored = run(&first, &["restore", "all.tar", "--overwrite", "--collection", "orders"]);
    assert_eq!(restored.well(), "5000 documents restored, 0 failed\n");
    let content = |list: &Value| -> Vec<Value> {
        list.as_array().unwrap().iter().map(|one| one["document"].clone()).collect()
    };
    assert_eq!(content(&documents(&first)), content(&before));
    assert_eq!(first.http().request("GET", "/api/v1/rules/orders", None).unwrap().0, 200);

    // A new node gets the same versions, and the blob.
    let there = format!("http://{}", second.broker());
    run(&first, &["restore", "all.tar", "--into", &there]).well();
    assert_eq!(documents(&second), before);
    assert_eq!(second.http().request("GET", "/api/v1/rules/orders", None).unwrap().0, 200);
    assert!(run(&second, &["blob", "ls"]).well().starts_with(hash));

    let whole = fs::read(folder.path().join("all.tar")).unwrap();
    fs::write(folder.path().join("part.tar"), &whole[..whole.len() / 2]).unwrap();
    assert!(run(&first, &["restore", "part.tar"]).failed(1).contains("not a complete backup"));
    assert!(run(&first, &["restore", "lines"]).failed(1).contains("not a complete backup"));
}

#[test]
fn incomplete_backups_and_empty_restores_fail() {
    let (folder, node) = node();
    let run = |words: &[&str]| Done::new(program(node.broker(), folder.path(), words).output().unwrap());
    let fails = |words: &[&str], reason: &str| {
        let done = run(words);
        assert!(done.code == Some(1) && done.err.contains(reason), "{words:?}: {:?} {}", done.code, done.err);
    };
    run(&["backup", "empty.tar"]).well();
    fails(&["restore", "empty.tar"], "no documents and no blobs");

    let hash = crate::rig::hash(b"map");
    // These members are no references.
    node.put("notes/a", &json!({"$blob": format!("{hash}0"), "a\"$blob": hash}));
    run(&["backup", "notes.tar"]).well();
    fails(&["restore", "notes.tar", "--collection", "note"], "no documents of collection \"note\"");
    fails(&["restore", "notes.tar", "--collection", "note", "--overwrite"], "no documents of");

    let map = json!({"file": {"$blob": hash.to_uppercase()}});
    node.put("maps/a", &map);
    fails(&["backup", "all.tar"], "is missing 1 blob");
    fails(&["backup", "-"], &hash);
    let [incomplete] = &set_aside(folder.path())[..] else { panic!("no single incomplete archive") };
    fs::rename(incomplete, folder.path().join("all.tar")).unwrap();
    node.put("maps/a", &json!({}));
    fails(&["restore", "all.tar", "--overwrite"], &hash);
    assert_eq!(node.document("maps/a"), Some(map));
    run(&["restore", "all.tar", "--collection", "notes"]).well();
    fs::write(folder.path().join("map"), "map").unwrap();
    run(&["blob", "put", "map"]).well();
    run(&["restore", "all.tar"]).well();
}
