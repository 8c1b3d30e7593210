//! Released nodes know fewer functions in rules and indexes, and read some of them differently.

use std::fs;

use peat_mesh_testing::{Process, Setup, program, released_program};
use serde_json::{Value, json};

use crate::api::send;
use crate::devices::command;
use crate::files::{FIFTH, FOURTH, THIRD};
use crate::formation::{Formation, put};
use crate::rules::Client;

const RULE: &str = "doc.crew.exists(name,name==auth.name)";

fn define(node: &Process, name: &str, definition: &Value) {
    send(
        node,
        "PUT",
        &format!("/indexes/orders/{name}"),
        "application/json",
        definition.to_string().as_bytes(),
    );
}

/// Waits until a node lists this many indexes, and has built them.
fn until_built(node: &Process, count: usize) {
    node.until_answer("/api/v1/indexes/orders", |all| {
        all["indexes"]
            .as_array()
            .is_some_and(|all| all.len() == count && all.iter().all(|it| it["complete"] == true))
    });
}

/// Returns the ids that match, and the index that has found them.
fn find(node: &Process, filter: &str) -> Value {
    let query = json!({"collection": "orders", "filter": filter, "explain": true}).to_string();
    let answer = send(node, "POST", "/query", "application/json", query.as_bytes()).json();
    let ids = answer["documents"].as_array().unwrap().iter().map(|found| found["id"].clone());
    json!([Value::from_iter(ids), answer["explain"]["index"]])
}

#[test]
#[ignore = "extended: needs released programs"]
fn released_node_skips_an_index_over_a_time_and_builds_it_after_its_upgrade() {
    let late = "timestamp(doc.at) > timestamp('2026-01-01T00:00:00Z')";
    for released in [THIRD, FOURTH].into_iter().filter_map(released_program) {
        let formation = Formation::new(&[None, Some(&released)]);
        let (alice, bob) = (formation.nodes[0].serve(), formation.nodes[1].serve());
        define(&alice, "at", &json!({"fields": ["doc.n"]}));
        define(&alice, "n", &json!({"fields": ["doc.n"]}));
        until_built(&bob, 2);
        define(&alice, "at", &json!({"fields": ["timestamp(doc.at)"]}));
        until_built(&bob, 1);
        let order = json!({"n": 1, "at": "2026-03-01 10:00Z"});
        put(&bob, "orders/1", &order);
        alice.until_document("orders/1", &order);
        until_built(&alice, 2);
        assert_eq!(find(&alice, late), json!([["1"], "at"]));
        assert_eq!([find(&bob, late), find(&bob, "doc.n == 1")], [json!([["1"], null]), json!([["1"], "n"])]);
        bob.stop();

        let bob = formation.nodes[1].clone().program(&program()).serve();
        until_built(&bob, 2);
        assert_eq!(find(&bob, late), json!([["1"], "at"]));
    }
}

#[test]
#[ignore = "extended: needs released programs"]
fn indexes_have_what_was_written_while_the_node_was_back_at_the_fourth_release() {
    let Some(released) = released_program(FOURTH) else { return };
    let folder = tempfile::tempdir().unwrap();
    let today = Setup::node("alice", folder.path());
    let order = json!({"tags": ["urgent"], "at": "2026-03-01 10:00Z"});
    let node = today.serve();
    define(&node, "words", &json!({"text": ["doc.tags"]}));
    define(&node, "at", &json!({"fields": ["timestamp(doc.at)"]}));
    put(&node, "orders/1", &order);
    until_built(&node, 2);
    node.stop();

    let node = today.clone().program(&released).serve();
    put(&node, "orders/2", &order);
    until_built(&node, 1);
    assert_eq!(find(&node, "search(doc.tags, 'urgent')"), json!([[], "words"]));
    node.stop();

    let node = today.serve();
    until_built(&node, 2);
    assert_eq!(find(&node, "search(doc.tags, 'urgent')"), json!([["1", "2"], "words"]));
    assert_eq!(
        find(&node, "timestamp(doc.at) > timestamp('2026-01-01T00:00:00Z')"),
        json!([["1", "2"], "at"])
    );
}

