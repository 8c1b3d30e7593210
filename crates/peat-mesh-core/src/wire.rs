//! The [`Frame`]s that two authenticated nodes exchange, and their encoding.
//!
//! ```text
//!  0        1        2        3        4        5        6
//! +--------+--------+--------+--------+--------+--------+----------------+
//! | kind   | 0      | length of the body, u32           | body           |
//! +--------+--------+--------+--------+--------+--------+----------------+
//! ```
//!
//! Numbers are big-endian, and counts in a body are LEB128 (`var`). Text is a `var` length and UTF-8. Each variant of
//! [`Frame`] shows the layout of its body. The decoder checks the length against
//! [`limits::FRAME_BYTES_MAX`](crate::limits::FRAME_BYTES_MAX) before it reads the body. It checks each count against
//! the rest of the body before it allocates memory. A body must have no bytes left over.
//!
//! An unknown kind ends the connection, so a new kind needs one of the [`Capabilities`](crate::membership::Capabilities).

mod decode;
mod details;
mod encode;
mod far;
mod fleet;
mod health;
mod hubs;
mod outline;
mod presence;
mod receipts;
mod rows;
#[cfg(test)]
mod tests;
mod warnings;
mod withdrawn;

use std::sync::Arc;

use bytes::Bytes;

pub use decode::Decoder;
pub use details::{LeafDetails, LeafSession, SessionEnd};
pub use far::{FarFrame, Lane, LanePiece, PartHash, SiteReport};
pub use fleet::{LeafReport, LeafRun};
pub use health::{DeviceProblem, HostName, LeafHealth, SpaceForecast, SpaceUse, StrandedWrites};
pub(crate) use hubs::RUNS_COUNT_MAX;
pub use hubs::{FileKey, HubFrame, LOST_FILES_COUNT_MAX};
pub(crate) use outline::{Outline, pack_write, unpack_write};
pub use receipts::DeliveryReceipt;
pub(crate) use receipts::{ConfirmedFiles, ReceiptTag, SectionReceipt};
pub use rows::{KEYSPACE_PRINTS_COUNT_MAX, KeyspacePrints, RowFrame};
pub use warnings::{LeafWarning, LeafWarnings};
pub use withdrawn::WithdrawalFrame;

use crate::document::UnverifiedMarkers;
use crate::heads::{ChangeHash, Heads};
use crate::id::{DocId, NodeName, NodeTag};
pub use crate::index::fingerprints::Digest;
use crate::index::fingerprints::{Fingerprint, IdHash, Prefix, Summary};
use crate::presence::{NodeRecord, RecordVersion};
use crate::scope::Scope;

/// The ALPN protocol name of the connections that carry frames.
pub const ALPN: &[u8] = b"cap/automerge/3";
/// Size of the header of a frame, in bytes.
pub const HEADER_BYTES: usize = 6;
/// Largest record in a [`Frame::Members`], in bytes.
pub(crate) const LIST_RECORD_BYTES_MAX: usize = 2048;
/// Most markers in a [`Frame::Unverified`]. The others are refused with the next version of the document.
pub(crate) const UNVERIFIED_COUNT_MAX: usize = 1024;

