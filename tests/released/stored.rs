//! Data of released versions opens complete.

use std::fs;

use peat_mesh_testing::Process;
use serde_json::{Map, Value, json};

use crate::api::{Client, Documents, command, count_expiries, difference, documents, file, history, send};
use crate::calendar::{FixedDate, has_expired, now_ms};
use crate::files::{
    FIFTH, FIRST, FORMAT_2, FOURTH, SECOND, SEVENTH, SINCE_FIFTH, SINCE_FOURTH, SINCE_SIXTH, SIXTH, Stored,
    THIRD,
};
use crate::markers::check_markers;

const ENDS: [&str; 2] = ["stopped", "crashed"];
const MOVED_CONFLICTS: &str = "/api/v1/documents/jobs/van-3:moved/conflicts";
const SAVED_CONFLICTS: &str = "/api/v1/documents/jobs/van-3:saved/conflicts";

/// Reads the documents that the API listed, without those that have expired since.
pub fn listed(stored: &Stored) -> Documents {
    listed_at(stored, now_ms())
}

fn listed_at(stored: &Stored, now_ms: i64) -> Documents {
    let text = fs::read_to_string(stored.answers.path().join("content.ndjson")).unwrap();
    let mut all = Documents::new();
    for line in text.lines() {
        let mut line: Value = serde_json::from_str(line).unwrap();
        let doc = format!("{}/{}", line["collection"].as_str().unwrap(), line["id"].as_str().unwrap());
        all.insert(doc, line["document"].take());
    }
    for (path, _) in stored.responses().iter().filter(|(_, response)| has_expired(response, now_ms)) {
        all.remove(path.strip_prefix("/documents/").unwrap()).unwrap();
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
pub fn check_files(node: &Process, wanted: &Documents) {
    let hash = wanted["notes/photo"]["photo"]["$blob"].as_str().unwrap();
    assert_eq!(blake3::hash(&file(node, hash)).to_string(), hash);
}

/// Checks that a reader with a token gets only the documents that the stored rules allow.
fn check_rules(stored: &Stored, release: &str) {
    let node = stored.node().set("PEAT_HTTP_ACCESS", "token").serve();
    let token = command(&stored.node(), &node, "token create --name reader --read orders,parts");
    let reader = Client::with_token(&token);
    let read = |collection| {
        let (status, page, _) = reader.send(&node, "GET", collection, "");
        assert_eq!(status, 200, "{page}");
        Vec::from_iter(page["documents"].as_array().unwrap().iter().map(|found| found["id"].clone()))
    };
    let orders = read("orders");
    assert!(orders.len() == 14 && !orders.contains(&json!("013")), "{orders:?}");
    if SINCE_SIXTH.contains(&release) {
        // Three stored parts cost less than 100, and the one that `extend_parts` adds names the reader as a buyer.
        assert_eq!(read("parts"), ["0", "1", "2", "6"]);
    }
}

/// Checks that a node repeats the recorded responses, except that a document is gone after its deadline.
pub fn check_responses(node: &Process, responses: Map<String, Value>, end: &str, now_ms: i64) {
    for (path, earlier) in responses {
        let (status, today) = node.get(&format!("/api/v1{}", path.replace('\'', "%27")));
        if has_expired(&earlier, now_ms) {
            assert_eq!(status, 404, "{end}: {path} has expired: {today}");
        } else {
            assert_eq!(status, 200, "{end}: {path}: {today}");
            assert_eq!(difference(&earlier, &today), None, "{end}: {path}");
        }
    }
}

/// Checks the stored markers, settings, groups and late work of the releases that have them, without changing anything.
pub fn check_features(node: &Process, release: &str) {
    if SINCE_FOURTH.contains(&release) {
        check_markers(node, release);
        check_schema_and_retention(node, release);
    }
    if SINCE_FIFTH.contains(&release) {
        check_group_move_and_strict_schema(node);
    }
    if SINCE_SIXTH.contains(&release) {
        check_sleeping_group_late_put_and_pattern(node);
    }
    if release == SEVENTH {
        let group = json!({"data_budget": "100MB", "silence_limit": "30d"});
        assert_eq!(difference(&group, &node.get("/api/v1/groups/meters").1), None);
    }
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
        assert_eq!(stored.responses().len(), answers_count);
        check_responses(&node, stored.responses(), end, now_ms());
        check_features(&node, release);
        check_more(&node);
        node.stop();
        check_rules(&stored, release);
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
    let van = fleet["devices"].as_array().unwrap().iter().find(|device| device["name"] == "van-1");
    assert_eq!(van.map(|van| &van["hub"]), Some(&json!("released-0")), "{fleet}");
}

#[test]
fn data_of_the_third_release_opens_complete() {
    check_release(THIRD, 15, |node| {
        check_revocation_and_idempotency_key(node);
        check_fleet(node);
    });
}

/// Checks that the schema of the fourth release refuses a write, and that its retention is listed and has a valid seal.
fn check_schema_and_retention(node: &Process, release: &str) {
    let (status, refused) = node.put("pallets/empty", &json!({"qty": 0}));
    assert_eq!((status, &refused["violations"][0]["path"]), (422, &json!("/qty")), "{refused}");

    let delete_after = if [FOURTH, FIFTH].contains(&release) { "3650d" } else { "36500d" };
    let listed = json!([{"collection": "receipts", "delete_after": delete_after, "purge_after": "30d"}]);
    assert_eq!(difference(&listed, &node.get("/api/v1/retention").1["collections"]), None);
    // The seal is valid if this node makes the same one for the same ages.
    let seal = || node.document("_retention/receipts").unwrap()["seal"].as_str().unwrap().to_owned();
    let stored = seal();
    let ages = json!({"delete_after": delete_after, "purge_after": "30d"}).to_string();
    send(node, "PUT", "/retention/receipts", "application/json", ages.as_bytes());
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
        check_small_file(node);
    });
}

