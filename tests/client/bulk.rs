//! `import` and `export`.

use std::fs;
use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Child, Stdio};

use peat_mesh_testing::Process;
use serde_json::{Value, json};

use crate::rig::{Done, Play, Scripted, node, program, with_input};

fn run(node: SocketAddr, folder: &Path, words: &[&str]) -> Done {
    Done::new(program(node, folder, words).output().unwrap())
}

fn line(collection: &str, id: &str, document: &Value) -> String {
    format!("{}\n", json!({"collection": collection, "id": id, "document": document}))
}

/// Returns airports, some of them large enough that the pieces of a request end within lines.
fn airports(count: usize) -> String {
    let airport = |number: usize| {
        let country = ["DE", "FR", "PL"][number % 3];
        let document = json!({
            "name": format!("Flughafen №{number} \"Süd\"\n"),
            "country": country,
            "elevation_ft": number as f64 / 4.0,
            "position": {"lat": number % 90, "lon": -1.5},
            "remarks": "x".repeat(if number.is_multiple_of(100) { 50_000 } else { number % 7 }),
        });
        line("airports", &format!("A{number:05}"), &document)
    };
    (0..count).map(airport).collect()
}

fn sorted(text: &str) -> Vec<Value> {
    let mut lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    lines.sort_by_key(|line| line["id"].to_string());
    lines
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn exported_documents_can_be_imported_into_another_node() {
    let (_data, first) = node();
    let (_other_data, second) = node();
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let airports = airports(3_000);
    fs::write(folder.join("airports"), format!("{airports}{}", line("notes", "a", &json!({})))).unwrap();
    let imported = run(first.broker(), folder, &["import", "airports"]);
    assert_eq!(imported.well(), "3001 documents imported, 0 failed\n");

    let words = ["export", "copy", "--collection", "airports"];
    assert_eq!(run(first.broker(), folder, &words).well(), "3000 documents exported\n");
    let copy = fs::read_to_string(folder.join("copy")).unwrap();
    assert!(sorted(&copy) == sorted(&airports));
    let there = format!("http://{}", second.broker());
    run(first.broker(), folder, &["import", "copy", "--node", &there]).well();
    fs::write(folder.join("again.part"), "left by an earlier run").unwrap();
    run(second.broker(), folder, &["export", "again"]).well();
    assert_eq!(fs::metadata(folder.join("again")).unwrap().mode() & 0o777, 0o600);
    assert!(fs::read_to_string(folder.join("again")).unwrap() == copy);

    let filter = "doc.country == 'FR' && doc.elevation_ft < 2 && doc.name != 'a&b=+%'";
    run(first.broker(), folder, &["export", "some", "--filter", filter]).well();
    let ids: Vec<Value> = sorted(&fs::read_to_string(folder.join("some")).unwrap());
    let ids: Vec<_> = ids.iter().map(|line| line["id"].as_str().unwrap()).collect();
    assert_eq!(ids, ["A00001", "A00004", "A00007"]);
    assert_eq!(fs::read_dir(folder).unwrap().count(), 4, "partial files must be gone");
}

#[test]
fn import_reads_stdin_and_export_writes_stdout() {
    let (folder, node) = node();
    let (at, folder) = (node.broker(), folder.path());
    let airports = airports(500);
    let imported = with_input(&mut program(at, folder, &["import", "-"]), airports.trim_end().as_bytes());
    assert_eq!(imported.well(), "500 documents imported, 0 failed\n");
    let exported = run(at, folder, &["export", "-"]);
    assert!(sorted(exported.well()) == sorted(&airports));
}

#[test]
fn import_reports_failed_lines_and_writes_the_others() {
    let (folder, node) = node();
    let (at, folder) = (node.broker(), folder.path());
    let mut lines =
        [line("notes", "a", &json!({})), "\n{\"id\":7}\n".to_owned(), line("notes", "b", &json!(1))];
    lines[0].push_str(&line("notes", "c", &json!({})));
    fs::write(folder.join("notes"), lines.concat()).unwrap();
    let done = run(at, folder, &["import", "notes"]);
    assert_eq!(
        (done.code, &*String::from_utf8_lossy(&done.out)),
        (Some(1), "2 documents imported, 2 failed\n")
    );
    let errors = done.warnings();
    assert_eq!(errors.len(), 2, "{}", done.err);
    assert!(errors[0].contains("notes:4: ") && errors[1].contains("notes:5: "), "{}", done.err);
    assert_eq!(node.collection("notes").len(), 2);
    fs::write(folder.join("many"), "x\n".repeat(150)).unwrap();
    let done = run(at, folder, &["import", "many"]);
    assert!(
        done.err.contains("many:100: ") && done.err.contains("many: 50 more lines failed"),
        "{}",
        done.err
    );
}

/// Starts an import from a pipe, and waits until the node has its first line.
fn begin(node: &Process, folder: &Path) -> Child {
    let mut child = program(node.broker(), folder, &["import", "-"]).stdin(Stdio::piped()).spawn().unwrap();
    let text = [line("notes", "a", &json!({"n": 1})), "{\"collection\":".to_owned()].concat();
    child.stdin.as_mut().unwrap().write_all(text.as_bytes()).unwrap();
    node.until_document("notes/a", &json!({"n": 1}));
    child
}

/// Waits until the process ends, while its standard input stays open.
fn end(mut child: Child) -> Done {
    let _pipe = child.stdin.take();
    Done::new(child.wait_with_output().unwrap())
}

#[test]
fn import_fails_with_a_remedy_when_the_node_dies() {
    let (folder, node) = node();
    let child = begin(&node, folder.path());
    node.kill();
    let done = end(child);
    assert!(done.failed(1).contains("connection to http://"), "{}", done.err);
    assert!(done.err.contains("run the same command again"), "{}", done.err);
}

#[test]
#[ignore = "extended: a long run of real processes"]
fn stopping_node_reports_at_which_line_an_import_ended() {
    let (folder, node) = node();
    let child = begin(&node, folder.path());
    node.signal("TERM");
    let done = end(child);
    assert!(done.failed(1).contains("the import stopped at line 2, repeat it from there"), "{}", done.err);
    assert!(node.ended().status.success());
}

#[test]
fn incomplete_export_never_gets_the_file_name() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let text = line("notes", "a", &json!({}));
    let head = "HTTP/1.1 200 OK\r\ncontent-type: application/x-ndjson\r\ntransfer-encoding: chunked\r\n\r\n";
    // The chunk that ends the response is missing.
    let answer = format!("{head}{:x}\r\n{text}\r\n", text.len());
    let cut = || Scripted::start(vec![Play::Close(answer.clone().into())]).address;
    fs::write(folder.join("notes"), "old").unwrap();
    let done = run(cut(), folder, &["export", "notes"]);
    assert!(done.failed(1).contains("notes was not written"), "{}", done.err);
    assert_eq!(fs::read_to_string(folder.join("notes")).unwrap(), "old");
    assert_eq!(fs::read_dir(folder).unwrap().count(), 1);
    let done = run(cut(), folder, &["export", "-"]);
    assert_eq!((done.code, &*String::from_utf8_lossy(&done.out)), (Some(1), &*text));
    assert!(done.err.contains("the output is incomplete"), "{}", done.err);
}

