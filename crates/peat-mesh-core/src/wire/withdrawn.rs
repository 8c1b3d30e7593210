//! The frames about [withdrawn](crate::withdrawn) documents, and their encoding.
//!
//! ```text
//! set:      n: var, n × { collection, partition or `*`: text }
//! copy:     document: text, heads, history or row, n: var, n × file: 32 bytes
//! history:  n: var, n × { actor: 8 bytes, number: var }, m: var, m × marker: 20 bytes
//! row:      known, gone: { floor: u64, n: var, n × { node: 8 bytes, stamp: u64 } }, anchors: u32, may be forgotten: u8
//! ```

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use bytes::{BufMut, BytesMut};

use super::WireError;
use super::decode::FrameBody;
use super::encode::{put_hashes, put_text, put_var};
use super::health::put_number;
use crate::document::{HistorySummary, MarkerId};
use crate::id::NodeTag;
use crate::latest::{KnownWrites, Stamp, WRITERS_COUNT_MAX};
use crate::limits;
use crate::scope::Collections;
use crate::withdrawn::{
    CopyQuestion, CopyWrites, FILES_COUNT_MAX, PAGE_DOCUMENTS_COUNT_MAX, POINTS_COUNT_MAX, RowSummary,
    SUMMARY_ENTRIES_COUNT_MAX, WithdrawnCopy,
};

pub(super) const KINDS: RangeInclusive<u8> = 60..=63;
/// Most names in a set. A larger one is sent as the set of all, which removes nothing and hides no copy.
const NAMES_COUNT_MAX: usize = 8 * limits::SCOPE_COLLECTIONS_COUNT_MAX;

/// A frame between a hub and its leaf about [withdrawn](crate::withdrawn) documents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WithdrawalFrame {
    /// Kind 60, from a leaf: the collections in which it has withdrawn documents. `set`
    Withdrawn(Collections),
    /// Kind 61, from a hub: an admin has ordered the leaf to remove all outside this set. `set`
    Order(Collections),
    /// Kind 62, from a leaf. `number: var, n: var, n × { run: u64, time: var }, m: var, m × copy`
    Question(CopyQuestion),
    /// Kind 63, the reply. `number: var, n: var, n × u8`
    Proof {
        /// The number of the question.
        number: u64,
        /// For its first documents: whether the leaf may remove each one. Empty if the hub can prove nothing now.
        proved: Vec<bool>,
    },
}

pub(super) fn name(kind: u8) -> &'static str {
    ["withdrawn", "removal-order", "copy-question", "copy-proof"][usize::from(kind - KINDS.start())]
}

fn put_list<T>(out: &mut BytesMut, items: &[T], put: impl Fn(&mut BytesMut, &T)) {
    put_var(out, items.len() as u64);
    items.iter().for_each(|item| put(out, item));
}

fn put_copy(out: &mut BytesMut, copy: &WithdrawnCopy) {
    put_text(out, copy.doc.as_str());
    put_hashes(out, copy.heads.as_slice());
    match &copy.writes {
        CopyWrites::History(summary) => {
            put_list(out, &summary.last, |out, (actor, number)| {
                out.put_slice(actor);
                put_number(out, *number);
            });
            put_list(out, &summary.markers, |out, marker| out.put_slice(&marker.actor()));
        }
        CopyWrites::Row(row) => {
            for writes in [&row.known, &row.gone] {
                out.put_u64(writes.floor.0);
                put_list(out, &writes.writers, |out, (node, stamp)| {
                    out.put_slice(&node.0);
                    out.put_u64(stamp.0);
                });
            }
            out.put_u32(row.anchors);
            out.put_u8(row.may_be_forgotten.into());
        }
    }
    put_list(out, &copy.files, |out, hash| out.put_slice(hash));
}

