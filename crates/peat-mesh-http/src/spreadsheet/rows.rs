//! Makes an id and a document from each row of a table, and examples from each column.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use data_encoding::HEXLOWER;
use peat_mesh_core::limits;
use peat_mesh_runtime::DocId;
use serde_json::Value;

use super::grid::{CellKind, GridCell};
use super::{ColumnType, ImportTable, TableChoices, TableFormat, layout, shortened};
use crate::values::json_value;

/// Columns that have the ids without a choice, the preferred one first.
pub(super) const ID_NAMES: [&str; 2] = ["_id", "id"];
/// The remedy for a column that cannot have the ids.
const OTHER_IDS: &str = "set id (--id) to a column with a different value in each row, or to #";
/// Examples of a column.
const EXAMPLES_COUNT: usize = 3;
/// Longer examples are shortened, in bytes.
const EXAMPLE_BYTES_MAX: usize = 256;

pub(super) fn is_id_name(name: &str) -> bool {
    ID_NAMES.iter().any(|known| known.eq_ignore_ascii_case(name))
}

/// Returns a text as an id: each byte that ids cannot have becomes `~` and two hex digits.
pub(super) fn escaped(text: &str) -> String {
    let mut id = String::new();
    // A longer id is refused.
    for byte in text.bytes().take(limits::DOCUMENT_ID_BYTES_MAX + 1) {
        match byte.is_ascii_alphanumeric() || b"-_.:@+=~,".contains(&byte) {
            true => id.push(byte.into()),
            false => id.push_str(&format!("~{byte:02X}")),
        }
    }
    id
}

type RowDigest = [u8; 12];

fn digest(text: &str) -> RowDigest {
    let hash = blake3::hash(text.as_bytes());
    std::array::from_fn(|index| hash.as_bytes()[index])
}

/// A column, for a person who checks a table.
pub(crate) struct ColumnSummary<'a> {
    pub(crate) name: &'a str,
    pub(crate) kind: ColumnType,
    /// Whether each row has a different value, which can be its id.
    pub(crate) is_unique: bool,
    pub(crate) examples: Vec<Value>,
}

