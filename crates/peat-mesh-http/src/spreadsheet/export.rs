//! Writes documents as CSV: a column for the id, and one for each field. Objects and lists are JSON in their cell.

use std::collections::BTreeSet;

use csv::{QuoteStyle, StringRecord, Terminator, WriterBuilder};

use super::delimited::{self, DELIMITERS};
use super::grid::COLUMNS_COUNT_MAX;
use super::marks::{marked, unmarked};
use super::objects::{RawMembers, raw_members};
use super::rows::{ID_NAMES, escaped, is_id_name};
use super::{TableError, invalid, shortened};

/// Longest header, in bytes.
const HEADER_BYTES_MAX: usize = 1024 * 1024;
/// Most delimiters in the rows that are written at a time, in bytes.
const DELIMITERS_BYTES_MAX: usize = 128 * 1024;

/// The form of a CSV file. It learns the fields of all documents before it writes the first one.
pub(crate) struct CsvWriter {
    delimiter: u8,
    is_for_excel: bool,
    fields: BTreeSet<String>,
    header_bytes: usize,
}

fn too_wide<T>() -> Result<T, TableError> {
    invalid(format!(
        "the fields of the documents need more than {COLUMNS_COUNT_MAX} columns or {HEADER_BYTES_MAX} bytes of header; export NDJSON"
    ))
}

/// Returns whether a file has the marks of an export: the byte order mark, and sorted columns after the id.
pub(super) fn can_have_written(file: &[u8], names: &[String]) -> bool {
    is_header(names) && file.starts_with("\u{feff}".as_bytes())
}

fn is_header(names: &[String]) -> bool {
    matches!(names, [id, fields @ ..] if ID_NAMES.contains(&id.as_str()) && fields.is_sorted())
}

/// Returns the text and the delimiter of a file that is like an unedited export: it also has full rows in the order of their ids.
/// Documents can look like units, a total or a header, so nothing about the layout of such a file is guessed.
/// `chosen` is the delimiter that a person has named.
pub(super) fn recognize(file: &[u8], chosen: Option<u8>) -> Option<(&str, u8)> {
    let bytes = file.strip_prefix("\u{feff}".as_bytes()).filter(|bytes| bytes.ends_with(b"\r\n"))?;
    let text = str::from_utf8(bytes).ok()?;
    let after_id = ID_NAMES.iter().find_map(|name| text.trim_start_matches('"').strip_prefix(name))?;
    let delimiter = match after_id.trim_start_matches('"').bytes().next()? {
        // Without fields, any delimiter fits that no id has.
        b'\r' if text.contains(',') => b'\t',
        b'\r' => b',',
        mark if DELIMITERS.contains(&mark) || Some(mark) == chosen => mark,
        _ => return None,
    };
    let plain = |field: &str| unmarked(field).map_or_else(|| field.to_owned(), String::from);
    let mut records = delimited::strict_records(text, delimiter)?;
    let names = Vec::from_iter(records.next()?.iter().map(plain));
    let mut last_id = String::new();
    let is_row = |record: StringRecord| {
        let id_above = std::mem::replace(&mut last_id, record.get(0).map(plain).unwrap_or_default());
        record.len() == names.len() && id_above < last_id && escaped(&last_id) == last_id
    };
    (is_header(&names) && records.all(is_row)).then_some((text, delimiter))
}

/// Returns the decimal mark of an export. Where Excel expects semicolons, it also expects decimal commas.
pub(super) fn decimal(delimiter: u8) -> char {
    if delimiter == b';' { ',' } else { '.' }
}

/// A document is an object, so only the number of its members can be wrong.
fn members(json: &str) -> Result<RawMembers<'_>, TableError> {
    raw_members(json).or_else(|_| too_wide())
}

impl CsvWriter {
    pub(crate) fn new(delimiter: u8, is_for_excel: bool) -> Self {
        Self { delimiter, is_for_excel, fields: BTreeSet::new(), header_bytes: 0 }
    }

    pub(crate) fn add_fields(&mut self, json: &str) -> Result<(), TableError> {
        for name in members(json)?.into_keys() {
            let bytes = name.len();
            self.header_bytes += if self.fields.insert(name) { bytes } else { 0 };
            if self.fields.len() == COLUMNS_COUNT_MAX || self.header_bytes > HEADER_BYTES_MAX {
                return too_wide();
            }
        }
        Ok(())
    }

    /// Returns how many rows are written at a time. A row has a delimiter for each column, however small its document is.
    pub(crate) fn rows_count_max(&self) -> usize {
        (DELIMITERS_BYTES_MAX / (self.fields.len() + 1)).max(1)
    }

    /// Returns the first line, with the byte order mark that makes Excel read UTF-8.
    pub(crate) fn header(&self) -> Result<Vec<u8>, TableError> {
        let is_taken = self.fields.iter().any(|field| is_id_name(field));
        let names =
            [if is_taken { "_id" } else { "id" }].into_iter().chain(self.fields.iter().map(String::as_str));
        let mut line = "\u{feff}".as_bytes().to_vec();
        self.write(&names.map(|name| marked(name, false).into_owned()).collect::<Vec<_>>(), &mut line)?;
        Ok(line)
    }

    pub(crate) fn add_row(&self, id: &str, json: &str, output: &mut Vec<u8>) -> Result<(), TableError> {
        let mut members = members(json)?;
        let mut cells = vec![marked(id, self.is_for_excel).into_owned()];
        cells.extend(
            self.fields
                .iter()
                .map(|field| members.remove(field).map(|value| self.cell(value)).unwrap_or_default()),
        );
        match members.keys().next() {
            Some(field) => invalid(format!(
                "the field {:?} was added during the export; repeat the export",
                shortened(field)
            )),
            None => self.write(&cells, output),
        }
    }

    fn cell(&self, json: &str) -> String {
        let tagged = json
            .starts_with("{\"$")
            .then(|| members(json).ok())
            .flatten()
            .filter(|members| members.len() == 1);
        let json = match tagged.iter().flatten().next().map(|(tag, value)| (tag.as_str(), *value)) {
            Some(("$timestamp", time)) => return marked(time.trim_matches('"'), false).into_owned(),
            Some(("$counter" | "$text", value)) => value,
            _ => json,
        };
        match json.as_bytes().first() {
            Some(b'"') => {
                marked(&serde_json::from_str::<String>(json).unwrap_or_default(), self.is_for_excel)
                    .into_owned()
            }
            Some(b'n') => String::new(),
            Some(b'-' | b'0'..=b'9') if decimal(self.delimiter) == ',' => json.replace('.', ","),
            _ => json.to_owned(),
        }
    }

    fn write(&self, cells: &[String], output: &mut Vec<u8>) -> Result<(), TableError> {
        // A spreadsheet that splits at more delimiters must not find a formula within a text.
        let has_other = cells.iter().any(|cell| cell.contains([';', '\t']));
        let mut builder = WriterBuilder::new();
        builder.quote_style(if has_other { QuoteStyle::NonNumeric } else { QuoteStyle::Necessary });
        let mut writer = builder.delimiter(self.delimiter).terminator(Terminator::CRLF).from_writer(output);
        writer
            .write_record(cells)
            .and_then(|()| Ok(writer.flush()?))
            .or_else(|error| invalid(error.to_string()))
    }
}
