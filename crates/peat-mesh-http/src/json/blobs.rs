//! The JSON of blobs and their fetches.

use peat_mesh_core::document::print_moment;
use peat_mesh_runtime::{BlobHash, BlobPage, BlobState, EndpointId, FetchStep, Fetching, Node, Retention};
use serde::Serialize;
use utoipa::ToSchema;

/// A complete blob on this node.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Blob {
    /// The BLAKE3 hash of the content, 64 hex digits.
    #[schema(example = "af1349b9f5f9a1a6a0404dea36dcc9499bcb25c9adc112b7cc9a93cae41f3262")]
    hash: String,
    /// In bytes.
    size: u64,
}

impl From<peat_mesh_runtime::Blob> for Blob {
    fn from(blob: peat_mesh_runtime::Blob) -> Self {
        Self { hash: blob.hash.to_string(), size: blob.size }
    }
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Blobs {
    /// Number of complete blobs on this node.
    count: u64,
    blobs: Vec<Blob>,
    /// The value of `after` for the next page. Null on the last page.
    next: Option<String>,
}

impl From<BlobPage> for Blobs {
    fn from(page: BlobPage) -> Self {
        let blobs = page.blobs.into_iter().map(Blob::from).collect();
        Self { count: page.count, blobs, next: page.next.map(|hash| hash.to_string()) }
    }
}

/// How much of a blob is on this node.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct BlobStatus {
    hash: String,
    /// `complete`, `partial` or `absent`.
    state: &'static str,
    /// Null if unknown.
    size: Option<u64>,
    have_bytes: u64,
}

impl BlobStatus {
    pub(crate) fn new(hash: BlobHash, state: BlobState) -> Self {
        let (state, size, have_bytes) = parts(state);
        Self { hash: hash.to_string(), state, size, have_bytes }
    }
}

/// The status of a blob, with any details that the client asked for.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct BlobInfo {
    #[serde(flatten)]
    pub(crate) status: BlobStatus,
    #[serde(flatten)]
    #[schema(value_type = BlobRetention)]
    pub(crate) retention: Option<BlobRetention>,
    /// Whether the blob is corrupt on the disk of this node.
    pub(crate) corrupt: bool,
    /// Null if there is no fetch.
    pub(crate) fetch: Option<Fetch>,
    /// Only with `providers=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) providers: Option<Vec<BlobProvider>>,
}

/// Why this node keeps a blob, and until when.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct BlobRetention {
    /// Documents on this node that reference the blob.
    #[schema(required = false)]
    references: u64,
    /// Whether the blob is kept until a client deletes it.
    #[schema(required = false)]
    pinned: bool,
    /// The earliest time at which the node deletes the blob. Null if the blob is being kept, or is not on
    /// this node.
    deleted_after: Option<String>,
}

impl BlobRetention {
    pub(crate) fn new(node: &Node, retention: Retention) -> Self {
        let Retention { references, pinned, deleted_in_ms } = retention;
        let now_ms = node.wall_clock_ms(node.uptime().as_millis() as i64);
        let time = |ms: u64| print_moment(now_ms.saturating_add(i64::try_from(ms).unwrap_or(i64::MAX)));
        Self { references, pinned, deleted_after: deleted_in_ms.map(time) }
    }
}

/// The progress of a fetch.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Fetch {
    hash: String,
    /// `looking`, `fetching`, `waiting`, `complete` or `ended`.
    state: &'static str,
    /// Null if unknown.
    size: Option<u64>,
    have_bytes: u64,
    /// The peers that send the blob.
    from: Vec<Sender>,
    /// Why the fetch is waiting or has ended.
    reason: Option<String>,
}

/// A peer that sends a blob.
#[derive(Debug, Serialize, ToSchema)]
struct Sender {
    peer: String,
    bytes: u64,
}

impl Fetch {
    pub(crate) fn new(node: &Node, fetching: &Fetching) -> Self {
        let (state, reason) = match &fetching.step {
            FetchStep::Looking => ("looking", None),
            FetchStep::Coming => ("fetching", None),
            FetchStep::Waiting { reason } => ("waiting", Some(reason.clone())),
            FetchStep::Complete => ("complete", None),
            FetchStep::Ended { reason } => ("ended", Some(reason.clone())),
        };
        let sender = |(peer, bytes): &(EndpointId, u64)| Sender { peer: name(node, *peer), bytes: *bytes };
        Self {
            hash: fetching.hash.to_string(),
            state,
            size: fetching.size,
            have_bytes: fetching.have_bytes,
            from: fetching.from.iter().map(sender).collect(),
            reason,
        }
    }
}

/// An event in the progress stream of a fetch.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Progress {
    #[serde(flatten)]
    pub(crate) fetch: Fetch,
    /// Null until it is known.
    pub(crate) bytes_per_second: Option<u64>,
    /// Null until it is known.
    pub(crate) seconds_left: Option<u64>,
}

/// How much of a blob a peer has.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct BlobProvider {
    peer: String,
    /// `complete` or `partial`.
    state: &'static str,
    have_bytes: u64,
    size: Option<u64>,
}

impl BlobProvider {
    pub(crate) fn new(node: &Node, provider: &peat_mesh_runtime::BlobProvider) -> Self {
        let (state, size, have_bytes) = parts(provider.state);
        Self { peer: name(node, provider.peer), state, have_bytes, size }
    }
}

/// Returns the name, the size and the available bytes of a state.
fn parts(state: BlobState) -> (&'static str, Option<u64>, u64) {
    match state {
        BlobState::Complete { size } => ("complete", Some(size), size),
        BlobState::Partial { size, have_bytes } => ("partial", size, have_bytes),
        BlobState::Absent => ("absent", None, 0),
    }
}

/// Returns the name of a peer, or the short form of its endpoint id while the name is unknown.
fn name(node: &Node, peer: EndpointId) -> String {
    node.peer_name(peer).map_or_else(|| peer.short(), |name| name.to_string())
}
