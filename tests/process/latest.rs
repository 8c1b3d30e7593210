//! Collections without history, from outside: everything that works with documents, and expiry.

use peat_mesh_testing::{Answer, Http, Pair, Process, Setup, secret_text, until};
use serde_json::{Value, json};

const JSON: &str = "content-type: application/json\r\n";
const MERGE: &str = "content-type: application/merge-patch+json\r\n";
pub(crate) const ACKS: &str = "acks=2&timeout_ms=30000";

/// Sends a request such as `GET documents`, with these header lines.
pub(crate) fn send(node: &Process, request: &str, lines: &str, body: &str) -> Answer {
    let (method, path) = request.split_once(' ').unwrap();
    node.http().exchange(method, &format!("/api/v1/{path}"), lines, body.as_bytes()).unwrap()
}

#[track_caller]
fn check_with(node: &Process, request: &str, lines: &str, body: &str, status: u16) -> Value {
    let answer = send(node, request, lines, body);
    assert_eq!(answer.status, status, "{request}: {}", String::from_utf8_lossy(&answer.body));
    serde_json::from_slice(&answer.body).unwrap_or_default()
}

#[track_caller]
pub(crate) fn check(node: &Process, request: &str, body: &str, status: u16) -> Value {
    check_with(node, request, JSON, body, status)
}

