//! Describes JSON that has no struct, for the OpenAPI document: responses that contain the text of documents, and requests that
//! other modules parse.

#![expect(dead_code, reason = "these types have only a schema")]

use serde::Serialize;
use serde_json::{Map, Value};
use utoipa::ToSchema;

use super::{Aggregated, Explanation};

/// A document as it is stored.
#[derive(ToSchema)]
#[schema(as = Document)]
pub(crate) struct StoredDocument {
    #[schema(example = "airports")]
    collection: String,
    #[schema(example = "EDDF")]
    id: String,
    /// Nodes with the same content have the same version.
    #[schema(example = "5f2ab81c09d3e674")]
    version: String,
    /// When the document expires (RFC 3339). Omitted if it never does.
    expires_at: Option<String>,
    /// Whether the document has conflicts. Present only if you asked for `conflicts`, and null if the history
    /// cannot be read.
    has_conflicts: Option<bool>,
    #[schema(value_type = Object, example = json!({"name": "Frankfurt", "runways": 4}))]
    document: Map<String, Value>,
}

/// The result of a query.
#[derive(Serialize, ToSchema)]
#[serde(untagged)]
pub(crate) enum Found {
    /// The result of a query without `aggregate`.
    Page(Page),
    /// The result of a query with `aggregate`.
    Groups(Aggregated<'static>),
}

/// A page of documents.
#[derive(Serialize, ToSchema)]
pub(crate) struct Page {
    collection: String,
    /// Number of documents in the whole collection. Omitted if a rule can hide some of them.
    #[schema(required = false)]
    count: u64,
    /// Number of matches on all pages. Present only if you asked for `total`.
    total: Option<u64>,
    /// The value of `after` for the next page. Null on the last page.
    next: Option<String>,
    /// How the query was answered. Present only if you asked for `explain`.
    #[schema(nullable = false)]
    explain: Option<Explanation>,
    /// Hints about likely mistakes in `filter`, `order` and `fields`, and how to fix them. Omitted if there
    /// are none.
    #[schema(required = false)]
    notes: Vec<String>,
    documents: Vec<PageItem>,
}

/// A document of a page.
#[derive(Serialize, ToSchema)]
struct PageItem {
    id: String,
    version: String,
    /// Whether the document has conflicts. Present only if you asked for `conflicts`, and null if the history
    /// cannot be read.
    has_conflicts: Option<bool>,
    /// The document, or only its `fields`.
    #[schema(value_type = Object)]
    document: Map<String, Value>,
}

/// A step of a JSON Patch (RFC 6902). `inc`, `append` and `splice` are additional steps.
#[derive(Serialize, ToSchema)]
#[serde(tag = "op", rename_all = "lowercase")]
pub(crate) enum PatchStep {
    Add {
        path: Pointer,
        value: Value,
    },
    Remove {
        path: Pointer,
    },
    Replace {
        path: Pointer,
        value: Value,
    },
    Move {
        from: Pointer,
        path: Pointer,
    },
    Copy {
        from: Pointer,
        path: Pointer,
    },
    /// Checks a field's value without changing it. If the value is different, the whole patch fails.
    Test {
        path: Pointer,
        value: Value,
    },
    /// Adds a number to a counter, and creates the counter if it does not exist.
    Inc {
        path: Pointer,
        by: i64,
    },
    /// Appends an item to a list, and creates the list if it does not exist.
    Append {
        path: Pointer,
        value: Value,
    },
    /// Replaces a part of a text or list.
    Splice {
        path: Pointer,
        /// The position of the part, in characters or items.
        at: u64,
        /// The length of the part.
        #[serde(default)]
        remove: u64,
        /// The new part.
        #[serde(default)]
        insert: Value,
    },
}

/// A JSON pointer to a field.
#[derive(Serialize, ToSchema)]
#[schema(example = "/runways")]
pub(crate) struct Pointer(String);

/// The definition of an index.
#[derive(Serialize, ToSchema)]
#[serde(untagged)]
#[schema(example = json!({"fields": ["doc.country", "doc.elevation_ft"]}))]
pub(crate) enum IndexDefinition {
    /// An index for comparisons of these fields, where the leading fields are compared for equality. A field
    /// can also be an expression such as `timestamp(doc.at)`.
    Fields {
        #[schema(min_items = 1, max_items = 4)]
        fields: Vec<String>,
    },
    /// An index for `distance` and `within`.
    Geo {
        #[schema(example = "doc.position")]
        geo: String,
    },
    /// An index for `search`.
    Text {
        #[schema(min_items = 1, max_items = 4)]
        text: Vec<String>,
    },
}
