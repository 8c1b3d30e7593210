//! The settings of collections. They are documents with history.

use std::time::Duration;

use serde_json::{Map, Value};

use crate::settings::SettingKind;

/// The collection with the settings. The id of a document is the name of its collection.
pub const SETTINGS: &str = SettingKind::Latest.collection();

/// How much of its documents' history a collection keeps.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum History {
    /// Keeps every change. Concurrent edits to lists, texts and counters are merged.
    #[default]
    Full,
    /// Keeps only the current fields. In each top-level field, the later write wins. Documents stay small,
    /// and can expire.
    Latest,
}

/// A collection's history and expiry settings, which apply on all nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CollectionSettings {
    /// Whether the collection keeps the history of its documents.
    pub history: History,
    /// How long a document exists after its last write, unless that write has its own deadline. Only for [`History::Latest`].
    pub ttl: Option<Duration>,
}

impl CollectionSettings {
    /// Returns the settings for documents without history that do not expire.
    #[must_use]
    pub fn latest() -> Self {
        Self { history: History::Latest, ttl: None }
    }

    /// Lets documents expire this long after their last write.
    #[must_use]
    pub fn ttl(self, ttl: impl Into<Option<Duration>>) -> Self {
        Self { ttl: ttl.into(), ..self }
    }

    /// Reads a document of [`SETTINGS`].
    #[doc(hidden)]
    #[must_use]
    pub fn from_document(json: &str) -> Self {
        let document: Value = serde_json::from_str(json).unwrap_or_default();
        Self::latest().ttl(document["ttl_ms"].as_u64().map(Duration::from_millis))
    }

    /// Returns the document for [`SETTINGS`]. Collections with history have none.
    #[doc(hidden)]
    #[must_use]
    pub fn to_document(self) -> Map<String, Value> {
        let ttl_ms = self.ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX));
        Map::from_iter([("history".to_owned(), "latest".into()), ("ttl_ms".to_owned(), ttl_ms.into())])
    }
}
