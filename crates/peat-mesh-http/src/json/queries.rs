//! The JSON of queries, indexes, batches and the history of documents.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use peat_mesh_runtime::{DocId, Document, IndexInfo, Receipt, SavedDocument};
use serde::Serialize;
use serde_json::Value;
use utoipa::ToSchema;

use super::acknowledged::MissingBlobJson;
use super::{Explanation, IndexDefinition, member, open_object};
use crate::error::ApiError;
use crate::violations::ViolationJson;

/// Most lines for which an import reports the error.
const ERRORS_COUNT_MAX: usize = 100;
/// Most warnings of lost deadlines in the report of an import.
const WARNINGS_COUNT_MAX: usize = 100;

/// The result of an aggregation.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Aggregated<'a> {
    pub(crate) collection: &'a str,
    /// An object for each group, with its fields and the values of the functions.
    pub(crate) groups: Vec<Value>,
    /// How the query was answered. Present only if you asked for `explain`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) explain: Option<Explanation>,
    /// Hints about skipped values and other likely mistakes, and how to fix them. Omitted if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) notes: Vec<String>,
}

/// The result of a delete by a filter.
#[derive(Debug, Default, Serialize, ToSchema)]
pub(crate) struct Deleted<'a> {
    pub(crate) collection: &'a str,
    /// Number of deleted documents.
    pub(crate) deleted: u64,
    /// Number of documents that match. Only in a dry run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) matched: Option<u64>,
    /// The ids of the first 100 matching documents.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ids: Option<Vec<&'a str>>,
    /// Hints about likely mistakes in the filter, and how to fix them. Omitted if there are none.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub(crate) notes: &'a [String],
    #[serde(flatten)]
    #[schema(value_type = Late)]
    pub(crate) late: Option<Late>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Indexes<'a> {
    pub(crate) collection: &'a str,
    pub(crate) indexes: Vec<Index>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Index {
    name: String,
    #[schema(value_type = IndexDefinition)]
    definition: Value,
    /// Whether this node has indexed all documents.
    complete: bool,
    /// The fraction of the documents that this node has indexed, from 0 to 1.
    progress: f64,
    /// Why this node does not build the index. Omitted if it does.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// Why the index helps fewer queries than its definition suggests, and how to fix that. Omitted if the
    /// node has found no such problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    warning: Option<String>,
}

