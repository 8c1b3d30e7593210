//! Tables as documents. In: a file and the choices of a person. Out: an id and JSON for each row, and what was decided.
//!
//! 1. `delimited` (CSV), `workbook` (Excel) or `objects` (JSON, GeoJSON) fills a `grid` of cells. `mongo` converts Extended JSON,
//!    and `couch` takes out the deleted documents of CouchDB. `foreign` rejects other formats.
//! 2. `layout` finds the header below the `preamble`, and the rows with data between the `units` and the `footer`.
//!    `sample` tells what the first records look like. `missing` empties cells such as `NA`, and `labels` marks the words in a first row.
//! 3. `columns` gives each column one type, with `numbers` and `dates`. A column stays text unless all its cells fit.
//!    `collisions` finds different cells that get the same value. `fitting` corrects the types that break a schema.
//! 4. `rows` makes the documents.
//!
//! `export` writes and recognizes our own CSV, and `marks` keeps its texts from becoming formulas or numbers. Nothing here does I/O.

mod collisions;
mod columns;
mod couch;
mod counters;
mod dates;
mod delimited;
mod export;
mod fitting;
mod footer;
mod foreign;
mod grid;
mod labels;
mod layout;
mod marks;
mod missing;
mod mongo;
mod numbers;
mod objects;
mod preamble;
mod rows;
mod sample;
#[cfg(test)]
mod tests;
mod units;
mod workbook;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use encoding_rs::{Encoding, WINDOWS_1252};
use peat_mesh_runtime::checks::CompiledSchema;
use peat_mesh_runtime::decode_text;
use serde_json::Value;

pub(super) use self::columns::ColumnType;
use self::columns::TableColumn;
use self::couch::{CouchTombstone, CouchTombstones};
pub(super) use self::dates::DateOrder;
pub(super) use self::export::CsvWriter;
pub(super) use self::foreign::{READABLE_FORMATS, binary_format};
pub(super) use self::grid::GRID_BYTES_MAX;
use self::grid::{Grid, LineCounter};
pub(super) use self::missing::MissingValues;
pub(super) use self::rows::RowDocuments;

/// Most lines that a note lists.
const LISTED_LINES_COUNT_MAX: usize = 20;
/// Largest file, in bytes: after gzip is unpacked, and again as UTF-8.
pub(super) const FILE_BYTES_MAX: usize = 32 * 1024 * 1024;
pub(super) const FILE_TOO_LARGE: TableError = TableError::TooLarge { limit: FILE_BYTES_MAX, unit: "bytes" };
/// The choice for ids that come from the content of each row.
pub(super) const CONTENT_IDS: &str = "#";
/// Most characters of a value in a message.
const SHOWN_CHARS_MAX: usize = 60;

/// Why a table cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub(super) enum TableError {
    #[error("the table has more than {limit} {unit}; split it")]
    TooLarge { limit: usize, unit: &'static str },
    #[error("{0}")]
    Invalid(String),
}

fn invalid<T>(reason: impl Into<String>) -> Result<T, TableError> {
    Err(TableError::Invalid(reason.into()))
}

/// Returns the start of a value, for a message.
fn shortened(text: &str) -> String {
    match text.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Returns the position of the column or sheet that a person has typed. Its case counts only if that is needed.
fn position(names: &[String], typed: &str, what: &str) -> Result<usize, TableError> {
    let exact = names.iter().position(|name| name == typed);
    match exact.or_else(|| names.iter().position(|name| name.to_lowercase() == typed.trim().to_lowercase())) {
        Some(position) => Ok(position),
        None => invalid(format!("there is no {what} {typed:?}, only {names:?}")),
    }
}

/// What a person has chosen. The file decides where a field is `None`.
#[derive(Debug, Default)]
pub(super) struct TableChoices {
    pub(super) id: Option<String>,
    pub(super) sheet: Option<String>,
    /// The line with the names of the columns; 0 if there is none.
    pub(super) header: Option<u32>,
    /// The first line with data.
    pub(super) start: Option<u32>,
    /// The first line below the data; 0 if there is none.
    pub(super) footer: Option<u32>,
    pub(super) delimiter: Option<u8>,
    /// Whether quotes enclose fields. Otherwise, they are plain characters.
    pub(super) quotes: Option<bool>,
    pub(super) decimal: Option<char>,
    pub(super) dates: Option<DateOrder>,
    pub(super) encoding: Option<&'static Encoding>,
    pub(super) types: Vec<(String, ColumnType)>,
    pub(super) missing: MissingValues,
}

/// The kind of a file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, utoipa::ToSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum TableFormat {
    #[default]
    Csv,
    Xlsx,
    Geojson,
    /// Plain objects, in an array or one after the other.
    Json,
    /// Records that name their collection and id, and need no parameters.
    Export,
}

