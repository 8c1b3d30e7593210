//! Generates JSON for property tests. The tests of the core include this file, too.

use proptest::prelude::*;
use serde_json::{Map, Value};

/// Generates any JSON value, including tagged values. There are few different keys, so documents have conflicts.
pub(crate) fn any_value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        (-3..3_i64).prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<u64>().prop_map(Value::from),
        prop::num::f64::NORMAL.prop_map(Value::from),
        "[a-c]{0,3}".prop_map(Value::from),
        any::<String>().prop_map(Value::from),
        (-9..9_i64).prop_map(|number| serde_json::json!({ "$counter": number })),
        "[a-cé🦊]{0,6}".prop_map(|text| serde_json::json!({ "$text": text })),
        Just(serde_json::json!({ "$bytes": "AAEC" })),
        Just(serde_json::json!({ "$timestamp": "2026-05-06T07:08:09.123Z" })),
    ];
    leaf.prop_recursive(4, 40, 6, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..6).prop_map(Value::from),
            fields(inner).prop_map(Value::from),
        ]
    })
}

pub(crate) fn fields(value: impl Strategy<Value = Value>) -> impl Strategy<Value = Map<String, Value>> {
    prop::collection::vec(("[abc]", value), 0..4).prop_map(|fields| fields.into_iter().collect())
}
