//! Documents that move to another id, and the work that arrives for the old one.

mod missed;

use peat_mesh::{FormationSecret, Rights, Token};
use peat_mesh_testing::{Pair, Process, Setup, secret_text};
use serde_json::{Value, json};

use crate::latest::{check, events, next, send};

const JSON: &str = "content-type: application/json\r\n";

fn job() -> Value {
    json!({"customer": "Dairy", "log": ["created"], "parts": {"$counter": 1}, "site": {"gate": "north"}})
}

/// Returns the headers of a client with a token.
fn login(name: &str, rights: Rights) -> String {
    let key = secret_text(1).parse::<FormationSecret>().unwrap().token_key();
    format!("{JSON}authorization: Bearer {}\r\n", key.sign(&Token::new(name, rights).unwrap()))
}

#[track_caller]
fn move_to(node: &Process, id: &str, to: &str, status: u16) -> Value {
    check(node, &format!("POST documents/p/{id}/move"), &json!({"to": to}).to_string(), status)
}

fn version(node: &Process, id: &str) -> String {
    check(node, &format!("GET documents/p/{id}"), "", 200)["version"].as_str().unwrap().to_owned()
}

/// Patches a document, on a version if there is one, as an offline phone does. Returns the version of the patch.
#[track_caller]
fn patch(node: &Process, id: &str, base: Option<&str>, change: &Value) -> String {
    let kind = if change.is_array() { "json" } else { "merge" };
    let lines = format!("content-type: application/{kind}-patch+json\r\nidempotency-key: {change}\r\n");
    let base = base.map(|base| format!("?based_on={base}")).unwrap_or_default();
    // Only a repeat gets the version of the edit alone.
    let [_, repeat] =
        [(); 2].map(|()| send(node, &format!("PATCH documents/p/{id}{base}"), &lines, &change.to_string()));
    assert_eq!(repeat.status, 200, "{}", repeat.json());
    repeat.json()["version"].as_str().unwrap().to_owned()
}

/// Returns the steps that add to the list and to the counter.
fn work(entry: &str) -> Value {
    json!([{"op": "add", "path": "/log/-", "value": entry}, {"op": "inc", "path": "/parts", "by": 2}])
}

fn conflicts(node: &Process, id: &str) -> Vec<Value> {
    check(node, &format!("GET documents/p/{id}/conflicts"), "", 200)["conflicts"].as_array().unwrap().clone()
}

fn listed(node: &Process, id: &str) -> Vec<String> {
    let line = |one: &Value| {
        let [kind, from, field] = ["kind", "from", "field"].map(|name| one[name].as_str().unwrap_or("-"));
        format!("{kind} {from} {field}={}", one["value"])
    };
    conflicts(node, id).iter().map(line).collect()
}

/// Uses or discards all conflicts. Returns the body of that request.
#[track_caller]
fn resolve(node: &Process, id: &str, choice: &str) -> String {
    let ids = Vec::from_iter(conflicts(node, id).iter().map(|one| one["id"].clone()));
    let body = json!({choice: ids}).to_string();
    check(node, &format!("POST documents/p/{id}/conflicts"), &body, 200);
    body
}

/// Returns the sorted list and the counter.
fn sums(node: &Process, id: &str) -> Value {
    let document = node.document(&format!("p/{id}")).unwrap();
    let mut log: Vec<String> = serde_json::from_value(document["log"].clone()).unwrap();
    log.sort();
    json!([log.join(" "), document["parts"]["$counter"]])
}

