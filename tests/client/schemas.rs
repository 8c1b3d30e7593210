//! Schemas: each way of writing, what an error shows, and the commands.

mod imports;

use std::fs;

use futures_util::{SinkExt, StreamExt};
use peat_mesh_testing::{PATIENCE, Process, Setup};
use serde_json::{Value, json};
use tokio::time::timeout;
use tokio_tungstenite::connect_async;

use crate::rig::Shell;

fn schema() -> Value {
    json!({"required": ["to"], "properties": {
        "to": {"type": "string"},
        "qty": {"type": "integer", "minimum": 1},
        "at": {"type": "string", "format": "date-time"},
        "list": {"items": {"type": "string", "pattern": "^[a-z]{1,200}$"}},
    }})
}

/// Sends a request such as `GET schemas` with further header lines.
fn send(node: &Process, headers: &str, line: &str, body: &Value) -> (u16, Value) {
    let (method, path) = line.split_once(' ').unwrap();
    let kind = match (method, body.is_array()) {
        ("PATCH", true) => "json-patch+json",
        ("PATCH", false) => "merge-patch+json",
        _ => "json",
    };
    let headers = format!("{headers}content-type: application/{kind}\r\n");
    let answer = node
        .http()
        .exchange(method, &format!("/api/v1/{path}"), &headers, body.to_string().as_bytes())
        .unwrap();
    (answer.status, answer.json())
}

#[track_caller]
fn accepted(node: &Process, line: &str, body: Value) -> Value {
    let (status, answer) = send(node, "", line, &body);
    assert!(status < 300, "{line}: {answer}");
    answer
}

fn paths(result: &Value) -> Vec<String> {
    let violations = result["violations"].as_array().into_iter().flatten();
    violations.map(|violation| violation["path"].as_str().unwrap().to_owned()).collect()
}

#[track_caller]
fn refused(node: &Process, line: &str, body: Value) -> Vec<String> {
    let (status, answer) = send(node, "", line, &body);
    assert_eq!(status, 422, "{line}: {answer}");
    paths(&answer)
}

#[test]
fn each_way_of_writing_is_checked_with_and_without_history() {
    for history in ["full", "latest"] {
        let shell = Shell::new();
        let node = &shell.node;
        accepted(node, "PUT collections/c", json!({ "history": history }));
        accepted(node, "PUT documents/c/old", json!({"qty": 0}));
        accepted(node, "PUT schemas/c", schema());
        let good = json!({"to": "Ulm", "at": {"$timestamp": "2026-01-01T00:00:00Z"}});
        accepted(node, "PUT documents/c/1", good.clone());
        let stored = node.collection("c");

        let bad = json!({"qty": 0});
        let both = ["/qty", "/to"];
        for line in ["POST documents/c", "PUT documents/c/1", "PUT documents/c/2"] {
            assert_eq!(refused(node, line, bad.clone()), both);
        }
        assert_eq!(refused(node, "PATCH documents/c/1", json!({"to": null})), ["/to"]);
        assert_eq!(
            refused(node, "PATCH documents/c/1", json!([{"op": "append", "path": "/list", "value": 1}])),
            ["/list/0"]
        );
        assert_eq!(
            refused(node, "PUT documents/c/1?based_on=body", json!({"base": good, "document": bad})),
            both
        );
        let put = |id: &str, document: &Value| json!({"op": "put", "collection": "c", "id": id, "document": document});
        assert_eq!(
            refused(node, "POST batch", json!({"operations": [put("2", &good), put("3", &bad)]})),
            both
        );
        assert_eq!(
            paths(&accepted(node, "POST edits", json!({"operations": [put("3", &bad)]}))["results"][0]),
            both
        );
        let line = json!({"collection": "c", "id": "3", "document": bad});
        assert_eq!(paths(&accepted(node, "POST import", line)["errors"][0]), both);
        fs::write(shell.folder.path().join("t.csv"), "id,qty\n4,0\n").unwrap();
        assert!(shell.run("import t.csv --collection c").err.contains("/qty: must be at least 1"));
        assert_eq!(refused(node, "PATCH documents/c/old", json!({"at": "noon"})), ["/at"]);
        assert_eq!(node.collection("c"), stored);

        accepted(node, "PATCH documents/c/old", json!({"note": "adds no violation"}));
        // The result counts, not the document in the request.
        accepted(node, "PUT documents/c/1?based_on=body", json!({"base": {"n": 1}, "document": {"n": 2}}));
        // The writer defers the first check for its steps, and the second one for its size.
        for count in [79, 400] {
            let mut list = vec!["a".repeat(200); count];
            accepted(node, "PUT documents/c/1", json!({"to": "Ulm", "list": list}));
            list[7] = "B".to_owned();
            assert_eq!(refused(node, "PUT documents/c/1", json!({"to": "Ulm", "list": list})), ["/list/7"]);
        }
        assert_eq!(node.document("c/1").unwrap()["list"][7], "a".repeat(200));
    }
}

