//! Large changes on a thin link: the sender offers their parts, and leaves out those that the receiver has kept.
//!
//! Only a few changes are in memory. Other documents are postponed. When there is room, the peer gets their version, and requests
//! what it lacks.

use std::collections::{BTreeMap, VecDeque};

use bytes::{Bytes, BytesMut};

use crate::id::DocId;
use crate::limits;
use crate::parts::PartJob;
use crate::read::{ReadRequest, RuleCopy};
use crate::sync::patience::patience_ms;
use crate::wire::{ChangesFrame, Decoder, FarFrame, Frame, HEADER_BYTES, Lane, PartHash};

/// A lane takes no further document while its changes have this many bytes.
const HELD_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Most transfers that wait, or whose commit the peer has not confirmed.
const TRANSFERS_COUNT_MAX: usize = 256;
/// How long room is reserved for a document whose version the peer has got, in milliseconds.
const RESERVED_MS: u64 = 5_000;
/// Shortest time between two checks whether the content of a transfer still exists, in milliseconds.
const CHECK_EVERY_MS: u64 = 1_000;

#[derive(Debug, Default)]
pub(super) struct LargeSender {
    /// By number, which is the order of sending.
    transfers: BTreeMap<u64, LargeTransfer>,
    last_id: u64,
    /// Documents for which there is no room yet, or that have changed during their transfer. Each has its estimated size.
    postponed: BTreeMap<DocId, usize>,
    postponed_order: VecDeque<DocId>,
    postponed_bytes: usize,
    /// Postponed documents that the peer can request now, with their size.
    reserved: BTreeMap<DocId, usize>,
    reserved_until_ms: u64,
    check_at_ms: u64,
}

#[derive(Debug)]
struct LargeTransfer {
    doc: DocId,
    lane: Lane,
    /// Empty until the frame is split, and after the last part.
    parts: Vec<(PartHash, Bytes)>,
    /// Positions of the parts that the peer still needs. `None` before the offer.
    unsent: Option<VecDeque<u64>>,
    /// Size of what is not sent yet.
    bytes: usize,
    change_bytes: usize,
    /// Whether the document has changed since the last check.
    is_changed: bool,
    /// The read for the changes after these.
    rest: Option<ReadRequest>,
}

impl LargeTransfer {
    /// Counts the unsent bytes again, and frees the frame after its last part.
    fn recount(&mut self) {
        self.bytes = match &self.unsent {
            Some(unsent) => unsent.iter().map(|index| self.parts[*index as usize].1.len()).sum(),
            None => self.parts.iter().map(|(_, bytes)| bytes.len()).sum(),
        };
        if self.bytes == 0 {
            self.parts = Vec::new();
        }
    }
}

impl LargeSender {
    fn is_sending(&self, doc: &DocId) -> bool {
        self.transfers.values().any(|transfer| transfer.doc == *doc)
    }

    /// Returns whether the peer gets this document without a further request.
    pub(super) fn has(&self, doc: &DocId) -> bool {
        self.postponed.contains_key(doc) || self.is_sending(doc)
    }

    pub(super) fn documents_count(&self) -> usize {
        self.transfers.len() + self.postponed.len()
    }

    pub(super) fn unsent_bytes(&self) -> usize {
        self.held_bytes(Lane::Large) + self.held_bytes(Lane::History) + self.postponed_bytes
    }

    fn held_bytes(&self, lane: Lane) -> usize {
        self.transfers.values().filter(|transfer| transfer.lane == lane).map(|transfer| transfer.bytes).sum()
    }

    fn room_bytes(&self) -> usize {
        if self.transfers.len() >= TRANSFERS_COUNT_MAX {
            0
        } else {
            HELD_BYTES_MAX.saturating_sub(self.held_bytes(Lane::Large))
        }
    }

    /// Drops all documents, because another connection carries them.
    pub(super) fn clear(&mut self) {
        *self = Self { last_id: self.last_id, ..Self::default() };
    }

