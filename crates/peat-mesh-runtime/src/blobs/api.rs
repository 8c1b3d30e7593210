//! The public API for blobs: files and other bytes, each named by the hash of its content.

use std::fmt;
use std::io;
use std::ops::Range;
use std::str::FromStr;

use bytes::Bytes;
use data_encoding::HEXLOWER_PERMISSIVE;
use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use peat_mesh_core::{DocId, EndpointId, NodeName};
use tokio::sync::{mpsc, watch};

/// The BLAKE3 hash of a blob's content, which serves as the blob's name. It is printed as 64 hex digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BlobHash(pub [u8; 32]);

impl fmt::Display for BlobHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER_PERMISSIVE.encode(&self.0))
    }
}

impl fmt::Debug for BlobHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The error returned when a string is not a valid blob hash.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid blob hash {text:?}: expected 64 hex digits, the BLAKE3 hash of the content")]
pub struct BlobHashError {
    text: String,
}

impl FromStr for BlobHash {
    type Err = BlobHashError;

    fn from_str(text: &str) -> Result<Self, BlobHashError> {
        let bytes = HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok();
        let hash = bytes.and_then(|bytes| bytes.try_into().ok());
        hash.map(Self).ok_or_else(|| BlobHashError { text: text.chars().take(80).collect() })
    }
}

/// A blob that is complete on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Blob {
    /// The hash of the content.
    pub hash: BlobHash,
    /// Length of the content, in bytes.
    pub size: u64,
}

/// How much of a blob a node has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BlobState {
    /// The node has the whole blob.
    Complete {
        /// Length of the blob, in bytes.
        size: u64,
    },
    /// The node has a part of the blob, because a fetch is running or was interrupted.
    Partial {
        /// Length of the whole blob, in bytes, or `None` if unknown.
        size: Option<u64>,
        /// Number of bytes that the node has.
        have_bytes: u64,
    },
    /// The node has no part of the blob.
    Absent,
}

/// The progress of a fetch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetching {
    /// The blob that is being fetched.
    pub hash: BlobHash,
    /// The current step.
    pub step: FetchStep,
    /// Length of the whole blob, in bytes, or `None` if unknown.
    pub size: Option<u64>,
    /// Number of bytes on this node.
    pub have_bytes: u64,
    /// The peers that are sending the blob, and how many bytes each has sent in this fetch.
    pub from: Vec<(EndpointId, u64)>,
}

/// A step of a fetch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FetchStep {
    /// The node is asking its peers for the blob.
    Looking,
    /// Peers are sending the blob.
    Coming,
    /// No peer has the blob, or all transfers failed. The node tries again later.
    Waiting {
        /// Why no peer is sending the blob.
        reason: String,
    },
    /// The blob is complete on this node. No step follows.
    Complete,
    /// The fetch has ended without the complete blob. No step follows.
    Ended {
        /// Why the fetch has ended.
        reason: String,
    },
}

impl FetchStep {
    /// Returns whether no other step follows.
    #[must_use]
    pub fn is_last(&self) -> bool {
        matches!(self, Self::Complete | Self::Ended { .. })
    }
}

/// A peer that has a blob or a part of it, as the peer reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlobProvider {
    /// The endpoint id of the peer.
    pub peer: EndpointId,
    /// How much of the blob the peer has.
    pub state: BlobState,
}

/// A blob that a document references and that a node is missing. Without the blob, the node does not count as
/// a replica of the document.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct MissingBlob {
    /// The node that has the document.
    pub node: NodeName,
    /// The blob.
    pub hash: BlobHash,
    /// Why the node has not confirmed the blob.
    pub reason: String,
}

/// Referenced blobs that a node is missing, or that would be lost if the node were lost. See
/// [`Node::blob_risks`](crate::Node::blob_risks).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BlobRisks {
    /// Number of blobs that are not on this node, although its policy wants them here or no connected peer is known to have
    /// them. Includes corrupt blobs.
    pub missing_count: u64,
    /// The first 100 missing blobs, sorted by hash.
    pub missing: Vec<BlobRisk>,
    /// Number of blobs on this node that no other node is known to have.
    pub only_here_count: u64,
    /// The first 100 blobs that only this node is known to have, sorted by hash.
    pub only_here: Vec<BlobRisk>,
}

/// The numbers of blobs on a leaf that no hub is known to have. See [`Node::undelivered_blobs`](crate::Node::undelivered_blobs).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct UndeliveredBlobs {
    /// Blobs that the hub is going to fetch, or that the leaf has not offered yet.
    pub pending: u64,
    /// Blobs that the hub has no space for, or whose transfer keeps failing. The leaf keeps them.
    pub refused: u64,
    /// Blobs that no document on the hub references. They are subject to garbage collection.
    pub unwanted: u64,
}