impl From<IndexInfo> for Index {
    fn from(index: IndexInfo) -> Self {
        Self {
            name: index.name,
            definition: index.definition,
            complete: index.is_complete,
            progress: index.progress,
            error: index.problem,
            warning: index.warning,
        }
    }
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct History<'a> {
    pub(crate) collection: &'a str,
    pub(crate) id: &'a str,
    /// The newest change first.
    pub(crate) changes: Vec<PastChange>,
    /// The value of `before` for the next page.
    pub(crate) next: Option<String>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct PastChange {
    /// The version of the document after the change.
    pub(crate) version: String,
    /// The node that wrote the change. Null if it is unknown.
    pub(crate) node: Option<String>,
    /// The name of the token or login that made the write. Null if it is unknown.
    pub(crate) by: Option<String>,
    pub(crate) at: String,
    /// `put` or `delete`.
    pub(crate) action: &'static str,
    /// The fields that the change wrote. For a change that follows a delete, these are all the fields that
    /// came back.
    pub(crate) fields: Vec<String>,
    /// The version that the change has restored. Omitted for other writes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) restored: Option<String>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Conflicts<'a> {
    pub(crate) collection: &'a str,
    pub(crate) id: &'a str,
    pub(crate) conflicts: Vec<Conflict>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Conflict {
    /// The id to pass when you resolve the conflict.
    pub(crate) id: String,
    /// `value`, `moved`, `removed`, `deleted` or `doubled`. A moved document can also have `late` and `forked`.
    pub(crate) kind: &'static str,
    pub(crate) field: String,
    /// The value that lost against a concurrent write. Null for an undone delete.
    #[schema(value_type = Value)]
    pub(crate) value: Box<serde_json::value::RawValue>,
    /// The node that wrote the value. Null if it is unknown.
    pub(crate) node: Option<String>,
    /// The name of the token or login that made the write. Null if it is unknown.
    pub(crate) by: Option<String>,
    pub(crate) at: String,
    pub(crate) version: String,
    /// If the document has moved, the id that received the write. `version` refers to that id.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub(crate) from: Option<String>,
    /// For late work (an edit to a moved document's old id), the value that the edit replaced. Omitted if the
    /// field is new.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Value>)]
    pub(crate) previous: Option<Box<serde_json::value::RawValue>>,
}

/// The results of a batch.
#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Batch)]
pub(crate) struct BatchResults {
    /// The results, in the order of the operations.
    pub(crate) results: Vec<OperationResult>,
    #[serde(flatten)]
    #[schema(value_type = Late)]
    pub(crate) late: Option<Late>,
}

/// The additional fields of a response if too few nodes confirmed the writes in time.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Late {
    #[schema(required = false)]
    error: String,
    #[schema(required = false)]
    status: u16,
}

impl Late {
    pub(crate) fn new(required: usize, timeout: Duration) -> Self {
        let ms = timeout.as_millis();
        let error = format!(
            "fewer than {required} nodes have all writes after {ms} ms; the writes stay, and reach the others later"
        );
        Self { error, status: 504 }
    }
}

#[derive(Debug, Serialize, ToSchema)]
#[schema(as = Operation)]
pub(crate) struct OperationResult {
    collection: String,
    id: String,
    version: String,
    /// Whether the document did not exist before.
    created: bool,
    /// The id to which the document has moved, if this write went to its old id and therefore counts as late
    /// work. Omitted otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    moved_to: Option<String>,
    /// Explains what happened to a write to a moved document, and how to reuse the id. Present only with
    /// `moved_to`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    notes: Vec<String>,
    /// After a timeout, the blobs that are missing on nodes that have the document.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    missing_blobs: Vec<MissingBlobJson>,
}

impl OperationResult {
    pub(crate) fn new(doc: &DocId, receipt: &Receipt) -> Self {
        Self {
            collection: doc.collection().to_owned(),
            id: doc.key().to_owned(),
            version: receipt.version.to_string(),
            created: receipt.created,
            moved_to: receipt.moved_to.as_deref().map(str::to_owned),
            notes: super::write_notes(doc, receipt),
            missing_blobs: MissingBlobJson::all(receipt),
        }
    }
}

/// The report of an import.
#[derive(Debug, Default, Serialize, ToSchema)]
pub(crate) struct Import {
    /// Number of lines that were written.
    pub(crate) imported: u64,
    /// Number of lines that were not written.
    pub(crate) failed: u64,
    /// Number of lines that were skipped because they had already expired. Omitted if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expired: Option<u64>,
    /// When merging a backup, the number of documents from which the backup's purge markers removed versions
    /// on this node. Omitted if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) erased: Option<u64>,
    /// When merging a backup, the number of documents whose purge markers were skipped. `notes` names them.
    /// Omitted if there are none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) unverified: Option<u64>,
    /// Number of stored documents that were deleted because a CouchDB export marks their rows as deleted.
    /// Omitted if the table has no such rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) deleted: Option<u64>,
    /// The first lines that failed.
    pub(super) errors: Vec<ImportError>,
    /// The decisions that the node made about a table, and warnings about moved ids, lost deadlines or purge
    /// markers. Omitted if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) notes: Vec<String>,
}

impl Import {
    pub(crate) fn warn_of_lost_deadlines(&mut self, collection: &str) {
        let note = format!(
            "warning: {collection} keeps history, so its documents lose their deadlines and stay; if they must expire, import \
             them into an unused collection, after a command like `peat-mesh-node collection set {collection} --history latest`"
        );
        if self.notes.len() < WARNINGS_COUNT_MAX && !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    /// Adds the report about some deletes of a table.
    pub(crate) fn add_deletes(&mut self, deletes: Self) {
        *self.deleted.get_or_insert_default() += deletes.imported;
        self.failed += deletes.failed;
        self.errors.extend(deletes.errors);
        self.errors.sort_by_key(|error| error.line);
        self.errors.truncate(ERRORS_COUNT_MAX);
    }

    pub(crate) fn fail(&mut self, line: u64, error: &ApiError) {
        self.failed += 1;
        if self.errors.len() < ERRORS_COUNT_MAX {
            self.errors.push(ImportError { line, error: error.to_string(), violations: error.violations() });
        }
    }
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ImportError {
    /// The number of the line, counted from 1.
    line: u64,
    error: String,
    /// The fields that do not match the collection's schema. Omitted for other errors.
    #[serde(skip_serializing_if = "Option::is_none")]
    violations: Option<Vec<ViolationJson>>,
}

/// Returns `{"collection","id","document"` without the end. `document` is JSON text.
fn open_line(collection: &str, id: &str, document: &str, more_bytes: usize) -> Vec<u8> {
    #[derive(Serialize)]
    struct Head<'a> {
        collection: &'a str,
        id: &'a str,
    }
    let mut json = open_object(&Head { collection, id }, document.len() + more_bytes + 16);
    member(&mut json, "document", document);
    json
}

/// Returns `{"collection","id","document","changes"}` as a line, with `verified` if it has markers.
pub(crate) fn saved_line(saved: &SavedDocument) -> Vec<u8> {
    let changes = format!("\"{}\"", BASE64_STANDARD.encode(&saved.changes));
    let document = saved.json.as_deref().unwrap_or("null");
    let mut json = open_line(saved.doc.collection(), saved.doc.key(), document, changes.len() + 16);
    member(&mut json, "changes", &changes);
    if !peat_mesh_runtime::checks::Marks::of(&saved.changes).is_empty() {
        member(&mut json, "verified", "true");
    }
    json.extend_from_slice(b"}\n");
    json
}

/// Returns `{"collection","id","document","expires_at"}`. A document that stays has `expires_at` only if its collection `has_ttl`,
/// which an import would apply otherwise.
pub(crate) fn export_line(collection: &str, document: &Document<String>, has_ttl: bool) -> Vec<u8> {
    let mut json = open_line(collection, document.id(), document, 0);
    match super::deadline(document.expires_at()) {
        Some(time) => member(&mut json, "expires_at", &format!("\"{time}\"")),
        None if has_ttl => member(&mut json, "expires_at", "null"),
        None => {}
    }
    json.push(b'}');
    json
}
