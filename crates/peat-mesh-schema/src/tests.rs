mod generated;
mod spelling;

use serde_json::{Map, Value, json};

use super::{CompiledSchema, SchemaReview, repeated_key};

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
        (json!({"$ref": "other.json"}), "does not fetch"),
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

#[test]
fn string_pays_only_for_its_own_patterns() {
    let schema = json!({"properties": {
        "link": {"pattern": "^https://.{1,2048}$"},
        "signature": {"pattern": "^data:image/"},
        "note": {"type": "string"},
    }});
    let long = "A".repeat(12_000);
    assert_eq!(
        added(&schema, None, &json!({"signature": format!("data:image/{long}"), "note": long})).unwrap(),
        [""; 0]
    );
}

#[test]
fn lookarounds_match_as_in_javascript() {
    for (pattern, matching, other) in [
        (r"^(?=.*\d)(?=.*[A-Z])[\w\-]{4,}$", &["ab1C", "A-1b"][..], &["abc1", "aB1", "aB1ä"][..]),
        (r"^(?!^[-+.]*$)[+-]?0*\d*\.?\d*$", &["19.99", "-0", ".5"], &["", "-.", "1.2.3", "1\n"]),
        (r"^(?:(?!ab).){2,3}$", &["ba", "äaa"], &["aab", "a", "aaaa"]),
        (r"a(?=b(?!c)|x+$)", &["ab", "cabd", "axx"], &["abc", "axxy", "a"]),
        (r"(?<=€ ?)\d+\b(?<!0)", &["€ 15", "x€7 y"], &["15", "€10", "€5a"]),
        (r"^[(?=]\(?=(?=a)", &["?(=a", "(=a"], &["?(=b"]),
    ] {
        for (texts, expected) in [(matching, &[][..]), (other, &["/a pattern"])] {
            for text in texts {
                assert_eq!(
                    of_field(json!({ "pattern": pattern }), json!(text)).unwrap(),
                    expected,
                    "{pattern} {text:?}"
                );
            }
        }
    }
}

#[test]
fn lookahead_takes_linear_steps_and_ends_at_the_limit() {
    let text = json!("a".repeat(20_000));
    assert_eq!(of_field(json!({"pattern": "^((?=a*$)a+)+b"}), text.clone()).unwrap(), ["/a pattern"]);
    assert_eq!(of_field(json!({"not": {"pattern": "(?=a{1,3000})b"}}), text), None);
}

fn kinds() -> Value {
    let kind = |name: &str, own: &str| {
        json!({"type": "object", "required": ["kind", "qty", own],
            "properties": {"kind": {"const": name}, "qty": {"type": "integer"}, own: {"type": "string"}}})
    };
    json!([kind("pickup", "counter"), kind("post", "zip"), {"type": "null"}])
}

#[test]
fn old_value_that_fails_a_union_keeps_its_good_fields() {
    let old = json!({"qty": 3, "zip": "01067"});
    for (new, expected) in [
        (json!({"qty": 4, "zip": "10115", "note": 1}), vec![]),
        (json!({"qty": 3, "zip": "01067", "kind": "post"}), vec![]),
        (json!({"qty": 3, "counter": "A"}), vec![]),
        (json!({"qty": "many", "zip": "01067"}), vec!["/qty type"]),
        (json!({"qty": 3, "zip": 1067}), vec!["/zip type"]),
        (json!({"qty": 3}), vec!["/zip required"]),
        (json!({"qty": 3, "zip": "01067", "kind": "ship"}), vec!["/kind const"]),
        (json!(5), vec![" type"]),
    ] {
        for keyword in ["oneOf", "anyOf"] {
            let union = json!({ keyword: kinds() });
            let schema = json!({"properties": {"a": union, "list": {"items": union}}});
            let [before, after] = [&old, &new].map(|it| json!({"a": it, "list": [old, it]}));
            let wanted =
                ["/a", "/list/1"].iter().flat_map(|at| expected.iter().map(move |it| format!("{at}{it}")));
            assert_eq!(added(&schema, Some(&before), &after).unwrap(), Vec::from_iter(wanted), "{new}");
        }
    }
}