/// A blob in [`BlobRisks`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct BlobRisk {
    /// The blob.
    pub hash: BlobHash,
    /// One of the documents that reference it.
    pub doc: DocId,
    /// A human-readable description of the cause.
    pub reason: String,
}

/// The disk space and fetches of a node's blobs, along with counters that run from the node's start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct BlobCounts {
    /// Blobs on this node, including partial ones.
    pub blobs: u64,
    /// The total size of all blobs, in bytes. More than this counts against the limit, because each blob
    /// occupies whole blocks of 4 KiB.
    pub bytes: u64,
    /// Limit for the disk space of all blobs, in bytes, or `None` if there is no limit.
    pub bytes_max: Option<u64>,
    /// Running and waiting fetches.
    pub fetches: u64,
    /// Blobs that are known to be corrupt on the disk of this node.
    pub corrupt: u64,
    /// Corrupt blobs that were repaired with data from a peer.
    pub repaired: u64,
    /// Blobs that garbage collection has deleted.
    pub gc_deleted: u64,
    /// Total size of the blobs that garbage collection has deleted, in bytes.
    pub gc_deleted_bytes: u64,
    /// Bytes of blobs sent to peers.
    pub sent_bytes: u64,
    /// Bytes of blobs received from peers.
    pub received_bytes: u64,
}

/// A blob that is open for reading. A fetch may still be adding the rest.
pub struct BlobReader {
    /// The hash and the size of the blob.
    pub blob: Blob,
    /// Reads a range of bytes, and verifies each chunk against the hash. If the node has not received some
    /// bytes yet, the stream waits for them.
    pub content: Box<dyn FnOnce(Range<u64>) -> Content + Send>,
}

impl fmt::Debug for BlobReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BlobReader").field("blob", &self.blob).finish_non_exhaustive()
    }
}

/// Why a blob is kept on this node, and until when.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Retention {
    /// Number of documents on this node that reference the blob.
    pub references: u64,
    /// Whether the blob is kept until a client deletes it. That is the case once a document in a pinned
    /// collection has referenced it.
    pub pinned: bool,
    /// Shortest time until garbage collection deletes the blob, in milliseconds. `None` if the blob is kept, or is not on
    /// this node.
    pub deleted_in_ms: Option<u64>,
}

/// A page of the list of complete blobs, sorted by hash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlobPage {
    /// Number of complete blobs on this node, on all pages.
    pub count: u64,
    /// The blobs of this page.
    pub blobs: Vec<Blob>,
    /// The last hash of this page, or `None` if no page follows.
    pub next: Option<BlobHash>,
}

/// Why a request for a blob failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BlobError {
    /// Neither this node nor a connected peer has the blob.
    #[error("blob {hash} not found on this node{}", on_peers(*asked))]
    NotFound {
        /// The requested blob.
        hash: BlobHash,
        /// Number of peers that were asked.
        asked: usize,
    },
    /// The blob is not on this node. Peers were not asked.
    #[error("blob {hash} is not on this node")]
    NotHere {
        /// The requested blob.
        hash: BlobHash,
    },
    /// The fetch ended before the blob was complete.
    #[error("cannot fetch blob {hash}: {reason}. The next request continues after the received part")]
    Interrupted {
        /// The requested blob.
        hash: BlobHash,
        /// The last error.
        reason: String,
    },
    /// The blob cannot be deleted, because a client or a peer is reading it while it is being fetched.
    #[error("blob {hash} is being fetched; try again when the fetch has ended")]
    InFetch {
        /// The blob that was to be deleted.
        hash: BlobHash,
    },
    /// The disk is full.
    #[error(
        "no space left for blobs: the last {} MiB of the disk are reserved for documents; delete blobs, or free some space. \
         If the disk has space left, it has run out of inodes",
        reserve_bytes / (1024 * 1024)
    )]
    Full {
        /// Disk space that is reserved for documents, in bytes.
        reserve_bytes: u64,
    },
    /// The blob would exceed the limit for the disk space of all blobs.
    #[error(
        "blob exceeds the limit of {max_bytes} bytes for all blobs of this node (PEAT_BLOB_MAX_BYTES), where each takes \
         whole blocks of 4 KiB; delete blobs, or raise the limit"
    )]
    Quota {
        /// Limit for the disk space of all blobs, in bytes.
        max_bytes: u64,
    },
    /// The blob remains on a leaf, because it would exceed that leaf's quota on this hub.
    #[error(
        "the blob waits on its device, because it does not fit into the device's share of this hub; delete other blobs of the \
         device, or raise PEAT_LEAF_BLOB_MAX_BYTES"
    )]
    OverShare,
    /// The content of an upload ended with an error.
    #[error("content of the blob ended early: {0}")]
    Source(String),
    /// The blob store failed.
    #[error("blob store failed: {0}")]
    Store(String),
}