#[test]
fn merged_counter_and_restored_version_are_checked_after_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let setup = Setup::node("n", folder.path());
    let node = setup.serve();
    let version = |receipt: Value| receipt["version"].as_str().unwrap().to_owned();
    let first = version(accepted(&node, "PUT documents/c/1", json!({"n": 1})));
    accepted(&node, "PUT schemas/c", schema());
    node.kill();
    let node = setup.serve();
    let base = version(accepted(
        &node,
        "PUT documents/c/1",
        json!({"to": {"$text": "Ulm"}, "qty": {"$counter": 4}}),
    ));
    let take = |count: i8| json!([{"op": "inc", "path": "/qty", "by": -count}]);
    accepted(&node, "PATCH documents/c/1", take(2));
    assert_eq!(refused(&node, &format!("PATCH documents/c/1?based_on={base}"), take(3)), ["/qty"]);
    assert_eq!(refused(&node, &format!("POST documents/c/1/restore?version={first}"), json!({})), ["/to"]);
    accepted(&node, "PATCH documents/c/1", take(1));
    assert_eq!(node.document("c/1").unwrap()["qty"], json!({"$counter": 1}));
}

#[test]
fn refusal_shows_nothing_of_a_document_that_the_client_cannot_read() {
    let shell = Shell::with_tokens();
    let header = |words: &str| {
        let token = String::from_utf8(shell.run(&format!("token create --name {words}")).out).unwrap();
        format!("authorization: Bearer {}\r\n", token.split_whitespace().last().unwrap())
    };
    let [admin, blind, ruled] = ["olga --admin", "sensor --write c", "anna --read '*' --write c"].map(header);
    let call = |who: &str, line: &str, body: Value| send(&shell.node, who, line, &body);
    call(&admin, "PUT documents/c/1", json!({"secret": "x", "qty": 0}));
    let mut strict = schema();
    strict["dependentSchemas"] = json!({"done": {"additionalProperties": {"type": "integer"}}});
    call(&admin, "PUT schemas/c", strict);

    assert_eq!(paths(&call(&ruled, "PATCH documents/c/1", json!({"done": 1})).1), ["/secret"]);
    let (status, answer) = call(&blind, "PATCH documents/c/1", json!({"done": 1}));
    assert!(status == 422 && !answer.to_string().contains("secret"), "{answer}");
    assert_eq!(paths(&call(&blind, "PATCH documents/c/1", json!({"done": 1, "at": 1})).1), ["/at"]);
    assert_eq!(paths(&call(&blind, "PUT documents/c/1", json!({"qty": 0})).1), ["/qty", "/to"]);
    call(&admin, "PUT rules/c", json!({"read": "doc.to == auth.name", "write": "true"}));
    assert_eq!(paths(&call(&ruled, "PUT documents/c/1", json!({"qty": 0})).1), ["/qty", "/to"]);
    assert_eq!(call(&ruled, "PATCH documents/c/1", json!({"done": 1})).0, 404);
    for line in ["POST import?ignore_schema=true", "GET schemas/c/violations", "GET documents/_schemas/c"] {
        assert_eq!(call(&ruled, line, json!({})).0, 403, "{line}");
    }
}

#[test]
fn commands_set_a_schema_and_list_all_unfit_documents() {
    let shell = Shell::new();
    let lines = (0..150).map(|id| json!({"collection": "c", "id": id.to_string(), "document": {}}));
    accepted(&shell.node, "POST import", lines.collect());
    let write = |text: &str| fs::write(shell.folder.path().join("f"), text).unwrap();
    write("\u{feff}required:\r\n  - to\r\n");
    shell.run("schema set c f").well();
    let checked = shell.run("schema check c -o json");
    let rows: Vec<Value> = serde_json::from_slice(&checked.out).unwrap();
    assert_eq!((checked.code, rows.len()), (Some(1), 150));
    assert_eq!(rows[0], json!({"id": "0", "path": "/to", "keyword": "required", "message": "is required"}));

    write("collections: {c: {schema: {required: [to]}}}");
    assert_eq!(shell.run("apply f --dry-run").well(), "");
    write("collections: {c: {schema: {required: to}}}");
    assert!(shell.run("apply f").failed(1).contains("/required"));
    write("collections: {d: {schema: {required: [to]}}}");
    shell.run("apply f --prune").well();
    assert!(shell.run("schema show c").failed(1).contains("has no schema"));
    assert_eq!(refused(&shell.node, "POST documents/d", json!({})), ["/to"]);
    shell.run("schema rm d").well();
    accepted(&shell.node, "POST documents/d", json!({}));

    let folder = tempfile::tempdir().unwrap();
    let file = shell.folder.path().join("f");
    let applying = Setup::node("m", folder.path()).set("PEAT_APPLY_FILE", file.to_str().unwrap()).serve();
    applying.until_ready();
    assert_eq!(refused(&applying, "POST documents/d", json!({})), ["/to"]);
}