#[test]
fn old_value_that_fits_several_alternatives_of_one_of_keeps_its_good_fields() {
    let with = |name: &str| json!({"properties": {"qty": {"type": "integer"}, name: {"type": "string"}}});
    let (schema, before) = (json!({"oneOf": [with("a"), with("b")]}), json!({"qty": 1}));
    assert_eq!(added(&schema, Some(&before), &json!({"qty": 2})).unwrap(), [""; 0]);
    assert_eq!(added(&schema, Some(&before), &json!({"qty": "x"})).unwrap(), ["/qty type"]);
}

#[test]
fn only_a_lenient_schema_passes_what_version_0_4_has_passed() {
    let old_draft = |number: u8, format: &str| json!({"$schema": format!("http://json-schema.org/draft-0{number}/schema#"), "properties": {"qty": {"format": format}}});
    for schema in [
        old_draft(4, "uuid"),
        old_draft(6, "uuid"),
        old_draft(7, "uuid"),
        old_draft(7, "duration"),
        json!({"oneOf": kinds()}),
    ] {
        let count = |compiled: CompiledSchema| {
            compiled.check(Some(r#"{"qty":1}"#), r#"{"qty":"x"}"#, &mut { STEPS }).unwrap().len()
        };
        let both = [CompiledSchema::lenient(&schema), CompiledSchema::new(&schema)];
        assert_eq!(both.map(|compiled| count(compiled.unwrap())), [0, 1], "{schema}");
        assert!(SchemaReview::new(&schema).has_become_stricter, "{schema}");
    }
    for same in [
        old_draft(7, "date"),
        json!({"format": "uuid"}),
        json!({"anyOf": [{"type": "object"}, {"type": "null"}]}),
    ] {
        assert_eq!(SchemaReview::new(&same), SchemaReview::default());
    }
}

#[test]
fn parts_that_check_nothing_are_named() {
    let schema = json!({
        "$schema": "http://json-schema.org/draft-07/schema#", "title": "Order", "x-owner": "Olga", "requierd": ["a"],
        "definitions": {"name": {"nullable": true, "default": {"any": 1}}},
        "properties": {"a/b": {"$ref": "#/definitions/name", "maxLength": 3}, "c": {"prefixItems": [], "format": "datetime"}},
    });
    let warnings = SchemaReview::new(&schema).warnings;
    assert_eq!(
        Vec::from_iter(warnings.iter().map(|warning| warning.rsplit_once(": ").unwrap().1)),
        [
            "/definitions/name/nullable, /requierd",
            "/properties/c/prefixItems",
            "/properties/a~1b/maxLength",
            "/properties/c/format"
        ]
    );
}

#[test]
fn refusal_names_the_place_and_the_remedy() {
    let field = |schema: Value| json!({"properties": {"a": schema}});
    let draft_7 = json!({"$schema": "http://json-schema.org/draft-07/schema#", "items": field(json!({"type": "Date"}))});
    for (schema, place, remedy) in [
        (draft_7, "/items/properties/a/type", "date-time"),
        (field(json!("string")), "/properties/a", r#"{"type": "string"}"#),
        (field(json!({"required": true})), "/properties/a/required", "a list of names"),
        (field(json!({"exclusiveMinimum": true})), "/properties/a/exclusiveMinimum", "the limit itself"),
        (field(json!({"pattern": "(a)\\1"})), "/properties/a/pattern", "your program"),
        (field(json!({"pattern": r"x\p{L}{9000}y"})), "/properties/a/pattern", "maxLength"),
        (
            field(json!({"patternProperties": {"^(?!_)": {}}})),
            "/properties/a/patternProperties/^(?!_)",
            "propertyNames",
        ),
        (
            field(json!({"$id": "T0", "items": {"$ref": "T0"}})),
            "/properties/a/items/$ref",
            r##"write "#/properties/a""##,
        ),
        (json!({"$schema": "http://json-schema.org/draft-03/schema#"}), "/$schema", "leave it out"),
    ] {
        let error = CompiledSchema::new(&schema).unwrap_err().to_string();
        assert!(error.contains(&format!("valid: {place}: ")) && error.contains(remedy), "{error}");
    }
}

#[test]
fn repeated_key_is_found_at_any_level() {
    assert_eq!(repeated_key(br#"{"a": [{"a": 1}, {"a": null, "b": 1.5}], "b": "a"}"#), None);
    let found = repeated_key(b"{\"a\": [{\"b\": 1,\n\"\\u0062\": 2}]}").unwrap();
    assert!(found.starts_with(r#"duplicate key "b" at line 2"#), "{found}");
}
