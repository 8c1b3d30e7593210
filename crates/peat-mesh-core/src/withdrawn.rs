//! The *withdrawn* documents of a device: those that it has from earlier rights, and no longer serves.
//!
//! They stay until an admin orders their removal at a hub, or forces it at the device. The device then goes through them page by page:
//!
//! ```text
//! list ──▶ ask the hub, unless forced ──▶ remove what the hub has had, like an erased document
//! ```
//!
//! `sync/replication/withdrawals.rs` decides about these steps, `read/withdrawn.rs` has the reads of both ends, and `write/taken.rs`
//! removes. This file has what they tell each other.

use crate::document::HistorySummary;
use crate::heads::Heads;
use crate::id::{ConnId, DocId, EndpointId};
use crate::latest::{KnownWrites, Lineage};
use crate::scope::Collections;

/// Most documents in a page.
pub(crate) const PAGE_DOCUMENTS_COUNT_MAX: usize = 256;
/// Most files of one document about which a leaf can ask. A document with more stays.
pub(crate) const FILES_COUNT_MAX: usize = 65_536;
/// Most entries in each list of a [`HistorySummary`]. Only its heads can prove a larger history.
pub(crate) const SUMMARY_ENTRIES_COUNT_MAX: usize = 1_024;
/// Most anchors in a question, one for each bit of [`RowSummary::anchors`].
pub(crate) const POINTS_COUNT_MAX: usize = u32::BITS as usize;

/// The version that a leaf has of a withdrawn document. It has no content.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WithdrawnCopy {
    pub(crate) doc: DocId,
    pub(crate) heads: Heads,
    pub(crate) writes: CopyWrites,
    /// The files of any version that are complete on the leaf.
    pub(crate) files: Vec<[u8; 32]>,
}

/// What lets a hub recognize a version whose heads it no longer has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum CopyWrites {
    History(HistorySummary),
    Row(RowSummary),
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct RowSummary {
    pub(crate) known: KnownWrites,
    pub(crate) gone: KnownWrites,
    /// One bit for each point of the question: those at which a hub had the row, or else the nearest one.
    pub(crate) anchors: u32,
    /// Whether a hub had the row at these points, and it is so old that a later delete can have ended.
    pub(crate) may_be_forgotten: bool,
}

/// Asks a hub which of some documents of one keyspace it has had.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyQuestion {
    /// The answer repeats it.
    pub(crate) number: u64,
    /// The run and the time of each [`Anchor`](crate::latest::Anchor) of the keyspace.
    pub(crate) points: Vec<(u64, u64)>,
    pub(crate) copies: Vec<WithdrawnCopy>,
}

/// A document that the writer removes if it still has these heads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeavingDocument {
    pub(crate) doc: DocId,
    pub(crate) heads: Heads,
    /// The files of all its versions, also incomplete ones.
    pub(crate) files: Vec<[u8; 32]>,
}

/// The result of a [`PageRead`](crate::read::PageRead).
#[derive(Debug, Default)]
pub struct WithdrawnPage {
    pub(crate) documents: Vec<(LeavingDocument, WithdrawnCopy)>,
    pub(crate) points: Vec<(u64, u64)>,
    /// The last document that the read has looked at; `None` at the end of the keyspace.
    pub(crate) last: Option<DocId>,
}

/// The question that a hub is answering.
#[derive(Debug, Clone, Copy)]
pub struct ProofTicket {
    pub(crate) leaf: EndpointId,
    pub(crate) conn: ConnId,
    pub(crate) number: u64,
}

/// Looks the documents of a question up in the store of a hub.
#[derive(Debug)]
pub struct ProofRead {
    /// The value for [`WithdrawalNews::Proved`].
    pub ticket: ProofTicket,
    pub(crate) question: CopyQuestion,
    /// What the order lets the leaf keep.
    pub(crate) spared: Collections,
    /// How far the lineage of the hub reaches towards the points of the question.
    pub(crate) reached: Lineage,
}

/// The result of a [`WithdrawalRead`](crate::read::WithdrawalRead).
#[derive(Debug)]
pub enum WithdrawalNews {
    /// The page with this number, or why it cannot be read.
    Listed(u64, Result<WithdrawnPage, String>),
    /// For the first documents of a question: whether the hub has had each one, and lacks none of its files.
    Proved(ProofTicket, Vec<bool>),
}
