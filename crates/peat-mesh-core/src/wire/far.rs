//! The frames for thin links, and their encoding.

use std::ops::RangeInclusive;

use bytes::{BufMut, Bytes, BytesMut};

use super::WireError;
use super::decode::FrameBody;
use super::encode::put_var;
use crate::id::NodeTag;
use crate::limits;

pub(super) const KINDS: RangeInclusive<u8> = 14..=19;
/// Largest body of these frames, in bytes.
pub(super) const BODY_BYTES_MAX: usize = 2 * limits::BLOCK_BYTES_MAX;

/// A frame for thin links.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FarFrame {
    /// Kind 14: the next bytes of a lane. On a far connection, pieces carry all frames except receipts.
    /// `lane + 16 × ends block + 32 × deflated + 64 × wants receipt: u8, all remaining bytes`
    Piece(LanePiece),
    /// Kind 15: the reply to the oldest piece that wants one. `time: var`
    Receipt {
        /// The clock of the sender, in milliseconds. Only differences between two receipts have a meaning.
        at_ms: u64,
    },
    /// Kind 16: the other connections of the sender. `stalled: u8, standby: u8, n: var, n × { peer: 8 bytes, scope: var }`
    Site(SiteReport),
    /// Kind 17: begins a large Changes frame, whose parts follow in the same lane. `id: var, n: var, n × hash: 16 bytes`
    Offer {
        /// The number of the transfer on this connection.
        id: u64,
        /// The hashes of all parts, in order.
        parts: Vec<PartHash>,
    },
    /// Kind 18: a part of the last offer in this lane. `index: var, all remaining bytes`
    Part {
        /// The position of the part in the offer.
        index: u64,
        /// The content.
        bytes: Bytes,
    },
    /// Kind 19: what the sender has of an offer. `id: var, done: u8, n: var, n × index: var`
    Have {
        /// The number of the transfer.
        id: u64,
        /// Whether the whole frame has arrived, and its commit has finished.
        is_done: bool,
        /// The positions of the parts that an earlier connection has brought.
        indexes: Vec<u64>,
    },
}

/// A sequence of frames on a far connection. Frames of different lanes can pass each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lane {
    /// Collections that begin with `_`, and frames about the session.
    Settings,
    /// New small changes, acks, gossip and presence.
    Fresh,
    /// Frames that find differences.
    Compare,
    /// Many small documents: imports and repairs.
    Backlog,
    /// Large changes.
    Large,
    /// Large changes whose content was deleted or replaced.
    History,
}

impl Lane {
    /// All lanes, in the order of their numbers.
    pub const ALL: [Self; 6] =
        [Self::Settings, Self::Fresh, Self::Compare, Self::Backlog, Self::Large, Self::History];
}

/// Some bytes of a block. A block has the next [`limits::BLOCK_BYTES_MAX`] or fewer bytes of a lane.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LanePiece {
    /// The lane of the block.
    pub lane: Lane,
    /// Whether these are the last bytes of the block.
    pub ends_block: bool,
    /// Whether the block is compressed (RFC 1951).
    pub is_deflated: bool,
    /// Whether the receiver must reply with [`FarFrame::Receipt`].
    pub wants_receipt: bool,
    /// The content.
    pub bytes: Bytes,
}

/// What a peer needs to find out which connection carries the documents between two sites.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SiteReport {
    /// Whether commits of the sender fail or do not finish.
    pub is_stalled: bool,
    /// For a far peer: whether this connection need not carry documents. For a near peer: whether no far connection of the sender does.
    pub is_standby: bool,
    /// For a far peer: the near peers of the sender. For a near peer: the far ones. Each has a hash of its scope, or 0 for all
    /// collections.
    pub peers: Vec<(NodeTag, u64)>,
}

/// The name of a part: the first 16 bytes of BLAKE3 of its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartHash(pub [u8; 16]);

impl PartHash {
    /// Returns the name of this content.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        let hash = blake3::hash(bytes);
        Self(std::array::from_fn(|index| hash.as_bytes()[index]))
    }
}

pub(super) fn name(kind: u8) -> &'static str {
    ["piece", "receipt", "site", "offer", "part", "have"][usize::from(kind - KINDS.start())]
}

impl FarFrame {
    pub(super) fn kind(&self) -> u8 {
        match self {
            Self::Piece(_) => 14,
            Self::Receipt { .. } => 15,
            Self::Site(_) => 16,
            Self::Offer { .. } => 17,
            Self::Part { .. } => 18,
            Self::Have { .. } => 19,
        }
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        match self {
            Self::Piece(LanePiece { lane, ends_block, is_deflated, wants_receipt, bytes }) => {
                let flags =
                    u8::from(*ends_block) | u8::from(*is_deflated) << 1 | u8::from(*wants_receipt) << 2;
                out.put_u8(*lane as u8 | flags << 4);
                out.put_slice(bytes);
            }
            Self::Receipt { at_ms } => put_var(out, *at_ms),
            Self::Site(SiteReport { is_stalled, is_standby, peers }) => {
                out.put_slice(&[u8::from(*is_stalled), u8::from(*is_standby)]);
                put_var(out, peers.len() as u64);
                for (peer, scope) in peers {
                    out.put_slice(&peer.0);
                    put_var(out, *scope);
                }
            }
            Self::Offer { id, parts } => {
                put_var(out, *id);
                put_var(out, parts.len() as u64);
                parts.iter().for_each(|hash| out.put_slice(&hash.0));
            }
            Self::Part { index, bytes } => {
                put_var(out, *index);
                out.put_slice(bytes);
            }
            Self::Have { id, is_done, indexes } => {
                put_var(out, *id);
                out.put_u8(u8::from(*is_done));
                put_var(out, indexes.len() as u64);
                indexes.iter().for_each(|index| put_var(out, *index));
            }
        }
    }
}

impl FrameBody {
    pub(super) fn far(&mut self, kind: u8) -> Result<FarFrame, WireError> {
        Ok(match kind {
            14 => {
                let first = self.u8()?;
                let lane =
                    *Lane::ALL.get(usize::from(first & 0x8f)).ok_or_else(|| self.bad("lane", first))?;
                let [ends_block, is_deflated, wants_receipt] = [16, 32, 64].map(|bit| first & bit != 0);
                FarFrame::Piece(LanePiece {
                    lane,
                    ends_block,
                    is_deflated,
                    wants_receipt,
                    bytes: self.rest(),
                })
            }
            15 => FarFrame::Receipt { at_ms: self.var()? },
            16 => FarFrame::Site(SiteReport {
                is_stalled: self.flag("stalled")?,
                is_standby: self.flag("standby")?,
                peers: self.list("peers", limits::LINKS_COUNT_MAX, 9, |body| {
                    Ok((NodeTag(body.array()?), body.var()?))
                })?,
            }),
            17 => FarFrame::Offer {
                id: self.var()?,
                parts: self.list("parts", limits::PARTS_COUNT_MAX, 16, |body| body.array().map(PartHash))?,
            },
            18 => FarFrame::Part { index: self.var()?, bytes: self.rest() },
            _ => FarFrame::Have {
                id: self.var()?,
                is_done: self.flag("done")?,
                indexes: self.list("indexes", limits::PARTS_COUNT_MAX, 1, Self::var)?,
            },
        })
    }
}
