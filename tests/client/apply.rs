//! The command `apply`.

mod by_node;
mod expiry;
mod returns;
mod syntax;

use std::fs;
use std::path::Path;

use peat_mesh_testing::{Pair, Process, Setup};
use serde_json::{Map, Value, json};

use crate::rig::{Done, Shell, node, program, with_input};

fn apply_bytes(node: &Process, options: &[&str], file: &[u8]) -> Done {
    with_input(&mut program(node.broker(), Path::new("/"), &[&["apply", "-"], options].concat()), file)
}

fn apply(node: &Process, options: &[&str], collections: &Value) -> Done {
    apply_bytes(node, options, json!({"collections": collections}).to_string().as_bytes())
}

/// Returns the messages of a command that has succeeded.
#[track_caller]
fn messages(done: &Done) -> Vec<&str> {
    assert_eq!(done.code, Some(0), "{}", done.err);
    done.err.lines().map(|line| line.trim_start_matches("peat-mesh-node: ")).collect()
}

/// Returns all settings with their versions.
fn stored(node: &Process) -> [Value; 3] {
    ["_collections", "_indexes", "_rules"]
        .map(|name| node.get(&format!("/api/v1/documents/{name}")).1["documents"].take())
}

fn settings(node: &Process, name: &str) -> Value {
    let found = node.get(&format!("/api/v1/collections/{name}")).1;
    json!([found["history"], found["ttl"]])
}

fn example() -> Value {
    json!({
        "orders": {"indexes": {"by-state": {"fields": ["doc.state"]}}, "rule": {"read": "doc.driver == auth.name"}},
        "positions": {"history": "latest", "ttl": "60m", "indexes": {"where": {"geo": "doc['position']"}}},
    })
}