/// Cuts the node off while `work` runs, and then waits until both nodes have all of it.
fn apart(node: &Process, other: &Process, work: impl FnOnce()) {
    let in_sync = || {
        for node in [node, other] {
            node.until_answer("/api/v1/sync?wait_ms=5000", |sync| sync["in_sync"] == true);
        }
        node.until("both have the same documents", |node| node.collection("p") == other.collection("p"));
    };
    in_sync();
    check(node, "PUT network", r#"{"online":false}"#, 200);
    other.until_answer("/api/v1/peers", |peers| peers["peers"][0]["connected"] != true);
    work();
    check(node, "PUT network", r#"{"online":true}"#, 200);
    other.until_answer("/api/v1/peers", |peers| peers["peers"][0]["connected"] == true);
    in_sync();
}

#[test]
fn late_work_is_a_conflict_after_several_moves_and_counts_once() {
    let pair = Pair::new();
    let node = pair.alice.serve();
    node.put("p/a", &job());
    let mut base = version(&node, "a");
    patch(&node, "a", None, &json!({"note": "call first"}));
    assert_eq!(move_to(&node, "a", "b", 201)["id"], "b");
    patch(&node, "b", None, &work("second"));
    move_to(&node, "b", "c", 201);
    assert_eq!((listed(&node, "c"), &node.document("p/a").unwrap()["moved_to"]), (vec![], &json!("b")));

    for change in [json!({"note": "gas"}), json!({"note": "gas leak", "site": {"gate": null}}), work("first")]
    {
        base = patch(&node, "a", Some(&base), &change);
    }
    let late = [
        r#"late a doc.log=["created","first"]"#,
        r#"late a doc.note="gas leak""#,
        r#"late a doc.parts={"$counter":3}"#,
        "late a doc.site.gate=null",
    ];
    let sorted = |mut all: Vec<String>| {
        all.sort();
        all
    };
    assert_eq!((sorted(listed(&node, "c")), listed(&node, "b")), (late.map(String::from).to_vec(), vec![]));
    patch(&node, "c", None, &json!({"note": "no answer"}));
    assert_eq!((listed(&node, "c").len(), sums(&node, "c")), (4, json!(["created second", 3])));

    let request = resolve(&node, "c", "use");
    check(&node, "POST documents/p/c/conflicts", &request, 412);
    let document = node.document("p/c").unwrap();
    assert_eq!(json!([document["note"], document["site"]]), json!(["gas leak", {}]));
    assert_eq!((listed(&node, "c"), sums(&node, "c")), (vec![], json!(["created first second", 5])));

    patch(&node, "a", Some(&base), &work("more"));
    move_to(&node, "c", "d", 201);
    assert_eq!(conflicts(&node, "d")[0]["previous"], json!(["created", "first"]));
    resolve(&node, "d", "use");
    assert_eq!((listed(&node, "d"), sums(&node, "d")), (vec![], json!(["created first more second", 7])));
}

#[test]
fn move_back_keeps_late_work_and_its_file() {
    let pair = Pair::new();
    let (node, other) = pair.serve();
    let hash = send(&node, "POST blobs", "", "a photo").json()["hash"].take();
    let status = format!("/api/v1/blobs/{}/status", hash.as_str().unwrap());
    node.put("p/a", &job());
    move_to(&node, "a", "b", 201);
    move_to(&node, "b", "c", 201);
    patch(&node, "a", None, &json!({"photo": {"$blob": hash}}));
    patch(&node, "a", None, &work("first"));
    patch(&node, "c", None, &work("third"));
    other.until("the work has arrived", |other| other.collection("p") == node.collection("p"));

    move_to(&node, "c", "a", 200);
    let back = node.document("p/a").unwrap();
    assert_eq!((back.get("moved_to"), back.get("photo")), (None, None));
    other.until_document("p/a", &back);
    for node in [&node, &other] {
        assert_eq!((listed(node, "a").len(), &node.get(&status).1["references"]), (3, &json!(1)));
    }
    patch(&node, "b", None, &json!({"note": "from b"}));
    resolve(&node, "a", "use");
    let used = node.document("p/a").unwrap();
    assert_eq!(json!([used["photo"]["$blob"], used["note"]]), json!([hash, "from b"]));
    move_to(&node, "a", "b", 200);
    assert_eq!((listed(&node, "b"), sums(&node, "b")), (vec![], json!(["created first third", 5])));
}

#[test]
fn use_at_two_nodes_with_different_versions_counts_once() {
    let pair = Pair::new();
    let (alice, bob) = pair.serve();
    alice.put("p/a", &job());
    apart(&alice, &bob, || {
        move_to(&bob, "a", "b", 201);
        patch(&alice, "a", None, &work("first"));
    });
    assert_eq!(conflicts(&alice, "b"), conflicts(&bob, "b"));
    assert_eq!(conflicts(&bob, "b")[0]["node"], "alice");
    apart(&alice, &bob, || {
        patch(&bob, "b", None, &work("second"));
        resolve(&alice, "b", "use");
        resolve(&bob, "b", "use");
    });
    assert_eq!((listed(&bob, "b"), sums(&bob, "b")), (vec![], json!(["created first second", 5])));
}

#[test]
fn moves_at_two_nodes_to_different_ids_are_a_conflict_of_both() {
    let pair = Pair::new();
    let (alice, bob) = pair.serve();
    alice.put("p/a", &job());
    apart(&alice, &bob, || {
        patch(&alice, "a", None, &json!({"note": "only b has this"}));
        move_to(&alice, "a", "b", 201);
        move_to(&bob, "a", "c", 201);
        move_to(&bob, "c", "d", 201);
    });
    let note = r#"late a doc.note="only b has this""#;
    assert_eq!(listed(&bob, "b"), [r#"forked a doc.moved_to="d""#]);
    assert_eq!(listed(&bob, "d"), [r#"forked a doc.moved_to="b""#, note]);
    resolve(&bob, "b", "use");
    assert_eq!((bob.document("p/b"), listed(&bob, "d")), (None, vec![note.to_owned()]));
}

#[test]
fn repeats_of_a_move_and_of_an_edit_have_no_further_effect() {
    let pair = Pair::new();
    let (alice, bob) = pair.serve();
    alice.put("p/a", &job());
    let keyed = |node: &Process, to: &str| {
        let lines = format!("{JSON}idempotency-key: move-1\r\n");
        send(node, "POST documents/p/a/move", &lines, &json!({"to": to}).to_string())
    };
    let edit = |node: &Process| {
        let lines = "content-type: application/json-patch+json\r\nidempotency-key: edit-1\r\n";
        assert_eq!(send(node, "PATCH documents/p/a", lines, &work("first").to_string()).status, 200);
    };
    apart(&alice, &bob, || {
        for node in [&alice, &bob] {
            edit(node);
            assert_eq!(keyed(node, "b").status, 201);
        }
        patch(&alice, "b", None, &json!({"customer": "Bakery"}));
    });
    assert_eq!((listed(&bob, "b"), sums(&bob, "b")), (vec![], json!(["created first", 3])));
    move_to(&bob, "b", "a", 200);
    let before = bob.collection("p");
    let repeat = keyed(&bob, "b");
    assert_eq!((repeat.status, &repeat.json()["id"], keyed(&bob, "c").status), (200, &json!("b"), 422));
    assert_eq!(bob.collection("p"), before);
}

#[test]
fn refused_move_writes_nothing() {
    let pair = Pair::new();
    let node = pair.alice.serve();
    for (id, document) in [("a", job()), ("taken", job()), ("claims", json!({"moved_to": "a"}))] {
        node.put(&format!("p/{id}"), &document);
    }
    let before = node.collection("p");
    let cases = [("a", "taken", 409), ("a", "a", 409), ("a", "claims", 409), ("claims", "b", 409)];
    for (id, to, status) in cases.into_iter().chain([("none", "b", 404), ("a", "no id", 400)]) {
        move_to(&node, id, to, status);
    }
    let stale = format!("{JSON}if-match: \"0123456789abcdef\"\r\n");
    assert_eq!(send(&node, "POST documents/p/a/move", &stale, r#"{"to":"b"}"#).status, 412);
    check(&node, "PUT schemas/p", r#"{"properties":{"moved_to":false}}"#, 200);
    assert_eq!(move_to(&node, "a", "b", 422)["violations"][0]["path"], "/moved_to");
    assert_eq!(node.collection("p"), before);

    check(&node, "PUT collections/rows", r#"{"history":"latest"}"#, 201);
    node.put("rows/a", &job());
    check(&node, "POST documents/rows/a/move", r#"{"to":"b"}"#, 409);
}

#[test]
fn old_violations_of_a_schema_do_not_stop_a_move() {
    let pair = Pair::new();
    let node = pair.alice.serve();
    node.put("p/a", &job());
    move_to(&node, "a", "b", 201);
    patch(&node, "b", None, &json!({"customer": 7}));
    check(
        &node,
        "PUT schemas/p",
        r#"{"required":["priority"],"properties":{"customer":{"type":"string"}}}"#,
        200,
    );
    move_to(&node, "b", "a", 200);
    move_to(&node, "a", "c", 201);
    check(&node, "PUT schemas/p", r#"{"properties":{"customer":true},"additionalProperties":false}"#, 200);
    assert_eq!(move_to(&node, "c", "d", 422)["violations"][0]["path"], "/moved_to");
}

#[test]
fn late_caption_and_late_file_each_keep_the_other_at_the_new_id() {
    let pair = Pair::new();
    let node = pair.alice.serve();
    let [large, small] = ["a", "b"].map(|digit| digit.repeat(64));
    let (photo, file, caption) =
        (json!({"$blob": large, "caption": "pump"}), json!({"$blob": small}), json!({"caption": "leaks"}));
    node.put("p/a", &json!({"front": photo, "back": photo}));
    move_to(&node, "a", "b", 201);
    patch(&node, "a", None, &json!({"front": file, "back": caption}));
    patch(&node, "b", None, &json!({"front": caption, "back": file}));
    resolve(&node, "b", "use");
    let both = json!({"$blob": small, "caption": "leaks"});
    assert_eq!(node.document("p/b").unwrap(), json!({"front": both, "back": both}));
}

#[test]
fn field_alone_links_no_documents_and_a_reused_id_gets_no_old_work() {
    let pair = Pair::new();
    let node = pair.alice.serve();
    for id in ["a", "victim"] {
        node.put(&format!("p/{id}"), &job());
    }
    move_to(&node, "victim", "target", 201);
    move_to(&node, "a", "b", 201);
    patch(&node, "a", None, &json!({"moved_to": "target", "note": "late"}));
    assert_eq!((listed(&node, "target").len(), listed(&node, "b").len()), (0, 1));

    check(&node, "DELETE documents/p/b", "", 204);
    node.put("p/b", &job());
    assert_eq!((listed(&node, "b").len(), listed(&node, "a")), (0, vec![r#"late a doc.note="late""#.into()]));
    resolve(&node, "a", "use");
    assert_eq!((node.document("p/a").unwrap().get("moved_to"), listed(&node, "a")), (None, vec![]));
}

#[test]
fn earlier_conflict_and_late_delete_follow_the_document_but_cleaning_up_is_no_work() {
    let pair = Pair::new();
    let node = pair.alice.serve();
    node.put("p/a", &job());
    let base = version(&node, "a");
    patch(&node, "a", None, &json!({"log": null}));
    patch(&node, "a", Some(&base), &json!({"log": ["created", "signed"]}));
    move_to(&node, "a", "b", 201);
    check(&node, "DELETE documents/p/a", "", 204);
    assert_eq!(listed(&node, "b"), [r#"late a doc.log=["created","signed"]"#]);
    resolve(&node, "b", "discard");
    assert_eq!((listed(&node, "b"), node.document("p/b").unwrap().get("log")), (vec![], None));

    let bob = pair.bob.serve();
    apart(&node, &bob, || {
        move_to(&node, "b", "c", 201);
        check(&bob, "DELETE documents/p/b", "", 204);
    });
    assert_eq!(listed(&node, "c"), ["deleted b doc=null"]);
    resolve(&node, "c", "use");
    assert_eq!(node.document("p/c"), None);
}

#[test]
fn rule_applies_to_both_ids_and_hides_late_work_from_who_reads_only_one() {
    let data = tempfile::tempdir().unwrap();
    let node = Setup::node("depot", data.path()).set("PEAT_HTTP_ACCESS", "token").serve();
    let own = "id == auth.name || auth.name == 'office'";
    let rule = json!({"read": own, "write": own}).to_string();
    assert_eq!(send(&node, "PUT rules/p", &login("admin", Rights::admin()), &rule).status, 200);
    let [a, b, office] = ["a", "b", "office"].map(|name| login(name, "read=p write=p".parse().unwrap()));
    assert_eq!(send(&node, "PUT documents/p/a", &a, &job().to_string()).status, 201);
    let moved = |lines| send(&node, "POST documents/p/a/move", lines, r#"{"to":"b"}"#).status;
    assert_eq!([moved(&a), moved(&b), moved(&office)], [403, 404, 201]);

    let mut late = job();
    (late["moved_to"], late["note"]) = ("b".into(), "secret".into());
    assert_eq!(send(&node, "PUT documents/p/a", &a, &late.to_string()).status, 200);
    let seen = send(&node, "GET documents/p/b/conflicts", &office, "").json()["conflicts"].take();
    assert_eq!(json!([seen[0]["value"], seen[0]["by"]]), json!(["secret", "a"]));
    assert_eq!(send(&node, "GET documents/p/b/conflicts", &b, "").json()["conflicts"], json!([]));
    assert_eq!(send(&node, "GET documents/p/b?conflicts=true", &b, "").json()["has_conflicts"], false);
    let guess = json!({"use": [seen[0]["id"]]}).to_string();
    assert_eq!(send(&node, "POST documents/p/b/conflicts", &b, &guess).status, 412);
    assert_eq!(send(&node, "POST documents/p/b/move", &b, r#"{"to":"a"}"#).status, 409);
}

#[test]
fn live_query_repeats_the_new_document_when_late_work_arrives() {
    let pair = Pair::new();
    let node = pair.alice.serve();
    node.put("p/a", &job());
    move_to(&node, "a", "b", 201);
    let query = "collection=p&filter=!has(doc.moved_to)&conflicts=true";
    let mut stream = events(&node, query, "");
    let mut field = |name: &str| loop {
        if let Some(text) = stream.line().unwrap().strip_prefix(name) {
            return text.trim().to_owned();
        }
    };
    let cursor = field("id:");
    patch(&node, "a", None, &json!({"note": "late"}));
    let data = std::iter::repeat_with(|| serde_json::from_str::<Value>(&field("data:")).unwrap());
    let event = data.into_iter().find(|event| event["id"].is_string()).unwrap();
    assert_eq!(json!([event["action"], event["id"], event["has_conflicts"]]), json!(["update", "b", true]));
    assert_eq!(next(&mut events(&node, &format!("{query}&since={cursor}"), "")), "update b");
}

#[test]
fn commands_move_a_document_and_an_erasure_names_its_other_ids() {
    let pair = Pair::new();
    let node = pair.alice.serve();
    let command = |words: &[&str]| {
        let setup = Setup::empty().set("PEAT_BROKER_PORT", &node.broker().port().to_string());
        let ended = setup.arguments(words).run();
        assert!(ended.status.success(), "{words:?}: {}", ended.all());
        ended
    };
    node.put("p/a", &job());
    assert!(command(&["move", "p/a", "b"]).out.starts_with("p/b "));
    command(&["move", "p/b", "p/c"]);
    move_to(&node, "c", "d", 201);
    assert_eq!(check(&node, "POST documents/p/d/erase", "", 200)["other_ids"], json!(["a", "b", "c"]));
    let told = command(&["erase", "p/b", "--yes"]).err;
    assert!(told.contains("p/a p/c"), "{told}");
}