/// What was found out about a file. Fields are `None` if its format does not have them.
#[derive(Debug, Clone, Default)]
pub(super) struct TableFacts {
    pub(super) format: TableFormat,
    pub(super) encoding: Option<&'static str>,
    pub(super) delimiter: Option<u8>,
    pub(super) header: Option<u32>,
    pub(super) sheet: Option<String>,
    pub(super) sheets: Vec<String>,
    /// The line of the last row of CSV, if no line end follows it.
    unended_line: Option<u32>,
    /// The delimiter of a file that is like an unedited CSV export of a node.
    export_delimiter: Option<u8>,
    /// Decisions that a person should know.
    pub(super) notes: Vec<String>,
    /// Decisions that a person must make before an import.
    pub(super) questions: Vec<String>,
}

impl TableFacts {
    fn is_csv_export(&self) -> bool {
        self.export_delimiter.is_some()
    }
}

/// A file that was read, with the meaning of its cells.
pub(super) struct ImportTable {
    pub(super) facts: TableFacts,
    grid: Grid,
    /// The rows of the grid that become documents.
    rows: Range<usize>,
    columns: Vec<TableColumn>,
    /// The column with the ids; `None` for [`CONTENT_IDS`].
    id: Option<usize>,
    /// Whether a column `id` also stays a field.
    keeps_id: bool,
    /// The columns whose empty cells give a field, each with its value.
    blanks: Vec<(usize, Value)>,
    tombstones: CouchTombstones,
}

impl ImportTable {
    pub(super) fn read(
        file: &[u8],
        choices: &TableChoices,
        schema: Option<&CompiledSchema>,
    ) -> Result<Self, TableError> {
        let (mut facts, mut grid, mut names) = (TableFacts::default(), Grid::new(), None);
        let mut tombstones = CouchTombstones::default();
        if file.starts_with(b"PK\x03\x04") {
            workbook::read(file, choices, &mut grid, &mut facts)?;
        } else if let Some((text, delimiter)) = export::recognize(file, choices.delimiter) {
            (facts.encoding, facts.export_delimiter) = (Some("UTF-8"), Some(delimiter));
            delimited::read(text, choices, &mut grid, &mut facts)?;
        } else {
            let text = text(file, choices, &mut facts)?;
            let text = without_fence(without_end_mark(&text, &mut facts));
            foreign::check_text(text, choices)?;
            if objects::is_json(text) {
                names = Some(objects::read(text, &mut grid, &mut facts, &mut tombstones)?);
            } else {
                delimited::read(text, choices, &mut grid, &mut facts)?;
            }
        }
        let (names, rows) = match names {
            Some(names) => (names, 0..grid.rows_count()),
            None => layout::find(&grid, choices, &names_of_numbers(choices, schema), &mut facts)?,
        };
        choices.missing.remove(&mut grid, &rows, &mut facts);
        // Other formats name the types of their cells, and an export has no units.
        if facts.format == TableFormat::Csv && !facts.is_csv_export() {
            labels::mark(&mut grid, &rows, &mut facts);
        }
        let id = match choices.id.as_deref() {
            Some(CONTENT_IDS) => None,
            Some(_) if names.is_empty() => None,
            Some(name) => Some(position(&names, name, "column")?),
            None if facts.is_csv_export() && facts.header == Some(1) => Some(0),
            None => rows::ID_NAMES.iter().find_map(|name| position(&names, name, "column").ok()),
        };
        let (columns, blanks, mut fitted) = Default::default();
        let mut table = Self { facts, grid, rows, columns, id, keeps_id: false, blanks, tombstones };
        if let Some(schema) = schema {
            table.supply_required(schema, &names, export::can_have_written(file, &names));
            fitted = table.fitted_types(schema, &names, choices)?;
        }
        let Self { facts, grid, rows, columns, tombstones, .. } = &mut table;
        *columns = columns::decide(grid, rows.clone(), names, id, choices, &fitted, facts)?;
        facts.notes.extend(collisions::notes(grid, rows, columns));
        facts.notes.extend(tombstones.decide(choices));
        let note = table.note_about_ids(choices);
        table.facts.notes.extend(note);
        Ok(table)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.grid.bytes() + self.tombstones.bytes()
    }

