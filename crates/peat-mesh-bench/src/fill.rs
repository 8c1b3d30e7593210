//! Documents for the measurements: with about 200 bytes of JSON, the airports of the demo, and large ones.

use std::net::SocketAddr;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use peat_mesh::internals::put_bytes;
use peat_mesh::{DocId, Node};
use serde_json::{Map, Value, json};

use crate::http::{Client, is_success};
use crate::nodes::Failed;

/// Default number of concurrent writes.
pub(crate) const AT_ONCE_COUNT: usize = 512;
/// Documents in one import.
const IMPORT_COUNT: usize = 10_000;
/// The 400 airports of `peat-mesh-node demo`.
const AIRPORTS: &str = include_str!("../../../src/bin/peat-mesh-node/demo/airports.ndjson");
/// Airports in each town.
pub(crate) const PER_TOWN_COUNT: usize = 20;
/// Syllables of the name of a town, for up to 343,000 names.
const TOWN_SYLLABLES_COUNT: usize = 3;
/// Different drivers of the airports.
pub(crate) const DRIVERS_COUNT: usize = 1_000;
/// Different elevations of the airports.
pub(crate) const ELEVATIONS_COUNT: usize = 9_000;
/// Bytes of one value in a large document.
const VALUE_BYTES: usize = 224;

/// Returns the document with this number. Each `round` has another content of the same size.
pub(crate) fn document(number: usize, round: usize) -> Map<String, Value> {
    let value = json!({
        "ident": format!("X{number:07}"),
        "type": "small_airport",
        "name": format!("Airfield number {number:07}"),
        "position": {"lat": (number % 180) as f64 - 89.5, "lon": (number % 360) as f64 - 179.5},
        "elevation_ft": number % 9_000,
        "country": "DE",
        "revision": 100 + round,
    });
    value.as_object().cloned().unwrap_or_default()
}

/// Returns one of the airports. Each `round` has another content.
pub(crate) fn airport(number: usize, round: usize) -> Result<Value, Failed> {
    let lines: Vec<&str> = AIRPORTS.lines().collect();
    let line = lines.get(number % lines.len()).ok_or("no airports are bundled")?;
    let mut airport: Value = serde_json::from_str(line)?;
    airport["revision"] = round.into();
    Ok(airport)
}

/// Airports of any number, with fields for queries: the bundled ones with other towns, positions and drivers.
#[derive(Debug)]
pub(crate) struct Airports {
    bundled: Vec<Value>,
    towns_count: usize,
}

impl Airports {
    /// Returns airports of which `count` have [`PER_TOWN_COUNT`] in each town.
    pub(crate) fn new(count: usize) -> Result<Self, Failed> {
        let bundled = AIRPORTS.lines().map(serde_json::from_str).collect::<Result<_, _>>()?;
        Ok(Self { bundled, towns_count: count.div_ceil(PER_TOWN_COUNT) })
    }

    /// Returns the JSON text of the airport with this number. Each `round` has another content.
    pub(crate) fn json(&self, number: usize, round: usize) -> String {
        let mut airport = self.bundled[number % self.bundled.len()].clone();
        let (lat, lon) = position(number);
        airport["ident"] = format!("X{number:07}").into();
        airport["municipality"] = self.town(number).into();
        airport["position"] = json!({"lat": lat, "lon": lon});
        airport["elevation_ft"] = (number * 7 % ELEVATIONS_COUNT).into();
        airport["driver"] = driver(number).into();
        airport["revision"] = round.into();
        airport.to_string()
    }

    /// Returns the town of the airport with this number, such as `Kadoru`.
    pub(crate) fn town(&self, number: usize) -> String {
        let (consonants, vowels) = (b"bdfgklmnprstvz", b"aeiou");
        let (mut rest, mut name) = (number % self.towns_count, String::new());
        for _ in 0..TOWN_SYLLABLES_COUNT {
            name.push(char::from(consonants[rest % consonants.len()]));
            rest /= consonants.len();
            name.push(char::from(vowels[rest % vowels.len()]));
            rest /= vowels.len();
        }
        name[..1].to_uppercase() + &name[1..]
    }
}

/// Returns the driver of the airport with this number.
pub(crate) fn driver(number: usize) -> String {
    format!("driver-{}", number % DRIVERS_COUNT)
}

/// Returns the latitude and longitude of the airport with this number. They are spread evenly over 39 million km², so that
/// 20 of 100,000 airports are within 50 km of each point.
pub(crate) fn position(number: usize) -> (f64, f64) {
    // Multiples of these numbers fill a square without gaps and clusters.
    let part = |step: f64| (number as f64 * step).fract();
    let round = |degrees: f64| (degrees * 1e6).round() / 1e6;
    (round(20.0 + 40.0 * part(0.754_877_666_246_693)), round(-10.0 + 106.0 * part(0.569_840_290_998_053)))
}

/// Returns an object of about `bytes` bytes of JSON, which compresses to about three quarters.
pub(crate) fn large(bytes: usize, seed: u64) -> Value {
    let mut state = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
    let mut value = || -> String {
        let letter = |_| {
            // xorshift64: letters that do not repeat
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            char::from(b'0' + (state >> 32) as u8 % 64)
        };
        (0..VALUE_BYTES).map(letter).map(|c| if c == '\\' { '-' } else { c }).collect()
    };
    let fields = (0..bytes / (VALUE_BYTES + 15)).map(|n| (format!("field{n:05}"), Value::String(value())));
    Value::Object(fields.collect())
}

/// Writes the documents with these numbers. Returns the bytes of their changes.
pub(crate) async fn write(
    node: &Node,
    numbers: impl Iterator<Item = usize>,
    round: usize,
    at_once: usize,
) -> Result<u64, Failed> {
    stream::iter(numbers)
        .map(|number| async move {
            let doc = format!("airports/x{number}").parse()?;
            Ok::<u64, Failed>(put_bytes(node, doc, document(number, round)).await?)
        })
        .buffer_unordered(at_once.max(1))
        .try_fold(0, |sum, bytes| async move { Ok(sum + bytes) })
        .await
}

/// Imports the first `count` documents over HTTP.
pub(crate) async fn import(http: SocketAddr, collection: &str, count: usize) -> Result<(), Failed> {
    let line = |number| {
        let id = format!("x{number}");
        format!("{}\n", json!({"collection": collection, "id": id, "document": document(number, 0)}))
    };
    for from in (0..count).step_by(IMPORT_COUNT) {
        let lines: String = (from..count.min(from + IMPORT_COUNT)).map(line).collect();
        let mut client = Client::connect(http).await?;
        let (status, answer) =
            client.post("/api/v1/import", lines.len() as u64, [Ok(lines.into_bytes())].into_iter()).await?;
        if !is_success(status) {
            return Err(format!("the import failed: {}", String::from_utf8_lossy(&answer)).into());
        }
    }
    Ok(())
}

/// Changes one document `count` times. Returns the bytes of the changes.
pub(crate) async fn grow(node: &Node, count: usize) -> Result<u64, Failed> {
    let doc = DocId::new("big", "grown")?;
    stream::iter(0..count)
        .map(|round| {
            let doc = doc.clone();
            async move { Ok::<u64, Failed>(put_bytes(node, doc, document(0, round)).await?) }
        })
        .buffered(AT_ONCE_COUNT)
        .try_fold(0, |sum, bytes| async move { Ok(sum + bytes) })
        .await
}
