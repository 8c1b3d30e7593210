//! What the writer checks before a client changes a document.

use std::sync::Arc;

use serde_json::Value;

use crate::query::{Filter, WriteCondition};

/// The conditions of a rule for one client. The writer checks them, because only the writer knows the document before and
/// after the write. Clones share the conditions, because each write of a batch has one.
#[derive(Debug, Clone, PartialEq)]
pub struct Guard {
    /// The documents that the client can read; `None` for all of them.
    visible: Option<Arc<Filter>>,
    /// The condition for the write; `None` if all writes are allowed.
    condition: Option<Arc<WriteCondition>>,
}

impl Guard {
    /// Returns a guard, or `None` if there is nothing to check.
    pub(super) fn new(visible: Option<Filter>, condition: Option<WriteCondition>) -> Option<Self> {
        (visible.is_some() || condition.is_some())
            .then(|| Self { visible: visible.map(Arc::new), condition: condition.map(Arc::new) })
    }

    /// Returns whether a condition applies to writes, and not only to what the client can read.
    #[must_use]
    pub fn has_condition(&self) -> bool {
        self.condition.is_some()
    }

    /// Returns whether the client can read a document.
    #[must_use]
    pub fn shows(&self, id: &str, document: &Value) -> bool {
        self.visible.as_ref().is_none_or(|visible| visible.matches(id, document))
    }

    /// Returns `false` if the client can give a document no new content at all. `id` is `None` if it is not chosen yet.
    #[must_use]
    pub fn may_allow(&self, id: Option<&str>, before: Option<Value>) -> bool {
        self.condition.as_ref().is_none_or(|condition| condition.may_allow(id, before))
    }

    /// Returns whether the client can make this change. A document is `None` if it does not exist.
    #[must_use]
    pub fn allows(&self, id: &str, before: Option<Value>, after: Option<Value>) -> bool {
        self.condition.as_ref().is_none_or(|condition| condition.allows(id, before, after))
    }
}
