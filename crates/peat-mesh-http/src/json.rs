//! The JSON of the API. These structs change only together with `docs/reference/http.md`; all other types can change freely.

mod absent_peers;
mod acknowledged;
mod blobs;
mod delivery;
mod described;
mod dropped;
mod live;
mod moved;
mod peers;
mod queries;
mod sleep;
mod sync;
mod tables;
mod topology;
mod usage;

use std::net::SocketAddr;
use std::time::SystemTime;

use peat_mesh_core::document::print_moment;
use peat_mesh_runtime::{
    Action, DocId, Document, DocumentChange, Event, Node, Origin, PeerStatus, Projection, ReadinessCheck,
};
use serde::Serialize;
use utoipa::ToSchema;

pub(super) use self::acknowledged::Acknowledged;
pub(super) use self::blobs::{
    Blob, BlobInfo, BlobProvider, BlobRetention, BlobStatus, Blobs, Fetch, Progress,
};
pub(super) use self::delivery::{Delivery, StrandedCollection};
pub(super) use self::described::{Found, IndexDefinition, PatchStep, StoredDocument};
pub(super) use self::live::LiveChange;
pub(super) use self::moved::{MovedLines, write_notes};
pub(super) use self::peers::{Peer, Peers};
pub(super) use self::queries::{
    Aggregated, BatchResults, Conflict, Conflicts, Deleted, History, Import, Index, Indexes, Late,
    OperationResult, PastChange, export_line, saved_line,
};
pub(super) use self::sync::{Replicas, Sync};
pub(super) use self::tables::ImportPreview;
pub(super) use self::topology::{FormationEvent, Topology};
pub(super) use self::usage::UsedData;

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Health<'a> {
    /// `healthy`, `starting` or `unhealthy`.
    pub(super) status: &'static str,
    pub(super) node_id: &'a str,
    /// Why the node needs a restart, or how far its startup has progressed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) reason: Option<String>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Ready<'a> {
    /// Whether all checks pass.
    pub(super) ready: bool,
    pub(super) node_id: &'a str,
    pub(super) checks: Vec<Check>,
    /// Why the node cannot reach any of its relays. This does not affect its readiness.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) relay_problem: Option<String>,
    /// Why an enrolled device is not using its configured name or enrollment line, and how to fix that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) identity_problem: Option<String>,
}

impl<'a> Ready<'a> {
    /// Returns the readiness of a node that still opens its store.
    pub(super) fn starting(node_id: &'a str, detail: String) -> Self {
        let store = Check { name: peat_mesh_runtime::CheckName::Store.as_str(), ok: false, detail };
        Self { ready: false, node_id, checks: vec![store], relay_problem: None, identity_problem: None }
    }
}

/// One readiness check.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Check {
    /// `store`, `blobs`, `sockets`, `discovery`, `identity`, `sync`, `history` or `relay`.
    name: &'static str,
    ok: bool,
    /// A human-readable description of the state.
    detail: String,
}

impl From<ReadinessCheck> for Check {
    fn from(check: ReadinessCheck) -> Self {
        Self { name: check.name.as_str(), ok: check.ok, detail: check.detail }
    }
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct NodeInfo<'a> {
    /// The name of the node.
    node_id: &'a str,
    uptime_secs: u64,
    /// The version of the node's software.
    version: &'static str,
    /// The public key of the node, 64 hex digits.
    endpoint_id: String,
    device_id: &'a str,
    /// UDP addresses on which the node listens.
    #[schema(value_type = Vec<String>, example = json!(["0.0.0.0:11204"]))]
    addresses: Vec<SocketAddr>,
    /// False if an admin has switched off the network of this node.
    online: bool,
}