#[test]
#[ignore = "extended: needs released programs"]
fn rule_with_a_macro_needs_force_while_a_released_node_is_known() {
    for released in [THIRD, FOURTH].into_iter().filter_map(released_program) {
        let formation = Formation::new(&[None, Some(&released)]);
        let [setup, older_setup] = [&formation.nodes[0], &formation.nodes[1]];
        let (alice, bob) = (setup.serve(), older_setup.serve());
        alice.until_answer("/api/v1/topology", |all| all["nodes"].as_array().is_some_and(|it| it.len() == 2));
        let folder = tempfile::tempdir().unwrap();
        let file = |collection: &str| {
            let path = folder.path().join(collection);
            let declared = json!({"rule": {"read": RULE}, "indexes": {"n": {"fields": ["doc.n"]}}});
            fs::write(&path, json!({"collections": {collection: declared}}).to_string()).unwrap();
            path.display().to_string()
        };
        let check_refused = |node: &Process, words: &str, cause: &str| {
            let words = Vec::from_iter(words.split(' '));
            let ended = setup
                .clone()
                .set("PEAT_BROKER_PORT", &node.broker().port().to_string())
                .arguments(&words)
                .run();
            assert!(!ended.status.success() && ended.all().contains(cause), "{words:?}: {}", ended.all());
        };
        let (set, apply) = (format!("rule set orders --read {RULE}"), format!("apply {}", file("jobs")));
        check_refused(&alice, &set, "bob; upgrade them, or use force");
        check_refused(&alice, &apply, "bob; upgrade them, or use force");
        check_refused(&bob, &format!("{apply} --force"), "this node is too old");
        assert!(alice.collection("_rules").is_empty() && alice.collection("_indexes").is_empty());
        command(setup, &bob, "rule set notes --read doc.open --force");
        command(setup, &alice, "rule set orders --read doc.open");
        command(setup, &alice, &format!("{set} --force"));
        command(setup, &alice, &format!("{set} --write {RULE}"));
        command(setup, &alice, &format!("{apply} --force"));
        command(setup, &alice, &apply);

        let order = json!({"crew": ["anna"]});
        put(&alice, "orders/1", &order);
        bob.until_document("orders/1", &order);
        let anna = Client::new(&alice, "anna", "read=*");
        bob.stop();
        let older_setup = older_setup.clone().set("PEAT_HTTP_ACCESS", "token");
        let bob = older_setup.serve();
        assert_eq!(anna.send(&bob, "GET", "orders/1", "").0, 404);

        // A node must not serve a collection without the rule of its file.
        alice.stop();
        let alice = setup.clone().set("PEAT_APPLY_FILE", &file("visits")).listen();
        alice.line(|line| line.contains("serves no documents") && line.contains("bob; upgrade them"));
        bob.stop();
        let bob = older_setup.program(&program()).serve();
        alice.until_ready();
        assert!(alice.document("_rules/visits").is_some());
        assert_eq!(anna.send(&bob, "GET", "orders/1", "").0, 200);
    }
}

#[test]
#[ignore = "extended: needs released programs"]
fn rule_needs_force_just_if_the_fifth_release_refuses_it_and_warns_if_that_reads_it_differently() {
    let Some(released) = released_program(FIFTH) else { return };
    let formation = Formation::new(&[None, Some(&released)]);
    let (alice, bob) = (formation.nodes[0].serve(), formation.nodes[1].serve());
    alice.until_answer("/api/v1/topology", |all| all["nodes"].as_array().is_some_and(|it| it.len() == 2));
    let check = |node: &Process, rule: &str| {
        let (path, body) = ("/api/v1/rules/orders?dry_run=true", json!({ "read": rule }).to_string());
        node.http().exchange("PUT", path, "content-type: application/json\r\n", body.as_bytes()).unwrap()
    };
    for rule in [
        "doc.members[auth.name] == 'editor'",
        "doc.members['user:' + auth.name] == 'editor'",
        "auth.name in [doc.from, doc.to]",
        "fold(doc.owner) == auth.name",
        "timestamp(auth.claims.until) > doc.at",
        "search(doc.text, auth.name)",
    ] {
        assert_eq!([&alice, &bob].map(|node| check(node, rule).status), [409, 400], "{rule}");
    }
    for (rule, has_warning) in [
        (RULE, false),
        ("!has(doc.closed) && doc.n + 1 > 2", false),
        ("!doc.closed", true),
        ("!(('user:' + auth.name) in doc.blocked)", true),
        ("doc.until > now()", true),
    ] {
        let answer = check(&alice, rule);
        assert_eq!([answer.status, check(&bob, rule).status], [200, 200], "{rule}");
        assert_eq!(answer.json()["warnings"].to_string().contains("upgrade bob"), has_warning, "{rule}");
    }
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("settings.json");
    fs::write(&file, json!({"collections": {"jobs": {"rule": {"read": "!doc.closed"}}}}).to_string())
        .unwrap();
    let client = formation.nodes[0].clone().set("PEAT_BROKER_PORT", &alice.broker().port().to_string());
    for words in [
        &["rule", "set", "orders", "--read", "!doc.closed"][..],
        &["rule", "list"],
        &["apply", file.to_str().unwrap()],
    ] {
        let ended = client.clone().arguments(words).run();
        assert!(ended.status.success() && ended.all().contains("upgrade bob"), "{words:?}: {}", ended.all());
    }
}

#[test]
#[ignore = "extended: needs released programs"]
fn indexes_have_what_was_written_while_the_node_was_back_at_the_fifth_release() {
    let Some(released) = released_program(FIFTH) else { return };
    let folder = tempfile::tempdir().unwrap();
    let today = Setup::node("alice", folder.path());
    let order = json!({"name": "St.Gallen", "lines": [{"sku": "a"}]});
    let node = today.serve();
    define(&node, "words", &json!({"text": ["doc.name"]}));
    define(&node, "name", &json!({"fields": ["fold(doc.name)"]}));
    define(&node, "sku", &json!({"fields": ["doc.lines.sku"]}));
    put(&node, "orders/1", &order);
    until_built(&node, 3);
    node.stop();

    let node = today.clone().program(&released).serve();
    put(&node, "orders/2", &order);
    until_built(&node, 2);
    node.stop();

    let node = today.serve();
    until_built(&node, 3);
    for (filter, index) in [
        ("search(doc.name, 'gallen')", "words"),
        ("fold(doc.name) == 'st.gallen'", "name"),
        ("doc.lines.exists(line, line.sku == 'a')", "sku"),
    ] {
        assert_eq!(find(&node, filter), json!([["1", "2"], index]));
    }
}