/// One message of the sync protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame {
    /// Kind 1: the identity of the sender. Each side sends it once, right after the proofs.
    /// `name: text, incarnation: u64`
    Hello(Hello),
    /// Kind 2: starts a reconciliation with the fingerprint of all documents of the sender.
    /// `round: u32, count: var, fingerprint: 12 bytes`
    Probe {
        /// The number of the reconciliation. The reply repeats it.
        round: u32,
        /// The number and the fingerprint of all documents of the sender.
        all: Summary,
    },
    /// Kind 3: the reply to a probe when both sides have the same documents. `round: u32`
    InStep {
        /// The round of the probe.
        round: u32,
    },
    /// Kind 4: ranges that differ, each split into 16 parts with 4 bytes of their fingerprints.
    /// `n: var, n × { depth + 64 × window: u8, prefix: ceil(depth / 2) bytes, parts that have documents: u16 (bit
    /// 0 is the first part), 4 bytes for each of them }`
    Ranges(Vec<RangeGroup>),
    /// Kind 4 without ranges: the reply to a probe when the sides differ, and the sender does not look for the difference now.
    Declined,
    /// Kind 5: all documents of the sender in ranges that differ.
    /// `n: var, n × { depth: u8, prefix, m: var, m × { position: 16 bytes, digest: 8 bytes } }`
    Items(Vec<RangeItems>),
    /// Kind 6: requests documents of which the sender has nothing. `n: var, n × position: 16 bytes`
    Fetch(Vec<IdHash>),
    /// Kind 7: requests the changes that the sender lacks in these documents. For a document that the sender may not receive, it
    /// offers these heads to a mirror instead. Only the scope of the session tells the two apart.
    /// `n: var, n × { doc: text, stage: u8, h: var, h × 32 bytes, k: var, k × 32 bytes }`
    Want(Vec<Want>),
    /// Kind 8: changes of documents.
    /// `repair: u8, a: var, a × 8 bytes, n: var, n × { doc: text, length: var, chunks }`
    Changes(ChangesFrame),
    /// Kind 9: the newest presence records that the sender has, one for each node.
    /// `n: var, n × { origin: 32 bytes, name: text, role: text, version: text, epoch: var, incarnation: u64,
    /// sequence: var, here: u8, age: var ms, uptime: var ms, total: var, m: var, m × { peer: 8 bytes, silent: u8,
    /// path: u8 (0 unknown, 1 direct, 2 relay), family: u8 (0, 4 or 6), address and port: 0, 6 or 18 bytes, rtt:
    /// var µs, loss: var ‰ } }`
    Presence(Vec<NodeRecord>),
    /// Kinds 32 to 35: the frames about collections without history.
    Rows(RowFrame),
    /// Kinds 36 to 40: lineages, and what a leaf is ahead by.
    Hubs(HubFrame),
    /// Kinds 60 to 63.
    Withdrawal(WithdrawalFrame),
    /// Kind 20: gossip does not use this far session from now on. The body is empty.
    Bridge,
    /// Kind 21: the versions of presence records that a far peer may lack.
    /// `n: var, n × { node: 8 bytes, epoch: var, incarnation: u64, sequence: var }`
    PresenceOffer(Vec<(NodeTag, RecordVersion)>),
    /// Kind 22: requests offered presence records. `n: var, n × node: 8 bytes`
    PresenceWant(Vec<NodeTag>),
    /// Kind 23: the hashes of the parts of the sender's member list. `n: var, n × { part: u8, hash: 16 bytes }`
    MemberHashes(Vec<(u8, [u8; 16])>),
    /// Kind 24: records of the member list. `n: var, n × { length: var, record }`
    Members(Vec<Bytes>),
    /// Kind 24 without records: ends the reply to the hashes.
    MembersEnd,
    /// Kind 25: from now on, the sender compares a mirror for the collections that it only receives. So it can have documents that
    /// its fingerprints lack. The body is empty.
    Mirror,
    /// Kind 48, from a hub to its leaf: whether the documents of the leaf have space there. `state: u8`
    Share(ShareState),
    /// Kind 72, after [`Frame::Declined`]: the sender is receiving a backlog from another peer, and sends a probe when that is done.
    /// `wants newest: u8`
    Later {
        /// Whether the receiver should name its newest changes meanwhile, so that they do not wait for that backlog.
        wants_newest: bool,
    },
    /// Kind 75, to near peers: the sender is receiving a backlog from this far node, and passes it on. `node: 8 bytes`
    Fetching(NodeTag),
    /// Kind 73: another peer delivers the documents that the sender has asked for, so the receiver drops those that wait. The body is
    /// empty.
    Enough,
    /// Kind 74. From a hub to its leaf: whether its store is full. From the leaf: whether it keeps writes for that reason. `full: u8`
    Full(bool),
    /// Kind 52, from a node with the secret to a device: it has refused a document for these purge markers.
    /// `doc: text, n: var, n × actor: 20 bytes, has named: u8, named: all remaining bytes`
    Unverified {
        /// The document.
        doc: DocId,
        /// The markers, and the writes of the sender that they name.
        markers: Arc<UnverifiedMarkers>,
    },
    /// Kind 56, from a leaf to its hub: the hash of its place, its group and the secrets that it knows of. `hash: 16 bytes`
    Standing([u8; 16]),
    /// Kind 57, from a hub to a leaf with another standing: asks it for its question. `within: u32 ms`
    Renew {
        /// The leaf chooses a random moment in this time, in milliseconds.
        within_ms: u32,
    },
    /// Kind 58, from a hub to a leaf: the addresses of its group to try. `size: var, TrialOrder`
    TryHubs(Bytes),
    /// Kind 59, from a leaf to its hub: which of them work. `size: var, TrialResult`
    HubsTried(Bytes),
    /// Kind 26: what hubs know about leaves. `n: var, n × report`
    /// Kind 27, if any report has details: `n: var, n × { report, has details: u8, details }`
    Fleet(Vec<LeafReport>),
    /// Kind 26 without reports: requests them.
    FleetWant,
    /// Kind 11: the collections that the sender allows on this session. A node that limits them sends this frame
    /// right after the hello, and the other side replies with its own. Each side sends at most one.
    /// `send: collections, receive: collections`, where collections are `all: u8, n: var, n × text`
    Scope(Scope),
    /// Kind 10: a message of the gossip protocol, see the crate `peat-mesh-gossip`.
    /// `large: u8, message: all remaining bytes`
    Gossip {
        /// Whether the sender knows more peers than it may connect to.
        is_large: bool,
        /// The encoded message. This crate does not parse it.
        bytes: Bytes,
    },
    /// Kind 12: requests an ack as soon as the receiver has these heads of a document on disk.
    /// `id: u64, doc: text, h: var, h × 32 bytes`
    Confirm {
        /// The number of the request. The ack repeats it.
        id: u64,
        /// The document.
        doc: DocId,
        /// The heads.
        heads: Heads,
    },
    /// Kind 13: acknowledges a [`Frame::Confirm`]. `id: u64`
    Confirmed {
        /// The number of the request.
        id: u64,
    },
    /// Kinds 14 to 19: the frames for thin links.
    Far(FarFrame),
}