impl ImportTable {
    /// Returns the columns that have a name or a value.
    pub(crate) fn summaries(&self) -> impl Iterator<Item = ColumnSummary<'_>> {
        let mut examples = vec![Vec::new(); self.columns.len()];
        for cell in self.rows.clone().flat_map(|row| self.grid.cells(row)) {
            if let Some(examples) = examples.get_mut(cell.column).filter(|found| found.len() < EXAMPLES_COUNT)
            {
                let json =
                    self.columns[cell.column].json(cell).ok().filter(|json| json.len() <= EXAMPLE_BYTES_MAX);
                let value = json.and_then(|json| json_value(json.as_bytes()).ok());
                examples.push(value.unwrap_or_else(|| shortened(cell.text).into()));
            }
        }
        self.columns.iter().zip(examples).enumerate().filter_map(|(index, (column, examples))| {
            let mut seen = HashSet::new();
            let is_unique =
                self.rows.clone().all(|row| self.id_text(row, index).is_some_and(|id| seen.insert(id)));
            let is_used = !examples.is_empty() || column.name != layout::unnamed(index);
            is_used.then_some(ColumnSummary { name: &column.name, kind: column.kind, is_unique, examples })
        })
    }

    pub(super) fn note_about_ids(&self, choices: &TableChoices) -> Option<String> {
        let Some(column) = self.id else {
            let note = "ids come from the content of rows, so a changed row becomes another document; set id to a column to update documents";
            let has_only_tombstones = self.rows.is_empty() && !self.tombstones().is_empty();
            return (choices.id.is_none()
                && self.facts.format != TableFormat::Export
                && !has_only_tombstones)
                .then(|| note.to_owned());
        };
        let text = self
            .rows
            .clone()
            .filter_map(|row| self.id_text(row, column))
            .find(|text| escaped(text) != *text)?;
        Some(format!(
            "some characters are not allowed in ids, so {:?} has the id {}",
            shortened(text),
            escaped(text)
        ))
    }

    /// Returns whether a cell is a time, bytes or several fields as `_id`, which MongoDB allows.
    fn is_compound_id(&self, cell: GridCell<'_>) -> bool {
        cell.kind == CellKind::Json && cell.text.starts_with('{') && self.columns[cell.column].name == "_id"
    }

    fn id_text(&self, row: usize, column: usize) -> Option<&str> {
        let cell = self.grid.cell(row, column)?;
        if self.is_compound_id(cell) {
            let inner = |start: &str| cell.text.strip_prefix(start)?.strip_suffix("\"}");
            return inner(r#"{"$timestamp":""#).or_else(|| inner(r#"{"$bytes":""#)).or(Some(cell.text));
        }
        let is_id = cell.kind != CellKind::Json || !cell.text.starts_with(['{', '[', 'n']);
        // Some programs write all numbers as floats.
        let whole = cell.text.strip_suffix(".0").filter(|_| cell.kind == CellKind::Json);
        Some(whole.unwrap_or(cell.text).trim()).filter(|text| is_id && !text.is_empty())
    }

    /// Returns the JSON of a row, without the column `left_out`. An empty cell gives no field, unless the schema requires one.
    pub(super) fn json(&self, row: usize, left_out: Option<usize>) -> Result<String, String> {
        let mut members = Vec::new();
        for cell in self.grid.cells(row).filter(|cell| Some(cell.column) != left_out) {
            let Some(column) = self.columns.get(cell.column) else {
                let (fields, names) = (self.grid.width(row), self.columns.len());
                return Err(format!(
                    "the line has {fields} fields, and the header {names}; put quotes around values that \
                     contain the delimiter"
                ));
            };
            if column.kind != ColumnType::Skip {
                // A column of ids is text, in which filters would not find the parts.
                let is_kept = Some(cell.column) == self.id && self.is_compound_id(cell);
                let json = if is_kept { cell.text.to_owned() } else { column.json(cell)? };
                members.push(format!("{}:{json}", Value::from(column.name.as_str())));
            }
        }
        for (column, value) in self.blanks.iter().filter(|(column, _)| self.is_blank(row, *column)) {
            let column = &self.columns[*column];
            if column.kind != ColumnType::Skip {
                members.push(format!("{}:{value}", Value::from(column.name.as_str())));
            }
        }
        // Ids from the content do not depend on the order of the columns.
        members.sort_unstable();
        let json = format!("{{{}}}", members.join(","));
        if json.len() > limits::DOCUMENT_JSON_BYTES_MAX {
            return Err(format!(
                "the document is larger than {} bytes of JSON",
                limits::DOCUMENT_JSON_BYTES_MAX
            ));
        }
        Ok(json)
    }
}

/// The documents of a table.
pub(crate) struct RowDocuments<'a> {
    table: &'a ImportTable,
    rows: Range<usize>,
    /// The line of each id from a column, or the count of each content.
    seen: HashMap<RowDigest, u32>,
}

impl<'a> RowDocuments<'a> {
    pub(crate) fn new(table: &'a ImportTable) -> Self {
        Self { table, rows: table.rows.clone(), seen: HashMap::new() }
    }

    fn document(&mut self, row: usize) -> Result<(String, String), String> {
        let table = self.table;
        let Some(column) = table.id else {
            let json = table.json(row, None)?;
            let digest = digest(&json);
            let id = HEXLOWER.encode(&digest);
            // Equal rows are separate documents.
            let count = *self.seen.entry(digest).and_modify(|count| *count += 1).or_insert(1);
            return Ok((if count == 1 { id } else { format!("{id}-{count}") }, json));
        };
        let name = table.id_name();
        let text = table
            .id_text(row, column)
            .ok_or_else(|| format!("column {name:?} has no id in this row; {OTHER_IDS}"))?;
        let id = escaped(text);
        DocId::new("table", &id).map_err(|error| format!("{error}; {OTHER_IDS}"))?;
        let is_compound = table.grid.cell(row, column).is_some_and(|cell| table.is_compound_id(cell));
        let is_only_id = is_id_name(name) && id == text && !is_compound && !table.keeps_id;
        let json = table.json(row, is_only_id.then_some(column))?;
        match self.seen.insert(digest(&id), table.grid.line(row)) {
            Some(line) => Err(format!("line {line} also has the id {id}; {OTHER_IDS}")),
            None => Ok((id, json)),
        }
    }
}

impl Iterator for RowDocuments<'_> {
    /// The line of a row, and its id and JSON, or why it has none.
    type Item = (u64, Result<(String, String), String>);

    fn next(&mut self) -> Option<Self::Item> {
        let row = self.rows.next()?;
        Some((self.table.grid.line(row).into(), self.document(row)))
    }
}
