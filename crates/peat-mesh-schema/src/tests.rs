use serde_json::{Map, Value, json};

use super::CompiledSchema;

const STEPS: u64 = 1_000_000;

/// Returns the path and keyword of each added violation; `None` at a limit.
fn added(schema: &Value, before: Option<&Value>, after: &Value) -> Option<Vec<String>> {
    let mut steps = STEPS;
    let before = before.map(Value::to_string);
    let found =
        CompiledSchema::new(schema).unwrap().check(before.as_deref(), &after.to_string(), &mut steps)?;
    Some(found.iter().map(|field| format!("{} {}", field.path, field.keyword)).collect())
}

fn of_field(schema: Value, value: Value) -> Option<Vec<String>> {
    added(&json!({"properties": {"a": schema}}), None, &json!({ "a": value }))
}

fn nested(levels: usize) -> Value {
    (0..levels).fold(json!(1), |inner, _| json!({ "a": inner }))
}

/// Returns a schema whose definitions each get a reference to the next one.
fn chain(length: usize, link: impl Fn(Value) -> Value, last: Value) -> Value {
    let next = |n: usize| json!({"$ref": format!("#/$defs/{}", n + 1)});
    let mut all: Map<_, _> = (0..length).map(|n| (n.to_string(), link(next(n)))).collect();
    all.insert(length.to_string(), last);
    json!({"$ref": "#/$defs/0", "$defs": all})
}

#[test]
fn violations_name_the_field_itself() {
    let kind = |name: &str| json!({"properties": {"kind": {"const": name}}, "required": [name]});
    for (schema, value, expected) in [
        (json!({"required": ["x/y", "z"]}), json!({}), vec!["/a/x~1y required", "/a/z required"]),
        (json!({"additionalProperties": false}), json!({"x": 1}), vec!["/a/x additionalProperties"]),
        (json!({"unevaluatedProperties": false}), json!({"x": 1}), vec!["/a/x unevaluatedProperties"]),
        (json!({"propertyNames": {"maxLength": 1}}), json!({"x": 1, "yy": 1}), vec!["/a/yy propertyNames"]),
        (json!({"anyOf": [{"type": "null"}, {"required": ["x"]}]}), json!({}), vec!["/a/x required"]),
        (json!({"oneOf": [kind("van"), kind("ship")]}), json!({"kind": "ship"}), vec!["/a/ship required"]),
        (json!({"items": {"multipleOf": 0.01}}), json!([19.99, 0.001]), vec!["/a/1 multipleOf"]),
        (json!({"pattern": r"^\p{L}[\p{L} ]{1,50}$"}), json!("Jörg"), vec![]),
        (json!({"format": "date"}), json!("2026-02-30"), vec!["/a format"]),
        (json!({"uniqueItems": true}), json!([[1], 2, [1.0]]), vec!["/a uniqueItems"]),
        (json!({"uniqueItems": true}), json!([[1], 1, "1"]), vec![]),
    ] {
        assert_eq!(of_field(schema, value).unwrap(), expected);
    }
}

#[test]
fn old_violation_excuses_only_itself() {
    let schema = json!({"properties": {"list": {"items": {"properties": {"n": {"minimum": 1}}}}}});
    let item = |id: u8, n: i8| json!({"id": id, "n": n});
    let before = json!({"list": [item(1, 0), item(2, 5)]});
    for (list, expected) in [
        (vec![item(3, 1), item(1, 0)], vec![]),
        (vec![item(1, -1), item(2, 6)], vec![]),
        (vec![item(1, 1), item(2, 0)], vec!["/list/1/n minimum"]),
        (vec![item(3, 0), item(1, 0)], vec!["/list/0/n minimum"]),
        (vec![item(1, 0), item(1, 0)], vec!["/list/1/n minimum"]),
    ] {
        assert_eq!(added(&schema, Some(&before), &json!({ "list": list })).unwrap(), expected);
    }
}

#[test]
fn schema_beyond_a_limit_is_refused_with_the_cause() {
    for (schema, cause) in [
        (json!({"type": "text"}), "/type"),
        (json!({"schema": {}}), "the schema itself"),
        (json!({"$ref": "other.json"}), "nothing is fetched"),
        (json!({"$ref": "#"}), "cycle"),
        (json!({"$dynamicRef": "#a"}), "not supported"),
        (json!({"items": {"$id": "urn:inner", "$ref": "#"}}), "only the root"),
        (chain(7, |next| json!({"allOf": vec![next; 9]}), json!({})), "2000 conditions"),
        (json!({"pattern": "(a)\\1"}), "backreference"),
        (json!({"pattern": "((a{1,100}b?){1,100}){1,100}"}), "too large"),
        (json!({"title": "x".repeat(70_000)}), "65536"),
        (nested(70), "64 levels"),
    ] {
        let error = CompiledSchema::new(&schema).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn recursive_schema_checks_the_deepest_document() {
    let tree = json!({"type": "object", "properties": {"a": {"$ref": "#"}}});
    assert_eq!(added(&tree, None, &nested(64)).unwrap(), ["/a".repeat(64) + " type"]);
}

#[test]
fn expensive_checks_end_and_accept_nothing() {
    let branch = json!({"type": "object", "properties": {"a": {"$ref": "#"}}});
    let doubling = json!({"anyOf": [branch, branch]});
    let deep = chain(13, |next| json!({"$ref": next["$ref"], "minProperties": 1}), branch);
    let long = chain(900, |next| json!({"type": "object", "properties": {"a": next}}), json!({}));
    for schema in [doubling, deep, long] {
        assert_ne!(added(&schema, None, &nested(64)), Some(vec![]));
    }
    assert_eq!(
        of_field(json!({"pattern": "^(a+)+$"}), json!("a".repeat(9_000) + "!")).unwrap(),
        ["/a pattern"]
    );
    assert_eq!(of_field(json!({"pattern": "a[ab]{900}c"}), json!("ab".repeat(50_000))), None);
    assert_eq!(of_field(json!({"items": {"type": "string"}}), json!(vec![0; 100_000])), None);
}

#[test]
fn check_with_too_few_steps_has_no_result() {
    let schema = json!({
        "properties": {"a": {"prefixItems": [{"const": 1}], "contains": {"pattern": "^x"}, "unevaluatedItems": false}},
        "required": ["a", "b"],
        "unevaluatedProperties": {"format": "date"},
    });
    let schema = CompiledSchema::new(&schema).unwrap();
    let check = |mut steps| schema.check(Some("{}"), r#"{"a":[1,"x",2],"c":"y"}"#, &mut steps);
    let whole = check(STEPS).unwrap();
    assert!(!whole.is_empty());
    assert!((0..1_000).filter_map(check).all(|found| found == whole));
}