    /// Returns the deleted documents of CouchDB, by the id that they have here.
    pub(super) fn tombstones(&self) -> &BTreeMap<String, CouchTombstone> {
        &self.tombstones.0
    }

    pub(super) fn rows_count(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn id_name(&self) -> &str {
        self.id.map_or(CONTENT_IDS, |id| &self.columns[id].name)
    }
}

/// Returns the names of the columns that must have numbers, by a person's choice or by the schema.
fn names_of_numbers(choices: &TableChoices, schema: Option<&CompiledSchema>) -> Vec<String> {
    let chosen =
        choices.types.iter().filter(|(_, kind)| kind.is_numeric()).map(|(name, _)| name.trim().to_owned());
    let fields = schema.map(CompiledSchema::fields).into_iter().flatten().filter(|field| {
        let allows = |wanted: &str| field.types.iter().any(|name| name == wanted);
        (allows("number") || allows("integer")) && !allows("string")
    });
    chosen.chain(fields.map(|field| field.name.clone())).collect()
}

/// Returns the text of a file. Without a choice, text that is not Unicode is Windows-1252, as Excel saves it in the West.
fn text<'a>(
    file: &'a [u8],
    choices: &TableChoices,
    facts: &mut TableFacts,
) -> Result<Cow<'a, str>, TableError> {
    foreign::check_bytes(file)?;
    let has_mark = Encoding::for_bom(file).is_some();
    let (text, encoding) = match (choices.encoding.filter(|_| !has_mark), decode_text(file)) {
        (Some(encoding), _) => match encoding.decode_without_bom_handling_and_without_replacement(file) {
            Some(text) => (text, encoding.name()),
            None => {
                return invalid(format!("the file is not valid {}; set another encoding", encoding.name()));
            }
        },
        (None, Ok(text @ Cow::Borrowed(_))) => (text, "UTF-8"),
        (None, Ok(text)) => (text, "UTF-16"),
        (None, Err(error)) if has_mark => return invalid(error.to_string()),
        (None, Err(error)) => {
            // Western words have no four accents in a row, and are hardly ever valid UTF-8.
            let is_other = file.windows(4).any(|run| run.iter().all(|byte| *byte > 0xa0))
                || file.utf8_chunks().any(|chunk| !chunk.valid().is_ascii());
            match is_other {
                true => facts
                    .questions
                    .push(format!("{error}, or set encoding, such as windows-1251 or shift_jis")),
                false => facts.notes.push(
                    "the file is not UTF-8, and is read as windows-1252; set encoding if letters are wrong"
                        .to_owned(),
                ),
            }
            (WINDOWS_1252.decode_without_bom_handling(file).0, WINDOWS_1252.name())
        }
    };
    facts.encoding = Some(encoding);
    if text.len() > FILE_BYTES_MAX { Err(FILE_TOO_LARGE) } else { Ok(text) }
}

/// Returns a text without the Ctrl-Z of DOS at its end, and without the zeros that fill its last block.
fn without_end_mark<'a>(text: &'a str, facts: &mut TableFacts) -> &'a str {
    let content = text.trim_end_matches(['\u{1a}', '\0', '\r', '\n', ' ']);
    let Some(mark) = text[content.len()..].find(['\u{1a}', '\0']) else { return text };
    let end = content.len() + mark;
    let line = LineCounter::default().line_at(text.as_bytes(), end);
    facts.notes.push(format!("line {line} has an end-of-file mark, which is left out"));
    &text[..end]
}

/// Returns the first of these lines as a list for a note, with the number of the others.
fn listed(mut lines: impl Iterator<Item = String>) -> Option<String> {
    let list = lines.by_ref().take(LISTED_LINES_COUNT_MAX).reduce(|list, line| format!("{list}, {line}"))?;
    Some(match lines.count() {
        0 => list,
        more => format!("{list} and {more} more"),
    })
}

/// Returns a text without the code fence of a chat. The numbers of its lines stay.
fn without_fence(text: &str) -> &str {
    let inner = text.strip_prefix("```").and_then(|rest| rest.trim_end().strip_suffix("```"));
    inner.map_or(text, |inner| inner.trim_start_matches(char::is_alphanumeric))
}
