//! Tests with one replica: writing, reading, and refused values.

use super::*;

#[test]
fn a_document_reads_as_it_was_put() {
    let json =
        r#"{"":0,"a":{"b":[1,-2,[],{}],"c":"x\n\"y\""},"f":1.0,"n":null,"t":true,"u":18446744073709551615}"#;
    let doc = with(1, json);
    assert_eq!(doc.to_json().unwrap(), json);
    check_reads(&doc, json);
}

#[test]
fn tagged_values_come_out_as_they_went_in() {
    let json =
        r#"{"b":{"$bytes":"AP8="},"c":{"$counter":-5},"l":[{"$counter":1},{"$text":""}],"t":{"$text":"hé"}}"#;
    assert_eq!(with(1, json).to_json().unwrap(), json);
    let doc = with(1, r#"{"at":{"$timestamp":"2026-01-01T02:00:00.5+02:00"}}"#);
    assert_eq!(doc.to_json().unwrap(), r#"{"at":{"$timestamp":"2026-01-01T00:00:00.500Z"}}"#);
}

#[test]
fn a_type_key_beside_other_keys_has_no_meaning() {
    let json = r#"{"$counter":7,"a":{"$counter":"x","y":1},"b":{"$other":1}}"#;
    assert_eq!(with(1, json).to_json().unwrap(), json);
}

#[test]
fn tagged_values_of_wrong_type_are_refused_with_their_path() {
    for (json, path) in [
        (r#"{"a":[{"$counter":1.5}]}"#, "/a/0"),
        (r#"{"a/b":{"$text":1}}"#, "/a~1b"),
        (r#"{"a":{"$bytes":"AP8"}}"#, "/a"),
        (r#"{"a":{"$timestamp":"yesterday"}}"#, "/a"),
        (r#"{"a":{"$counter":9223372036854775808}}"#, "/a"),
    ] {
        let error = new(1).put(&object(json), 0).unwrap_err();
        let text = error.to_string();
        assert!(matches!(error, DocumentError::Value(ValueError::Tagged { .. })), "{text}");
        assert!(text.contains(&format!("at {path}: $")), "{text}");
    }
}

#[test]
fn a_value_that_is_nested_too_deep_is_refused() {
    let mut value = Value::from(1);
    for _ in 0..crate::limits::DOCUMENT_DEPTH_LEVELS_MAX {
        value = Value::Array(vec![value]);
    }
    let mut object = Map::new();
    object.insert("a".into(), value);
    let mut doc = new(1);
    let error = doc.put(&object, 0).unwrap_err();
    assert!(matches!(error, DocumentError::Value(ValueError::TooDeep { .. })), "{error}");
    assert!(doc.heads().is_empty());
    let Value::Array(mut list) = object.remove("a").unwrap() else { unreachable!() };
    object.insert("a".into(), list.remove(0));
    doc.put(&object, 0).unwrap();
    assert_eq!(doc.to_json().unwrap(), Value::Object(object).to_string());
}

#[test]
fn an_equal_put_changes_nothing() {
    let json = r#"{"a":{"b":[1,{"$text":"x"}]},"c":{"$counter":3},"d":1.5}"#;
    let mut doc = with(1, json);
    let heads = doc.heads();
    assert_eq!(put(&mut doc, json), None);
    assert_eq!(doc.heads(), heads);
}

#[test]
fn an_empty_object_can_be_put() {
    let mut doc = new(1);
    assert!(doc.is_deleted());
    assert!(put(&mut doc, "{}").is_some());
    assert!(!doc.is_deleted());
    assert_eq!(put(&mut doc, "{}"), None);
    check_reads(&doc, "{}");
}

#[test]
fn a_put_makes_the_fewest_operations() {
    let mut doc =
        with(1, r#"{"a":{"x":1,"y":2},"l":[1,2,3,4],"c":{"$counter":1},"s":"s","t":{"$text":"hello"}}"#);
    let mut change = |json: &str| operations(&put(&mut doc, json).unwrap());
    assert_eq!(
        change(r#"{"a":{"x":1,"y":3},"l":[1,2,3,4],"c":{"$counter":1},"s":"s","t":{"$text":"hello"}}"#),
        1
    );
    assert_eq!(
        change(r#"{"a":{"x":1,"y":3},"l":[1,3,4],"c":{"$counter":1},"s":"s","t":{"$text":"hello"}}"#),
        1
    );
    assert_eq!(
        change(r#"{"a":{"x":1,"y":3},"l":[0,1,3,4],"c":{"$counter":1},"s":"s","t":{"$text":"hello"}}"#),
        1
    );
    assert_eq!(
        change(r#"{"a":{"x":1,"y":3},"l":[0,1,9,4],"c":{"$counter":1},"s":"s","t":{"$text":"hello"}}"#),
        1
    );
    assert_eq!(
        change(r#"{"a":{"x":1,"y":3},"l":[0,1,9,4],"c":{"$counter":9},"s":"s","t":{"$text":"hello"}}"#),
        1
    );
    assert_eq!(
        change(r#"{"a":{"x":1,"y":3},"l":[0,1,9,4],"c":{"$counter":9},"s":"s","t":{"$text":"hello!"}}"#),
        1
    );
    assert_eq!(change(r#"{"l":[0,1,9,4],"c":{"$counter":9},"s":"s","t":{"$text":"hello!"}}"#), 1);
}

#[test]
fn a_changed_type_replaces_the_value() {
    let values = [
        "1",
        "1.0",
        "\"1\"",
        "true",
        "null",
        "[1]",
        "{\"a\":1}",
        r#"{"$counter":1}"#,
        r#"{"$text":"1"}"#,
        r#"{"$bytes":"MQ=="}"#,
        r#"{"$timestamp":"1970-01-01T00:00:00.001Z"}"#,
    ];
    for old in values {
        for new in values {
            let mut doc = with(1, &format!("{{\"v\":{old}}}"));
            let wanted = format!("{{\"v\":{new}}}");
            assert_eq!(put(&mut doc, &wanted).is_some(), old != new, "{old} to {new}");
            assert_eq!(doc.to_json().unwrap(), wanted);
            let mut doc = with(1, &format!("{{\"v\":[0,{old}]}}"));
            let wanted = format!("{{\"v\":[0,{new}]}}");
            put(&mut doc, &wanted);
            assert_eq!(doc.to_json().unwrap(), wanted);
        }
    }
}

#[test]
fn long_texts_and_lists_change_in_reasonable_time() {
    let text: String = ('a'..='z').cycle().take(20_000).collect();
    let list: Vec<usize> = (0..6_000).collect();
    let json = |text: &str, list: &[usize]| serde_json::json!({"t": {"$text": text}, "l": list}).to_string();
    let mut doc = with(1, &json(&text, &list));
    let small: String = format!("x{}y{}z", &text[..9_000], &text[9_100..]);
    let mut shorter = list.clone();
    shorter.remove(3);
    shorter.insert(5_000, 7);
    let change = put(&mut doc, &json(&small, &shorter)).unwrap();
    assert!(operations(&change) < 110, "{}", operations(&change));
    assert_eq!(doc.to_json().unwrap(), json(&small, &shorter).replace(' ', ""));
    let other: String = text.chars().rev().collect();
    let reversed: Vec<usize> = list.iter().rev().copied().collect();
    put(&mut doc, &json(&other, &reversed));
    let want: Value = serde_json::from_str(&json(&other, &reversed)).unwrap();
    assert_eq!(serde_json::from_str::<Value>(&doc.to_json().unwrap()).unwrap(), want);
}

#[test]
fn a_put_ends_the_deletion_of_a_document() {
    let mut doc = with(1, r#"{"a":1}"#);
    assert!(doc.delete(3_000).is_some());
    assert!(doc.is_deleted());
    assert_eq!(doc.delete(3_000), None);
    let change = put(&mut doc, r#"{"a":1}"#).unwrap();
    assert_eq!(operations(&change), 0);
    assert!(!doc.is_deleted());
    doc.delete(3_000);
    put(&mut doc, r#"{"b":2}"#);
    assert!(!doc.is_deleted());
    check_reads(&doc, r#"{"b":2}"#);
}

#[test]
fn a_document_without_changes_cannot_be_deleted() {
    assert_eq!(new(1).delete(0), None);
}

#[test]
fn the_same_puts_make_the_same_changes() {
    let make = || {
        let mut doc = with(1, r#"{"a":{"x":1,"y":{"z":[{"p":1,"q":2,"r":3}]},"w":2},"b":{"i":1,"j":2}}"#);
        put(&mut doc, r#"{"a":{"x":1,"y":{"z":[{"p":1,"q":3}]},"n":{"k":1,"l":2,"m":3}},"c":{"i":1,"j":2}}"#);
        doc.save()
    };
    assert_eq!(make(), make());
}

#[test]
fn unknown_values_of_another_program_can_be_read() {
    use automerge::transaction::Transactable;
    let mut other = Automerge::new_with_encoding(chunks::TEXT_ENCODING).with_actor(actor(9));
    let mut tx = other.transaction();
    tx.put(automerge::ROOT, "nan", f64::NAN).unwrap();
    tx.put(automerge::ROOT, "small", automerge::ScalarValue::Uint(5)).unwrap();
    tx.put(automerge::ROOT, "late", automerge::ScalarValue::Timestamp(i64::MAX)).unwrap();
    tx.put_object(automerge::ROOT, "table", automerge::ObjType::Table).unwrap();
    tx.commit();
    let mut doc = new(1);
    doc.merge(&other.save()).unwrap();
    let json = r#"{"late":{"$timestamp":"9999-12-31T23:59:59.999Z"},"nan":null,"small":5,"table":{}}"#;
    assert_eq!(doc.to_json().unwrap(), json);
}

#[test]
fn reading_a_merged_document_that_is_nested_too_deep_fails() {
    use automerge::transaction::Transactable;
    let mut other = Automerge::new_with_encoding(chunks::TEXT_ENCODING).with_actor(actor(9));
    let mut tx = other.transaction();
    let mut id = automerge::ROOT;
    for _ in 0..5_000 {
        id = tx.put_object(&id, "a", automerge::ObjType::Map).unwrap();
    }
    tx.commit();
    let mut doc = new(1);
    doc.merge(&other.save()).unwrap();
    assert!(matches!(doc.to_json(), Err(DocumentError::TooDeep { .. })));
    assert!(doc.put(&object("{}"), 0).is_err());
    assert!(doc.delete(0).is_some());
}

#[test]
fn a_very_large_deletion_replaces_the_text_or_list() {
    let text: String = ('a'..='z').cycle().take(40_000).collect();
    let json = |text: &str, list: &[usize]| serde_json::json!({"l": list, "t": {"$text": text}}).to_string();
    let mut doc = with(1, &json(&text, &(0..40_000).collect::<Vec<_>>()));
    let change = put(&mut doc, &json("short", &[1])).unwrap();
    assert!(operations(&change) < 10, "{}", operations(&change));
    check_reads(&doc, &json("short", &[1]));
}

#[test]
fn a_huge_text_is_changed_line_by_line() {
    let mut lines: Vec<String> = (0..20_000).map(|line| format!("line number {line}\n")).collect();
    let json = |lines: &[String]| serde_json::json!({"t": {"$text": lines.concat()}}).to_string();
    let mut doc = with(1, &json(&lines));
    lines[5] = "new\n".into();
    lines.remove(10_000);
    lines.push("last".into());
    let change = put(&mut doc, &json(&lines)).unwrap();
    assert!(operations(&change) < 100, "{}", operations(&change));
    check_reads(&doc, &json(&lines));
}

#[test]
fn a_short_text_becomes_a_long_one_in_parts() {
    let long = serde_json::json!({"body": {"$text": "road closed\n".repeat(6_000)}}).to_string();
    for short in ["", "Title"] {
        let mut doc = with(1, &serde_json::json!({"body": {"$text": short}}).to_string());
        let changes = put(&mut doc, &long).unwrap();
        let sizes = chunks::split(&changes).unwrap().into_iter().map(|chunk| operations(chunk.bytes));
        assert!(sizes.max() < Some(2 * limits::PART_OPERATIONS_COUNT_MAX));
        assert!(doc.to_json().unwrap() == long);
    }
}

#[test]
fn only_the_first_texts_of_a_very_large_edit_are_compared_by_characters() {
    let document = |end: char| {
        let text =
            serde_json::json!({"$text": format!("{end}{}\n{}{end}", "a".repeat(100), "b\n".repeat(50_000))});
        serde_json::json!({"first": text, "second": text}).to_string()
    };
    let mut doc = with(1, &document('x'));
    assert_eq!(operations(&put(&mut doc, &document('y')).unwrap()), 4 + 2 * (102 + 1));
}
