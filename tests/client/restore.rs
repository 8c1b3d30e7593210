//! What backups, exports and copies keep besides the content: revocations, rules, deadlines, hidden and oversized documents.

mod later;

use std::fs;
use std::path::Path;

use peat_mesh_testing::{Pair, Process, Setup, secret_text};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::rig::{Done, node, program};

const SECRET: &str = "PEAT_FORMATION_SECRET";

fn run(node: &Process, folder: &TempDir, words: &str) -> Done {
    run_with(node, folder.path(), words, &[])
}

fn run_with(node: &Process, folder: &Path, words: &str, variables: &[(&str, &str)]) -> Done {
    let mut command = program(node.broker(), folder, &Vec::from_iter(words.split(' ')));
    Done::new(command.envs(variables.iter().copied()).output().unwrap())
}

/// Checks that a command has succeeded with a message.
#[track_caller]
fn warns(done: &Done, text: &str) {
    assert!(done.code == Some(0) && done.err.contains(text), "{:?}: {}", done.code, done.err);
}

/// Sends a request such as `GET documents`, and returns the status and the body.
fn send(node: &Process, request: &str, body: &Value) -> (u16, Value) {
    let (method, path) = request.split_once(' ').unwrap();
    let kind = if method == "PATCH" { "merge-patch+json" } else { "json" };
    let (path, head) = (format!("/api/v1/{path}"), format!("content-type: application/{kind}\r\n"));
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let answer = node.http().exchange(method, &path, &head, body.as_bytes()).unwrap();
    (answer.status, serde_json::from_slice(&answer.body).unwrap_or_default())
}

#[track_caller]
fn call(node: &Process, request: &str, body: Value) -> Value {
    let (status, answer) = send(node, request, &body);
    assert!(status < 300, "{request}: {answer}");
    answer
}

#[track_caller]
fn get(node: &Process, path: &str) -> Value {
    call(node, &format!("GET {path}"), Value::Null)
}

/// Returns whether the device and the token that were stolen are revoked.
fn revoked(node: &Process) -> [bool; 2] {
    let members = get(node, "members")["members"].take();
    let is_device =
        members.as_array().unwrap().iter().any(|it| it["name"] == "truck" && it["kind"] == "revoked");
    [is_device, send(node, "POST tokens", &json!({"name": "thief", "rights": "admin"})).0 == 409]
}

