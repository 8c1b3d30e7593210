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
}

impl ViolationJson {
    pub(crate) fn all(violations: &[SchemaViolation]) -> Vec<Self> {
        let json = |SchemaViolation { path, keyword, message, .. }| Self { path, keyword, message };
        violations.iter().cloned().map(json).collect()
    }
}