#[test]
fn refused_requests_leave_no_file() {
    let (_data, node) = node();
    let folder = tempfile::tempdir().unwrap();
    let (at, folder) = (node.broker(), folder.path());
    node.put("notes/a", &json!({}));
    let words = ["export", "notes", "--collection", "notes", "--filter", "doc.a =="];
    assert!(run(at, folder, &words).failed(1).contains("at character"));
    let page = b"HTTP/1.1 200 OK\r\ncontent-length: 14\r\n\r\n<h1>Hello</h1>".to_vec();
    let other = Scripted::start(vec![Play::Close(page)]);
    assert!(run(other.address, folder, &["export", "notes"]).failed(1).contains("is unavailable"));
    assert!(run(at, folder, &["import", "nowhere"]).failed(1).contains("nowhere: No such file"));
    assert!(run(at, folder, &["import"]).failed(2).contains("<FILE>"));
    assert!(run(at, folder, &["export", "notes", "--node", "ftp://a:1"]).failed(2).contains("not an HTTP"));
    assert_eq!(fs::read_dir(folder).unwrap().count(), 0);
}

#[test]
fn output_name_that_promises_another_format_is_rejected_before_a_file_is_touched() {
    let (_data, node) = node();
    let folder = tempfile::tempdir().unwrap();
    let run = |words: &[&str]| run(node.broker(), folder.path(), words);
    node.put("notes/a", &json!({}));
    for (command, name, status) in [
        ("export", "notes.XLSX", 2),
        ("export", "notes.tsv", 2),
        ("export", "notes.csv.gz", 2),
        ("export", "notes.tar", 2),
        ("backup", "all.tar.gz", 2),
        ("backup", "all.tar.age", 2),
        ("backup", "all.ndjson", 2),
        ("relay-keys", "keys.yaml", 64),
    ] {
        let file = folder.path().join(name);
        fs::write(&file, "old").unwrap();
        assert!(run(&[command, name]).failed(status).contains("promises"), "{command} {name}");
        assert_eq!(fs::read_to_string(&file).unwrap(), "old");
        fs::remove_file(file).unwrap();
    }
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
    for name in ["a.json", "a.txt", "a.2026-03-01", "a.db"] {
        run(&["backup", name]).well();
        run(&["export", name]).well();
    }
    run(&["export", "a.jsonl"]).well();
    run(&["export", "a.xlsx", "--format", "ndjson"]).well();
    run(&["export", "a.tsv", "--format", "csv", "--delimiter", "tab", "--collection", "notes"]).well();
}

