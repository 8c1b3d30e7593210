//! Merge keys, repeated keys and the limits of YAML.

use std::fs;

use peat_mesh_testing::Setup;
use serde_json::json;

use super::{apply, apply_bytes};
use crate::rig::{Shell, node};

const REPEATED: &str = r#"{"collections": {"c": {"schema": {"required": ["a"], "required": ["b"]}}}}"#;

fn with_many_aliases() -> String {
    format!(
        "collections:\n  c:\n    schema:\n      title: &t {}\n      examples: [{}]\n",
        "x".repeat(50_000),
        "*t, ".repeat(20_000)
    )
}

#[test]
fn merge_keys_work_at_each_level() {
    let (_folder, node) = node();
    let text = "collections:
  <<: {2024: &short {history: latest, ttl: 90}}
  a: &a
    <<: *short
    ttl: 1h
    schema: &one {required: [to], title: one}
    indexes: &indexes {i: {fields: [doc.i]}}
  b:
    schema: &two {<<: *one, title: '007', enum: [NO, 'true']}
    indexes: {<<: *indexes, j: {geo: doc.j}}
    rule: {<<: [{read: doc.open}, {read: 'true', write: false}]}
  c: {schema: {items: {<<: *two}}, delete_after: 30d}
";
    apply_bytes(&node, &[], text.as_bytes()).well();
    let (i, two) =
        (json!({"fields": ["doc.i"]}), json!({"required": ["to"], "title": "007", "enum": ["NO", "true"]}));
    let same = json!({
        "2024": {"history": "latest", "ttl": "90s"},
        "a": {"history": "latest", "ttl": "1h", "schema": {"required": ["to"], "title": "one"}, "indexes": {"i": i}},
        "b": {"schema": two, "indexes": {"i": i, "j": {"geo": "doc.j"}}, "rule": {"read": "doc.open", "write": "false"}},
        "c": {"schema": {"items": two}, "delete_after": "30d"},
    });
    assert_eq!(apply(&node, &["--dry-run", "--prune"], &same).well(), "");
}

#[test]
fn files_that_lose_a_part_or_exceed_a_limit_are_refused_with_the_cause() {
    let (_folder, node) = node();
    let many_values = format!("a: &a [{}]\ncollections: [{}]", "1,".repeat(1_000), "*a,".repeat(1_000));
    for (file, cause) in [
        (REPEATED.to_owned(), r#"duplicate key "required" at line 1"#),
        ("collections: {a: {<<: 1}}".to_owned(), "collections.a: the merge key << needs an object"),
        ("collections: {a: {<<: {}, <<: {}}}".to_owned(), "<<: [*one, *other]"),
        ("collections: {a: {<<: {histroy: full}}}".to_owned(), "collections.a: unknown field `histroy`"),
        ("collections: &a {a: *a}".to_owned(), "100 levels"),
        (with_many_aliases(), "16777216 bytes"),
        (many_values, "250000 values"),
        (format!("collections: [{}]", "1,".repeat(1_000_000)), "250000 values"),
        (format!("collections:\n  a: {}", "[".repeat(1_000_000)), "line 2: more than 256 brackets"),
        (format!("collections: {}", "[']',".repeat(100_000)), "256 brackets"),
    ] {
        let done = apply_bytes(&node, &[], file.as_bytes());
        assert!(done.failed(1).contains(cause), "{cause}: {}", done.err);
    }
    let patterns = "      - {title: '[[', description: \"{\"} # [\n".repeat(300);
    apply_bytes(
        &node,
        &[],
        format!("collections:\n  a:\n    schema:\n      examples:\n{patterns}").as_bytes(),
    )
    .well();
}

#[test]
fn schema_set_reads_its_file_like_apply() {
    let shell = Shell::new();
    let set = |text: &str| {
        fs::write(shell.folder.path().join("f"), text).unwrap();
        shell.run("schema set c f")
    };
    assert!(set(r#"{"required": ["a"], "required": []}"#).failed(1).contains("duplicate key"));
    assert!(set("required: [a]\nrequired: []").failed(1).contains("duplicate key"));
    set("<<: {required: [a]}").well();
    assert_eq!(shell.node.get("/api/v1/schemas/c").1["schema"], json!({"required": ["a"]}));
}

#[test]
fn node_starts_with_a_repeated_key_and_outlives_too_many_aliases() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("mesh");
    fs::write(&file, REPEATED).unwrap();
    let node =
        Setup::node("n", &folder.path().join("n")).set("PEAT_APPLY_FILE", file.to_str().unwrap()).serve();
    assert!(node.line_with("duplicate key").contains("read as in version 0.4"));
    for (text, cause) in
        [(REPEATED.replace("\"b\"", "\"c\""), "duplicate key"), (with_many_aliases(), "aliases")]
    {
        fs::write(&file, text).unwrap();
        node.line(|line| line.contains("keeps its settings") && line.contains(cause));
    }
    assert_eq!(node.get("/api/v1/ready").0, 200);
    assert_eq!(node.get("/api/v1/schemas/c").1["schema"], json!({"required": ["b"]}));
}
