//! Reads JSON objects, or the features of GeoJSON, as rows. Their values keep their types.

use std::collections::{BTreeMap, HashMap};
use std::fmt;

use serde::de::{self, Deserializer as _, MapAccess, Visitor};
use serde_json::Deserializer;
use serde_json::value::RawValue;

use super::couch::CouchTombstones;
use super::grid::{COLUMNS_COUNT_MAX, CellKind, Grid, LineCounter, TOO_WIDE};
use super::mongo::ExtendedJson;
use super::rows::is_id_name;
use super::{READABLE_FORMATS, TableError, TableFacts, TableFormat, invalid, shortened};

/// Precedes each text of a sequence of JSON (RFC 7464) or GeoJSON (RFC 8142).
const RECORD_SEPARATOR: char = '\u{1e}';
/// Names of WGS 84 and of systems that differ from it by a meter or two.
const DEGREE_SYSTEMS: [&str; 5] = ["CRS84", "4326", "4979", "4258", "4269"];
/// The remedy for documents that are the members of one object.
const KEYED_BY_ID: &str = "if its keys are ids, as in an export of Firestore, import the output of \
    `jq 'to_entries[] | .value + {_id: .key}'`; for a collection further down, begin with its path, as in `.__collections__.users |`";

/// Returns whether a text is meant as JSON, even with comments. A header of CSV can begin with `[name]`.
pub(super) fn is_json(text: &str) -> bool {
    let mut lines =
        text.lines().map(|line| line.trim_start().trim_start_matches(RECORD_SEPARATOR).trim_start());
    let text = lines.find(|line| !line.is_empty() && !line.starts_with(['/', '#'])).unwrap_or_default();
    text.starts_with('{') || text.strip_prefix('[').is_some_and(|rest| !rest.starts_with(char::is_alphabetic))
}

/// Fills the grid, and returns the names of its columns.
pub(super) fn read(
    text: &str,
    grid: &mut Grid,
    facts: &mut TableFacts,
    tombstones: &mut CouchTombstones,
) -> Result<Vec<String>, TableError> {
    facts.format = TableFormat::Json;
    let mut reader = ObjectReader {
        text,
        grid,
        facts,
        lines: LineCounter::default(),
        columns: HashMap::new(),
        has_wrong_point: false,
        extended: ExtendedJson::default(),
        tombstones,
    };
    for record in text.split(RECORD_SEPARATOR) {
        let start = reader.line(record);
        for value in Deserializer::from_str(record).into_iter::<&RawValue>() {
            let value = value.or_else(|error| {
                let within = if start > 1 {
                    format!(" of the record that begins on line {start}")
                } else {
                    String::new()
                };
                invalid(format!(
                    "the file is not valid JSON, which has no comments, NaN or trailing commas: \
                     {error}{within}; {READABLE_FORMATS}"
                ))
            })?;
            for object in elements(value.get()) {
                reader.add_collection_or_row(object)?;
            }
        }
    }
    let mut names = vec![String::new(); reader.columns.len()];
    reader.columns.into_iter().for_each(|(name, column)| names[column] = name);
    reader.facts.notes.extend(reader.extended.notes());
    if facts.format == TableFormat::Json && grid.rows_count() == 1 && text.trim_start().starts_with('{') {
        let remedy = remedy_for_one_object(grid, &names);
        facts.notes.extend(
            remedy.map(|remedy| format!("the file is one object, and becomes one document; {remedy}")),
        );
    }
    Ok(names)
}

/// Returns how to import the documents within the only row; `None` if it does not seem to have any.
fn remedy_for_one_object(grid: &Grid, names: &[String]) -> Option<String> {
    let with = |start: char| {
        grid.cells(0).filter(move |cell| cell.kind == CellKind::Json && cell.text.starts_with(start))
    };
    if let Some(list) = with('[').find(|cell| cell.text[1..].trim_start().starts_with('{')) {
        return Some(format!(
            "to get one document for each object in {:?}, import only that list",
            shortened(&names[list.column])
        ));
    }
    // An export can have a few details, such as its time, beside the documents.
    let is_keyed = with('{').count() * 2 >= names.len().max(1) && !names.iter().any(|name| is_id_name(name));
    is_keyed.then(|| KEYED_BY_ID.to_owned())
}

/// Returns the elements of a valid array, or another value itself.
fn elements(json: &str) -> impl Iterator<Item = &str> {
    let mut rest = json.strip_prefix('[').unwrap_or(json);
    std::iter::from_fn(move || {
        let mut values = Deserializer::from_str(rest).into_iter::<&RawValue>();
        let element = values.next()?.ok()?;
        rest = rest[values.byte_offset()..].trim_start().trim_start_matches(',');
        Some(element.get())
    })
}

/// The JSON of each member of an object.
pub(super) type RawMembers<'a> = BTreeMap<String, &'a str>;

struct MembersVisitor;

impl<'a> Visitor<'a> for MembersVisitor {
    type Value = RawMembers<'a>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut members = RawMembers::new();
        while let Some((name, value)) = map.next_entry::<String, &RawValue>()? {
            if members.len() == COLUMNS_COUNT_MAX {
                return Err(de::Error::custom(TOO_WIDE));
            }
            members.insert(name, value.get());
        }
        Ok(members)
    }
}

