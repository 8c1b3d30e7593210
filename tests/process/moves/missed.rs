//! Puts to the old id whose clients do not know the move.

use super::*;

/// Returns the job with other values.
fn form(changes: &Value) -> Value {
    let mut form = job();
    form.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    form
}

fn link(node: &Process, id: &str) -> Value {
    node.document(&format!("p/{id}")).unwrap()["moved_to"].clone()
}

#[test]
fn put_keeps_the_link_and_the_listed_work_and_counts_once() {
    let pair = Pair::new();
    let (node, other) = pair.serve();
    node.put("p/a", &job());
    move_to(&node, "a", "b", 201);
    patch(&node, "a", None, &json!({"note": "gas leak", "site": {"gate": "south"}}));
    patch(&node, "a", None, &work("first"));
    let before = (conflicts(&node, "b"), version(&node, "a"));
    assert_eq!(node.put("p/a", &job()).0, 200);
    assert_eq!((conflicts(&node, "b"), version(&node, "a")), before);

    for _ in 0..2 {
        node.put("p/a", &form(&json!({"note": "nobody home", "log": ["created", "rang"]})));
    }
    assert_eq!((&conflicts(&node, "b")[..4], link(&node, "a")), (&before.0[..], json!("b")));
    let own = [r#"late a doc.log=["created","first","rang"]"#, r#"late a doc.note="nobody home""#];
    assert_eq!(listed(&node, "b")[4..], own);
    other.until("the work has arrived", |other| other.collection("p") == node.collection("p"));
    assert_eq!(conflicts(&other, "b"), conflicts(&node, "b"));
    resolve(&node, "b", "use");
    assert_eq!((listed(&node, "b"), sums(&node, "b")), (vec![], json!(["created first rang", 3])));
}

#[test]
fn further_saves_of_a_form_build_on_the_earlier_ones() {
    let pair = Pair::new();
    let node = pair.alice.serve();
    let order = |stops: Value, count: u32, text: &str, state: &str| json!({"stops": stops, "n": {"$counter": count}, "text": {"$text": text}, "state": state});
    node.put("p/a", &order(json!([]), 1, "hi", "open"));
    move_to(&node, "a", "b", 201);
    node.put("p/a", &order(json!([{"id": 2, "kg": 1}]), 3, "hi you", "canceled"));
    patch(&node, "a", None, &json!([{"op": "inc", "path": "/n", "by": 10}]));
    for _ in 0..3 {
        node.put("p/a", &order(json!([{"id": 2, "kg": 2}]), 4, "hi you all", "open"));
    }
    resolve(&node, "b", "use");
    assert_eq!(node.document("p/b").unwrap(), order(json!([{"id": 2, "kg": 2}]), 14, "hi you all", "open"));
}

#[test]
fn import_of_an_export_keeps_late_work_listed_and_a_restore_undoes_the_move() {
    let pair = Pair::new();
    let node = pair.alice.serve();
    let import = |query: &str, document: Value| {
        let line = json!({"collection": "p", "id": "a", "document": document}).to_string();
        let report =
            send(&node, &format!("POST import{query}"), "content-type: application/x-ndjson\r\n", &line);
        assert_eq!(report.json()["imported"], 1);
    };
    import("", job());
    move_to(&node, "a", "b", 201);
    // A long history takes another way through the writer.
    for count in 0..=70 {
        patch(&node, "a", None, &json!({"note": count}));
    }
    import("", job());
    import("", form(&json!({"moved_to": "b"})));
    assert_eq!(listed(&node, "b"), ["late a doc.note=70", "late a doc.note=null"]);
    import("?ignore_schema=true", job());
    assert_eq!(node.document("p/a"), Some(job()));
}

#[test]
fn put_with_a_base_replaces_only_the_late_work_that_it_has_seen() {
    let pair = Pair::new();
    let node = pair.alice.serve();
    node.put("p/a", &job());
    move_to(&node, "a", "b", 201);
    let note = |text: &str| form(&json!({"note": text}));
    for (base, document) in [
        (json!({}), json!({"note": "gas", "log": ["created"]})),
        (note("gas"), note("gas leak")),
        (job(), note("nobody home")),
    ] {
        assert_eq!(node.put("p/a?based_on=body", &json!({"base": base, "document": document})).0, 200);
    }
    assert_eq!(listed(&node, "b"), [r#"late a doc.note="gas leak""#, r#"late a doc.note="nobody home""#]);

    check(&node, "DELETE documents/p/b", "", 204);
    let first = json!({"use": [conflicts(&node, "a")[0]["id"]]});
    check(&node, "POST documents/p/a/conflicts", &first.to_string(), 200);
    assert_eq!(node.document("p/a").unwrap(), note("gas leak"));
}

#[test]
fn put_keeps_earlier_conflicts_and_the_files_that_it_overwrites() {
    let pair = Pair::new();
    let (node, other) = pair.serve();
    let hashes = ["a", "b", "c", "d"].map(|digit| digit.repeat(64));
    let file = |at: usize| json!({"$blob": hashes[at]});
    node.put("p/a", &job());
    let base = version(&node, "a");
    for at in [0, 1] {
        patch(&node, "a", Some(&base), &json!({"plan": file(at)}));
    }
    move_to(&node, "a", "b", 201);
    patch(&node, "a", None, &json!({"photo": file(2)}));
    let before = conflicts(&node, "b");
    node.put("p/a", &form(&json!({"photo": file(3), "plan": file(3)})));
    other.until("the work has arrived", |other| other.collection("p") == node.collection("p"));
    for node in [&node, &other] {
        assert_eq!(conflicts(node, "b")[..2], before);
        for hash in &hashes {
            assert!(
                node.get(&format!("/api/v1/blobs/{hash}/status")).1["references"].as_u64() > Some(0),
                "{hash}"
            );
        }
    }
}

#[test]
fn writes_that_know_or_name_the_link_remove_it() {
    let pair = Pair::new();
    let node = pair.alice.serve();
    let put = |doc: &str, body: &Value| assert!(node.put(&format!("p/{doc}"), body).0 < 300);
    let ids = ["match", "version", "base", "null", "patch", "delete", "erase", "restore", "changed"];
    let first = ids.map(|id| node.put(&format!("p/{id}"), &job()).1["version"].take());
    for id in ids {
        move_to(&node, id, &format!("new-{id}"), 201);
    }
    let lines = format!("{JSON}if-match: \"{}\"\r\n", version(&node, "match"));
    assert_eq!(send(&node, "PUT documents/p/match", &lines, &job().to_string()).status, 200);
    put(&format!("version?based_on={}", version(&node, "version")), &job());
    put("base?based_on=body", &json!({"base": node.document("p/base"), "document": job()}));
    put("null", &form(&json!({"moved_to": null})));
    patch(&node, "patch", None, &json!({"moved_to": null}));
    check(&node, "DELETE documents/p/delete", "", 204);
    check(&node, "POST documents/p/erase/erase", "", 200);
    check(
        &node,
        &format!("POST documents/p/restore/restore?version={}", first[7].as_str().unwrap()),
        "",
        200,
    );
    patch(&node, "changed", None, &json!({"moved_to": "Ulm"}));
    put("own", &json!({"moved_to": "Ulm"}));
    for id in ["delete", "erase", "changed", "own"] {
        put(id, &job());
    }
    for id in ids.into_iter().chain(["own"]) {
        assert_eq!(link(&node, id), Value::Null, "{id}");
    }
}

#[test]
fn form_that_repeats_the_null_of_its_model_keeps_the_link() {
    let pair = Pair::new();
    let node = pair.alice.serve();
    node.put("p/a", &json!({"moved_to": null}));
    move_to(&node, "a", "b", 201);
    for saved in [json!({"moved_to": null, "n": 1}), json!({"n": 2})] {
        node.put("p/a", &saved);
    }
    assert_eq!(listed(&node, "b"), ["late a doc.n=1", "late a doc.n=2"]);
}

#[test]
fn put_does_not_reveal_the_late_work_in_a_hidden_document() {
    let data = tempfile::tempdir().unwrap();
    let node = Setup::node("depot", data.path()).set("PEAT_HTTP_ACCESS", "token").serve();
    let [admin, ben] = [login("admin", Rights::admin()), login("ben", "read=p write=p".parse().unwrap())];
    for (request, body) in [
        ("PUT rules/p", r#"{"read":"doc.driver == auth.name","write":"auth.name == 'ben'"}"#),
        ("PUT documents/p/a", r#"{"driver":"anna"}"#),
        ("POST documents/p/a/move", r#"{"to":"b"}"#),
        ("PUT documents/p/a", r#"{"driver":"anna","secret":1}"#),
        ("PUT schemas/p", r#"{"additionalProperties":{"type":"string"}}"#),
    ] {
        assert!(send(&node, request, &admin, body).status < 300, "{request}");
    }
    let put = |body| send(&node, "PUT documents/p/a", &ben, body);
    assert_eq!([put(r#"{"driver":"ben"}"#).status, put(r#"{"driver":"carl"}"#).status], [403, 200]);
    let unfit = put(r#"{"driver":7}"#);
    assert_eq!((unfit.status, unfit.json().to_string().contains("secret")), (422, false));
}

#[test]
fn every_kind_of_write_to_an_old_id_names_the_move_until_the_id_is_reused() {
    let pair = Pair::new();
    let node = pair.alice.serve();
    node.put("p/a", &job());
    let before = version(&node, "a");
    assert_eq!(move_to(&node, "a", "b", 201).get("moved_to"), None);
    let next = json!({"customer": "Bakery"});
    let operations = json!({"operations": [{"op": "put", "collection": "p", "id": "a", "document": next}]});
    let [body, operations] = [&next, &operations].map(Value::to_string);
    let merge_patch = "content-type: application/merge-patch+json\r\n";
    for response in [
        check(&node, "PUT documents/p/a", &body, 200),
        check(&node, "PUT documents/p/a?acks=1", &body, 200),
        check(&node, &format!("PUT documents/p/a?based_on={before}"), &body, 200),
        send(&node, "PATCH documents/p/a", merge_patch, r#"{"task":"oven"}"#).json(),
        check(&node, "POST batch", &operations, 200)["results"][0].clone(),
        check(&node, "POST edits", &operations, 200)["results"][0].clone(),
    ] {
        assert_eq!(response["moved_to"], "b", "{response}");
        let note = response["notes"][0].as_str().unwrap();
        assert!(note.contains("p/a has moved to b") && note.contains("delete the old document"), "{note}");
    }
    let line = json!({"collection": "p", "id": "a", "document": next}).to_string();
    for (query, content, line) in
        [("", line.as_str(), 1), ("?collection=p", "id,customer\nz,Mill\na,Bakery\n", 3)]
    {
        let report =
            send(&node, &format!("POST import{query}"), "content-type: text/plain\r\n", content).json();
        assert!(report["notes"].to_string().contains(&format!("line {line} has moved to b.")), "{report}");
    }

    resolve(&node, "b", "discard");
    check(&node, "DELETE documents/p/a", "", 204);
    for status in [201, 200] {
        let response = check(&node, "PUT documents/p/a", &body, status);
        assert_eq!((response.get("moved_to"), response.get("notes")), (None, None));
    }
    assert_eq!((node.document("p/a"), listed(&node, "b")), (Some(next), vec![]));
}

#[test]
fn response_names_no_move_for_a_field_of_the_app_or_to_a_caller_that_may_not_read() {
    let data = tempfile::tempdir().unwrap();
    let node = Setup::node("depot", data.path()).set("PEAT_HTTP_ACCESS", "token").serve();
    let [admin, sensor] = [login("admin", Rights::admin()), login("sensor", "write=p".parse().unwrap())];
    for (request, body) in [
        ("PUT documents/p/own", r#"{"moved_to":"a"}"#),
        ("PUT documents/p/a", "{}"),
        ("POST documents/p/a/move", r#"{"to":"b"}"#),
    ] {
        assert_eq!(send(&node, request, &admin, body).status, 201, "{request}");
    }
    let patching = admin.replace("application/json", "application/merge-patch+json");
    for (request, lines, moved_to) in [
        ("PATCH documents/p/own", &patching, None),
        ("PUT documents/p/a", &sensor, None),
        ("PUT documents/p/a", &admin, Some(&json!("b"))),
    ] {
        let response = send(&node, request, lines, r#"{"n":1}"#);
        assert_eq!((response.status, response.json().get("moved_to")), (200, moved_to), "{request}");
        assert_eq!(response.json().get("notes").is_some(), moved_to.is_some(), "{request}");
    }
}
