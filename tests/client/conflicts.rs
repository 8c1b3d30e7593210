//! The command `conflict`.

use peat_mesh_testing::{Pair, until};
use serde_json::{Value, json};

use crate::rig::{Done, Play, Scripted, Shell, program, refusal};

const JSON_TYPE: &str = "content-type: application/json\r\n";

fn listed(shell: &Shell, place: &str) -> Vec<Value> {
    serde_json::from_str(shell.run(&format!("conflict list {place} -o json")).well()).unwrap()
}

/// Creates a document, and writes each value to its field without knowing the other values.
fn write_concurrently(shell: &Shell, document: &str, field: &str, values: &[Value]) {
    let created = shell.run(&format!("put {document} {{}}"));
    let version = created.well().split_whitespace().last().unwrap();
    let path = format!("/api/v1/documents/{document}?based_on={version}");
    for value in values {
        let body = json!({ field: value }).to_string();
        let answer = shell.node.http().exchange("PUT", &path, JSON_TYPE, body.as_bytes());
        assert_eq!(answer.unwrap().status, 200);
    }
}

#[test]
fn lost_values_are_found_used_and_discarded() {
    let shell = Shell::new();
    for document in ["jobs/a", "jobs/b", "vans/c"] {
        write_concurrently(&shell, document, "n", &[json!(1), json!(2), json!(3)]);
    }
    assert_eq!(
        ["", "jobs", "jobs --limit 2", "jobs/a", "none"].map(|place| listed(&shell, place).len()),
        [6, 4, 4, 2, 0]
    );
    let cut = shell.run("conflict ls --limit 2 -o ndjson");
    assert!(cut.err.contains("raise --limit above 2"), "{}", cut.err);
    assert_eq!(String::from_utf8_lossy(&cut.out).lines().count(), 4);

    assert!(shell.run("conflict use jobs/a --all").failed(1).contains("several lost values"));
    let lost = &listed(&shell, "jobs/a")[0];
    let words = format!("conflict use jobs/a {} --acks 1", lost["id"]);
    assert_eq!(shell.run(&words).err, "peat-mesh-node: changed: used 1 conflict of jobs/a\n");
    assert_eq!(shell.node.document("jobs/a").unwrap()["n"], lost["value"]);
    let again = shell.run(&words);
    assert!(again.failed(1).contains("has no conflict"));
    shell.run(&again.hint()).well();

    let before = shell.node.document("jobs/b");
    shell.run("conflict discard jobs/b --all").well();
    assert_eq!((shell.node.document("jobs/b"), listed(&shell, "jobs/b").len()), (before, 0));
    assert!(shell.run("conflict discard jobs/b --all").err.contains("nothing changed"));
    shell.run("conflict discard vans/c").failed(2);
    shell.run("conflict list jobs/none").failed(1);
}

#[test]
fn late_work_is_applied_to_the_new_id() {
    let shell = Shell::new();
    for words in [r#"put jobs/a '{"note":"old"}'"#, "move jobs/a b"] {
        shell.run(words).well();
    }
    let late = shell.run(r#"patch jobs/a '{"note":"late"}'"#);
    assert!(late.code == Some(0) && late.warnings()[0].contains("jobs/a has moved to b"), "{}", late.err);
    let table = shell.run(&shell.run("conflict list jobs/a").hint());
    let cells = Vec::from_iter(table.well().lines().nth(1).unwrap().split_whitespace());
    assert_eq!(cells[2..7], ["late", "doc.note", "\"late\"", "\"old\"", "a"]);
    shell.run("conflict use jobs/b --all").well();
    assert_eq!(shell.node.document("jobs/b").unwrap()["note"], "late");
}

#[test]
fn conflict_that_deletes_its_document_needs_its_id() {
    let pair = Pair::new();
    let [here, there] = [&pair.alice, &pair.bob].map(|setup| Shell {
        node: setup.serve(),
        folder: tempfile::tempdir().unwrap(),
        variables: Vec::new(),
    });
    let set_online = |is_online: bool| {
        let body = json!({ "online": is_online }).to_string();
        assert_eq!(
            there.node.http().exchange("PUT", "/api/v1/network", JSON_TYPE, body.as_bytes()).unwrap().status,
            200
        );
    };
    for document in ["jobs/a", "jobs/b"] {
        here.node.put(document, &json!({"n": 1}));
        until("the document at the peer", || there.node.document(document).is_some());
    }
    set_online(false);
    for (shell, words) in [
        (&here, "rm jobs/a"),
        (&there, r#"patch jobs/a '{"n":2}'"#),
        (&here, "move jobs/b c"),
        (&there, "move jobs/b d"),
    ] {
        shell.run(words).well();
    }
    set_online(true);
    for (document, kind) in [("jobs/a", "deleted"), ("jobs/c", "forked")] {
        let find = || {
            listed(&here, "jobs").into_iter().find(|one| one["document"] == document && one["kind"] == kind)
        };
        until(kind, || find().is_some());
        assert!(here.run(&format!("conflict use {document} --all")).failed(1).contains("deletes"));
        let used = here.run(&format!("conflict use {document} {}", find().unwrap()["id"]));
        assert!(used.err.contains("deleted the document"), "{}", used.err);
        assert_eq!(here.node.document(document), None);
    }
}

#[test]
fn large_values_with_control_characters_are_short_lines_of_text() {
    let shell = Shell::new();
    let values = ["a", "b", "c"].map(|letter| json!(format!("\u{9b}2J{}", letter.repeat(2_200_000))));
    write_concurrently(&shell, "jobs/a", "\u{1b}[2J\n", &values);
    let table = shell.run("conflict list");
    assert_eq!(table.well().matches(char::is_control).collect::<String>(), "\n\n\n");
    assert!(table.out.len() < 1000 && values.contains(&listed(&shell, "jobs/a")[0]["value"]));
}

#[test]
fn search_continues_after_empty_pages_and_names_what_it_could_not_check() {
    let ok = |body: Value| {
        Play::Close(format!("HTTP/1.1 200 OK\r\ncontent-type: application/json\r\n\r\n{body}").into())
    };
    let conflict = json!({"id": "1", "kind": "forked", "field": "doc", "value": "z"});
    let server = Scripted::start(vec![
        ok(
            json!({"collections": [{"collection": "rows", "history": "latest"}, {"collection": "jobs"}, {"collection": "vans"}]}),
        ),
        ok(json!({"documents": [], "unreadable": ["a"], "next": "b"})),
        ok(json!({"documents": [{"id": "c", "conflicts": [conflict]}], "unreadable": [], "next": null})),
        Play::Close(refusal(409, "not taken")),
    ]);
    let done = Done::new(program(server.address, ".".as_ref(), &["conflict", "list"]).output().unwrap());
    assert!(
        done.err.contains("jobs/a was not checked") && done.err.contains("vans was not checked"),
        "{}",
        done.err
    );
    assert!(done.code == Some(1) && String::from_utf8_lossy(&done.out).contains("jobs/c"));
    assert!([(); 3].map(|()| server.request())[2].contains("/conflicts/jobs?after=b "));
}
