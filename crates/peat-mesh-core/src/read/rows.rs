//! Reads rows for backups and peers. A request lists the writes that its sender knows, so that only the newer of two rows crosses.

use super::{AnswerError, FRAME_CHUNKS_BYTES_MAX, ReadReply, ReadRequest};
use crate::id::{DocId, NodeTag};
use crate::latest::{History, KnownWrites, Lifetime, Row, Stamp, is_row};
use crate::store::{SavedDocument, Store, StoredRow};
use crate::wire::{Want, WantStage, pack_write, unpack_write};

impl SavedDocument {
    /// Returns the document's history setting. Clients see the document only while its collection has the
    /// same setting.
    #[must_use]
    pub fn history(&self) -> History {
        if is_row(&self.changes) { History::Latest } else { History::Full }
    }

    /// Returns when the document expires, in milliseconds since 1970, or `None` if it never does.
    #[must_use]
    pub fn deadline_ms(&self) -> Option<u64> {
        Lifetime::read(&self.changes)?.deadline_ms
    }
}

/// Adds the answer to a request for a row.
pub(super) fn answer(
    store: &dyn Store,
    doc: &DocId,
    request: &ReadRequest,
    reply: &mut ReadReply,
) -> Result<(), AnswerError> {
    let Some(stored) = store.row(doc)? else { return Ok(()) };
    let want = |stage, have| Want { doc: doc.clone(), stage, heads: stored.heads.clone(), have };
    if !matches!(request, ReadRequest::Whole(_)) {
        reply.compared.insert(doc.clone(), stored.clone());
    }
    match request {
        ReadRequest::Ask(_) => {
            // The floor is listed as the write of no node, which only a row with that floor has. Without it, the tombstone of a
            // device that may not read would seem to know nothing, and the peer would not ask for it.
            let KnownWrites { writers, floor } = known(&stored);
            let floor = (floor > Stamp::default()).then_some((NodeTag::default(), floor));
            reply
                .wants
                .push(want(WantStage::Heads, writers.into_iter().chain(floor).map(pack_write).collect()));
            return Ok(());
        }
        ReadRequest::Want(theirs) if theirs.heads == stored.heads => return Ok(()),
        ReadRequest::Want(theirs) if theirs.stage != WantStage::Last => {
            let mine = known(&stored);
            let theirs =
                KnownWrites { writers: theirs.have.iter().map(unpack_write).collect(), floor: mine.floor };
            let (has_theirs, is_known) = (mine.covers(&theirs), theirs.covers(&mine));
            if is_known || !has_theirs {
                reply.wants.push(want(WantStage::Last, Vec::new()));
            }
            if is_known && !has_theirs {
                return Ok(());
            }
        }
        ReadRequest::Whole(_) => reply.lacked.push((doc.clone(), stored.clone())),
        _ => {}
    }
    add(doc, stored.bytes, reply)
}

/// Adds a whole row.
pub(super) fn add(doc: &DocId, row: bytes::Bytes, reply: &mut ReadReply) -> Result<(), AnswerError> {
    if row.len() > FRAME_CHUNKS_BYTES_MAX {
        return Err(AnswerError::TooLarge { bytes: row.len(), bytes_max: FRAME_CHUNKS_BYTES_MAX });
    }
    reply.changes.push((doc.clone(), row));
    Ok(())
}

fn known(stored: &StoredRow) -> KnownWrites {
    Row::unpack(&stored.bytes).map(|(row, _)| row.known).unwrap_or_default()
}
