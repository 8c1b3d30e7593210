//! What arrives over a thin link: joins pieces and parts to frames, and confirms them as fast as the writer commits.

use std::collections::VecDeque;

use bytes::Bytes;

use super::LaneReader;
use super::large::Assembly;
use crate::limits;
use crate::parts::PartJob;
use crate::wire::{ChangesFrame, FarFrame, Frame, Lane, LanePiece, PartHash};

/// The peer gets no receipts while changes of this size wait for their commit, in bytes.
const UNCOMMITTED_BYTES_PAUSE: usize = 4 * 1024 * 1024;
/// Further changes are dropped while this many bytes wait for their commit. The next reconciliation finds them.
const UNCOMMITTED_BYTES_MAX: usize = 2 * limits::FRAME_BYTES_MAX;
/// Smaller parts, such as the header of a frame, are not worth a file, in bytes.
const KEPT_BYTES_MIN: usize = 1024;

/// A frame that has crossed.
#[derive(Debug)]
pub(crate) struct Crossed {
    pub(crate) frame: Frame,
    /// Goes back to [`Inbound::passed`]. `None` for frames without changes.
    pub(crate) uncommitted: Option<Uncommitted>,
}

/// Received changes that wait for their commit.
#[derive(Debug)]
pub(crate) struct Uncommitted {
    bytes: usize,
    /// Number and parts of the offer, if the changes are large.
    offer: Option<(u64, Vec<PartHash>)>,
}

#[derive(Debug, Default)]
pub(crate) struct Inbound {
    pub(super) lanes: LaneReader,
    /// The incomplete offers of [`Lane::Large`] and [`Lane::History`].
    assemblies: [Option<Assembly>; 2],
    /// Each with the number of changes that the peer had sent up to its end.
    uncommitted: VecDeque<(u64, Uncommitted)>,
    uncommitted_bytes: usize,
    owed_receipts_count: usize,
    /// Frames for the peer.
    pub(super) replies: Vec<FarFrame>,
    pub(super) jobs: Vec<PartJob>,
}

impl Inbound {
    /// Returns the frames that a piece completes.
    ///
    /// # Errors
    /// The reason, if the piece violates the protocol.
    pub(super) fn read(&mut self, piece: &LanePiece) -> Result<Vec<Crossed>, String> {
        self.owed_receipts_count += usize::from(piece.wants_receipt);
        let (slot, mut crossed) = (usize::from(piece.lane == Lane::History), Vec::new());
        for frame in self.lanes.read(piece)? {
            match frame {
                Frame::Far(FarFrame::Piece(_)) => return Err("a piece inside a piece".to_owned()),
                Frame::Far(FarFrame::Offer { id, parts }) => {
                    // An incomplete transfer of the last lane continues nowhere, so the peer must not wait for it.
                    self.replies
                        .extend(self.assemblies[1].take_if(|_| slot == 1).map(|ended| done(ended.id)));
                    // A transfer that has moved to another lane keeps its parts.
                    let moved = self.assemblies[1 - slot].take_if(|assembly| assembly.id == id);
                    self.assemblies[slot] = moved.or_else(|| Some(Assembly::new(id, parts.clone())));
                    self.jobs.push(PartJob::Find { id, parts });
                }
                Frame::Far(FarFrame::Part { index, bytes }) => {
                    // Kept parts can have completed the offer.
                    if let Some(assembly) = &mut self.assemblies[slot] {
                        let hash = assembly.add(index, &bytes)?;
                        self.jobs
                            .extend((bytes.len() >= KEPT_BYTES_MIN).then_some(PartJob::Keep(hash, bytes)));
                        crossed.extend(self.complete()?);
                    }
                }
                Frame::Changes(changes) => crossed.extend(self.admit(changes, None)),
                frame => crossed.push(Crossed { frame, uncommitted: None }),
            }
        }
        Ok(crossed)
    }

    /// Adds parts that an earlier connection has brought. Returns the frame if they complete it.
    ///
    /// # Errors
    /// The reason, if the offer violates the protocol.
    pub(super) fn found(&mut self, id: u64, parts: &[(u64, Bytes)]) -> Result<Option<Crossed>, String> {
        if let Some(assembly) = self.assemblies.iter_mut().flatten().find(|assembly| assembly.id == id) {
            parts.iter().try_for_each(|(index, bytes)| assembly.add(*index, bytes).map(drop))?;
            let indexes = parts.iter().map(|(index, _)| *index).collect();
            self.replies.push(FarFrame::Have { id, is_done: false, indexes });
        }
        self.complete()
    }

    fn complete(&mut self) -> Result<Option<Crossed>, String> {
        match self.assemblies.iter_mut().find_map(|slot| slot.take_if(|assembly| assembly.is_complete())) {
            Some(assembly) => Ok(self.admit(assembly.changes()?, Some((assembly.id, assembly.hashes)))),
            None => Ok(None),
        }
    }

    fn admit(&mut self, changes: ChangesFrame, offer: Option<(u64, Vec<PartHash>)>) -> Option<Crossed> {
        if self.uncommitted_bytes >= UNCOMMITTED_BYTES_MAX {
            self.replies.extend(offer.map(|(id, _)| done(id)));
            return None;
        }
        let documents = changes.documents.iter().map(|(_, chunks)| limits::frame_cost_bytes(chunks.len()));
        let bytes = limits::frame_cost_bytes(documents.sum());
        self.uncommitted_bytes += bytes;
        Some(Crossed { frame: Frame::Changes(changes), uncommitted: Some(Uncommitted { bytes, offer }) })
    }

    /// Returns whether a large change has partly arrived.
    pub(crate) fn is_assembling(&self) -> bool {
        self.assemblies.iter().any(Option::is_some)
    }

    /// Records that the writer has got changes. `received_count`: all changes of the peer so far.
    pub(crate) fn passed(&mut self, received_count: u64, changes: Uncommitted) {
        self.uncommitted.push_back((received_count, changes));
    }

    /// Records for how many changes of the peer the commit has finished. `has_failed`: the disk fails, so their parts are needed again.
    pub(crate) fn committed(&mut self, committed_count: u64, has_failed: bool) {
        let count =
            self.uncommitted.partition_point(|(received_count, _)| *received_count <= committed_count);
        for (_, Uncommitted { bytes, offer }) in self.uncommitted.drain(..count) {
            self.uncommitted_bytes -= bytes;
            if let Some((id, parts)) = offer {
                self.replies.push(done(id));
                self.jobs.extend((!has_failed).then_some(PartJob::Forget(parts)));
            }
        }
    }

    /// Returns whether the peer gets a receipt now.
    pub(super) fn take_receipt(&mut self) -> bool {
        let is_due = self.owed_receipts_count > 0 && self.uncommitted_bytes < UNCOMMITTED_BYTES_PAUSE;
        self.owed_receipts_count -= usize::from(is_due);
        is_due
    }
}

fn done(id: u64) -> FarFrame {
    FarFrame::Have { id, is_done: true, indexes: Vec::new() }
}
