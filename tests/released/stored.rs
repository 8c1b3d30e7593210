//! Data of released versions opens complete.

use std::fs;

use peat_mesh_testing::Process;
use serde_json::{Value, json};

use crate::api::{Documents, difference, documents, file, history, send};
use crate::files::{FIFTH, FIRST, FORMAT_2, FOURTH, SECOND, Stored, THIRD};
use crate::markers::check_markers;

const ENDS: [&str; 2] = ["stopped", "crashed"];
const MOVED_CONFLICTS: &str = "/api/v1/documents/jobs/van-3:moved/conflicts";

/// Reads the documents that the API listed.
pub fn listed(stored: &Stored) -> Documents {
    let text = fs::read_to_string(stored.answers.path().join("content.ndjson")).unwrap();
    let mut all = Documents::new();
    for line in text.lines() {
        let mut line: Value = serde_json::from_str(line).unwrap();
        let doc = format!("{}/{}", line["collection"].as_str().unwrap(), line["id"].as_str().unwrap());
        all.insert(doc, line["document"].take());
    }
    assert!(!all.is_empty());
    all
}

/// Checks that a node has exactly these documents.
pub fn check_documents(node: &Process, wanted: &Documents) {
    let found = documents(node);
    let wrong: Vec<_> = wanted.iter().filter(|(doc, value)| found.get(*doc) != Some(value)).collect();
    assert!(wrong.is_empty(), "{} of {} documents are wrong: {wrong:.500?}", wrong.len(), wanted.len());
    let more: Vec<_> = found.keys().filter(|doc| !wanted.contains_key(*doc)).collect();
    assert!(more.is_empty(), "documents that did not exist: {more:?}");
}

/// Checks the documents that the released nodes have deleted.
pub fn check_deletions(node: &Process) {
    for id in (0..20).step_by(4) {
        let doc = format!("orders/{id:03}");
        assert_eq!(node.get(&format!("/api/v1/documents/{doc}")).0, 404, "{doc}");
        assert_eq!(history(node, &doc).len(), 2, "{doc} was created and deleted");
    }
}

/// Checks that each file which a document names is there.
fn check_files(node: &Process, wanted: &Documents) {
    let hash = wanted["notes/photo"]["photo"]["$blob"].as_str().unwrap();
    assert_eq!(blake3::hash(&file(node, hash)).to_string(), hash);
}

/// Checks that a reader with a token gets all orders except the one that the rule hides.
fn check_rule(stored: &Stored) {
    let node = stored.node().set("PEAT_HTTP_ACCESS", "token").serve();
    let arguments = ["token", "create", "--name", "reader", "--read", "orders"];
    let port = node.broker().port().to_string();
    let created = stored.node().set("PEAT_BROKER_PORT", &port).arguments(&arguments).run();
    assert!(created.status.success(), "{}", created.all());
    let token = format!("authorization: Bearer {}\r\n", created.out.trim());
    let answer = node.http().exchange("GET", "/api/v1/documents/orders", &token, b"").unwrap().json();
    let orders = answer["documents"].as_array().unwrap();
    assert_eq!(orders.len(), 14, "{answer}");
    assert!(orders.iter().all(|order| order["id"] != "013"), "{answer}");
}

/// Checks the data of a release, which has recorded this many answers.
fn check_release(release: &str, answers_count: usize, check_more: impl Fn(&Process)) {
    for end in ENDS {
        let stored = Stored::unpack(release, end);
        let node = stored.node().serve();
        let wanted = listed(&stored);
        check_documents(&node, &wanted);
        check_deletions(&node);
        check_files(&node, &wanted);
        let answers = fs::read(stored.answers.path().join("answers.json")).unwrap();
        let answers: serde_json::Map<String, Value> = serde_json::from_slice(&answers).unwrap();
        assert_eq!(answers.len(), answers_count);
        for (path, earlier) in answers {
            let (status, today) = node.get(&format!("/api/v1{}", path.replace('\'', "%27")));
            assert_eq!(status, 200, "{end}: {path}: {today}");
            assert_eq!(difference(&earlier, &today), None, "{end}: {path}");
        }
        check_more(&node);
        node.stop();
        check_rule(&stored);
    }
}

#[test]
fn data_of_format_5_opens_complete() {
    check_release(FIRST, 10, |_| {});
}

/// Checks that the stolen device stays revoked, and that a repeated request changes nothing.
fn check_revocation_and_idempotency_key(node: &Process) {
    let members = node.get("/api/v1/members").1;
    let stolen = members["members"].as_array().unwrap().iter().find(|member| member["name"] == "stolen");
    assert_eq!(stolen.unwrap()["kind"], "revoked");
    let before = node.document("notes/special");
    let lines = "content-type: application/json-patch+json\r\nidempotency-key: once\r\n";
    let patch = br#"[{"op": "inc", "path": "/seen", "by": 2}]"#;
    let repeated = node.http().exchange("PATCH", "/api/v1/documents/notes/special", lines, patch).unwrap();
    assert_eq!((repeated.status, node.document("notes/special")), (200, before));
}

#[test]
fn data_of_the_second_release_opens_complete() {
    check_release(SECOND, 15, check_revocation_and_idempotency_key);
}

/// Checks that the hub still knows its leaf.
fn check_fleet(node: &Process) {
    let fleet = node.get("/api/v1/fleet").1;
    assert_eq!(fleet["devices"][0]["name"], "van-1", "{fleet}");
    assert_eq!(fleet["devices"][0]["hub"], "released-0", "{fleet}");
}