    /// Records that the peer lacks about this many bytes of a document. The next reconciliation finds what exceeds the limit.
    pub(super) fn postpone(&mut self, doc: &DocId, bytes: usize) {
        self.transfers.values_mut().for_each(|transfer| transfer.is_changed |= transfer.doc == *doc);
        if self.postponed.len() < limits::QUEUE_DOCUMENTS_COUNT_MAX {
            self.postponed_bytes += bytes;
            *self.postponed.entry(doc.clone()).or_insert_with(|| {
                self.postponed_order.push_back(doc.clone());
                0
            }) += bytes;
        }
    }

    /// Returns the postponed documents for which there is room now.
    pub(super) fn take_postponed(&mut self, now_ms: u64, round_trip_ms: u64) -> Vec<DocId> {
        if now_ms >= self.reserved_until_ms {
            self.reserved.clear();
        }
        let mut room_bytes = self.room_bytes().saturating_sub(self.reserved.values().sum());
        let (mut docs, mut index) = (Vec::new(), 0);
        while room_bytes > 0
            && let Some(doc) = self.postponed_order.get(index)
        {
            if self.is_sending(doc) {
                index += 1;
            } else if let Some(doc) = self.postponed_order.remove(index) {
                let bytes = self.postponed.remove(&doc).unwrap_or_default();
                self.postponed_bytes -= bytes;
                room_bytes = room_bytes.saturating_sub(bytes);
                self.reserved.insert(doc.clone(), bytes);
                self.reserved_until_ms = now_ms + patience_ms(RESERVED_MS, round_trip_ms);
                docs.push(doc);
            }
        }
        docs
    }

    pub(super) fn next_wakeup(&self) -> Option<u64> {
        (!self.reserved.is_empty()).then_some(self.reserved_until_ms)
    }

    /// Takes the changes that were read of one document. Returns the jobs that split them.
    pub(super) fn add(
        &mut self,
        doc: &DocId,
        changes: Vec<Bytes>,
        rule: Option<&RuleCopy>,
        rest: Option<ReadRequest>,
    ) -> Vec<PartJob> {
        self.reserved.remove(doc);
        if self.is_sending(doc) || self.room_bytes() == 0 {
            self.postpone(doc, changes.iter().map(Bytes::len).sum());
            return Vec::new();
        }
        let mut jobs = Vec::new();
        for chunks in changes {
            let id = self.insert(LargeTransfer {
                doc: doc.clone(),
                lane: Lane::Large,
                parts: Vec::new(),
                unsent: None,
                bytes: chunks.len(),
                change_bytes: 0,
                is_changed: false,
                rest: None,
            });
            jobs.push(PartJob::Split { id, doc: doc.clone(), chunks, rule: rule.cloned() });
        }
        self.transfers.entry(self.last_id).and_modify(|last| last.rest = rest);
        jobs
    }

    fn insert(&mut self, transfer: LargeTransfer) -> u64 {
        self.last_id += 1;
        self.transfers.insert(self.last_id, transfer);
        self.last_id
    }

    pub(super) fn split(&mut self, id: u64, parts: Vec<(PartHash, Bytes)>, change_bytes: usize) {
        if let Some(transfer) = self.transfers.get_mut(&id) {
            (transfer.parts, transfer.change_bytes) = (parts, change_bytes);
            transfer.recount();
        }
    }

    /// Returns the jobs that check the transfers of changed documents.
    pub(super) fn checks(&mut self, now_ms: u64) -> Vec<PartJob> {
        let mut jobs = Vec::new();
        if now_ms >= self.check_at_ms {
            for (id, transfer) in self.transfers.iter_mut().filter(|(_, transfer)| !transfer.parts.is_empty())
            {
                if transfer.lane == Lane::Large && std::mem::take(&mut transfer.is_changed) {
                    jobs.push(PartJob::Check {
                        id: *id,
                        doc: transfer.doc.clone(),
                        change_bytes: transfer.change_bytes,
                    });
                    self.check_at_ms = now_ms + CHECK_EVERY_MS;
                }
            }
        }
        jobs
    }