/// Checks the group, the late work and the schema of the fifth release, without changing them.
fn check_group_move_and_strict_schema(node: &Process) {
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
fn apply_late_work(node: &Process, ids: [&str; 2]) {
    let choice = json!({"use": ids});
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
        check_small_file(node);
        apply_late_work(node, ["5bfe114042b3a058", "f5b5345b7d1a1066"]);
        extend_time_index(node);
        finish_upload(node);
    });
}

/// Checks the groups, the late PUT and the schema of the sixth release, without changing them.
fn check_sleeping_group_late_put_and_pattern(node: &Process) {
    let group = json!({"read": ["orders", "parts"], "sync_interval": "12h", "enrollments": [{"count": 1}]});
    assert_eq!(difference(&group, &node.get("/api/v1/groups/meters").1), None);
    assert_eq!(node.get("/api/v1/groups/trial").0, 404, "the removed group is back");

    let late = json!([{"kind": "late", "field": "doc.note", "from": "van-4:saved"}]);
    assert_eq!(difference(&late, &node.get(SAVED_CONFLICTS).1["conflicts"]), None);

    // The pattern has the loose spelling `[\w-.]`. A node that cannot read it ignores the schema.
    let (status, refused) = node.put("parts/wrong", &json!({"price": "1 euro"}));
    assert_eq!((status, &refused["violations"][0]["path"]), (422, &json!("/price")), "{refused}");
}

/// Checks that a reader can resume at the stored cursor, although more expiries follow it than the fifth release keeps.
fn resume_before_the_expiries(node: &Process) {
    let reader = node.document("notes/reader").unwrap();
    let query = format!("collection=r&filter=true&since={}", reader["cursor"].as_str().unwrap());
    let (count, last) =
        count_expiries(node, &query, |event| event["action"] == "live" || event["action"] == "reset");
    assert_eq!((count, &last["action"]), (20_100, &json!("live")));
}

fn apply_late_put(node: &Process, id: &str) {
    let choice = json!({"use": [id]});
    let (status, answer) = node.http().request("POST", SAVED_CONFLICTS, Some(&choice)).unwrap();
    assert_eq!(status, 200, "{answer}");
    assert_eq!(node.document("jobs/van-3:saved"), Some(json!({"to": "Bonn", "note": "from an open form"})));
}

/// Adds a part, and checks that each of the three indexes finds it among the stored parts.
fn extend_parts(node: &Process) {
    let part = json!({
        "name": "Öl_station", "number": 4717, "price": "500.50", "stock": [{"depot": "Kiel"}], "buyers": {"reader": true},
    });
    assert_eq!(node.put("parts/6", &part).0, 201);
    let page_of = |ids: &[&str]| json!({"documents": Vec::from_iter(ids.iter().map(|id| json!({"id": id})))});
    for (query, index, ids) in [
        ("order=fold(doc.name)", "by-name", &["2", "4", "5", "6", "1", "3", "0"][..]),
        ("filter=doc.stock.exists(s,s.depot==%27Kiel%27)", "by-depot", &["2", "6"]),
        ("filter=search(doc.name,doc.number,%27station%27)", "by-words", &["3", "6"]),
    ] {
        let page = node.get(&format!("/api/v1/documents/parts?{query}&explain=true")).1;
        assert_eq!(
            (difference(&page_of(ids), &page), &page["explain"]["index"]),
            (None, &json!(index)),
            "{query}"
        );
    }
}

/// The recorded responses include the notes of the groups, and in `crashed` the report of `meter-2`, which only `fleet-log` contains.
#[test]
fn data_of_the_sixth_release_opens_complete() {
    check_release(SIXTH, 41, |node| {
        check_revocation_and_idempotency_key(node);
        check_fleet(node);
        check_small_file(node);
        apply_late_work(node, ["475975ad2da76f0c", "0df62bbf79dc6e5e"]);
        extend_time_index(node);
        finish_upload(node);
        resume_before_the_expiries(node);
        apply_late_put(node, "017fa20068c30bed");
        extend_parts(node);
    });
}

#[test]
fn data_of_the_seventh_release_opens_complete() {
    check_release(SEVENTH, 41, |node| {
        check_revocation_and_idempotency_key(node);
        check_fleet(node);
        check_small_file(node);
        apply_late_work(node, ["f641a5c37704fa86", "801a9c93e79b2500"]);
        extend_time_index(node);
        finish_upload(node);
        resume_before_the_expiries(node);
        apply_late_put(node, "a76cab17fcdbbc8e");
        extend_parts(node);
        let limits = json!({"data_budget_bytes": 100_000_000, "silence_limit_secs": 30 * 24 * 3_600});
        assert_eq!(difference(&limits, &node.get("/api/v1/fleet/devices/3kg27qxuwvaiwkts").1), None);
    });
}

/// By 2040, a stored document and the stored tokens have expired, and the receipt is older than its retention.
#[test]
#[ignore = "extended: needs libfaketime"]
fn data_that_is_opened_years_later_lacks_only_the_expired_document() {
    let Some(date) = FixedDate::new("2040-01-01 00:00:00") else { return };
    let stored = Stored::unpack(FIFTH, "crashed");
    let node = date.given(stored.node()).serve();
    let wanted = listed_at(&stored, date.ms);
    assert!(!wanted.contains_key("sessions/kept"));
    check_documents(&node, &wanted);
    check_responses(&node, stored.responses(), "crashed", date.ms);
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
