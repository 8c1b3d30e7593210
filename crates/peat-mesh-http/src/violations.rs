//! The JSON of the fields that do not fit a schema.

use peat_mesh_runtime::SchemaViolation;
use serde::Serialize;
use utoipa::ToSchema;

/// A value that does not fit the schema of its collection.
#[derive(Debug, Clone, Serialize, ToSchema)]
#[schema(as = SchemaViolation)]
pub(crate) struct ViolationJson {
    /// A JSON Pointer to the value, also if it is missing. Empty for the whole document.
    #[schema(example = "/items/2/qty")]
    path: String,
    /// The keyword of the schema. `limit` if the check is too much work, and `hidden` if the client may not know.
    #[schema(example = "minimum")]
    keyword: String,
    /// What the schema demands, for people.
    message: String,
    /// For a write with a base: the pointer into the document that the client has edited. Missing if it equals `path`. The two differ
    /// if others have added or removed list items since.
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