/// The identity of the sender.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hello {
    /// The name of the sender. The handshake checks that it belongs to the key.
    pub name: NodeName,
    /// A random number for each run of a process. Distinguishes a restarted node from a second process with its
    /// name. Created by [`Hello::incarnation`].
    pub incarnation: u64,
}

impl Hello {
    /// Returns the incarnation for a random number. The upper half must be 0. Otherwise, a node of 0.7 assumes that documents
    /// of the sender come without their access rules.
    #[must_use]
    pub fn incarnation(random: u32) -> u64 {
        random.into()
    }
}

/// A range that is split into 16 parts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RangeGroup {
    /// The range.
    pub prefix: Prefix,
    /// The index of the 4 bytes that are sent of each fingerprint, below [`WINDOWS`]. Each reconciliation uses
    /// another one, so a difference that one window does not show is found in the next.
    pub window: u8,
    /// Four bytes of the fingerprint of each part, in order. `None` for a part without documents.
    pub parts: [Option<[u8; 4]>; 16],
}

/// Number of 4-byte windows in a fingerprint.
pub const WINDOWS: u8 = 3;
/// Position of the window in the first byte of a group, in bits.
const WINDOW_SHIFT: u8 = 6;

impl Summary {
    /// Returns the 4 bytes of the fingerprint in this window, or `None` if there are no documents.
    #[must_use]
    pub fn through(&self, window: u8) -> Option<[u8; 4]> {
        let [a, b, c, d, e, f, g, h, i, j, k, l] = self.fingerprint.0;
        let windows = [[a, b, c, d], [e, f, g, h], [i, j, k, l]];
        (self.count > 0).then(|| windows[usize::from(window % WINDOWS)])
    }
}

/// A range with all documents in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RangeItems {
    /// The range.
    pub prefix: Prefix,
    /// The position and the state of each document.
    pub items: Vec<(IdHash, Digest)>,
}

/// A request for the changes of one document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Want {
    /// The document.
    pub doc: DocId,
    /// The progress of the search for the common history.
    pub stage: WantStage,
    /// The heads of the sender. Empty if the sender has nothing of the document.
    pub heads: Heads,
    /// More hashes that the sender has, see [`crate::document::Document::have`]. For a row: its known writes or its outline.
    pub have: Vec<ChangeHash>,
}

impl Want {
    /// Returns the first request for a document. `heads`: those that the sender has.
    #[must_use]
    pub fn first(doc: DocId, heads: Heads) -> Self {
        Self { doc, stage: WantStage::Heads, heads, have: Vec::new() }
    }
}