fn members(json: &str, line: u32) -> Result<RawMembers<'_>, TableError> {
    if !json.starts_with('{') {
        return invalid(format!("line {line} has {} instead of an object", shortened(json)));
    }
    raw_members(json).or_else(|error| match error.is_data() {
        true => invalid(format!("in the object on line {line}: {error}; {KEYED_BY_ID}")),
        false => invalid(format!("in the object on line {line}: {error}")),
    })
}

/// Fails at the first member beyond the limit of columns, so a large object needs little memory.
pub(super) fn raw_members(json: &str) -> serde_json::Result<RawMembers<'_>> {
    Deserializer::from_str(json).deserialize_map(MembersVisitor)
}

struct ObjectReader<'a> {
    text: &'a str,
    grid: &'a mut Grid,
    facts: &'a mut TableFacts,
    lines: LineCounter,
    columns: HashMap<String, usize>,
    has_wrong_point: bool,
    extended: ExtendedJson,
    tombstones: &'a mut CouchTombstones,
}

impl ObjectReader<'_> {
    /// Returns the line on which a part of the text begins.
    fn line(&mut self, part: &str) -> u32 {
        self.lines.line_at(self.text.as_bytes(), part.as_ptr().addr() - self.text.as_ptr().addr())
    }

    fn add_collection_or_row(&mut self, json: &str) -> Result<(), TableError> {
        let line = self.line(json);
        let object = members(json, line)?;
        let (Some(&"\"FeatureCollection\""), Some(features)) = (object.get("type"), object.get("features"))
        else {
            return self.add_document(line, json, object);
        };
        self.facts.format = TableFormat::Geojson;
        if object
            .get("crs")
            .is_some_and(|crs| *crs != "null" && !DEGREE_SYSTEMS.iter().any(|name| crs.contains(name)))
        {
            return invalid(
                "the crs of the file is not longitude and latitude; save it with the coordinate system WGS 84 (EPSG:4326)",
            );
        }
        elements(features).try_for_each(|feature| {
            let line = self.line(feature);
            self.add_row(line, members(feature, line)?)
        })
    }

    /// Adds an object. Only one with `_id` can be from MongoDB or CouchDB; the records of an export have none.
    fn add_document(&mut self, line: u32, json: &str, object: RawMembers<'_>) -> Result<(), TableError> {
        if self.tombstones.add(line, &object) {
            return Ok(());
        }
        if !object.contains_key("_id") || !json.contains("\"$") {
            return self.add_row(line, object);
        }
        let plain = self.extended.convert(json, line);
        self.add_row(line, members(&plain, line)?)
    }

    fn add_row(&mut self, line: u32, mut object: RawMembers<'_>) -> Result<(), TableError> {
        let names = object.keys().filter(|name| *name != "expires_at");
        if self.grid.rows_count() == 0 && names.eq(["collection", "document", "id"]) {
            self.facts.format = TableFormat::Export;
        }
        self.grid.begin_row(line, 0)?;
        if self.facts.format == TableFormat::Export {
            return Ok(());
        }
        let is_feature = object.get("type") == Some(&"\"Feature\"") && object.contains_key("geometry");
        if is_feature || self.facts.format == TableFormat::Geojson {
            if !self.has_wrong_point && object.get("geometry").is_some_and(|json| is_wrong_point(json)) {
                self.has_wrong_point = true;
                self.facts.notes.push(format!("the point of line {line} does not have longitude and latitude as numbers, so filters do not find it"));
            }
            self.facts.format = TableFormat::Geojson;
            object.retain(|name, json| name != "type" && (name != "id" || *json != "null"));
            // PHP writes an empty object as [].
            let properties = object.remove("properties").filter(|json| !["null", "[]"].contains(json));
            for (mut name, json) in members(properties.unwrap_or("{}"), line)? {
                while object.get(&name).is_some_and(|other| *other != json) {
                    name.insert_str(0, "properties_");
                }
                object.insert(name, json);
            }
        }
        let mut cells = BTreeMap::new();
        for (name, json) in object {
            let next = self.columns.len();
            cells.insert(*self.columns.entry(name).or_insert(next), json);
        }
        cells.into_iter().try_for_each(|(column, json)| {
            match json.starts_with('"').then(|| serde_json::from_str::<String>(json)) {
                Some(Ok(text)) => self.grid.push(column, CellKind::Text, &text),
                _ => self.grid.push(column, CellKind::Json, &compact(json)),
            }
        })
    }
}

fn is_wrong_point(geometry: &str) -> bool {
    let geometry = members(geometry, 0).unwrap_or_default();
    let degrees = elements(geometry.get("coordinates").unwrap_or(&"")).zip([180.0, 90.0]);
    let valid =
        degrees.filter(|(json, limit)| json.parse().is_ok_and(|degrees: f64| degrees.abs() <= *limit));
    geometry.get("type") == Some(&"\"Point\"") && valid.count() < 2
}

/// Returns JSON without line ends and indentation, which can be most of a pretty-printed geometry. No string has a line end.
fn compact(json: &str) -> String {
    json.lines().map(str::trim_ascii).collect()
}