#[test]
fn file_is_applied_once_and_a_dry_run_changes_nothing() {
    let shell = Shell::with_tokens();
    fs::write(shell.folder.path().join("mesh.json"), json!({"collections": example()}).to_string()).unwrap();
    let steps = [
        ("update", "collection positions: history latest and ttl 1h (before: history full and no ttl)"),
        ("create", r#"the rule of orders: {"read":"doc.driver == auth.name"}"#),
        ("create", r#"index orders/by-state: {"fields":["doc.state"]}"#),
        ("create", r#"index positions/where: {"geo":"doc.position"}"#),
    ];
    let planned = steps.map(|(verb, subject)| format!("would {verb} {subject}\n")).concat();
    assert_eq!(shell.run("apply mesh.json --dry-run").well(), planned);
    assert_eq!(
        messages(&shell.run("apply mesh.json")),
        steps.map(|(verb, subject)| format!("changed: {verb}d {subject}"))
    );
    assert!(shell.run("rule show orders").well().contains("doc.driver == auth.name"));
    assert!(shell.run("index list").well().contains("positions/where"));
    assert_eq!(
        messages(&shell.run("apply mesh.json --prune")),
        ["nothing changed: the node already has everything that the file describes"]
    );
    assert_eq!(shell.run("apply mesh.json --dry-run").well(), "");

    let token = shell.run("token create --name anna --read '*' --write '*'").well().trim().to_owned();
    assert!(shell.run(&format!("apply mesh.json --token {token}")).failed(1).contains("admin"));
    assert!(shell.run("apply missing.json").failed(1).contains("missing.json"));
}

#[test]
fn what_the_file_does_not_name_goes_only_with_prune() {
    let (_folder, node) = node();
    let mut first = example();
    first["empty"] = json!({"history": "latest"});
    apply(&node, &[], &first).well();
    node.put("positions/truck", &json!({"n": 1}));
    let second = json!({"orders": {"indexes": {"by-state": {"fields": ["doc.state", "doc.day"]}}}});
    assert_eq!(
        messages(&apply(&node, &[], &second)),
        [
            r#"changed: updated index orders/by-state: {"fields":["doc.state","doc.day"]} (before: {"fields":["doc.state"]})"#,
            "not in the file, and kept without --prune: the rule of orders, the ttl of positions, index positions/where",
        ]
    );
    let before = stored(&node);
    assert_eq!(apply(&node, &["--prune", "--dry-run"], &second).code, Some(0));
    assert_eq!(stored(&node), before);
    assert_eq!(
        messages(&apply(&node, &["--prune"], &second)),
        [
            "changed: updated collection empty: history full and no ttl (before: history latest and no ttl)",
            "changed: updated collection positions: history latest and no ttl (before: history latest and ttl 1h)",
            r#"changed: deleted index positions/where (before: {"geo":"doc.position"})"#,
            r#"changed: deleted the rule of orders (before: {"read":"doc.driver == auth.name"})"#,
            "positions keeps history latest, because it has or had documents",
        ]
    );
    assert_eq!(
        (settings(&node, "empty"), settings(&node, "positions")),
        (json!(["full", null]), json!(["latest", null]))
    );
    assert_eq!(
        (node.get("/api/v1/rules/orders").0, node.get("/api/v1/indexes/positions/where").0),
        (404, 404)
    );
    assert_eq!(node.document("positions/truck"), Some(json!({"n": 1})));
}

#[test]
fn mistakes_are_named_before_the_first_change() {
    let (_folder, node) = node();
    let before = stored(&node);
    let many = Map::from_iter((0..257).map(|number| (format!("i{number}"), json!({"geo": "doc.a"}))));
    let many = json!({"indexes": many}).to_string();
    for (wrong, causes) in [
        (r#"{"histroy": "full"}"#, &["unknown field `histroy`", "`history`", "line 2"][..]),
        (r#"{"history": "none"}"#, &["`none`", "`latest`"]),
        (r#"{"ttl": "1h"}"#, &[r#"collection "z": a ttl needs "history": "latest""#]),
        (r#"{"rule": {"raed": "true"}}"#, &["unknown field `raed`"]),
        (r#"{"rule": {"read": "true", "read": "false"}}"#, &["duplicate field `read`"]),
        (r#"{"rule": {}}"#, &["rule: expected an object"]),
        (r#"{"indexes": [{"geo": "doc.a"}]}"#, &["an object with names as its keys"]),
        (r#"{}, "a": {}"#, &["duplicate name `a`"]),
        (r#"{}, "_rules": {}, "b/c": {}"#, &["reserved", "'/'"]),
        (r#"{},"#, &["trailing comma at line 2"]),
        (
            r#"{"history": "latest", "ttl": "soon", "indexes": {"i": {"fields": []}}, "rule": {"write": "new.a =="}}"#,
            &[r#"ttl is "soon""#, r#"index "i": expected a list"#, "rule: write: "],
        ),
        (many.as_str(), &["256 indexes", "would have 257"]),
    ] {
        let file = format!("{{\"collections\": {{\"a\": {{\"history\": \"latest\"}},\r\n\"z\": {wrong}}}}}");
        let done = apply_bytes(&node, &[], file.as_bytes());
        assert!(causes.iter().all(|cause| done.failed(1).contains(cause)), "{wrong}: {}", done.err);
    }
    for (file, cause) in [
        (&b""[..], "expected a JSON object"),
        (b"collections:\n", "YAML with `collections:` and its entries"),
        (b"collections:\n  a:\n    histroy: full\n", "line 3"),
        (b"collections:\n  a: {}\n  a: {}\n", "duplicate"),
        (b"collections:\n\ta: {}\n", "line 2"),
        (b"collections: {}\n---\ncollections: {}\n", "more than one document"),
        (b"collections:\n  a:\n    rule:\n      read: ! doc.secret\n", "collections.a.rule.read: YAML reads"),
        (b"collections:\n  a:\n    rule:\n      read: !doc.secret\n", "in quotes"),
        (b"{}", "missing field `collections`"),
        (b"{\"collections\": {\"K\xf6ln\": {}}}", "UTF-8"),
    ] {
        let done = apply_bytes(&node, &["--prune"], file);
        assert!(done.failed(1).contains(cause), "{}", done.err);
    }
    assert_eq!(stored(&node), before);
}

#[test]
fn never_turns_off_a_retention_and_a_ttl_without_prune() {
    let (_folder, node) = node();
    let file = |[delete_after, purge_after, ttl]: [&str; 3]| {
        let rows = json!({"history": "latest", "ttl": ttl, "delete_after": "never"});
        json!({"orders": {"delete_after": delete_after, "purge_after": purge_after}, "rows": rows})
    };
    for times in [["5d", "1d", "1h"], ["never", "1d", "1h"], ["never"; 3]] {
        messages(&apply(&node, &[], &file(times)));
        let ages = node.get("/api/v1/retention/orders").1;
        let found = json!([ages["delete_after"], ages["purge_after"], settings(&node, "rows")[1]]);
        assert_eq!(found, json!(times.map(|time| Some(time).filter(|time| *time != "never"))));
        assert_eq!(apply(&node, &["--dry-run"], &file(times)).well(), "");
    }
}

#[test]
fn condition_of_a_rule_can_be_a_boolean() {
    let (_folder, node) = node();
    messages(&apply(&node, &[], &json!({"a": {"rule": {"read": true, "write": false}}})));
    messages(&apply_bytes(&node, &[], b"collections:\n  b:\n    rule: {read: true, write: false}\n"));
    for name in ["a", "b"] {
        let rule = node.get(&format!("/api/v1/rules/{name}")).1["rule"].take();
        assert_eq!(rule, json!({"read": "true", "write": "false"}));
    }
}

#[test]
fn files_of_windows_editors_and_null_members_are_read() {
    let (_folder, node) = node();
    let file = |name: &str| {
        let collection = json!({"history": "latest", "ttl": 90, "rule": null, "indexes": {"gone": null}});
        format!("\u{feff}{:#}\n", json!({"collections": {name: collection, "other": null}}))
            .replace('\n', "\r\n")
    };
    let wide: Vec<u8> = file("wide").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (name, bytes) in [("narrow", file("narrow").into_bytes()), ("wide", wide)] {
        assert_eq!(apply_bytes(&node, &[], &bytes).code, Some(0));
        assert_eq!(settings(&node, name), json!(["latest", "90s"]));
    }
}

#[test]
fn yaml_means_the_same_as_json() {
    let (_folder, node) = node();
    let text = "\u{feff}# Köln\r\n---\r\ncollections:\r\n  no: &short {history: latest, ttl: 90}\r\n  2024: *short\r\n  \
                orders:\r\n    indexes:\r\n    rule:\r\n      read: '!doc.secret'\r\n      write: false\r\n";
    apply_bytes(&node, &[], &Vec::from_iter(text.encode_utf16().flat_map(u16::to_le_bytes))).well();
    let short = json!({"history": "latest", "ttl": "90s"});
    let same =
        json!({"no": short, "2024": short, "orders": {"rule": {"read": "!doc.secret", "write": "false"}}});
    assert_eq!(apply(&node, &["--dry-run", "--prune"], &same).well(), "");
    assert_eq!(apply_bytes(&node, &["--dry-run", "--prune"], text.as_bytes()).well(), "");
}

#[test]
fn history_stays_if_the_collection_has_or_had_documents() {
    let (_folder, node) = node();
    apply(&node, &[], &json!({"rows": {"history": "latest"}})).well();
    for doc in ["notes/a", "deleted/a", "rows/a"] {
        node.put(doc, &json!({}));
    }
    assert_eq!(node.http().request("DELETE", "/api/v1/documents/deleted/a", None).unwrap().0, 204);
    let before = stored(&node);
    for (name, history) in [("notes", "latest"), ("deleted", "latest"), ("rows", "full")] {
        let done = apply(&node, &[], &json!({"a": {"history": "latest"}, name: {"history": history}}));
        assert!(done.failed(1).contains(&format!("{name} has or had documents")), "{}", done.err);
    }
    assert_eq!(stored(&node), before);
    apply(&node, &[], &json!({"rows": {"history": "latest", "ttl": "1d"}})).well();
    assert_eq!(settings(&node, "rows"), json!(["latest", "1d"]));
}

#[test]
fn new_node_waits_for_the_documents_of_its_peer() {
    let pair = Pair::new();
    let alice = pair.alice.clone().set("PEAT_START_ALONE", "true").serve();
    alice.put("notes/a", &json!({}));
    alice.kill();
    let bob = pair.bob.serve();
    let wanted = json!({"notes": {"history": "latest"}});
    assert!(apply(&bob, &["--wait", "0"], &wanted).failed(1).contains("has not caught up since its start"));

    let file = pair.folders[0].path().join("mesh.json");
    fs::write(&file, json!({"collections": wanted}).to_string()).unwrap();
    let command = Setup::empty().wrapper(&["sh", "-c", r#"exec "$0" "$@" 2>&1"#]);
    let command = command.set("PEAT_BROKER_PORT", &bob.broker().port().to_string());
    let waiting = command.arguments(&["apply", file.to_str().unwrap(), "--wait", "300"]).start();
    waiting.line_with("waiting up to 300 s");
    let _alice = pair.alice.serve();
    waiting.line_with("notes has or had documents");
    assert_eq!((settings(&bob, "notes"), bob.document("notes/a")), (json!(["full", null]), Some(json!({}))));
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn history_stays_at_a_node_that_cannot_see_the_documents_of_a_peer() {
    let wanted = json!({"notes": {"history": "latest"}});
    for (variable, value, cause) in [
        ("PEAT_TAKE", "orders", "cannot change on this node"),
        ("PEAT_SYNC_SCOPES", "alice: receive=orders", "alice is not connected, or does not send it"),
    ] {
        let pair = Pair::new();
        let (alice, bob) = (pair.alice.serve(), pair.bob.clone().set(variable, value).serve());
        alice.put("notes/a", &json!({}));
        bob.line_with("Initial sync complete");
        assert_eq!(apply(&bob, &[], &json!({"orders": {"history": "latest"}})).code, Some(0));
        let done = apply(&bob, &["--wait", "0"], &wanted);
        assert!(done.failed(1).contains(cause), "{}", done.err);
        assert_eq!(stored(&bob)[0].as_array().unwrap().len(), 1);
    }
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn unreachable_peer_holds_up_a_history_but_no_rule() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let near = Setup::node("near", folders[0].path()).serve();
    let far = format!("far@127.0.0.1:{}", peat_mesh_testing::reserve_port());
    let node = Setup::node("n", folders[1].path())
        .peers(&[near.entry(), far])
        .set("PEAT_START_ALONE", "true")
        .serve();
    node.line_with("Initial sync complete");
    node.until("it is in sync with one peer", |node| {
        node.get("/api/v1/collections/notes/sync").1["complete"] == true
    });
    let done = apply(&node, &["--wait", "0"], &json!({"notes": {"history": "latest"}}));
    assert!(done.failed(1).contains("far is not connected"), "{}", done.err);
    assert_eq!(done.hint(), "collection set notes --history latest");
    apply(&node, &[], &json!({"notes": {"rule": {"read": "false"}}})).well();
}
