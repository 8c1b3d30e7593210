//! Large documents as users have them, and a few that only need much memory.

use serde_json::{Value, json};

/// A kind of document.
pub(super) struct Kind {
    pub(super) name: &'static str,
    /// Whether a node must accept it. The others are below the limit for the JSON text, but not common.
    pub(super) is_common: bool,
    pub(super) json: fn() -> String,
}

pub(super) const KINDS: [Kind; 8] = [
    Kind { name: "$text of 0.5 MB", is_common: true, json: || text(500_000) },
    Kind { name: "$text of 1 MB", is_common: true, json: || text(1_000_000) },
    Kind { name: "$text of 3 MB", is_common: false, json: || text(3_000_000) },
    Kind { name: "track of 100,000 points", is_common: true, json: || track(8.5) },
    Kind { name: "20,000 articles", is_common: true, json: articles },
    Kind { name: "400,000 numbers", is_common: false, json: || list(400_000, |n| 1_000_000 + n * 7) },
    Kind { name: "2,000,000 digits", is_common: false, json: || list(2_000_000, |n| n % 10) },
    Kind { name: "800,000 null", is_common: false, json: || list(800_000, |_| Value::Null) },
];

/// A document that is written several times.
pub(super) struct Edit {
    pub(super) name: &'static str,
    pub(super) versions: fn() -> Vec<String>,
}

pub(super) const EDITS: [Edit; 7] = [
    Edit { name: "new prices in a list of 1.3 MB", versions: || vec![prices(1.0), prices(1.2)] },
    Edit { name: "all points of the track move", versions: || vec![track(8.5), track(9.5)] },
    Edit {
        name: "a word becomes a $text of 1 MB",
        versions: || vec![text(4).replace("road", "title"), text(1_000_000)],
    },
    Edit {
        name: "a word changes in a $text of 1 MB",
        versions: || vec![text(1_000_000), text(1_000_000).replacen("river", "bridge", 1)],
    },
    Edit {
        name: "a $text of 1 MB is replaced twice",
        versions: || ["road", "lane", "path"].map(|word| text(1_000_000).replace("road", word)).into(),
    },
    Edit { name: "500 texts of 2 kB are rewritten", versions: || vec![notes(0), notes(1)] },
    Edit { name: "200,000 fields change", versions: || vec![fields(0), fields(1)] },
];

/// Returns a text that clients can edit together, of `bytes` bytes.
fn text(bytes: usize) -> String {
    json!({"title": "report", "body": {"$text": words(bytes, |number| number * number % 11)}}).to_string()
}

/// Returns 500 texts of 2 kB. Each version has other words.
fn notes(version: usize) -> String {
    let note = |n: usize| {
        let text = words(2_000, |number| (number * number + n) * (7 + 6 * version) % 1_009);
        (format!("note{n}"), json!({ "$text": text }))
    };
    Value::Object((0..500).map(note).collect()).to_string()
}

/// Returns an object with 200,000 numbers. Each version has other ones.
fn fields(version: u32) -> String {
    Value::Object((0..200_000).map(|n| (format!("k{n}"), json!(n + version))).collect()).to_string()
}

/// Returns `bytes` bytes of words. `choose` gets the position of each word.
fn words(bytes: usize, choose: impl Fn(usize) -> usize) -> String {
    const WORDS: [&str; 8] = ["road", "closed", "between", "the", "river", "and", "station", "until"];
    let mut text = String::with_capacity(bytes + 16);
    for number in 0_usize.. {
        if text.len() >= bytes {
            break;
        }
        text += WORDS[choose(number) % WORDS.len()];
        text.push(if number % 12 == 11 { '\n' } else { ' ' });
    }
    text.truncate(bytes);
    text
}

fn list<T: Into<Value>>(count: u64, item: impl Fn(u64) -> T) -> String {
    json!({"values": (0..count).map(|number| item(number).into()).collect::<Vec<Value>>()}).to_string()
}

/// Returns a GeoJSON feature with a line of 100,000 points, which begins at this longitude.
fn track(longitude: f64) -> String {
    let degrees = |start: f64, number: u32| ((start + f64::from(number) * 1.37e-5) * 1e6).round() / 1e6;
    let points: Vec<Value> = (0..100_000)
        .map(|number| json!([degrees(longitude, number), degrees(longitude + 41.5, number)]))
        .collect();
    let line = json!({"type": "LineString", "coordinates": points});
    json!({"type": "Feature", "properties": {"name": "vehicle 7"}, "geometry": line}).to_string()
}

/// Returns a list of 20,000 articles with ten fields each.
fn articles() -> String {
    let article = |n: u32| {
        json!({
            "sku": format!("A{n:05}"), "name": format!("part number {n}"), "price": f64::from(n) / 100.0, "unit": "piece",
            "stock": n % 97, "group": n % 40, "tax": 19, "shelf": format!("B{}", n % 300), "weight": 1.25, "active": n.is_multiple_of(2),
        })
    };
    json!({"items": (0..20_000).map(article).collect::<Vec<Value>>()}).to_string()
}

/// Returns a list of 20,000 articles with the prices multiplied by `factor`, of 1.3 MB.
fn prices(factor: f64) -> String {
    let price = |n: u32| (f64::from(n) * factor * 100.0).round() / 100.0;
    let article =
        |n: u32| json!({"sku": format!("A{n}"), "name": format!("part number {n}"), "price": price(n)});
    json!({"items": (0..20_000).map(article).collect::<Vec<Value>>()}).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn documents_are_below_the_limit_for_json() {
        for kind in &KINDS {
            let bytes = (kind.json)().len();
            assert!(bytes <= peat_mesh_core::limits::DOCUMENT_JSON_BYTES_MAX, "{}: {bytes}", kind.name);
        }
    }
}
