//! The JSON of the preview of an import.

use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

use super::queries::{Import, ImportError};
use crate::error::ApiError;
use crate::spreadsheet::{ColumnType, ImportTable, RowDocuments, TableFormat};
use crate::values::json_value;

/// Most documents of a preview.
const DOCUMENTS_COUNT_MAX: usize = 10;
/// Largest document of a preview, in bytes.
const DOCUMENT_BYTES_MAX: usize = 64 * 1024;

/// How an import would read a file. Fields that do not apply to the file's format are null.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct ImportPreview {
    format: TableFormat,
    encoding: Option<String>,
    delimiter: Option<String>,
    /// The line that contains the column names, or 0 if there is none.
    header: Option<u32>,
    sheet: Option<String>,
    sheets: Vec<String>,
    /// The column that contains the ids, or `#` if ids are derived from the content of the rows.
    id: String,
    /// Number of rows with data.
    rows: usize,
    columns: Vec<PreviewColumn>,
    /// The first few documents, leaving out very large ones.
    documents: Vec<PreviewDocument>,
    /// Decisions that the node has made.
    notes: Vec<String>,
    /// Ambiguities in the file. The import fails until you settle all of them with parameters.
    questions: Vec<String>,
    /// Number of rows that produce no document, or a document that the schema rejects.
    failed: u64,
    /// The first few rows that failed.
    errors: Vec<ImportError>,
}

#[derive(Debug, Serialize, ToSchema)]
struct PreviewColumn {
    /// The name of the field.
    name: String,
    #[serde(rename = "type")]
    kind: ColumnType,
    /// Whether each row has a different value, so that the column could serve as the id.
    unique: bool,
    examples: Vec<Value>,
}

#[derive(Debug, Serialize, ToSchema)]
struct PreviewDocument {
    line: u64,
    id: String,
    #[schema(value_type = Object)]
    document: Value,
}

impl ImportPreview {
    /// `check` gets the id and the JSON of each row.
    pub(crate) fn new(table: &ImportTable, check: impl Fn(&str, &str) -> Result<(), ApiError>) -> Self {
        let (facts, mut report, mut documents) = (table.facts.clone(), Import::default(), Vec::new());
        for (line, row) in RowDocuments::new(table).take_while(|_| facts.format != TableFormat::Export) {
            match row.map_err(ApiError::Refused).and_then(|(id, json)| check(&id, &json).map(|()| (id, json)))
            {
                Ok((id, json))
                    if documents.len() < DOCUMENTS_COUNT_MAX && json.len() <= DOCUMENT_BYTES_MAX =>
                {
                    documents.extend(json_value(json.as_bytes()).map(|document| PreviewDocument {
                        line,
                        id,
                        document,
                    }));
                }
                Ok(_) => {}
                Err(error) => report.fail(line, &error),
            }
        }
        let columns = table.summaries().map(|column| PreviewColumn {
            name: column.name.to_owned(),
            kind: column.kind,
            unique: column.is_unique,
            examples: column.examples,
        });
        Self {
            format: facts.format,
            encoding: facts.encoding.map(str::to_owned),
            delimiter: facts.delimiter.map(|delimiter| char::from(delimiter).into()),
            header: facts.header,
            sheet: facts.sheet,
            sheets: facts.sheets,
            id: table.id_name().to_owned(),
            rows: table.rows_count(),
            columns: columns.collect(),
            documents,
            notes: facts.notes,
            questions: facts.questions,
            failed: report.failed,
            errors: report.errors,
        }
    }
}