impl<'a> NodeInfo<'a> {
    pub(super) fn new(node: &'a Node) -> Self {
        Self {
            node_id: node.name().as_str(),
            uptime_secs: node.uptime().as_secs(),
            version: env!("CARGO_PKG_VERSION"),
            endpoint_id: node.endpoint_id().to_string(),
            device_id: node.device_id(),
            addresses: node.addresses(),
            online: node.is_online(),
        }
    }
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Collections {
    pub(super) count: usize,
    pub(super) collections: Vec<Collection>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Collection {
    #[schema(example = "airports")]
    pub(super) collection: String,
    /// Number of documents on this node. Omitted if a rule can hide some of them from the caller.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) count: Option<u64>,
    /// `latest` for a collection without history. Omitted otherwise.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) history: Option<&'static str>,
}

/// A document after a write. [`Acknowledged`] has the same fields, and the schema.
#[derive(Debug, Serialize)]
pub(super) struct Written<'a> {
    pub(super) collection: &'a str,
    pub(super) id: &'a str,
    pub(super) version: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) expires_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) moved_to: Option<&'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) notes: Vec<String>,
}

/// Prints the deadline of a document.
pub(super) fn deadline(time: Option<SystemTime>) -> Option<String> {
    Some(print_moment(time?.duration_since(SystemTime::UNIX_EPOCH).ok()?.as_millis() as i64))
}

/// The member `has_conflicts`: missing unless the client has asked for it, and null if the history cannot be read.
pub(super) type ConflictFlag = Option<Option<bool>>;

fn flag_member(json: &mut Vec<u8>, flag: ConflictFlag) {
    if let Some(flag) = flag {
        member(json, "has_conflicts", &serde_json::Value::from(flag).to_string());
    }
}

/// Returns `{"collection","id","version","document"}`, with the document as it is stored.
pub(super) fn document(
    doc: &DocId,
    version: &str,
    expires_at: Option<SystemTime>,
    flag: ConflictFlag,
    text: &str,
) -> Vec<u8> {
    let head = Written {
        collection: doc.collection(),
        id: doc.key(),
        version,
        expires_at: deadline(expires_at),
        moved_to: None,
        notes: Vec::new(),
    };
    let mut json = open_object(&head, text.len() + 16);
    flag_member(&mut json, flag);
    member(&mut json, "document", text);
    json.push(b'}');
    json
}

/// How a query was answered.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Explanation {
    /// The index that was used; several names are joined by a comma and a space. Null if no index was used.
    index: Option<String>,
    documents_read: u64,
}

impl From<peat_mesh_runtime::Explanation> for Explanation {
    fn from(explanation: peat_mesh_runtime::Explanation) -> Self {
        Self { index: explanation.index, documents_read: explanation.documents_read }
    }
}

/// The part of a list before its documents.
#[derive(Debug, Serialize)]
pub(super) struct PageHead<'a> {
    pub(super) collection: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) count: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) total: Option<u64>,
    pub(super) next: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) explain: Option<Explanation>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub(super) notes: &'a [String],
}

/// Returns the head with `"documents":[{"id","version","document"}]` at its end.
pub(super) fn page(
    head: &PageHead<'_>,
    documents: &[Document<String>],
    flags: &[ConflictFlag],
    fields: Option<&Projection>,
) -> Vec<u8> {
    #[derive(Serialize)]
    struct Item<'a> {
        id: &'a str,
        version: String,
    }
    let bytes: usize = documents.iter().map(|document| document.as_str().len() + 256).sum();
    let mut json = open_object(head, bytes);
    json.extend_from_slice(b",\"documents\":[");
    for (index, document) in documents.iter().enumerate() {
        if index > 0 {
            json.push(b',');
        }
        json.extend(open_object(&Item { id: document.id(), version: document.version().to_string() }, 0));
        flag_member(&mut json, flags.get(index).copied().flatten());
        match fields {
            Some(fields) => member(&mut json, "document", &fields.apply_to_text(document)),
            None => member(&mut json, "document", document),
        }
        json.push(b'}');
    }
    json.extend_from_slice(b"]}");
    json
}

/// Returns the JSON of a struct without its last brace, so that members can follow whose text is JSON already. The struct
/// must have a field.
fn open_object(head: &impl Serialize, more_bytes: usize) -> Vec<u8> {
    let mut json = Vec::with_capacity(128 + more_bytes);
    // Structs of strings and numbers always serialize.
    if serde_json::to_writer(&mut json, head).is_ok() {
        json.pop();
    }
    json
}

fn member(json: &mut Vec<u8>, name: &'static str, value: &str) {
    json.extend_from_slice(b",\"");
    json.extend_from_slice(name.as_bytes());
    json.extend_from_slice(b"\":");
    json.extend_from_slice(value.as_bytes());
}