/// Starts a node on which the collection `p` keeps no history.
pub(crate) fn start(setup: &Setup) -> Process {
    let node = setup.serve();
    check(&node, "PUT collections/p", r#"{"history":"latest"}"#, 201);
    node
}

fn command(node: &Process, words: &[&str]) -> String {
    let setup = Setup::empty().set("PEAT_BROKER_PORT", &node.broker().port().to_string());
    let ended = setup.set("PEAT_FORMATION_SECRET", &secret_text(1)).arguments(words).run();
    assert!(ended.status.success(), "{words:?}: {}", ended.all());
    ended.out
}

pub(crate) fn events(node: &Process, query: &str, lines: &str) -> Http {
    let mut stream = node.http();
    stream.send_head("GET", &format!("/api/v1/events?{query}"), lines).unwrap();
    assert_eq!(stream.answer_head().unwrap().0, 200);
    stream
}

/// Returns action and id of the next event about a document, and whether the document has expired.
pub(crate) fn next(stream: &mut Http) -> String {
    loop {
        let line = stream.line().unwrap();
        let event: Value = serde_json::from_str(line.strip_prefix("data:").unwrap_or("0")).unwrap();
        if let (Some(action), Some(id)) = (event["action"].as_str(), event["id"].as_str()) {
            assert_eq!(event["collection"], "p");
            return format!("{action} {id}{}", if event["expired"] == true { " expired" } else { "" });
        }
    }
}

fn ids(page: &Value) -> Vec<&str> {
    page["documents"].as_array().unwrap().iter().map(|found| found["id"].as_str().unwrap()).collect()
}

#[test]
fn history_is_chosen_once_and_the_ttl_can_change() {
    let pair = Pair::new();
    let node = start(&pair.alice);
    let settings = json!([{"name": "p", "history": "latest", "ttl": "90m", "aside": 0}]);
    for words in [&["set", "p", "--ttl", "5400"][..], &["show", "p"], &["list"]] {
        let shown = command(&node, &[&["collection"], words, &["-o", "json"]].concat());
        assert_eq!(serde_json::from_str::<Value>(&shown).unwrap(), settings);
    }
    let listed = json!([{"collection": "p", "count": 0, "history": "latest"}]);
    assert_eq!(check(&node, "GET documents", "", 200)["collections"], listed);
    assert!(check(&node, "PUT documents/p/a", "{}", 201)["expires_at"].is_string());
    for (request, body, status) in [
        ("PUT collections/p", r#"{"history":"full"}"#, 409),
        ("PUT documents/old/a", "{}", 201),
        ("DELETE documents/old/a", "", 204),
        ("PUT collections/old", r#"{"history":"latest"}"#, 409),
        ("PUT collections/old", r#"{"ttl":"1h"}"#, 422),
        ("PUT documents/old/a?ttl=1h", "{}", 422),
        ("PUT collections/_rules", r#"{"history":"latest"}"#, 403),
        ("PUT collections/q", r#"{"history":"latest","ttl":"soon"}"#, 400),
        ("PUT documents/p/a?ttl=0", "{}", 400),
        ("PUT documents/p/a?ttl=99999999999999999d", "{}", 400),
        ("PUT documents/p/a?expires_at=tomorrow", "{}", 400),
        ("PUT documents/p~/a", "{}", 400),
        ("PUT documents/p/a", r#"{"a":[{"$counter":1}]}"#, 422),
        ("PUT documents/p/a", r#"{"a":{"$text":"x"}}"#, 422),
    ] {
        check(&node, request, body, status);
    }
}

#[test]
fn patches_conditions_bases_keys_and_batches_work() {
    let pair = Pair::new();
    let node = start(&pair.alice);
    let first = check(&node, "PUT documents/p/a", r#"{"x":1,"y":{"z":1}}"#, 201)["version"].take();
    assert_eq!(check(&node, "PUT documents/p/a", r#"{"y":{"z":1},"x":1}"#, 200)["version"], first);
    let if_first = format!("{MERGE}if-match: {first}\r\n");
    check_with(&node, "PATCH documents/p/a", &if_first, r#"{"y":{"w":2}}"#, 200);
    check_with(&node, "PATCH documents/p/a", &if_first, r#"{"x":9}"#, 412);
    check_with(&node, "PUT documents/p/a", &format!("{JSON}if-none-match: *\r\n"), "{}", 412);
    let first = first.as_str().unwrap();
    check(&node, &format!("PUT documents/p/a?based_on={first}"), "{}", 409);
    check(&node, &format!("GET documents/p/a?version={first}"), "", 409);
    let edit = r#"{"base":{"x":1,"y":{"z":1}},"document":{"list":[],"y":{"z":1}}}"#;
    check(&node, "PUT documents/p/a?based_on=body", edit, 200);
    check(&node, "DELETE documents/p/a?based_on=body", r#"{"base":{"x":1}}"#, 412);

    let keyed = "content-type: application/json-patch+json\r\nidempotency-key: k\r\n";
    for (value, status) in [(1, 200), (1, 200), (2, 422)] {
        let steps = json!([{"op": "add", "path": "/list/-", "value": value}]).to_string();
        check_with(&node, "PATCH documents/p/a", keyed, &steps, status);
    }
    assert_eq!(node.document("p/a"), Some(json!({"list": [1], "y": {"w": 2, "z": 1}})));
    let history = check(&node, "GET documents/p/a/history", "", 200)["changes"].take();
    assert_eq!(
        (&history[0]["node"], &history[0]["fields"], &history[1]),
        (&json!("alice"), &json!(["doc.list"]), &Value::Null)
    );
    assert_eq!(check(&node, "GET documents/p/a/conflicts", "", 200)["conflicts"], json!([]));

    for (deleted, status) in [("none", 404), ("a", 200)] {
        let batch = json!({"operations": [
            {"op": "put", "collection": "p", "id": "b", "document": {"n": 1}},
            {"op": "patch", "collection": "p", "id": "b", "patch": {"m": 2}},
            {"op": "put", "collection": "full", "id": "b", "document": {}},
            {"op": "delete", "collection": "p", "id": deleted},
        ]});
        check(&node, "POST batch", &batch.to_string(), status);
        assert_eq!(node.document("p/b"), (status == 200).then(|| json!({"m": 2, "n": 1})));
    }
    let missing = send(&node, "PATCH documents/p/a", MERGE, "{}");
    assert_eq!(missing.error(404), "document p/a does not exist");
    for status in [201, 200] {
        check_with(&node, "POST documents/p", &format!("{JSON}idempotency-key: k\r\n"), "{}", status);
    }
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn imports_queries_indexes_and_backups_work() {
    let (pair, other) = (Pair::new(), Pair::new());
    let node = start(&Setup::node("alice", pair.folders[0].path()));
    let line =
        |n| format!("{}\n", json!({"collection": "p", "id": format!("d{n:03}"), "document": {"n": n}}));
    let lines: String = (0..600).map(line).collect();
    let report =
        check_with(&node, "POST import?ttl=1h", "content-type: application/x-ndjson\r\n", &lines, 200);
    assert_eq!(report["imported"], 600);
    assert!(check(&node, "GET documents/p/d599", "", 200)["expires_at"].is_string());
    // The build runs beside the answer, and either can end first.
    let defined = send(&node, "PUT indexes/p/n", JSON, r#"{"fields":["doc.n"]}"#);
    let state = (defined.status, defined.json()["complete"].as_bool());
    assert!(matches!(state, (201, Some(true)) | (202, Some(false))), "{state:?}");
    let query = "GET documents/p?filter=doc.n%3E=598&explain=true";
    until("the index is used", || check(&node, query, "", 200)["explain"]["index"] == "n");
    check(&node, "PUT documents/p/d000", r#"{"n":1000}"#, 200);
    check(&node, "DELETE documents/p/d599", "", 204);
    let found = check(&node, query, "", 200);
    assert_eq!((ids(&found), &found["explain"]["documents_read"]), (vec!["d000", "d598"], &json!(2)));
    assert_eq!(ids(&check(&node, "GET documents/p?filter=id=='d007'", "", 200)), ["d007"]);
    assert_eq!(check(&node, "GET documents/p?aggregate=count", "", 200)["groups"][0]["count"], 599);
    check(&node, "PUT documents/p/large?ttl=1h", &json!({"text": "x".repeat(300_000)}).to_string(), 201);
    check_with(&node, "PATCH documents/p/large", MERGE, r#"{"n":1}"#, 200);

    let file = other.folders[1].path().join("backup");
    let file = file.to_str().unwrap();
    command(&node, &["backup", file]);
    let copy = other.alice.serve();
    command(&copy, &["restore", "--collection", "p", file]);
    assert!(command(&copy, &["export", "-"]) == command(&node, &["export", "-"]));
    assert_eq!(check(&copy, "GET documents/p?limit=1", "", 200)["count"], 600);
    assert!(check(&copy, "GET documents/p/large", "", 200)["expires_at"].is_string());
    check(&copy, "DELETE documents/p/d001", "", 204);
    command(&copy, &["restore", file]);
    assert_eq!(copy.document("p/d001"), None);

    let plain = Setup::node("plain", pair.folders[1].path()).serve();
    command(&plain, &["restore", "--overwrite", file]);
    let listed = json!([{"collection": "p", "count": 600, "history": "latest"}]);
    assert_eq!(check(&plain, "GET documents", "", 200)["collections"], listed);
}

#[test]
fn rules_apply_to_reads_writes_and_live_queries() {
    let pair = Pair::new();
    let node = Setup::node("alice", pair.folders[0].path()).set("PEAT_HTTP_ACCESS", "token").serve();
    let [admin, anna] = [&["admin", "--admin"][..], &["anna", "--read", "p", "--write", "p"]].map(|words| {
        let token = command(&node, &[&["token", "create", "--name"], words].concat());
        format!("{JSON}authorization: Bearer {}\r\n", token.trim())
    });
    check_with(&node, "PUT collections/p", &anna, r#"{"history":"latest"}"#, 403);
    check_with(&node, "PUT collections/p", &admin, r#"{"history":"latest"}"#, 201);
    let rule = r#"{"read":"doc.of == auth.name","write":"new.of == auth.name"}"#;
    check_with(&node, "PUT rules/p", &admin, rule, 200);
    node.until_ready();
    let mut live = events(&node, "collection=p&snapshot=false", &anna);
    check_with(&node, "PUT documents/p/his", &admin, r#"{"of":"ben"}"#, 201);
    for (request, body, status) in [
        ("GET collections/p", "", 200),
        ("GET collections/q", "", 403),
        ("POST collections/p/adopt", "", 403),
        ("GET documents/p/his", "", 404),
        ("GET documents/p/his/history", "", 404),
        ("DELETE documents/p/his", "", 404),
        ("PUT documents/p/hers", r#"{"of":"ben"}"#, 403),
        ("PUT documents/p/hers", r#"{"of":"anna"}"#, 201),
    ] {
        check_with(&node, request, &anna, body, status);
    }
    assert_eq!(ids(&check_with(&node, "GET documents/p", &anna, "", 200)), ["hers"]);
    assert_eq!(next(&mut live), "enter hers");
    assert_eq!(check_with(&node, "GET documents/p/hers/history", &anna, "", 200)["changes"][0]["by"], "anna");
    let mut past = events(&node, "since=0", &admin);
    while !past.line().unwrap().contains(r#""by":"anna""#) {}
}

#[test]
fn nodes_acknowledge_rows_and_files_and_merge_fields_after_a_crash() {
    let pair = Pair::new();
    let (alice, bob) = (start(&pair.alice), pair.bob.serve());
    check(&bob, "GET sync?wait_ms=25000", "", 200);
    let hash =
        send(&alice, "POST blobs", "content-type: application/octet-stream\r\n", "photo").json()["hash"]
            .take();
    check(
        &alice,
        &format!("PUT documents/p/photo?{ACKS}"),
        &json!({"file": {"$blob": hash}}).to_string(),
        201,
    );
    check(&alice, &format!("PUT documents/p/hot?{ACKS}"), "{}", 201);
    std::thread::scope(|scope| {
        for (client, mut http) in [&alice, &bob, &alice, &bob].map(Process::http).into_iter().enumerate() {
            scope.spawn(move || {
                for n in 0..20 {
                    let path = format!("/api/v1/documents/p/hot?{ACKS}");
                    assert_eq!(http.request("PUT", &path, Some(&json!({"n": [client, n]}))).unwrap().0, 200);
                }
            });
        }
    });
    check(&alice, &format!("PUT documents/p/a?{ACKS}"), r#"{"x":0,"y":0,"z":0}"#, 201);
    bob.kill();
    check(&alice, "PUT documents/p/a", r#"{"x":1,"y":0}"#, 200);
    check(&alice, "DELETE documents/p/hot", "", 204);
    alice.kill();

    let bob = pair.bob.serve();
    assert_eq!(send(&bob, &format!("GET blobs/{}", hash.as_str().unwrap()), "", "").body, b"photo");
    check(&bob, "PUT documents/p/a", r#"{"x":0,"y":2,"z":0}"#, 200);
    let alice = pair.alice.serve();
    for node in [&alice, &bob] {
        node.until_document("p/a", &json!({"x": 1, "y": 2}));
        check(node, "GET sync?wait_ms=30000", "", 200);
        assert_eq!(node.document("p/hot"), None);
    }
}

#[test]
fn documents_expire_on_all_nodes_and_streams_say_so() {
    let pair = Pair::new();
    let (alice, bob) = (start(&pair.alice), pair.bob.serve());
    check(&bob, "GET sync?wait_ms=25000", "", 200);
    let (mut live, mut all) =
        (events(&bob, "collection=p&snapshot=false", ""), events(&alice, "collection=p", ""));
    let far = "2999-01-01T00:00:00.000Z";
    let written =
        check(&alice, &format!("PUT documents/p/a?{ACKS}&expires_at=2999-01-01T01:00:00+01:00"), "{}", 201);
    assert_eq!([&written["expires_at"], &check(&bob, "GET documents/p/a", "", 200)["expires_at"]], [far; 2]);
    check(&alice, "PUT documents/p/a?ttl=300ms", r#"{"old":1}"#, 200);
    assert_eq!([(); 3].map(|()| next(&mut all)), ["put a", "put a", "delete a expired"]);
    assert_eq!(next(&mut live), "enter a");
    assert_eq!((0..2).map(|_| next(&mut live)).find(|event| event != "update a").unwrap(), "leave a expired");
    for node in [&alice, &bob] {
        check(node, "GET documents/p/a", "", 404);
        assert_eq!(check(node, "GET documents/p", "", 200)["count"], 0);
        assert_eq!(next(&mut events(node, "collection=p&since=0", "")), "delete a expired");
    }
    check(&bob, &format!("PUT documents/p/a?{ACKS}"), r#"{"new":1}"#, 201);
    assert_eq!(alice.document("p/a"), Some(json!({"new": 1})));
    check(&bob, "DELETE documents/p/a", "", 204);
    assert_eq!([(); 2].map(|()| next(&mut live)), ["enter a", "leave a"]);

    check(&alice, "PUT documents/p/b?ttl=500ms", "{}", 201);
    alice.kill();
    let alice = pair.alice.serve();
    alice.until("the document expires", |alice| check(alice, "GET documents/p", "", 200)["count"] == 0);
}

#[test]
fn repeated_write_gives_no_base_that_removes_later_changes() {
    let pair = Pair::new();
    let (node, keyed) = (start(&pair.alice), format!("{JSON}idempotency-key: k\r\n"));
    let put = |status| check_with(&node, "PUT documents/p/a", &keyed, r#"{"a":1}"#, status)["version"].take();
    assert_eq!(put(201), put(200));
    check_with(&node, "PATCH documents/p/a", MERGE, r#"{"b":1}"#, 200);
    check(&node, &format!("PUT documents/p/a?based_on={}", put(200).as_str().unwrap()), r#"{"a":2}"#, 409);
}

#[test]
fn setting_of_a_node_without_the_documents_is_refused_or_loses_none() {
    let pair = Pair::new();
    let bob = pair.bob.clone().set("PEAT_TAKE", "p").serve();
    check(&bob, "PUT documents/p/a", "{}", 201);
    check(&bob, "PUT collections/q", r#"{"history":"latest"}"#, 409);
    bob.kill();
    let (alice, bob) = (start(&pair.alice), pair.bob.serve());
    check(&bob, "GET sync?wait_ms=25000", "", 200);
    assert_eq!(check(&bob, "GET collections/p", "", 200)["aside"], 1);
    assert_eq!(check(&bob, "GET collections/q", "", 200)["history"], "full");
    alice.until_document("p/a", &json!({}));
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn rows_that_an_undone_setting_hides_are_counted_and_come_back() {
    let pair = Pair::new();
    let (alice, bob) = (start(&pair.alice), pair.bob.serve());
    check(&bob, "GET sync?wait_ms=25000", "", 200);
    bob.kill();
    let with_file = json!({"file": {"$blob": check(&alice, "POST blobs", "photo", 201)["hash"]}}).to_string();
    check(&alice, "PUT documents/p/row", &with_file, 201);
    alice.kill();
    let bob = pair.bob.serve();
    check(&bob, "PUT collections/p", r#"{"history":"full"}"#, 200);
    check(&bob, "PUT documents/p/full", "{}", 201);
    let alice = pair.alice.serve();
    alice.line_with("Documents without history are hidden");
    check(&alice, "GET sync?wait_ms=25000", "", 200);
    assert_eq!(check(&alice, "GET collections/p", "", 200)["aside"], 1);
    assert_eq!(check(&alice, "GET attachments", "", 200)["attachments"], json!([]));
    assert_eq!(check(&alice, "POST collections/p/adopt", "", 200)["adopted"], 1);
    assert_eq!(ids(&check(&alice, "GET documents/p", "", 200)), ["full", "row"]);

    // It would adopt its document.
    bob.kill();
    alice.until_answer("/api/v1/sync", |sync| sync["connected"] == 0);
    check(&alice, "PUT collections/p", r#"{"history":"latest"}"#, 201);
    let file = pair.folders[1].path().join("backup");
    command(&alice, &["backup", file.to_str().unwrap()]);
    command(&alice, &["restore", "--overwrite", file.to_str().unwrap()]);
    assert_eq!(ids(&check(&alice, "GET documents/p", "", 200)), ["row"]);
    assert_eq!(check(&alice, "GET attachments", "", 200)["attachments"].as_array().unwrap().len(), 1);

    let evicting = check(&alice, "PUT take", r#"{"collections":["q"]}"#, 200)["evicting"].take();
    assert_eq!((&evicting[0]["documents"], &evicting[1]), (&json!(3), &Value::Null), "{evicting}");
}

#[test]
fn edits_restores_and_copies_keep_deadlines() {
    let pair = Pair::new();
    let node = start(&pair.alice);
    let mut first = check(&node, "PUT documents/p/a?ttl=1h", r#"{"n":1}"#, 201);
    let (deadline, version) = (first["expires_at"].take(), first["version"].as_str().unwrap());
    check(&node, &format!("POST documents/p/a/restore?version={version}"), "", 200);
    check(&node, "PUT documents/p/a?based_on=body", r#"{"base":{"n":1},"document":{"n":2}}"#, 200);
    assert_eq!(check(&node, "GET documents/p/a", "", 200)["expires_at"], deadline);

    check(&node, "PUT collections/q", r#"{"history":"latest","ttl":"2h"}"#, 201);
    command(&node, &["collection", "copy", "p", "q", "--history", "latest", "--once"]);
    assert_eq!(check(&node, "GET collections/q", "", 200)["ttl"], "2h");
}