/// A stage of the search for the common history of two replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum WantStage {
    /// The sender lists only its heads. If the receiver does not know all of them, it replies with a [`Want`] of
    /// stage `Have`.
    Heads = 0,
    /// The sender lists older hashes, too. If the receiver does not know all heads, it replies with a [`Want`] of
    /// stage `Last`.
    Have = 1,
    /// The sender lists older hashes, and the receiver does not reply with a [`Want`].
    Last = 2,
}

impl WantStage {
    /// Returns the stage with which the receiver asks back.
    pub(crate) fn next(self) -> Option<Self> {
        match self {
            Self::Heads => Some(Self::Have),
            Self::Have => Some(Self::Last),
            Self::Last => None,
        }
    }
}

/// Whether the documents of a leaf fit into its share of a hub's store. Each session begins open.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[repr(u8)]
pub enum ShareState {
    /// All have fitted.
    #[default]
    Open = 0,
    /// The hub has refused some, and has space for smaller ones.
    Refusing = 1,
    /// The hub takes only deletes, and small updates of rows.
    Full = 2,
}

/// Changes of documents, on their way to a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangesFrame {
    /// `false` for new changes, which the receiver forwards. `true` for changes that a reconciliation found
    /// missing.
    pub repair: bool,
    /// The nodes that get these changes already. A node that forwards the changes skips them.
    pub audience: Vec<NodeTag>,
    /// Automerge chunks, by document.
    pub documents: Vec<(DocId, Bytes)>,
}

/// The error for bytes that are not a valid frame.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WireError {
    /// The header has a length above the limit.
    #[error("a frame of {bytes} bytes is larger than the limit of {bytes_max}")]
    TooLarge {
        /// The length of the body in the header.
        bytes: u64,
        /// The maximum length, in bytes.
        bytes_max: usize,
    },
    /// This version has no frame of this kind.
    #[error("unknown frame kind {kind}")]
    UnknownKind {
        /// The first byte of the frame.
        kind: u8,
    },
    /// The body is too short or has bytes left over.
    #[error("{frame} frame is {what}")]
    Length {
        /// The name of the frame.
        frame: &'static str,
        /// "too short" or "too long".
        what: &'static str,
    },
    /// A field has an invalid value.
    #[error("invalid {field} in {frame} frame: {reason}")]
    Field {
        /// The name of the frame.
        frame: &'static str,
        /// The name of the field.
        field: &'static str,
        /// The cause.
        reason: String,
    },
}

impl Frame {
    /// Returns the name of the frame for logs and errors.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Hello(_) => "hello",
            Self::Probe { .. } => "probe",
            Self::InStep { .. } => "in-step",
            Self::Ranges(_) | Self::Declined => "ranges",
            Self::Items(_) => "items",
            Self::Fetch(_) => "fetch",
            Self::Want(_) => "want",
            Self::Changes(_) => "changes",
            Self::Presence(_) => "presence",
            Self::Rows(frame) => rows::name(frame.kind()),
            Self::Hubs(frame) => hubs::name(frame.kind()),
            Self::Withdrawal(frame) => withdrawn::name(frame.kind()),
            Self::Bridge => "bridge",
            Self::Mirror => "mirror",
            Self::Share(_) => "share",
            Self::Later { .. } => "later",
            Self::Fetching(_) => "fetching",
            Self::Enough => "enough",
            Self::Full(_) => "full",
            Self::Standing(_) => "standing",
            Self::Renew { .. } => "renew",
            Self::TryHubs(_) => "try-hubs",
            Self::HubsTried(_) => "hubs-tried",
            Self::Unverified { .. } => "unverified",
            Self::Fleet(_) | Self::FleetWant => "fleet",
            Self::MemberHashes(_) => "member-hashes",
            Self::Members(_) | Self::MembersEnd => "members",
            Self::PresenceOffer(_) => "presence-offer",
            Self::PresenceWant(_) => "presence-want",
            Self::Scope(_) => "scope",
            Self::Gossip { .. } => "gossip",
            Self::Confirm { .. } => "confirm",
            Self::Confirmed { .. } => "confirmed",
            Self::Far(frame) => far::name(frame.kind()),
        }
    }
}

impl Summary {
    /// The summary of a range without documents.
    pub const EMPTY: Self = Self { count: 0, fingerprint: Fingerprint([0; 12]) };
}