impl WithdrawalFrame {
    pub(super) fn kind(&self) -> u8 {
        match self {
            Self::Withdrawn(_) => 60,
            Self::Order(_) => 61,
            Self::Question(_) => 62,
            Self::Proof { .. } => 63,
        }
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        match self {
            Self::Withdrawn(set) | Self::Order(set) => {
                let names = Vec::from_iter(set.entries());
                let is_all = *set == Collections::All || names.len() > NAMES_COUNT_MAX;
                put_list(out, if is_all { &["*"] } else { &names }, |out, name| put_text(out, name));
            }
            Self::Question(CopyQuestion { number, points, copies }) => {
                put_var(out, *number);
                put_list(out, points, |out, (run, run_ms)| {
                    out.put_u64(*run);
                    put_number(out, *run_ms);
                });
                put_list(out, copies, put_copy);
            }
            Self::Proof { number, proved } => {
                put_var(out, *number);
                put_list(out, proved, |out, is_proved| out.put_u8((*is_proved).into()));
            }
        }
    }
}

impl FrameBody {
    pub(super) fn withdrawal(&mut self, kind: u8) -> Result<WithdrawalFrame, WireError> {
        Ok(match kind {
            60 => WithdrawalFrame::Withdrawn(self.set()?),
            61 => WithdrawalFrame::Order(self.set()?),
            62 => WithdrawalFrame::Question(CopyQuestion {
                number: self.var()?,
                points: self.list("points", POINTS_COUNT_MAX, 9, |body| Ok((body.u64()?, body.var()?)))?,
                copies: self.list("copies", PAGE_DOCUMENTS_COUNT_MAX, 8, Self::copy)?,
            }),
            _ => WithdrawalFrame::Proof {
                number: self.var()?,
                proved: self.list("answers", PAGE_DOCUMENTS_COUNT_MAX, 1, |body| {
                    body.choice("answer", [false, true])
                })?,
            },
        })
    }

    fn set(&mut self) -> Result<Collections, WireError> {
        let names = self.list("names", NAMES_COUNT_MAX, 2, |body| {
            let name = body.text("name", limits::COLLECTION_BYTES_MAX + 1 + limits::DOCUMENT_ID_BYTES_MAX)?;
            Collections::parse_with_partitions(&name).map_err(|error| body.bad("name", error))?;
            if name.is_empty() || name.contains(',') || name.starts_with('_') {
                Err(body.bad("name", name))
            } else {
                Ok(name)
            }
        })?;
        let names = BTreeSet::from_iter(names);
        Ok(if names.contains("*") { Collections::All } else { Collections::of(names) })
    }

    fn copy(&mut self) -> Result<WithdrawnCopy, WireError> {
        let (doc, heads) = (self.doc()?, self.heads()?);
        let writes = match doc.is_row() {
            true => CopyWrites::Row(RowSummary {
                known: self.known_writes()?,
                gone: self.known_writes()?,
                anchors: self.u32()?,
                may_be_forgotten: self.choice("may be forgotten", [false, true])?,
            }),
            false => CopyWrites::History(HistorySummary {
                last: self.numbered_writes()?,
                markers: self.list("markers", SUMMARY_ENTRIES_COUNT_MAX, 20, |body| {
                    MarkerId::of_actor(&body.array::<20>()?).ok_or_else(|| body.bad("marker", "unknown kind"))
                })?,
            }),
        };
        Ok(WithdrawnCopy {
            doc,
            heads,
            writes,
            files: self.list("files", FILES_COUNT_MAX, 32, Self::array::<32>)?,
        })
    }

    fn numbered_writes(&mut self) -> Result<Vec<([u8; 8], u64)>, WireError> {
        self.list("writes", SUMMARY_ENTRIES_COUNT_MAX, 9, |body| Ok((body.array()?, body.var()?)))
    }

    fn known_writes(&mut self) -> Result<KnownWrites, WireError> {
        let floor = Stamp(self.u64()?);
        let writer = |body: &mut Self| Ok((NodeTag(body.array()?), Stamp(body.u64()?)));
        Ok(KnownWrites::new(&self.list("writers", WRITERS_COUNT_MAX, 16, writer)?, floor))
    }
}
