//! The output of commands: a table for people, JSON for programs.

use clap::ValueEnum;
use serde_json::{Map, Value};

use super::{ClientError, print};

/// Most characters of a cell. Programs get all of them.
const CELL_CHARS_MAX: usize = 100;

/// The form of the output.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    #[default]
    Table,
    Json,
    Ndjson,
}

impl Format {
    /// Returns a value in this form. `table` makes the text for people.
    pub(crate) fn text(self, json: &Value, table: impl FnOnce() -> String) -> String {
        match self {
            Self::Table => table(),
            Self::Json => format!("{json:#}\n"),
            Self::Ndjson => format!("{json}\n"),
        }
    }
}

/// Rows with the same columns.
#[derive(Debug)]
pub(crate) struct PrintedTable<const N: usize> {
    heads: [&'static str; N],
    rows: Vec<[Value; N]>,
    format: Format,
    /// The columns that the aligned form leaves out.
    hidden: Vec<&'static str>,
}

impl<const N: usize> PrintedTable<N> {
    pub(crate) fn new(heads: [&'static str; N], format: Format) -> Self {
        Self { heads, rows: Vec::new(), format, hidden: Vec::new() }
    }

    pub(crate) fn hide(&mut self, head: &'static str) {
        self.hidden.push(head);
    }

    pub(crate) fn row(&mut self, cells: [Value; N]) {
        self.rows.push(cells);
    }

    /// Prints the table to standard output.
    pub(crate) fn print(&self) -> Result<(), ClientError> {
        print(self.text().as_bytes())
    }

    fn text(&self) -> String {
        let objects = self.rows.iter().map(|cells| {
            let members = self.heads.iter().zip(cells).map(|(name, cell)| ((*name).to_owned(), cell.clone()));
            Value::Object(members.collect::<Map<_, _>>())
        });
        match self.format {
            Format::Table => self.aligned(),
            Format::Json => format!("{:#}\n", Value::Array(objects.collect())),
            Format::Ndjson => objects.map(|object| format!("{object}\n")).collect(),
        }
    }

    fn aligned(&self) -> String {
        let heads = self.heads.map(str::to_uppercase);
        let rows: Vec<[String; N]> =
            std::iter::once(heads).chain(self.rows.iter().map(|cells| cells.each_ref().map(cell))).collect();
        let width =
            |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or_default();
        let widths: [usize; N] = std::array::from_fn(width);
        let mut text = String::new();
        for row in &rows {
            let shown =
                row.iter().zip(widths).zip(self.heads).filter(|(_, head)| !self.hidden.contains(head));
            let cells = shown.map(|((cell, width), _)| format!("{cell:<width$}"));
            text.push_str(cells.collect::<Vec<_>>().join("  ").trim_end());
            text.push('\n');
        }
        text
    }
}

/// Returns a value as one short line. Data cannot send control characters to the terminal.
fn cell(value: &Value) -> String {
    let text = match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    let mut line: String =
        text.chars().take(CELL_CHARS_MAX).map(|c| if c.is_control() { '\u{fffd}' } else { c }).collect();
    if text.chars().nth(CELL_CHARS_MAX).is_some() {
        line.push('…');
    }
    line
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn tables_are_aligned_and_safe() {
        let mut table = PrintedTable::new(["name", "count"], Format::Table);
        table.row([json!("a"), json!(1)]);
        table.row([json!("long\u{1b}[2J"), Value::Null]);
        assert_eq!(table.text(), "NAME      COUNT\na         1\nlong\u{fffd}[2J  -\n");
        table.format = Format::Ndjson;
        assert_eq!(table.text().lines().next(), Some(r#"{"count":1,"name":"a"}"#));
    }
}