#[test]
fn missing_values_can_begin_with_a_dash_but_cannot_be_an_option() {
    let (_data, node) = node();
    let folder = tempfile::tempdir().unwrap();
    let run = |words: &[&str]| {
        run(node.broker(), folder.path(), &[&["import", "in.csv", "--collection", "c"], words].concat())
    };
    fs::write(folder.path().join("in.csv"), "id,x,y,z\na,1,2,3\nb,-,-999,\\N\n").unwrap();
    assert!(run(&["--missing", "--preview"]).failed(2).contains("expected values"));
    let done = run(&["--missing", "-", "--missing", "-999,\\N"]);
    assert!(done.code == Some(0) && done.err.contains("cells that count as empty"), "{}", done.err);
    assert_eq!(node.document("c/a"), Some(json!({"x": 1, "y": 2, "z": 3})));
    assert_eq!(node.document("c/b"), Some(json!({})));
}

#[test]
fn tables_are_previewed_imported_and_exported() {
    let (_data, node) = node();
    let folder = tempfile::tempdir().unwrap();
    let run = |words: &[&str]| run(node.broker(), folder.path(), words);
    fs::write(folder.path().join("in.CSV"), "Nr;R&D;kg;Text\n0001;7;1,5;\"a\nb\"\n").unwrap();
    assert!(run(&["import", "in.CSV"]).failed(2).contains("--collection"));
    let preview = run(&["import", "in.CSV", "--preview"]);
    assert!(
        preview.well().lines().any(|line| line.starts_with("kg ") && line.ends_with("[1.5]")),
        "{}",
        preview.well()
    );
    let imported = run(&["import", "in.CSV", "--collection", "c", "--id", "nr", "--type", "R&D=text"]);
    assert_eq!(imported.well(), "1 document imported, 0 failed\n");
    assert_eq!(node.document("c/0001"), Some(json!({"Nr": "0001", "R&D": "7", "kg": 1.5, "Text": "a\nb"})));
    assert_eq!(run(&["export", "out.csv", "--collection", "c"]).well(), "1 document exported\n");
    let exported = fs::read_to_string(folder.path().join("out.csv")).unwrap();
    assert_eq!(exported, "\u{feff}id,Nr,R&D,Text,kg\r\n0001,0001,7,\"a\nb\",1.5\r\n");

    with_input(&mut program(node.broker(), folder.path(), &["put", "c/a"]), b"\xff\xfe{\0}\0").well();
    assert_eq!(node.document("c/a"), Some(json!({})));
}