    /// Moves the document of a transfer to the last lane. Without room there, a later reconciliation finds it.
    pub(super) fn demote(&mut self, id: u64) {
        let Some(transfer) = self.transfers.get(&id).filter(|transfer| transfer.lane == Lane::Large) else {
            return;
        };
        let (doc, has_room) = (transfer.doc.clone(), self.held_bytes(Lane::History) < HELD_BYTES_MAX);
        self.transfers.retain(|_, transfer| {
            let is_meant = transfer.doc == doc && transfer.bytes > 0;
            if is_meant {
                transfer.lane = Lane::History;
                // The new lane needs its own offer.
                if transfer.unsent.take().is_some() {
                    transfer.recount();
                }
            }
            has_room || !is_meant
        });
    }

    /// Returns the next frame of a lane.
    pub(super) fn next(&mut self, lane: Lane) -> Option<FarFrame> {
        let waiting =
            self.transfers.iter_mut().filter(|(_, transfer)| transfer.lane == lane && transfer.bytes > 0);
        // An offer ends the one before it, so the transfer that has begun comes first.
        let (id, transfer) = waiting.min_by_key(|(_, transfer)| transfer.unsent.is_none())?;
        if transfer.parts.is_empty() {
            return None;
        }
        let Some(unsent) = &mut transfer.unsent else {
            transfer.unsent = Some((0..transfer.parts.len() as u64).collect());
            return Some(FarFrame::Offer {
                id: *id,
                parts: transfer.parts.iter().map(|(hash, _)| *hash).collect(),
            });
        };
        let index = unsent.pop_front()?;
        let bytes = transfer.parts[index as usize].1.clone();
        transfer.recount();
        Some(FarFrame::Part { index, bytes })
    }

    /// Leaves out parts that the peer has.
    pub(super) fn skip(&mut self, id: u64, mut indexes: Vec<u64>) {
        if let Some(transfer) = self.transfers.get_mut(&id)
            && let Some(unsent) = &mut transfer.unsent
        {
            indexes.sort_unstable();
            unsent.retain(|index| indexes.binary_search(index).is_err());
            transfer.recount();
        }
    }

    /// Ends a transfer. Returns the read for further changes of its document.
    pub(super) fn done(&mut self, id: u64) -> Option<ReadRequest> {
        self.transfers.remove(&id)?.rest
    }
}

/// An offer of the peer, and the parts of it that are here.
#[derive(Debug)]
pub(super) struct Assembly {
    pub(super) id: u64,
    pub(super) hashes: Vec<PartHash>,
    parts: BTreeMap<u64, Bytes>,
    bytes: usize,
}

impl Assembly {
    pub(super) fn new(id: u64, hashes: Vec<PartHash>) -> Self {
        Self { id, hashes, parts: BTreeMap::new(), bytes: 0 }
    }

    /// Adds a part, and returns its name.
    ///
    /// # Errors
    /// The reason, if the part violates the protocol.
    pub(super) fn add(&mut self, index: u64, bytes: &Bytes) -> Result<PartHash, String> {
        let hash = PartHash::of(bytes);
        if self.hashes.get(index as usize) != Some(&hash) || bytes.len() > limits::PART_BYTES_MAX {
            return Err("a part does not match its offer".to_owned());
        }
        if self.parts.insert(index, bytes.clone()).is_none() {
            self.bytes += bytes.len();
        }
        if self.bytes > HEADER_BYTES + limits::FRAME_BYTES_MAX {
            return Err(format!("the parts of an offer have more than {} bytes", limits::FRAME_BYTES_MAX));
        }
        Ok(hash)
    }

    pub(super) fn is_complete(&self) -> bool {
        self.parts.len() == self.hashes.len()
    }

    /// Joins all parts.
    ///
    /// # Errors
    /// The reason, if they are not a Changes frame.
    pub(super) fn changes(&self) -> Result<ChangesFrame, String> {
        let mut frame = BytesMut::with_capacity(self.bytes);
        self.parts.values().for_each(|part| frame.extend_from_slice(part));
        match Decoder::default().take(&mut frame).map_err(|error| error.to_string())? {
            Some(Frame::Changes(changes)) => Ok(changes),
            _ => Err("the parts of an offer are not a changes frame".to_owned()),
        }
    }
}
