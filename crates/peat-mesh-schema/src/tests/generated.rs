//! The files beside this one are the output of pydantic 2.13, zod 4.6 and TypeBox 1.4 for a model of an order.

use serde_json::{Value, json};

use super::added;
use crate::{CompiledSchema, SchemaReview};

const UUID: &str = "0190a8f0-7b1c-4d2e-9f3a-1b2c3d4e5f60";

/// Checks that the document fits without a warning, and that each other value breaks only its field.
fn check(schema: &Value, good: &Value, wrong: &Value) {
    assert_eq!(SchemaReview::new(schema).warnings, [""; 0]);
    assert_eq!(added(schema, None, good).unwrap(), [""; 0]);
    for (name, value) in wrong.as_object().unwrap() {
        let mut bad = good.clone();
        bad[name] = value.clone();
        let found = added(schema, Some(good), &bad).unwrap();
        assert!(
            !found.is_empty() && found.iter().all(|it| it.starts_with(&format!("/{name}"))),
            "{name}: {found:?}"
        );
    }
}

#[test]
fn model_of_pydantic_is_checked() {
    let schema = serde_json::from_str(include_str!("pydantic.json")).unwrap();
    let good = json!({"id": UUID, "price": "19.99", "tax": "3.80", "at": "2026-03-01T10:00:00Z", "takes": "PT1H", "note": null,
        "size": [1, 2], "ship": {"kind": "post", "zip": "01067"}});
    let wrong = json!({"id": "7", "price": "-.", "tax": ".", "note": 1, "size": [1], "ship": {"kind": "post"}, "parts": [{}]});
    check(&schema, &good, &wrong);

    let compiled = CompiledSchema::new(&schema).unwrap();
    let describe = |field: &crate::SchemaField| {
        format!("{} {} {}", field.name, field.types.join("|"), field.is_required)
    };
    let fields = Vec::from_iter(compiled.fields().iter().map(describe));
    assert_eq!(
        fields[1..5],
        ["id string true", "note null|string false", "parts array false", "price number|string true"]
    );
    let ship = &compiled.fields()[5].fields;
    assert_eq!(Vec::from_iter(ship.iter().map(describe)), ["kind string true", "zip string false"]);
    assert_eq!(ship[0].options, ["pickup", "post"]);
}

#[test]
fn model_of_zod_is_checked() {
    let schema = serde_json::from_str(include_str!("zod.json")).unwrap();
    let good = json!({"id": UUID, "mail": "anna@example.org", "at": {"$timestamp": "2026-03-01T10:00:00.000Z"}, "day": "2024-02-29",
        "takes": "P1DT2H", "host": "hub.example.org", "qty": 1, "note": null, "size": [1, 2], "tags": {"a": "b"},
        "ship": {"kind": "pickup"}, "part": {"name": "a", "children": [{"name": "b"}]}, "photo": "AAAA".repeat(5_000), "s": "ab",
        "e": "🚚", "p": "+493012345678"});
    let wrong = json!({"mail": "anna", "day": "2026-02-29", "takes": "P1W1D", "host": "a.".repeat(130), "qty": 0, "e": "1",
        "part": {"name": "a", "children": [{}]}, "photo": "A", "state": "lost"});
    check(&schema, &good, &wrong);
}

#[test]
fn model_of_typebox_is_checked_after_the_remedy_for_its_tuple() {
    let mut schema: Value = serde_json::from_str(include_str!("typebox.json")).unwrap();
    let error = CompiledSchema::new(&schema).unwrap_err().to_string();
    assert!(error.contains("/properties/size/items: ") && error.contains("draft-07"), "{error}");
    schema["$schema"] = "http://json-schema.org/draft-07/schema#".into();
    let good =
        json!({"id": UUID, "qty": 1, "state": "open", "size": [1, 2], "tags": {"a": "b"}, "byN": {"1": "a"}});
    check(
        &schema,
        &good,
        &json!({"id": "7", "state": "lost", "size": [1, 2, 3], "tags": {"a": 1}, "byN": {"1": 1}, "note": 1}),
    );
}
