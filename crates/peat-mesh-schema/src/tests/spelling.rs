//! Patterns that JavaScript accepts only without its flag `u`.

use super::*;

const DRAFTS: [&str; 3] = [
    "http://json-schema.org/draft-04/schema#",
    "http://json-schema.org/draft-07/schema#",
    "https://json-schema.org/draft/2020-12/schema",
];

#[test]
fn loose_patterns_mean_what_javascript_says() {
    for (pattern, matching, other) in [
        (r"^[\w-.]+$", "van-7.a", "van 7"),
        (r"^[+-\d]+$", "+-1", ","),
        (r"^[^\s-\d]+$", "a", "-"),
        (r"^[\d-a-c]+$", "1-ac", "b"),
        (r"^[\x61-\x63\d-.]{2,3}$", "b-", "d-"),
        (r"^{{\w+}}]$", "{{a}}]", "a"),
        (r"^a]$", "a]", "a"),
        (r"^\€[\<\>]$", "€<", "€"),
    ] {
        for draft in DRAFTS {
            let of_values = json!({"$schema": draft, "additionalProperties": {"pattern": pattern}});
            assert_eq!(added(&of_values, None, &json!({"a": matching, "b": other})).unwrap(), ["/b pattern"]);
            let of_names = json!({"$schema": draft, "patternProperties": {pattern: {"type": "string"}}});
            let found = added(&of_names, None, &json!({matching: 1, other: 1}));
            assert_eq!(found.unwrap(), [format!("/{matching} type")]);
        }
    }
    assert_eq!(of_field(json!({"pattern": r"^(?![\d-.])"}), json!("-")).unwrap(), ["/a pattern"]);
}

#[test]
fn both_spellings_of_a_pattern_for_names_apply() {
    let schema = json!({"patternProperties": {r"[\w-.]": {"minimum": 1}, r"[\w\-.]": {"maximum": 1}}});
    assert_eq!(added(&schema, None, &json!({"a": 0, "b": 2})).unwrap(), ["/a minimum", "/b maximum"]);
}

#[test]
fn refusal_of_a_pattern_names_its_cause() {
    for (pattern, wanted) in [
        (r"[\w-.](", "unclosed group"),
        ("[z-a]", "range"),
        (r"a\Z", r"at \Z"),
        (r"\p{Letters}", "property not found"),
        (r"(?<a>.)\k<a>", "backreference"),
        ("(?i)a", "syntax of JavaScript"),
    ] {
        let error = CompiledSchema::new(&json!({"$schema": DRAFTS[1], "pattern": pattern})).unwrap_err();
        assert!(error.to_string().contains(wanted), "{pattern}: {error}");
    }
}