/// Returns a node with `all.tar`, a backup from after a theft.
fn after_theft() -> (TempDir, Process) {
    let (folder, node) = node();
    node.put("orders/1", &json!({}));
    call(&node, "POST members/invite", json!({"name": "truck"}));
    call(&node, "POST members/revoke", json!({"name": "truck"}));
    call(&node, "DELETE tokens/thief", Value::Null);
    run(&node, &folder, "backup all.tar").well();
    (folder, node)
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn restore_applies_and_prints_revocations_unless_it_is_given_the_option() {
    let (folder, _first) = after_theft();
    for options in ["", " --overwrite", " --collection orders"] {
        let (_data, new) = node();
        let without = run(&new, &folder, &format!("restore all.tar --without-revocations{options}"));
        assert_eq!((without.well(), revoked(&new)), ("1 document restored, 0 failed\n", [false; 2]));
        let done = run(&new, &folder, &format!("restore all.tar{options}"));
        assert!(done.well().starts_with("Revoked truck (key "), "{}", done.well());
        assert!(done.well().ends_with("\"thief\" for good.\n1 document restored, 0 failed\n"));
        assert_eq!(revoked(&new), [true; 2]);
    }
}

#[test]
fn revocations_of_another_secret_are_signed_again_or_named() {
    let (folder, _first) = after_theft();
    let other = Setup::node("other", &folder.path().join("other")).set(SECRET, &secret_text(2)).serve();
    warns(&run(&other, &folder, "restore all.tar"), "is from another formation secret");
    assert_eq!(revoked(&other), [true; 2]);

    let invited =
        call(&other, "POST members/invite", json!({"name": "van", "read": ["*"], "write": ["orders"]}));
    let van = Setup::node("van", &folder.path().join("van"));
    let van = van.set(SECRET, invited["invitation"].as_str().unwrap()).serve();
    let done = run(&van, &folder, "restore all.tar");
    warns(&done, "was not applied: an invitation cannot invite or revoke");
    warns(&done, "the revocation of \"thief\" was not applied");
    assert_eq!(van.document("orders/1"), Some(json!({})));
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn restore_needs_an_admin_and_revokes_its_own_token_last() {
    let (folder, _first) = after_theft();
    let (_data, new) = node();
    let token = |name: &str, rights: &str| {
        call(&new, "POST tokens", json!({"name": name, "rights": rights}))["token"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let (writer, admin) = (token("app", "read=* write=*"), token("thief", "admin"));
    drop(new);
    let data = folder.path().join("guarded");
    let new = Setup::node("n", &data).set("PEAT_HTTP_ACCESS", "token").serve();
    let with = |token: &str, words: &str| run_with(&new, folder.path(), words, &[("PEAT_TOKEN", token)]);
    assert!(
        with(&writer, "backup some.tar")
            .failed(1)
            .contains("needs the admin right; some.tar was not written")
    );
    assert!(
        with(&writer, "restore all.tar").failed(1).contains("was not applied: this needs the admin right")
    );
    assert!(with(&admin, "restore all.tar").well().ends_with("1 document restored, 0 failed\n"));
    assert!(with(&admin, "members").failed(1).contains("is blocked"));
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn restore_of_one_collection_keeps_its_settings_and_brings_missing_ones() {
    let (folder, first) = node();
    let (open, strict) = (json!({"read": "true"}), json!({"read": "doc.driver == auth.name"}));
    call(&first, "PUT collections/orders", json!({"history": "latest", "ttl": "1h"}));
    call(&first, "PUT rules/orders", open.clone());
    call(&first, "PUT rules/other", open.clone());
    call(&first, "PUT indexes/orders/by", json!({"fields": ["doc.a"]}));
    first.put("orders/1", &json!({}));
    run(&first, &folder, "backup all.tar").well();
    let settings = |node: &Process| {
        let index = get(node, "indexes/orders/by")["definition"]["fields"].take();
        json!([get(node, "rules/orders")["rule"], get(node, "collections/orders")["ttl"], index])
    };
    for words in ["restore all.tar --collection orders", "restore all.tar --collection orders --overwrite"] {
        let (_data, new) = node();
        run(&new, &folder, words).well();
        assert_eq!(settings(&new), json!([open, "1h", ["doc.a"]]), "{words}");
        assert_eq!(new.get("/api/v1/rules/other").0, 404);

        call(&new, "PUT rules/orders", strict.clone());
        call(&new, "PUT collections/orders", json!({"ttl": "2h"}));
        call(&new, "PUT indexes/orders/by", json!({"fields": ["doc.b"]}));
        warns(&run(&new, &folder, words), "orders keeps the rule");
        assert_eq!(settings(&new), json!([strict, "2h", ["doc.b"]]), "{words}");

        call(&new, "DELETE rules/orders", Value::Null);
        warns(&run(&new, &folder, words), "(before: no rule)");
        assert_eq!(get(&new, "rules/orders")["rule"], open, "{words}");
    }
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn hidden_documents_stay_hidden_in_events_and_after_a_restore() {
    let pair = Pair::new();
    let ((alice, bob), folder) = (pair.serve(), tempfile::tempdir().unwrap());
    call(&alice, "PUT collections/orders", json!({"history": "latest"}));
    get(&alice, "sync?wait_ms=25000");
    call(&bob, "PUT network", json!({"online": false}));
    bob.put("orders/1", &json!({"state": "old"}));
    bob.put("orders/2", &json!({"state": "old"}));
    run(&bob, &folder, "backup rows.tar");
    call(&alice, "PUT collections/orders", json!({"history": "full"}));
    alice.put("orders/1", &json!({"state": "new"}));
    call(&bob, "PUT network", json!({"online": true}));
    bob.until_document("orders/1", &json!({"state": "new"}));
    get(&alice, "sync?wait_ms=25000");

    run(&alice, &folder, "backup all.tar").well();
    run(&alice, &folder, "restore all.tar --overwrite").well();
    assert_eq!(json!(alice.collection("orders")), json!({"1": {"state": "new"}}));
    alice.put("orders/last", &json!({}));
    let mut events = alice.http();
    events.send_head("GET", "/api/v1/events?collection=orders&since=start", "").unwrap();
    let lines =
        std::iter::repeat_with(|| events.line().unwrap()).take_while(|line| !line.contains("\"last\""));
    assert_eq!(lines.filter(|line| line.contains("\"action\"")).count(), 1);

    // The setting in this backup would hide today's documents.
    warns(&run(&alice, &folder, "restore rows.tar --overwrite"), "\"orders\" keeps its history");
    assert_eq!(alice.document("orders/last"), Some(json!({})));
}

#[test]
fn merge_keeps_rule_and_ttl_and_both_forms_print_the_differences() {
    let (folder, first) = node();
    // The longer history would win a merge.
    for (read, ttl) in [("doc.a", "3h"), ("true", "1h")] {
        call(&first, "PUT rules/orders", json!({"read": read}));
        call(&first, "PUT collections/orders", json!({"history": "latest", "ttl": ttl}));
    }
    first.put("orders/1", &json!({}));
    run(&first, &folder, "backup all.tar").well();
    let (_data, new) = node();
    call(&new, "PUT rules/orders", json!({"read": "false"}));
    call(&new, "PUT collections/orders", json!({"history": "latest", "ttl": "2h"}));
    let settings =
        || json!([get(&new, "rules/orders")["rule"]["read"], get(&new, "collections/orders")["ttl"]]);

    let done = run(&new, &folder, "restore all.tar");
    assert_eq!(settings(), json!(["false", "2h"]));
    assert_eq!(new.document("orders/1"), Some(json!({})));
    warns(&done, r#"orders keeps the rule {"read":"false"} (the backup has the rule {"read":"true"})"#);
    warns(&done, "orders keeps history latest and ttl 2h (the backup has history latest and ttl 1h)");

    let done = run(&new, &folder, "restore all.tar --overwrite");
    assert_eq!(settings(), json!(["true", "1h"]));
    warns(&done, r#"orders has the rule {"read":"true"} (before: the rule {"read":"false"})"#);
    warns(&done, "orders has history latest and ttl 1h (before: history latest and ttl 2h)");
}

#[test]
fn restored_documents_and_writes_since_the_loss_are_both_readable() {
    let (folder, first) = node();
    call(&first, "PUT collections/p", json!({"history": "latest"}));
    first.put("p/saved", &json!({"n": 1}));
    first.put("p/both", &json!({"n": 1}));
    run(&first, &folder, "backup all.tar").well();
    for options in ["", " --collection p"] {
        let (_data, new) = node();
        new.put("p/both", &json!({"n": 2}));
        new.put("p/new", &json!({"n": 2}));
        warns(&run(&new, &folder, &format!("restore all.tar{options}")), "left 1 document alone");
        assert_eq!(json!(new.collection("p")), json!({"both": {"n": 2}, "new": {"n": 2}, "saved": {"n": 1}}));
        assert_eq!(get(&new, "collections/p")["history"], "latest");
    }
}

#[test]
fn restore_that_would_hide_documents_fails_with_a_remedy_that_works() {
    let names = ["counted", "switched", "undone"];
    let (folder, first) = node();
    let (_data, new) = node();
    for (node, name) in [(&first, "counted"), (&first, "undone"), (&new, "switched"), (&new, "undone")] {
        call(node, &format!("PUT collections/{name}"), json!({"history": "latest"}));
    }
    call(&new, "PUT collections/undone", json!({"history": "full"}));
    for name in names {
        first.put(&format!("{name}/saved"), &json!({}));
        new.put(&format!("{name}/new"), &json!({}));
    }
    new.put("counted/new", &json!({"n": {"$counter": 1}}));
    run(&first, &folder, "backup all.tar").well();

    let done = run(&new, &folder, "restore all.tar");
    assert_eq!(
        (done.code, &*String::from_utf8_lossy(&done.out)),
        (Some(1), "0 documents restored, 3 failed\n")
    );
    for name in names {
        assert!(done.err.contains(&format!("`--collection {name} --overwrite`")), "{}", done.err);
        assert_eq!(
            run(&new, &folder, &format!("restore all.tar --collection {name} --overwrite")).code,
            Some(0)
        );
        assert_eq!(new.collection(name).len(), 2, "{name}");
    }
}

/// Fills `codes` with a document that has its own deadline, one that has the `ttl`, and one that stays.
fn fill_codes(node: &Process) {
    call(node, "PUT collections/codes", json!({"history": "latest"}));
    node.put("codes/stays", &json!({}));
    call(node, "PUT collections/codes", json!({"ttl": "1h"}));
    node.put("codes/usual", &json!({}));
    node.put("codes/own?ttl=10m", &json!({}));
}

fn deadlines(node: &Process, collection: &str) -> [Value; 3] {
    ["stays", "usual", "own"]
        .map(|id| get(node, &format!("documents/{collection}/{id}"))["expires_at"].take())
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn deadlines_survive_export_import_copy_and_restore() {
    let (folder, first) = node();
    fill_codes(&first);
    let wanted = deadlines(&first, "codes");
    assert!(wanted[0].is_null() && wanted[1].as_str() > wanted[2].as_str());
    for words in ["export lines", "backup all.tar", "import lines", "restore all.tar --overwrite"] {
        run(&first, &folder, words).well();
        assert_eq!(deadlines(&first, "codes"), wanted, "{words}");
    }
    for (to, options, ttl) in
        [("same", " --keep-deadlines", "1h"), ("other", " --history latest --ttl 5m", "5m")]
    {
        run(&first, &folder, &format!("collection copy codes {to} --once{options}")).well();
        assert_eq!(deadlines(&first, to), wanted);
        assert_eq!(get(&first, &format!("collections/{to}"))["ttl"], ttl);
    }
    let (_data, new) = node();
    run(&new, &folder, "restore all.tar --overwrite").well();
    assert_eq!(deadlines(&new, "codes"), wanted);
}

#[test]
fn commands_say_when_deadlines_cannot_be_kept() {
    let (folder, first) = node();
    fill_codes(&first);
    warns(
        &run(&first, &folder, "export codes.csv --collection codes"),
        "cannot keep the deadlines of 2 documents",
    );
    warns(&run(&first, &folder, "collection copy codes full --history full --once"), "are not copied");
    assert_eq!(first.collection("full").len(), 3);

    run(&first, &folder, "export lines --collection codes").well();
    let (_data, new) = node();
    warns(&run(&new, &folder, "import lines"), "lose their deadlines");
    assert_eq!(new.collection("codes").len(), 3);
    assert!(deadlines(&new, "codes").iter().all(Value::is_null));
    assert!(run(&new, &folder, "import lines --collection x").failed(1).contains("name their collections"));
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn expired_documents_do_not_come_back_and_remove_no_newer_ones() {
    let (folder, node) = node();
    call(&node, "PUT collections/codes", json!({"history": "latest", "ttl": "4s"}));
    node.put("codes/gone", &json!({}));
    node.put("codes/renewed", &json!({"n": 1}));
    run(&node, &folder, "export lines").well();
    run(&node, &folder, "backup all.tar").well();
    node.until("both expire", |node| node.collection("codes").is_empty());
    node.put("codes/renewed?ttl=1h", &json!({"n": 2}));
    for words in ["import lines", "restore all.tar", "restore all.tar --overwrite"] {
        warns(&run(&node, &folder, words), "2 documents have expired");
        assert_eq!(json!(node.collection("codes")), json!({"renewed": {"n": 2}}), "{words}");
    }
}

/// Lets two nodes add a field each, and checks what can be done with the merged document.
fn check_oversized(history: &str, half: &Value) {
    let pair = Pair::new();
    let ((alice, bob), folder) = (pair.serve(), tempfile::tempdir().unwrap());
    call(&alice, "PUT collections/logs", json!({"history": history}));
    alice.put("logs/trip", &json!({"car": 9}));
    get(&alice, "sync?wait_ms=25000");
    call(&bob, "PUT network", json!({"online": false}));
    call(&alice, "PATCH documents/logs/trip", json!({"monday": half}));
    let refused = |request: &str, body: Value| assert!((400..500).contains(&send(&alice, request, &body).0));
    refused("PATCH documents/logs/trip", json!({"tuesday": half}));
    call(&bob, "PATCH documents/logs/trip", json!({"tuesday": half}));
    call(&bob, "PUT network", json!({"online": true}));
    alice.until("the merge", |node| node.document("logs/trip").unwrap().get("tuesday").is_some());
    drop(bob);

    call(&alice, "PATCH documents/logs/trip", json!({"car": 10, "done": true}));
    let whole = json!({"car": 100, "monday": half, "tuesday": half});
    call(&alice, "PUT documents/logs/trip", whole.clone());
    refused("PATCH documents/logs/trip", json!({"wednesday": vec![1_000; 1_000]}));
    run(&alice, &folder, "export lines").well();
    // While the killed peer counts as connected, it may seem to be ahead, which fails a backup.
    alice.until_answer("/api/v1/sync", |sync| sync["connected"] == 0);
    let saved = run(&alice, &folder, "backup all.tar");
    assert_eq!(saved.code, Some(0), "{}", saved.err);
    let merged = run(&alice, &folder, "restore all.tar");
    assert!(merged.code == Some(0) && !merged.err.contains("alone"), "{}", merged.err);
    for words in ["import lines", "restore all.tar", "restore all.tar --overwrite"] {
        let (_data, new) = node();
        call(&new, "PUT collections/logs", json!({"history": history}));
        let done = run(&new, &folder, words);
        assert_eq!(done.code, Some(0), "{words}: {}", done.err);
        assert!(new.document("logs/trip").as_ref() == Some(&whole), "{words}");
    }
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn document_that_merges_made_too_long_can_be_edited_imported_and_restored() {
    check_oversized("full", &json!("x".repeat(2_500_000)));
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn document_that_merges_gave_too_many_elements_can_be_edited_imported_and_restored() {
    for history in ["latest", "full"] {
        check_oversized(history, &json!(vec![0; 310_000]));
    }
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn only_admins_import_oversized_documents_and_only_up_to_a_bound() {
    let (folder, open) = node();
    let node = Setup::node("n", &folder.path().join("guarded")).set("PEAT_HTTP_ACCESS", "token").serve();
    for (rights, bytes, cause) in [
        ("write=*", 5 << 20, "an admin can import up to 12582912 bytes"),
        ("admin", 12 << 20, "larger than 12582912 bytes"),
    ] {
        let token = call(&open, "POST tokens", json!({"name": "app", "rights": rights}))["token"].take();
        let line = json!({"collection": "logs", "id": "a", "document": {"text": "x".repeat(bytes)}});
        fs::write(folder.path().join("lines"), line.to_string()).unwrap();
        let done = run_with(&node, folder.path(), "import lines", &[("PEAT_TOKEN", token.as_str().unwrap())]);
        assert!(done.code == Some(1) && done.err.contains(cause), "{}", done.err);
    }
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn partial_backup_says_so_when_it_is_made_and_restored() {
    let (folder, first) = node();
    let invited =
        call(&first, "POST members/invite", json!({"name": "van", "read": ["maps"], "write": ["orders"]}));
    let setup = |name: &str| Setup::node(name, &folder.path().join(name));
    let cases = [
        (setup("taker").set("PEAT_TAKE", "orders,maps"), "it takes only maps, orders"),
        (
            setup("van").set(SECRET, invited["invitation"].as_str().unwrap()),
            "its invitation lets it receive only maps",
        ),
    ];
    for (setup, gap) in cases {
        let node = setup.serve();
        node.put("orders/1", &json!({}));
        let (done, text) =
            (run(&node, &folder, "backup some.tar"), format!("{} is partial: {gap}", node.name));
        warns(&done, &text);
        assert_eq!(done.out, b"1 document and 0 blobs saved\n");
        assert!(String::from_utf8_lossy(&fs::read(folder.path().join("some.tar")).unwrap()).contains(gap));
        warns(&run(&first, &folder, "restore some.tar"), &text);
    }
}

#[test]
fn erasures_of_a_backup_outlast_a_change_of_the_secret() {
    let (folder, old) = node();
    for doc in ["p/cut", "p/erased"] {
        old.put(doc, &json!({"list": [1, 2]}));
    }
    run(&old, &folder, "backup before.tar").well();
    call(&old, "POST documents/p/cut/erase?keep=current", Value::Null);
    call(&old, "POST documents/p/erased/erase", Value::Null);
    let edited = json!({"list": [1, 2, 3]});
    old.put("p/cut", &edited);
    run(&old, &folder, "backup marked.tar").well();
    let new = Setup::node("new", &folder.path().join("new")).set(SECRET, &secret_text(2)).serve();
    run(&new, &folder, "restore before.tar").well();
    run(&new, &folder, "restore marked.tar").well();
    assert_eq!(json!(new.collection("p")), json!({"cut": edited}));
}

#[test]
fn each_marker_that_a_merge_leaves_out_gets_a_warning() {
    let (folder, old) = node();
    let docs = Vec::from_iter((0..120).map(|number| format!("p/k{number}")));
    for doc in &docs {
        old.put(doc, &json!({"n": 1}));
        call(&old, &format!("POST documents/{doc}/erase?keep=current"), Value::Null);
    }
    let mut backup = old.http();
    // With HTTP/1.0, the body has no chunks.
    backup.send(b"GET /api/v1/backup HTTP/1.0\r\nhost: localhost\r\n\r\n").unwrap();
    assert_eq!(backup.answer_head().unwrap().0, 200);
    let saved = backup.rest().unwrap();
    let unverified = String::from_utf8(saved).unwrap().replace(r#""verified":true"#, r#""verified":false"#);
    let new = Setup::node("new", &folder.path().join("new")).set(SECRET, &secret_text(2)).serve();
    let head = "content-type: application/x-ndjson\r\n";
    let answer = new.http().exchange("POST", "/api/v1/backup", head, unverified.as_bytes()).unwrap();
    let report: Value = serde_json::from_slice(&answer.body).unwrap();
    let notes = report["notes"].to_string();
    let unnamed = Vec::from_iter(docs.iter().filter(|doc| !notes.contains(&format!(" {doc} "))));
    assert!(unnamed.is_empty(), "{unnamed:?} have no warning: {report}");
}

#[test]
fn backup_of_another_formation_erases_only_with_the_option() {
    let (folder, production) = node();
    production.put("patients/1", &json!({"note": "allergy"}));
    run(&production, &folder, "backup production.tar").well();
    let staging = Setup::node("staging", &folder.path().join("staging")).set(SECRET, &secret_text(2)).serve();
    warns(&run(&staging, &folder, "restore production.tar"), "now obeys erasures");
    run(&staging, &folder, "collection drop patients --yes").well();
    staging.put("forms/1", &json!({}));
    run(&staging, &folder, "backup staging.tar").well();

    let skipped = run(&production, &folder, "restore staging.tar");
    warns(&skipped, "purge marker of patients/1");
    warns(&skipped, "skipped the erasures of 1 document");
    assert!(production.document("patients/1").is_some() && production.document("forms/1").is_some());

    let trusted = run(&production, &folder, "restore staging.tar --trust-markers");
    warns(&trusted, "has erased 1 document");
    assert_eq!(production.document("patients/1"), None);
    assert_eq!(get(&production, "former-keys")["former"], json!([]));
    // The node has these markers now, so its own backups need no option.
    run(&production, &folder, "backup own.tar").well();
    let own = run(&production, &folder, "restore own.tar");
    assert!(own.code == Some(0) && !own.err.contains("warning"), "{}", own.err);
}
