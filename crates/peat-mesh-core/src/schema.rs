//! The schema of a collection, as the writer sees it. The runtime supplies the check, so the core needs no library for it.

use std::fmt;
use std::sync::Arc;

use crate::panics;
use crate::settings::SettingKind;

/// The collection with the schemas. The id of a document is the name of its collection.
pub const SCHEMAS: &str = SettingKind::Schema.collection();
/// The member of such a document that contains the schema. It is JSON text, so that two concurrent schemas never mix.
pub const SCHEMA_MEMBER: &str = "schema";

/// Steps that each check may take. A step is about one read of a value.
const CHECK_STEPS_MIN: u64 = 1_000_000;
/// Further steps for each byte of the checked documents.
const CHECK_STEPS_PER_BYTE: u64 = 32;

/// A value that does not match its collection's schema.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SchemaViolation {
    /// A JSON Pointer to the invalid or missing value, such as `/items/2/qty`. It is empty for the whole
    /// document.
    pub path: String,
    /// The schema keyword that failed, such as `minimum`. It is `limit` if the check was too expensive, and
    /// `hidden` if the caller may not know the keyword.
    pub keyword: String,
    /// A human-readable description of what the schema requires. It never quotes the document.
    pub message: String,
    /// For a write with a base, the path of the value in the document that the caller sent. It is set only if
    /// it differs from `path`, because others have since added or removed list items.
    pub sent_path: Option<String>,
}

impl SchemaViolation {
    /// Returns a violation with these fields.
    #[doc(hidden)]
    pub fn new(path: impl Into<String>, keyword: impl Into<String>, message: impl Into<String>) -> Self {
        Self { path: path.into(), keyword: keyword.into(), message: message.into(), sent_path: None }
    }
}

impl fmt::Display for SchemaViolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let colon = if self.path.is_empty() { "" } else { ": " };
        // Clients choose the names of fields, and this text reaches terminals.
        f.write_str(&format!("{}{colon}{}", self.path, self.message).replace(char::is_control, " "))
    }
}

/// A compiled schema.
pub trait SchemaCheck: fmt::Debug + Send + Sync {
    /// Returns the violations of the JSON text `after` that `before` does not have, and subtracts its work from `steps`. Returns
    /// `None` if these are too few.
    fn added_within(
        &self,
        before: Option<&str>,
        after: &str,
        steps: &mut u64,
    ) -> Option<Vec<SchemaViolation>>;

    /// Does the same with all steps that documents of this size get, which can take seconds. To need more is a violation.
    fn added(&self, before: Option<&str>, after: &str) -> Vec<SchemaViolation> {
        let bytes = before.map_or(0, str::len) + after.len();
        let mut steps = CHECK_STEPS_MIN + CHECK_STEPS_PER_BYTE * bytes as u64;
        panics::caught(|| self.added_within(before, after, &mut steps)).ok().flatten().unwrap_or_else(|| {
            let message = "checking the document is too much work: the document has too many violations, or \
                the schema is too complex for it";
            vec![SchemaViolation::new("", "limit", message)]
        })
    }
}

/// The schema for the write of one client.
#[derive(Debug, Clone)]
pub struct SchemaGuard {
    /// The schema.
    pub check: Arc<dyn SchemaCheck>,
    /// Whether the client has the right to read the collection. A rule can still hide the document.
    pub may_read: bool,
}

impl PartialEq for SchemaGuard {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.check, &other.check) && self.may_read == other.may_read
    }
}
