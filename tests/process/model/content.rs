//! Random documents, patches and filters, and what each of them means.

use std::cmp::Ordering;

use peat_mesh_core::limits::CONTENT_BYTES_MAX;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::{Map, Value, json};

const KINDS: [&str; 4] = ["a", "ab", "b", "c"];
const WORDS: [&str; 5] = ["Berlin", "Bern", "Zürich", "airport", "Main"];
/// Longitudes on the 50th parallel. A degree has 71 km there.
const LONGITUDES: [i64; 5] = [8, 9, 10, 11, -170];

pub fn pick<T: Copy>(rng: &mut StdRng, all: &[T]) -> T {
    all[rng.random_range(0..all.len())]
}

pub fn document(rng: &mut StdRng) -> Value {
    let tags: Vec<&str> = ["x", "y", "z"].into_iter().filter(|_| rng.random()).collect();
    let n = if rng.random() {
        json!(rng.random_range(-3..9))
    } else {
        json!(f64::from(rng.random_range(-3..9)) + 0.5)
    };
    let all = json!({
        "kind": pick(rng, &KINDS),
        "n": n,
        "tags": tags,
        "text": format!("{} {}", pick(rng, &WORDS), pick(rng, &WORDS)),
        "place": {"lat": 50, "lon": pick(rng, &LONGITUDES)},
        "count": {"$counter": rng.random_range(0..5)},
        "note": {"$text": pick(rng, &WORDS)},
        "more": {"x": rng.random_range(0..3)},
    });
    let Value::Object(mut fields) = all else { unreachable!("an object") };
    if rng.random_ratio(1, 20) {
        // The change of a large document is sent without the content, so live queries read the store.
        fields.insert("pad".to_owned(), "x".repeat(CONTENT_BYTES_MAX).into());
    }
    fields.into_iter().filter(|_| rng.random_ratio(3, 4)).collect::<Map<_, _>>().into()
}

/// Returns the body of a patch: an object for a merge patch, or a list of steps.
pub fn patch(rng: &mut StdRng) -> Value {
    if rng.random() {
        let Value::Object(mut fields) = document(rng) else { unreachable!("an object") };
        fields.values_mut().filter(|_| rng.random_ratio(1, 3)).for_each(|value| *value = Value::Null);
        return fields.into_iter().take(3).collect::<Map<_, _>>().into();
    }
    let steps = [
        json!({"op": "inc", "path": "/count", "by": rng.random_range(-3..4)}),
        json!({"op": "splice", "path": "/note", "at": 1, "remove": 1, "insert": "…"}),
        json!({"op": "splice", "path": "/tags", "at": 0, "insert": ["y"]}),
        json!({"op": "add", "path": "/n", "value": rng.random_range(0..9)}),
        json!({"op": "remove", "path": "/kind"}),
        json!({"op": "replace", "path": "/more/x", "value": rng.random_range(0..3)}),
        json!({"op": "test", "path": "/kind", "value": pick(rng, &KINDS)}),
    ];
    (0..rng.random_range(1..3)).map(|_| steps[rng.random_range(0..steps.len())].clone()).collect()
}

/// Returns the document after a patch; `None` if a step does not fit.
pub fn patched(mut document: Value, patch: &Value) -> Option<Value> {
    let Value::Array(steps) = patch else {
        merge(&mut document, patch);
        return Some(document);
    };
    for step in steps {
        let path = step["path"].as_str().unwrap();
        let name = path.trim_start_matches('/');
        match step["op"].as_str().unwrap() {
            "inc" => {
                let count = document.pointer("/count/$counter").and_then(Value::as_i64).unwrap_or_default();
                document["count"] = json!({"$counter": count + step["by"].as_i64().unwrap()});
            }
            "splice" if name == "note" => {
                let mut text: Vec<char> = document.pointer("/note/$text")?.as_str()?.chars().collect();
                text[1] = '…';
                document["note"] = json!({"$text": String::from_iter(text)});
            }
            "splice" => document.get_mut("tags")?.as_array_mut()?.insert(0, json!("y")),
            "add" => document[name] = step["value"].clone(),
            "remove" => _ = document.as_object_mut()?.remove(name)?,
            "replace" => *document.pointer_mut(path)? = step["value"].clone(),
            _ => _ = document.get(name).filter(|value| **value == step["value"])?,
        }
    }
    Some(document)
}

