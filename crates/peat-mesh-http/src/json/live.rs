//! The JSON of live queries.

use peat_mesh_runtime::{Cursor, DocId, LiveDocument, Origin};
use serde::Serialize;
use utoipa::ToSchema;

use super::{member, open_object};

/// An event of a live query. For `enter` and `update`, the `document` field contains the content.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct LiveChange<'a> {
    /// `query` on a WebSocket.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    kind: Option<&'static str>,
    /// The name of the query, on a WebSocket.
    #[serde(skip_serializing_if = "Option::is_none")]
    query: Option<&'a str>,
    /// The number of the change, counted from 1 for each query, on a WebSocket.
    #[serde(skip_serializing_if = "Option::is_none")]
    n: Option<u64>,
    /// The position after the event, on a WebSocket.
    #[serde(skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
    /// `enter`, `update` or `leave`; `live` when the client is up to date; `reset` before a new snapshot.
    action: &'static str,
    /// `true` if the deadline of the document has passed. Omitted otherwise.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    expired: bool,
    /// `true` if the document was erased, in which case you should remove everything that you have kept of
    /// it. Omitted otherwise.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    #[schema(required = false)]
    pub(crate) erased: bool,
    /// The names of the id's markers, as in a lookup. Present only if `snapshot` is `versions` or `never`,
    /// and never in an `update` that has `previous`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub(crate) markers: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    collection: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<String>,
    /// When this version expires (RFC 3339). Omitted if it never does.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    expires_at: Option<String>,
    /// The document's position in a query with `order` or `limit`. Remove the document from your list if it
    /// is there, and then insert it at this index.
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<usize>,
    /// The version that this node had before. Omitted for new documents and past changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    previous: Option<String>,
    /// `local`, or the name of the peer that sent the change to this node.
    #[serde(skip_serializing_if = "Option::is_none")]
    origin: Option<&'a str>,
    /// The name of the token or login that made the change. Omitted if it is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) by: Option<&'a str>,
    /// Whether the document has conflicts. Present only if you asked for `conflicts`, and null if the history
    /// cannot be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<bool>)]
    pub(crate) has_conflicts: super::ConflictFlag,
}

impl<'a> LiveChange<'a> {
    pub(crate) fn new(action: &'static str, doc: Option<&'a DocId>) -> Self {
        Self {
            kind: None,
            query: None,
            n: None,
            cursor: None,
            action,
            expired: false,
            erased: false,
            markers: Vec::new(),
            collection: doc.map(DocId::collection),
            id: doc.map(DocId::key),
            version: None,
            expires_at: None,
            index: None,
            previous: None,
            origin: None,
            by: None,
            has_conflicts: None,
        }
    }

    pub(crate) fn with_version(self, document: &'a LiveDocument) -> Self {
        let origin = document.origin.as_ref().map(|origin| match origin {
            Origin::Local => "local",
            Origin::Peer(name) => name.as_str(),
        });
        let previous = document.previous.as_ref().map(ToString::to_string);
        Self {
            version: Some(document.version.to_string()),
            expires_at: super::deadline(document.expires_at),
            index: document.index,
            previous,
            origin,
            ..self
        }
    }

    pub(crate) fn with_expiry(self, expired: bool) -> Self {
        Self { expired, ..self }
    }

    pub(crate) fn with_query(self, name: &'a str, n: Option<u64>, cursor: Option<Cursor>) -> Self {
        let cursor = cursor.map(|cursor| cursor.to_string());
        Self { kind: Some("query"), query: Some(name), n, cursor, ..self }
    }

    pub(crate) fn text(&self, document: Option<&str>) -> String {
        let mut json = open_object(self, document.map_or(0, str::len) + 16);
        if let Some(document) = document {
            member(&mut json, "document", document);
        }
        json.push(b'}');
        String::from_utf8(json).unwrap_or_default()
    }
}
