//! Edits of older versions, the history, and conflicts between two nodes.

use serde_json::{Map, Value, json};

use crate::id::NodeTag;
use crate::{ActorId, Document, DocumentError, Intent};

const NOW_MS: u64 = 1_797_465_600_000;

fn object(value: Value) -> Map<String, Value> {
    value.as_object().unwrap().clone()
}

fn node(number: u8) -> (Document, NodeTag) {
    let tag = NodeTag([number; 8]);
    (Document::new(&ActorId::from([[number + 100; 8], tag.0].concat())), tag)
}

fn json(document: &Document) -> Value {
    serde_json::from_str(&document.to_json().unwrap()).unwrap()
}

#[test]
fn a_lost_value_is_a_conflict_until_the_next_write() {
    let ((mut one, one_tag), (mut other, other_tag)) = (node(1), node(2));
    let base = one.put(&object(json!({"a": 1, "b": {"c": 1}, "list": [1, 2]})), NOW_MS).unwrap().unwrap();
    other.merge(&base).unwrap();
    let edit =
        one.put(&object(json!({"a": 2, "b": {"c": {"d": 5}}, "list": [7, 2]})), NOW_MS).unwrap().unwrap();
    let other_edit =
        other.put(&object(json!({"a": 3, "b": {"c": 8}, "list": [8, 2]})), NOW_MS).unwrap().unwrap();
    one.merge(&other_edit).unwrap();
    other.merge(&edit).unwrap();

    let conflicts = one.conflicts().unwrap();
    assert_eq!(conflicts, other.conflicts().unwrap());
    let fields: Vec<&str> = conflicts.iter().map(|conflict| conflict.field.as_str()).collect();
    assert_eq!(fields, ["doc.a", "doc.b.c", "doc.list[0]"]);
    let shown = json(&one);
    let values =
        [("2", "3", &shown["a"]), (r#"{"d":5}"#, "8", &shown["b"]["c"]), ("7", "8", &shown["list"][0])];
    for (conflict, (ones, others, shown)) in conflicts.iter().zip(values) {
        let shown = shown.to_string();
        let lost = if shown == ones { (others, Some(other_tag)) } else { (ones, Some(one_tag)) };
        assert_eq!((conflict.json.as_str(), conflict.node), lost);
        assert_eq!(conflict.at_ms, NOW_MS as i64);
    }
    one.put(&object(json!({"a": 4, "b": {"c": 9}, "list": [9, 2]})), NOW_MS).unwrap();
    assert_eq!(one.conflicts().unwrap(), []);
}

#[test]
fn an_edit_of_an_older_version_merges_everywhere() {
    let ((mut one, _), (mut other, _)) = (node(1), node(2));
    let mut changes = Vec::new();
    let mut versions = Vec::new();
    for number in 0..5 {
        changes.extend(one.put(&object(json!({"a": number, "b": 0, "c": 0})), NOW_MS).unwrap().unwrap());
        versions.push(one.heads().version());
    }
    // The same actor edits the same old version twice, and then the newest one.
    for (field, base) in [("b", &versions[1]), ("c", &versions[1]), ("d", &versions[4])] {
        let mut edited: Value = serde_json::from_str(&one.json_at(base).unwrap().unwrap()).unwrap();
        edited[field] = 7.into();
        changes.extend(one.write_based_on(base, &object(edited), &Intent::at(NOW_MS)).unwrap().unwrap());
    }
    changes
        .extend(one.put(&object(json!({"a": 4, "b": 7, "c": 7, "d": 7, "e": 1})), NOW_MS).unwrap().unwrap());
    assert_eq!(json(&one), json!({"a": 4, "b": 7, "c": 7, "d": 7, "e": 1}));
    assert!(!other.merge(&changes).unwrap().missing);
    assert_eq!((other.heads(), json(&other)), (one.heads(), json(&one)));
    let saved = one.save();
    let loaded = Document::load([&saved[..]], &ActorId::from([9; 16])).unwrap();
    assert_eq!(loaded.heads(), one.heads());

    let history = other.history(None, 100).unwrap();
    assert_eq!(history.len(), 9);
    assert!(history.iter().all(|change| change.node == Some(NodeTag([1; 8]))));
    assert_eq!(history[0].fields, ["doc.e"]);
    assert!(matches!(node(4).0.json_at(&versions[0]), Err(DocumentError::UnknownVersion { .. })));
}

#[test]
fn the_history_has_the_newest_change_first() {
    let ((mut one, one_tag), (mut other, other_tag)) = (node(1), node(2));
    let put = |document: &mut Document, number: u64, at_secs: u64| {
        document.put(&object(json!({ "a": number })), NOW_MS + at_secs * 1000).unwrap().unwrap()
    };
    let base = put(&mut one, 0, 5);
    other.merge(&base).unwrap();
    // The first time is before that of the base, but the change is still newer.
    let edits = [put(&mut other, 1, 0), put(&mut other, 2, 8)].concat();
    let late = [put(&mut one, 3, 7), put(&mut one, 4, 9)].concat();
    one.merge(&edits).unwrap();
    other.merge(&late).unwrap();
    for mut document in [one, other] {
        let history = document.history(None, 9).unwrap();
        let nodes: Vec<_> = history.iter().map(|change| change.node.unwrap()).collect();
        assert_eq!(nodes, [one_tag, other_tag, one_tag, other_tag, one_tag]);
        let before = document.history(Some(&history[1].version), 9).unwrap();
        assert_eq!(before, history[2..]);
    }
}
