//! Finds names in a rule that are probably misspelled.
//!
//! A missing field is no error in a rule, so `!has(new.aproved)` is simply true, and the field `approved` is unprotected.

use std::collections::BTreeSet;

use serde_json::Value;

const AUTH_FIELDS: [&str; 3] = ["name", "roles", "claims"];

/// Returns a warning for each unknown name. Fields of documents count as unknown only if the schema lists other fields.
pub(super) fn warnings(rule: &Value, schema: Option<&Value>) -> BTreeSet<String> {
    let schema = schema.filter(|schema| schema["properties"].is_object());
    let conditions = ["read", "write"].into_iter().filter_map(|kind| rule[kind].as_str());
    let warning = |path: String| match *Vec::from_iter(path.split('.')) {
        ["auth", field, ..] if !AUTH_FIELDS.contains(&field) => {
            Some(format!("auth.{field} doesn't exist; auth has {}", AUTH_FIELDS.join(", ")))
        }
        ["doc" | "new", field, ..] if !has_key(schema?, field) => {
            Some(format!("the schema has no field {field:?}; check its spelling, or add it to the schema"))
        }
        _ => None,
    };
    conditions.flat_map(paths_in).filter_map(warning).collect()
}

/// Returns the dotted names outside strings, without the names of called methods.
fn paths_in(condition: &str) -> Vec<String> {
    let (mut paths, mut path, mut quote) = (Vec::new(), String::new(), None);
    let mut marks = condition.chars().chain([' ']);
    while let Some(mark) = marks.next() {
        match quote {
            Some(_) if mark == '\\' => _ = marks.next(),
            Some(opening) => quote = quote.filter(|_| mark != opening),
            None if mark.is_alphanumeric() || "_.".contains(mark) => path.push(mark),
            None => {
                if mark == '(' {
                    path.truncate(path.rfind('.').unwrap_or_default());
                }
                paths.push(std::mem::take(&mut path));
                quote = Some(mark).filter(|mark| "'\"".contains(*mark));
            }
        }
    }
    paths
}

/// Searches at any depth, because `allOf` and `$ref` can list fields too.
fn has_key(schema: &Value, field: &str) -> bool {
    match schema {
        Value::Object(members) => members
            .iter()
            .any(|(key, value)| key == "properties" && value.get(field).is_some() || has_key(value, field)),
        Value::Array(items) => items.iter().any(|item| has_key(item, field)),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_names_that_are_certainly_unknown_get_a_warning() {
        let schema = json!({"properties": {"owner": {}}, "allOf": [{"properties": {"tags": {}}}]});
        let found = |write: &str, schema| Vec::from_iter(warnings(&json!({ "write": write }), schema));
        let right = r#"new.owner.name == auth.name && doc.tags.size() > doc.size() && doc.owner != 'it\'s doc.x' && a.doc.y"#;
        assert_eq!(found(right, Some(&schema)), [""; 0]);
        assert_eq!(found("doc.ownr == 1", None), [""; 0]);

        let wrong = found("'a' in auth.role || !has(new.ownr) && !has(doc.ownr)", Some(&schema));
        assert!(
            wrong.len() == 2 && wrong[0].contains("auth.role ") && wrong[1].contains("ownr"),
            "{wrong:?}"
        );
    }
}