#[test]
fn data_of_the_third_release_opens_complete() {
    check_release(THIRD, 15, |node| {
        check_revocation_and_idempotency_key(node);
        check_fleet(node);
    });
}

/// Checks that the schema of the fourth release refuses a write, and that its retention is listed and has a valid seal.
pub fn check_schema_and_retention(node: &Process) {
    let (status, refused) = node.put("pallets/empty", &json!({"qty": 0}));
    assert_eq!((status, &refused["violations"][0]["path"]), (422, &json!("/qty")), "{refused}");

    let listed = json!([{"collection": "receipts", "delete_after": "3650d", "purge_after": "30d"}]);
    assert_eq!(difference(&listed, &node.get("/api/v1/retention").1["collections"]), None);
    // The seal is valid if this node makes the same one for the same ages.
    let seal = || node.document("_retention/receipts").unwrap()["seal"].as_str().unwrap().to_owned();
    let stored = seal();
    let ages = br#"{"delete_after":"3650d","purge_after":"30d"}"#;
    send(node, "PUT", "/retention/receipts", "application/json", ages);
    assert_eq!(seal(), stored);
}

fn check_small_file(node: &Process) {
    let receipt = node.document("receipts/1").unwrap();
    assert_eq!(file(node, receipt["file"]["$blob"].as_str().unwrap()), b"a small receipt");
}

#[test]
fn data_of_the_fourth_release_opens_complete() {
    check_release(FOURTH, 21, |node| {
        check_revocation_and_idempotency_key(node);
        check_fleet(node);
        check_markers(node, FOURTH);
        check_schema_and_retention(node);
        check_small_file(node);
    });
}

/// Checks the group, the late work and the schema of the fifth release, without changing them.
pub fn check_group_move_and_strict_schema(node: &Process) {
    let group =
        json!({"own": ["jobs", "reports"], "former_own": ["positions"], "devices": [{"name": "van-2"}]});
    assert_eq!(difference(&group, &node.get("/api/v1/groups/vans").1), None);

    let late = json!([{"kind": "late", "field": "doc.done"}, {"kind": "late", "field": "doc.parts"}]);
    assert_eq!(difference(&late, &node.get(MOVED_CONFLICTS).1["conflicts"]), None);

    // The same schema checks no `uuid` if the fourth release has stored it.
    let (status, refused) = node.put("visits/wrong", &json!({"key": "no uuid"}));
    assert_eq!((status, &refused["violations"][0]["path"]), (422, &json!("/key")), "{refused}");
}

/// Resolves the conflicts of the moved document, by the ids that the release has answered.
fn apply_late_work(node: &Process) {
    let choice = json!({"use": ["5bfe114042b3a058", "f5b5345b7d1a1066"]});
    let (status, answer) = node.http().request("POST", MOVED_CONFLICTS, Some(&choice)).unwrap();
    assert_eq!(status, 200, "{answer}");
    let job = json!({"to": "Kiel", "parts": ["pump", "seal"], "done": true});
    assert_eq!(node.document("jobs/van-3:moved"), Some(job));
    assert_eq!(node.get(MOVED_CONFLICTS).1["conflicts"], json!([]));
}

/// Checks that a new entry of the index on `timestamp()` sorts between the stored entries.
fn extend_time_index(node: &Process) {
    assert_eq!(node.put("visits/4", &json!({"at": "2026-03-01T10:45:00+01:00"})).0, 201);
    let visits = ["2", "0", "3", "4", "1"].map(|id| json!({"id": id}));
    let wanted = json!({"documents": visits, "explain": {"index": "by-time"}});
    let page = node.get("/api/v1/documents/visits?order=timestamp(doc.at)&explain=true").1;
    assert_eq!(difference(&wanted, &page), None);
}

/// Finds the stored upload by its idempotency key, and sends its second half.
fn finish_upload(node: &Process) {
    let half = b"a video ".repeat(1_000);
    let lines = "tus-resumable: 1.0.0\r\nupload-length: 16000\r\nidempotency-key: video\r\n";
    let upload = node.http().exchange("POST", "/api/v1/uploads", lines, b"").unwrap().json();
    assert_eq!(upload["offset"], half.len(), "{upload}");

    let path = format!("/api/v1/uploads/{}", upload["id"].as_str().unwrap());
    let lines =
        "tus-resumable: 1.0.0\r\nupload-offset: 8000\r\ncontent-type: application/offset+octet-stream\r\n";
    assert_eq!(node.http().exchange("PATCH", &path, lines, &half).unwrap().status, 204);
    let upload = node.get(&path).1;
    assert!(file(node, upload["hash"].as_str().unwrap()) == half.repeat(2));
}

#[test]
fn data_of_the_fifth_release_opens_complete() {
    check_release(FIFTH, 30, |node| {
        check_revocation_and_idempotency_key(node);
        check_fleet(node);
        check_markers(node, FIFTH);
        check_schema_and_retention(node);
        check_small_file(node);
        check_group_move_and_strict_schema(node);
        apply_late_work(node);
        extend_time_index(node);
        finish_upload(node);
    });
}

#[test]
fn data_of_format_2_opens_complete() {
    for end in ENDS {
        let stored = Stored::unpack(FORMAT_2, end);
        let wanted = listed(&stored);
        // The second start finds a store of today.
        for _ in 0..2 {
            let node = stored.node().serve();
            check_documents(&node, &wanted);
            check_deletions(&node);
            check_files(&node, &wanted);
            assert_eq!(history(&node, "tracks/vehicle-7").len(), 60);
            node.stop();
        }
    }
}