/// Applies a merge patch (RFC 7386).
fn merge(document: &mut Value, patch: &Value) {
    let Value::Object(fields) = patch else { return patch.clone_into(document) };
    if !document.is_object() {
        *document = json!({});
    }
    for (name, value) in fields {
        match value {
            Value::Null => _ = document.as_object_mut().unwrap().remove(name),
            value => merge(&mut document[name], value),
        }
    }
}

/// Returns whether a document with this id and content matches.
type Matches = Box<dyn Fn(&str, &Value) -> bool>;

/// The text of a filter, and its meaning.
pub struct Filter {
    pub text: String,
    pub matches: Matches,
}

/// Returns whether a number or counter exists and meets a condition.
fn number(value: &Value, is: impl Fn(f64) -> bool) -> bool {
    value.as_f64().or_else(|| value.get("$counter")?.as_f64()).is_some_and(is)
}

pub fn filter(rng: &mut StdRng) -> Filter {
    let (kind, n) = (pick(rng, &KINDS), rng.random_range(-3..9));
    let (tag, limit) = (pick(rng, &["x", "y", "z"]), f64::from(n));
    let new = |text: String, matches: Matches| Filter { text, matches };
    match rng.random_range(0..11) {
        0 => new(format!("doc.kind == '{kind}'"), Box::new(move |_, doc| doc["kind"] == kind)),
        1 => new(
            format!("doc.kind == '{kind}' && doc.n > {n}"),
            Box::new(move |_, doc| doc["kind"] == kind && number(&doc["n"], |n| n > limit)),
        ),
        2 => new(format!("{n} >= doc.n"), Box::new(move |_, doc| number(&doc["n"], |n| n <= limit))),
        3 => new(
            format!("'{tag}' in doc.tags"),
            Box::new(move |_, doc| doc["tags"].as_array().is_some_and(|tags| tags.contains(&json!(tag)))),
        ),
        4 => new(
            "distance(doc.place, 50, 8) < 100000".to_owned(),
            Box::new(|_, doc| matches!(doc["place"]["lon"].as_i64(), Some(8 | 9))),
        ),
        5 => new(
            "within(doc.place, 40, 170, 60, 9.5)".to_owned(),
            Box::new(|_, doc| matches!(doc["place"]["lon"].as_i64(), Some(8 | 9 | -170))),
        ),
        6 => new(
            "search(doc.text, 'BER')".to_owned(),
            Box::new(|_, doc| doc["text"].as_str().is_some_and(|text| text.contains("Ber"))),
        ),
        7 => new(format!("id in ['{n}', '3', 'x']"), Box::new(move |id, _| id == n.to_string() || id == "3")),
        8 => new(
            "doc.kind.startsWith('a') || has(doc.more.x)".to_owned(),
            Box::new(|_, doc| {
                doc["kind"].as_str().is_some_and(|kind| kind.starts_with('a'))
                    || doc["more"].get("x").is_some()
            }),
        ),
        9 => new(
            format!("doc.count > {n}"),
            Box::new(move |_, doc| number(&doc["count"], |count| count > limit)),
        ),
        _ => new(
            format!("doc.more.x in [1, 2] && !(doc.kind == '{kind}')"),
            Box::new(move |_, doc| number(&doc["more"]["x"], |x| x > 0.0) && doc["kind"] != kind),
        ),
    }
}

/// Compares two documents in an order such as `-doc.n,id`.
pub fn compare(order: &str, one: (&str, &Value), other: (&str, &Value)) -> Ordering {
    for part in order.split(',') {
        let (is_descending, name) = part.strip_prefix('-').map_or((false, part), |name| (true, name));
        let found = match name.strip_prefix("doc.") {
            None => one.0.cmp(other.0),
            Some(name) => match (one.1.get(name), other.1.get(name)) {
                (None, None) => continue,
                // Documents without the field are last in both directions.
                (None, _) => return Ordering::Greater,
                (_, None) => return Ordering::Less,
                (Some(Value::String(one)), Some(Value::String(other))) => one.cmp(other),
                (Some(one), Some(other)) => one.as_f64().partial_cmp(&other.as_f64()).unwrap(),
            },
        };
        if found != Ordering::Equal {
            return if is_descending { found.reverse() } else { found };
        }
    }
    one.0.cmp(other.0)
}
