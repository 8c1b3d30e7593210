//! Compaction: the store gets smaller, loses nothing, and what was removed is afterwards in no file of the data folder.

use std::fs;
use std::path::Path;

use peat_mesh_testing::{Process, Setup, until, warnings};
use serde_json::{Value, json};

/// Returns whether a file at or below this path has the text.
fn has(path: &Path, text: &str) -> bool {
    match fs::read_dir(path) {
        Ok(mut entries) => entries.any(|entry| has(&entry.unwrap().path(), text)),
        Err(_) => String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).contains(text),
    }
}

fn call(node: &Process, method: &str, path: &str, body: Option<Value>) -> Value {
    let (status, answer) = node.http().request(method, &format!("/api/v1{path}"), body.as_ref()).unwrap();
    assert!(status < 300, "{method} {path}: {status} {answer}");
    answer
}

fn upload(node: &Process, content: &str) -> String {
    let answer =
        node.http().exchange("POST", "/api/v1/blobs", "content-type: image/png\r\n", content.as_bytes());
    answer.unwrap().json()["hash"].as_str().unwrap().to_owned()
}

#[test]
fn command_folds_histories_and_keeps_all_versions() {
    let folder = tempfile::tempdir().unwrap();
    let setup = Setup::node("n", folder.path());
    let node = setup.serve();
    for step in 0..12 {
        let put = |id| json!({"op": "put", "collection": "orders", "id": format!("{id}"), "document": {"step": step}});
        call(&node, "POST", "/batch", Some(json!({"operations": Vec::from_iter((0..300).map(put))})));
    }
    call(&node, "DELETE", "/documents/orders/1", None);
    let state = |node: &Process| {
        ["?limit=1000", "/0/history", "/1/history"]
            .map(|end| call(node, "GET", &format!("/documents/orders{end}"), None))
    };
    let before = state(&node);
    let command = setup.clone().set("PEAT_BROKER_PORT", &node.broker().port().to_string());
    let ended = command.arguments(&["compact", "-o", "json"]).run();
    assert!(ended.status.success(), "{}", ended.all());
    let result: Value = serde_json::from_str(&ended.out).unwrap();
    assert_eq!(result["folded_documents"], 300);
    assert!(
        result["bytes_after"].as_u64().unwrap() * 2 < result["bytes_before"].as_u64().unwrap(),
        "{result}"
    );
    assert_eq!(state(&node), before);
    assert_eq!(call(&node, "POST", "/compact", None)["folded_documents"], 0);
    assert_eq!(node.put("orders/0", &json!({"step": "last"})).0, 200);
    assert_eq!(warnings(&node.stop().out), [""; 0]);
    assert_eq!(state(&setup.serve())[1]["changes"].as_array().unwrap().len(), 13);
}

#[test]
fn deleted_row_and_small_blob_are_in_no_file() {
    let folder = tempfile::tempdir().unwrap();
    let node = Setup::node("n", folder.path()).serve();
    call(&node, "PUT", "/collections/rides", Some(json!({"history": "latest"})));
    call(&node, "PUT", "/indexes/rides/name", Some(json!({"fields": ["doc.name"]})));
    call(&node, "PUT", "/documents/rides/1", Some(json!({"name": "PRIVATE"})));
    call(&node, "DELETE", "/documents/rides/1", None);
    call(&node, "DELETE", &format!("/blobs/{}", upload(&node, "PRIVATE")), None);
    assert!(has(folder.path(), "PRIVATE"));
    fs::create_dir(folder.path().join("parts")).unwrap();
    fs::write(folder.path().join("parts/00"), "PRIVATE").unwrap();
    call(&node, "POST", "/compact", None);
    assert!(!has(folder.path(), "PRIVATE"));
}

#[test]
#[ignore = "extended: waits until a row has ended"]
fn compaction_waits_for_a_row_that_has_just_expired() {
    let folder = tempfile::tempdir().unwrap();
    let node = Setup::node("n", folder.path()).serve();
    call(&node, "PUT", "/collections/rides", Some(json!({"history": "latest", "ttl": "1s"})));
    call(&node, "PUT", "/documents/rides/1", Some(json!({"name": "PRIVATE"})));
    until("it has expired", || node.collection("rides").is_empty());
    call(&node, "POST", "/compact", None);
    assert!(!has(folder.path(), "PRIVATE"));
}

#[test]
fn erasure_removes_the_pinned_files_of_all_versions_unless_they_are_needed() {
    let folder = tempfile::tempdir().unwrap();
    let node = Setup::node("n", folder.path()).set("PEAT_BLOB_POLICY", "*=pinned").serve();
    let files = ["EARLIER-FILE", "SHARED-FILE", "UPLOADED-AGAIN", "PRESENT-FILE"];
    let hashes = files.map(|content| upload(&node, content));
    for hash in &hashes {
        call(&node, "PUT", "/documents/people/1", Some(json!({"file": {"$blob": hash}})));
        node.until_answer(&format!("/api/v1/blobs/{hash}/status"), |status| status["pinned"] == true);
    }
    call(&node, "PUT", "/documents/people/2", Some(json!({"file": {"$blob": hashes[1]}})));
    // After it, the node compacts nothing by itself for an hour.
    call(&node, "POST", "/compact", None);
    call(&node, "POST", "/documents/people/1/erase", None);
    assert_eq!(call(&node, "GET", "/sync", None)["scrub_pending"], true);
    upload(&node, files[2]);
    assert_eq!(call(&node, "POST", "/compact", None)["removed_blobs"], 2);
    assert_eq!(files.map(|content| has(folder.path(), content)), [false, true, true, false]);
    let is_pinned = |hash| call(&node, "GET", &format!("/blobs/{hash}/status"), None)["pinned"] == true;
    assert_eq!(hashes.map(is_pinned), [false, true, false, false]);
    assert_eq!(call(&node, "GET", "/sync", None)["scrub_pending"], false);
}

#[test]
#[ignore = "extended: kills processes"]
fn node_scrubs_by_itself_after_an_erasure_and_a_crash() {
    let folder = tempfile::tempdir().unwrap();
    let setup = Setup::node("n", folder.path());
    let node = setup.serve();
    let person = json!({"name": "PRIVATE", "file": {"$blob": upload(&node, "PRIVATE")}});
    call(&node, "PUT", "/documents/people/1", Some(person));
    let line = r#"{"collection":"people","id":"1","document":{"name":"PRIVATE"},"replaced":{}}"#;
    fs::write(folder.path().join("automerge/replaced.ndjson"), line).unwrap();
    call(&node, "POST", "/documents/people/1/erase", None);
    node.kill();
    assert!(has(folder.path(), "PRIVATE"));
    let node = setup.serve();
    node.line_with("Store compacted");
    assert!(!has(folder.path(), "PRIVATE"));
}
