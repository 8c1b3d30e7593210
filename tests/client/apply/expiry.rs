//! A `ttl` or a retention that a later file omits.

use peat_mesh_testing::Process;
use serde_json::{Value, json};

use super::by_node::Site;
use super::{apply_bytes, messages, settings};
use crate::rig::{Shell, node};

const WITH_AGES: &str = "collections:
  positions: {history: latest, ttl: 1h}
  orders: {delete_after: 2d, purge_after: 30d}
";
const WITHOUT_AGES: &str = "collections:
  positions: {history: latest}
  orders: {history: full}
";
/// What remains in YAML if you delete the last line of each collection.
const ONLY_NAMES: &str = "collections:\n  positions:\n  orders:\n";

/// Returns the `ttl` of `positions`, and the retention of `orders`.
pub(super) fn ages(node: &Process) -> Value {
    let retention = node.get("/api/v1/retention/orders").1;
    json!([settings(node, "positions")[1], retention["delete_after"], retention["purge_after"]])
}

#[track_caller]
fn apply(node: &Process, file: &str) -> String {
    messages(&apply_bytes(node, &[], file.as_bytes())).join("\n")
}

#[test]
fn command_ends_the_ages_that_a_file_omits_for_a_collection_that_it_names() {
    let (_folder, node) = node();
    for file in [WITHOUT_AGES, ONLY_NAMES] {
        apply(&node, WITH_AGES);
        apply(&node, "collections: {other: {history: latest}}");
        let planned = apply_bytes(&node, &["--dry-run"], file.as_bytes());
        assert_eq!(planned.well().lines().count(), 2, "{file}");
        assert_eq!(ages(&node), json!(["1h", "2d", "30d"]), "{file}");

        apply(&node, file);
        assert_eq!(ages(&node), json!([null, null, null]), "{file}");
        assert_eq!(settings(&node, "positions")[0], "latest", "{file}");
    }
}

#[test]
fn ages_that_an_admin_has_set_or_changed_stay_until_a_file_has_them() {
    let shell = Shell::new();
    let set_by_hand = |ttl: &str, age: &str| {
        shell.run(&format!("collection set positions --history latest --ttl {ttl}")).well();
        shell.run(&format!("collection set orders --delete-after {age} --purge-after 30d")).well();
    };
    set_by_hand("1h", "2d");
    let said = apply(&shell.node, WITHOUT_AGES);
    assert!(said.contains("kept without --prune: the retention of orders, the ttl of positions"), "{said}");
    assert_eq!(ages(&shell.node), json!(["1h", "2d", "30d"]));

    // The file changes nothing, as one that version 0.7 has applied.
    assert!(apply(&shell.node, WITH_AGES).starts_with("nothing changed"));
    apply(&shell.node, WITHOUT_AGES);
    assert_eq!(ages(&shell.node), json!([null, null, null]));

    apply(&shell.node, WITH_AGES);
    set_by_hand("3h", "4d");
    apply(&shell.node, WITHOUT_AGES);
    assert_eq!(ages(&shell.node), json!(["3h", "4d", "30d"]));
}

#[test]
fn node_ends_the_ages_that_its_file_omits() {
    for file in [WITHOUT_AGES, ONLY_NAMES] {
        let site = Site::new(WITH_AGES);
        let node = site.node("n").serve();
        assert_eq!(ages(&node), json!(["1h", "2d", "30d"]));
        node.stop();
        site.write(file);
        assert_eq!(ages(&site.node("n").serve()), json!([null, null, null]), "{file}");
    }
}

#[test]
fn running_node_ends_an_omitted_ttl_but_not_the_retention_of_an_admin() {
    let site = Site::new(WITH_AGES);
    let node = site.node("n").serve();
    site.run(&node, "collection set orders --delete-after 4d");
    let lines_count = node.lines_count();
    site.write(WITHOUT_AGES);
    node.line_after(lines_count, |line| line.contains("Applied "));
    assert_eq!(ages(&node), json!([null, "4d", "30d"]));
}