#[test]
fn restore_and_copy_bring_the_schema_and_unfit_documents() {
    let source = Shell::new();
    accepted(&source.node, "PUT documents/c/old", json!({"qty": 0}));
    accepted(&source.node, "PUT schemas/c", schema());
    source.run("backup b.tar").well();
    let check = |shell: &Shell, words: &str, name: &str| {
        shell.run(words).well();
        assert_eq!(shell.node.document(&format!("{name}/old")), Some(json!({"qty": 0})), "{words}");
        assert_eq!(refused(&shell.node, &format!("POST documents/{name}"), json!({})), ["/to"]);
    };
    for options in ["", "--overwrite", "--overwrite --collection c"] {
        check(&Shell::new(), &format!("restore {}/b.tar {options}", source.folder.path().display()), "c");
    }
    check(&source, "collection copy c d --once", "d");
}

#[tokio::test]
async fn unfit_push_of_rxdb_gets_the_wrong_fields() {
    let shell = Shell::new();
    accepted(&shell.node, "PUT schemas/c", schema());
    let mut socket = connect_async(format!("ws://{}/api/v1/rxdb", shell.node.broker())).await.unwrap().0;
    let row = json!({"newDocumentState": {"id": "1", "qty": 1, "_deleted": false}});
    let push = json!({"id": "1", "collection": "c", "method": "masterWrite", "params": [[row]]});
    socket.send(push.to_string().into()).await.unwrap();
    let answer = timeout(PATIENCE, socket.next()).await.unwrap().unwrap().unwrap().to_string();
    assert!(answer.contains("/to: is required"), "{answer}");
    assert_eq!(shell.node.document("c/1"), None);
}

#[test]
fn keys_that_check_nothing_get_a_warning() {
    let shell = Shell::new();
    let (schema, warning) = (
        json!({"requierd": ["to"]}),
        "these keys are not JSON Schema keywords, so they check nothing: /requierd",
    );
    for line in ["PUT schemas/a", "GET schemas/a"] {
        assert_eq!(accepted(&shell.node, line, schema.clone())["warnings"], json!([warning]));
    }
    for (words, file) in [
        ("schema set b f", schema.clone()),
        ("apply f --prune", json!({"collections": {"c": {"schema": schema}}})),
    ] {
        fs::write(shell.folder.path().join("f"), file.to_string()).unwrap();
        let done = shell.run(words);
        assert!(
            done.code == Some(0) && matches!(done.warnings()[..], [line] if line.ends_with(warning)),
            "{}",
            done.err
        );
    }
    let (header, repeated) = ("content-type: application/json\r\n", br#"{"title": "a", "title": "b"}"#);
    let answer = shell.node.http().exchange("PUT", "/api/v1/schemas/d", header, repeated).unwrap().json();
    assert!(answer["warnings"].to_string().contains("duplicate key"), "{answer}");
}

#[test]
fn lenient_schema_outlasts_apply_copy_and_restore_until_it_is_set() {
    let shell = Shell::new();
    let schema = json!({"$schema": "http://json-schema.org/draft-07/schema#", "properties": {"a": {"format": "uuid"}}});
    let status = |shell: &Shell, name: &str| {
        send(&shell.node, "", &format!("POST documents/{name}"), &json!({"a": "7"})).0
    };
    accepted(&shell.node, "PUT schemas/old?lenient=true", schema.clone());
    accepted(&shell.node, "PUT schemas/new", schema.clone());
    let write = |value: Value| fs::write(shell.folder.path().join("f"), value.to_string()).unwrap();
    write(json!({"collections": {"old": {"schema": schema}, "new": {"schema": schema}}}));
    let applied = shell.run("apply f");
    assert!(
        matches!(applied.warnings()[..], [line] if line.contains("old: the schema is still interpreted as in")),
        "{}",
        applied.err
    );
    assert_eq!(["old", "new"].map(|name| status(&shell, name)), [201, 422]);
    shell.run("collection copy old copy --once").well();
    shell.run("backup b.tar").well();
    let restored = Shell::new();
    restored.run(&format!("restore {}/b.tar --overwrite", shell.folder.path().display())).well();
    assert_eq!(["old", "copy", "new"].map(|name| status(&restored, name)), [201, 201, 422]);
    write(schema);
    shell.run("schema set old f").well();
    assert_eq!(status(&shell, "old"), 422);
}