fn on_peers(asked: usize) -> String {
    match asked {
        0 => ", and no peer is connected that could have it".to_owned(),
        1 => " or on 1 connected peer".to_owned(),
        _ => format!(" or on {asked} connected peers"),
    }
}

/// The content of a blob, as a stream of chunks of a few KiB each.
pub type Content = BoxStream<'static, io::Result<Bytes>>;

/// Stores and reads a node's blobs, which are files named by the hash of their content.
///
/// # Examples
/// Store a blob, and read a part of it by its hash. A connected peer reads it with the same call.
///
/// ```
/// # use peat_mesh_runtime as peat_mesh;
/// use futures_util::TryStreamExt;
/// use peat_mesh::BlobState;
/// use tokio::sync::mpsc;
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let folder = tempfile::tempdir()?;
/// # let node = peat_mesh::Node::builder("depot", peat_mesh::FormationSecret::generate())
/// #     .data_dir(folder.path()).bind([127, 0, 0, 1].into()).discovery([]).start().await?;
/// // For more pieces than the channel holds, send them while `add` runs.
/// let (sender, content) = mpsc::channel(1);
/// sender.send(Ok("a map of the harbor".into())).await?;
/// drop(sender);
/// let (blob, _is_new) = node.blobs().add(content, None).await?;
/// assert_eq!(node.blobs().state(blob.hash).await?, BlobState::Complete { size: 19 });
///
/// let reader = node.blobs().open(blob.hash).await?;
/// let pieces: Vec<_> = (reader.content)(13..blob.size).try_collect().await?;
/// assert_eq!(pieces.concat(), b"harbor");
/// # node.shutdown().await;
/// # Ok(())
/// # }
/// ```
#[doc(alias = "blob store")]
pub trait Blobs: Send + Sync + fmt::Debug {
    /// Stores the content that the channel delivers until it is closed. An error on the channel cancels the upload. `size`
    /// is the length in bytes, if known. Returns when the blob is on disk, with `true` if this node did not have the blob
    /// before.
    fn add(
        &self,
        content: mpsc::Receiver<io::Result<Bytes>>,
        size: Option<u64>,
    ) -> BoxFuture<'_, Result<(Blob, bool), BlobError>>;

    /// Returns how much of a blob this node has.
    fn state(&self, hash: BlobHash) -> BoxFuture<'_, Result<BlobState, BlobError>>;

    /// Asks the connected peers how much of a blob they have. Leaves out peers that do not reply within a second.
    fn providers(&self, hash: BlobHash) -> BoxFuture<'_, Vec<BlobProvider>>;

    /// Starts to fetch a blob in the background. The fetch continues until the blob is complete,
    /// [canceled](Self::cancel) or deleted, also after a restart of the node. While no peer has the blob, the node keeps
    /// asking.
    fn request(&self, hash: BlobHash) -> BoxFuture<'_, Result<BlobState, BlobError>>;

    /// Cancels a background fetch and keeps the received part. Returns `false` if there was no fetch.
    fn cancel(&self, hash: BlobHash) -> BoxFuture<'_, Result<bool, BlobError>>;

    /// Returns the progress of the fetch of a blob; `None` if there is no fetch.
    fn progress(&self, hash: BlobHash) -> Option<watch::Receiver<Fetching>>;

    /// Opens a blob for reading. The node fetches missing parts from peers while the caller reads, and keeps them.
    fn open(&self, hash: BlobHash) -> BoxFuture<'_, Result<BlobReader, BlobError>>;

    /// Returns why a blob is kept on this node, and until when.
    fn retention(&self, hash: BlobHash) -> BoxFuture<'_, Result<Retention, BlobError>>;

    /// Returns whether the blob is known to be corrupt on the disk of this node.
    fn is_corrupt(&self, hash: BlobHash) -> bool;

    /// Returns the disk space and the counters of all blobs.
    fn counts(&self) -> BlobCounts;

    /// Deletes a blob from this node, also if it is partial. Returns `false` if this node had no part of it.
    fn delete(&self, hash: BlobHash) -> BoxFuture<'_, Result<bool, BlobError>>;

    /// Returns up to `limit` complete blobs with hashes after `after`, or the first ones if that is `None`.
    fn list(&self, after: Option<BlobHash>, limit: usize) -> BoxFuture<'_, Result<BlobPage, BlobError>>;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hash_is_64_hex_digits_in_either_case() {
        let text = "af1349b9f5f9a1a6a0404dea36dcc9499bcb25c9adc112b7cc9a93cae41f3262";
        let hash: BlobHash = text.parse().unwrap();
        assert_eq!(hash.to_string(), text);
        assert_eq!(text.to_uppercase().parse(), Ok(hash));
        for wrong in ["", "af", &text[1..], &format!("{text}00"), &text.replace('a', "g")] {
            assert!(wrong.parse::<BlobHash>().is_err(), "{wrong}");
        }
    }
}
