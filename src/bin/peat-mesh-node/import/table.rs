//! The options of `import` for tables, and the output of its preview.

use clap::Args;
use serde_json::Value;

use crate::client::{ClientError, Format, PrintedTable, print, query};

/// How the node reads a table.
#[derive(Debug, Args)]
#[command(next_help_heading = "Tables")]
pub(super) struct TableOptions {
    /// The collection to import the rows into. Required unless the file is NDJSON from `export`
    #[arg(long, value_name = "NAME")]
    pub(super) collection: Option<String>,
    /// Show how each column would be imported, but write nothing
    #[arg(long)]
    pub(super) preview: bool,
    /// The column that contains the ids, or '#' to derive each id from the row's content [default: a column
    /// named `_id` or `id`, otherwise '#']
    #[arg(long, value_name = "COLUMN")]
    id: Option<String>,
    /// Set a column's type to text, number, counter, boolean, date, time, json or skip. Can be repeated
    #[arg(long = "type", value_name = "COLUMN=TYPE", value_parser = column_type)]
    types: Vec<(String, String)>,
    /// Treat cells with these values as empty, such as NA,NULL,-. Can be repeated
    #[arg(long, value_name = "VALUES", allow_hyphen_values = true, value_parser = missing_values)]
    missing: Vec<String>,
    /// The sheet to import from an Excel file [default: the first visible sheet]
    #[arg(long, value_name = "NAME")]
    sheet: Option<String>,
    /// The number of the line with the column names, or 0 if there is none
    #[arg(long, value_name = "LINE")]
    header: Option<u32>,
    /// The number of the first line with data [default: the first line below the header and its units]
    #[arg(long, value_name = "LINE")]
    start: Option<u32>,
    /// The number of the first line below the data, or 0 to import all lines
    #[arg(long, value_name = "LINE")]
    footer: Option<u32>,
    /// The character that separates fields, or the word tab
    #[arg(long, value_name = "CHARACTER")]
    delimiter: Option<String>,
    /// Whether quotes enclose fields (true) or are plain characters (false)
    #[arg(long, value_name = "CHOICE")]
    quotes: Option<String>,
    /// The decimal mark, which is a point (.) or a comma (,)
    #[arg(long, value_name = "MARK")]
    decimal: Option<String>,
    /// The order of day, month and year in dates: dmy, mdy or ymd
    #[arg(long, value_name = "ORDER")]
    dates: Option<String>,
    /// The file's encoding, such as windows-1250 [default: Unicode, or else windows-1252]
    #[arg(long, value_name = "NAME")]
    encoding: Option<String>,
}

/// Returns the parameter for the type of a column.
fn column_type(text: &str) -> Result<(String, String), &'static str> {
    let (column, kind) = text.rsplit_once('=').ok_or("expected a column and a type, such as zip=text")?;
    Ok((format!("type.{column}"), kind.to_owned()))
}

/// Allows `-` and `-999`, but no option. Otherwise, `--missing --preview` would write the documents.
fn missing_values(text: &str) -> Result<String, &'static str> {
    match text.strip_prefix("--") {
        Some(name) if name.starts_with(char::is_alphabetic) => Err("expected values such as NA,NULL"),
        _ => Ok(text.to_owned()),
    }
}

impl TableOptions {
    /// Returns the route with its query.
    pub(super) fn route(self) -> String {
        let parameters = [
            ("collection", self.collection),
            ("id", self.id),
            ("sheet", self.sheet),
            ("header", self.header.map(|line| line.to_string())),
            ("start", self.start.map(|line| line.to_string())),
            ("footer", self.footer.map(|line| line.to_string())),
            ("delimiter", self.delimiter),
            ("quotes", self.quotes),
            ("decimal", self.decimal),
            ("dates", self.dates),
            ("encoding", self.encoding),
        ];
        let types = self.types.iter().map(|(name, kind)| (name.as_str(), Some(kind.clone())));
        let missing = self.missing.into_iter().map(|values| ("missing", Some(values)));
        let route = if self.preview { "/import/preview" } else { "/import" };
        format!("{route}{}", query(parameters.into_iter().chain(types).chain(missing)))
    }
}

/// Prints a preview. Returns an error if the import would fail, or some of its rows.
pub(super) fn show(preview: &Value) -> Result<(), ClientError> {
    let list = |name: &str| preview[name].as_array().into_iter().flatten();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let facts = ["format", "encoding", "delimiter", "sheet", "header", "id", "rows", "failed"].into_iter();
    let facts: Vec<_> = facts
        .filter(|name| !preview[name].is_null())
        .map(|name| format!("{name} {}", preview[name]))
        .collect();
    print(format!("{}\n", facts.join(", ")).as_bytes())?;
    let mut table = PrintedTable::new(["column", "type", "unique", "examples"], Format::Table);
    for column in list("columns") {
        table.row([
            column["name"].clone(),
            column["type"].clone(),
            column["unique"].clone(),
            column["examples"].to_string().into(),
        ]);
    }
    table.print()?;
    let remarks = list("notes").chain(list("questions")).map(|remark| text(remark) + "\n");
    let errors = list("errors").map(|row| format!("line {}: {}\n", row["line"], text(&row["error"])));
    print(remarks.chain(errors).collect::<String>().as_bytes())?;
    if list("questions").chain(list("errors")).next().is_some() { Err(ClientError::Told) } else { Ok(()) }
}
