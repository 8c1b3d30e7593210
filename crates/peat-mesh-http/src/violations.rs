//! The JSON of the fields that do not fit a schema.

use peat_mesh_runtime::SchemaViolation;
use serde::Serialize;
use utoipa::ToSchema;

/// A value that does not match its collection's schema.
#[derive(Debug, Clone, Serialize, ToSchema)]
#[schema(as = SchemaViolation)]
pub(crate) struct ViolationJson {
    /// A JSON Pointer to the invalid or missing value. Empty for the whole document.
    #[schema(example = "/items/2/qty")]
    path: String,
    /// The schema keyword that failed. It is `limit` if the check was too expensive, and `hidden` if the
    /// client may not know the keyword.
    #[schema(example = "minimum")]
    keyword: String,
    /// A human-readable description of what the schema requires.
    message: String,
    /// For a write with a base, the pointer into the document that the client edited. It differs from `path`
    /// if others have since added or removed list items, and is omitted otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(example = "/items/3/qty")]
    sent_path: Option<String>,
}

impl ViolationJson {
    pub(crate) fn all(violations: &[SchemaViolation]) -> Vec<Self> {
        let json = |SchemaViolation { path, keyword, message, sent_path, .. }| Self {
            path,
            keyword,
            message,
            sent_path,
        };
        violations.iter().cloned().map(json).collect()
    }
}