/// An event that reports a change to a document. The `document` field contains the current content, unless
/// `include` is `none`.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Change<'a> {
    /// `change` on a WebSocket. Omitted in server-sent events.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    kind: Option<&'static str>,
    /// The sequence number of the change. Each node numbers its changes separately, and the numbers have
    /// gaps.
    seq: u64,
    /// The position after this change. Pass it as `since` to resume from here.
    cursor: String,
    collection: &'a str,
    id: &'a str,
    /// The version that this node had before. Omitted for new documents and past changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    previous: Option<String>,
    /// `put` or `delete`.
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
    /// `local`, or the name of the peer that sent the change to this node.
    origin: &'a str,
    /// The name of the token or login that made the change. Omitted if it is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) by: Option<&'a str>,
    version: String,
}

impl<'a> Change<'a> {
    pub(super) fn new(change: &'a DocumentChange, cursor: peat_mesh_runtime::Cursor) -> Self {
        Self {
            kind: None,
            seq: change.seq,
            expired: change.is_expired(),
            erased: false,
            cursor: cursor.to_string(),
            collection: change.doc.collection(),
            id: change.doc.key(),
            previous: None,
            action: match change.action {
                Action::Put => "put",
                Action::Delete => "delete",
            },
            origin: match &change.origin {
                Origin::Local => "local",
                Origin::Peer(name) => name.as_str(),
            },
            by: None,
            version: change.version.to_string(),
        }
    }

    pub(super) fn after(self, previous: Option<&peat_mesh_runtime::Version>) -> Self {
        Self { previous: previous.map(ToString::to_string), ..self }
    }

    pub(super) fn typed(change: &'a DocumentChange, cursor: peat_mesh_runtime::Cursor) -> Self {
        Self { kind: Some("change"), ..Self::new(change, cursor) }
    }

    pub(super) fn text(&self) -> String {
        // Structs of strings and numbers always serialize.
        serde_json::to_string(self).unwrap_or_default()
    }

    pub(super) fn with_document(self, document: &Document<String>) -> String {
        let mut json = open_object(&self, document.len() + 16);
        member(&mut json, "document", document);
        json.push(b'}');
        String::from_utf8(json).unwrap_or_default()
    }
}

/// An event that announces that only the newest change of each document follows, because the client was too
/// slow or its position is unknown. If the position is unknown, `reset` precedes `resync`, and the client
/// must discard its documents.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct Resync {
    /// `resync` or `reset` on a WebSocket. Omitted in server-sent events, which carry their type outside the
    /// JSON.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    kind: Option<&'static str>,
    /// The client has all changes up to this number.
    since: u64,
}

impl Resync {
    pub(super) fn new(since: u64) -> Self {
        Self { kind: None, since }
    }

    pub(super) fn typed(kind: &'static str, since: u64) -> Self {
        Self { kind: Some(kind), since }
    }
}

/// A peer that connected or disconnected, on a WebSocket.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub(super) struct PeerEvent {
    #[serde(rename = "type")]
    kind: &'static str,
    peer: String,
    endpoint_id: String,
    /// `connected` or `disconnected`.
    state: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

impl PeerEvent {
    /// Returns `None` for events that do not concern a peer.
    pub(super) fn new(event: Event) -> Option<Self> {
        let (peer, name, state, reason) = match event {
            Event::PeerConnected { peer, name, .. } => (peer, name, "connected", None),
            Event::PeerDisconnected { peer, name, reason } => (peer, name, "disconnected", Some(reason)),
            _ => return None,
        };
        let endpoint_id = peer.to_string();
        Some(Self { kind: "peer", peer: name.to_string(), endpoint_id, state, reason })
    }

    /// Returns the current state of a peer, for a client that has missed events.
    pub(super) fn of(peer: PeerStatus) -> Self {
        let Peer { id, endpoint_id, connected, last_error, .. } = Peer::new(peer);
        let state = if connected { "connected" } else { "disconnected" };
        Self { kind: "peer", peer: id, endpoint_id, state, reason: last_error.filter(|_| !connected) }
    }
}
