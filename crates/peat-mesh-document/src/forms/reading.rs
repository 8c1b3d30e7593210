//! Loads a history into Automerge, within the limits for memory.

use automerge::Automerge;
use bytes::Bytes;

use super::op_set::OpSet;
use crate::error::DocumentError;
use crate::format::{chunks, claims, stack};
use crate::memory::with_memory;

/// Loads a saved document and the changes after it.
pub(crate) fn read(bytes: &[u8]) -> Result<Automerge, DocumentError> {
    let size = chunks::check(bytes)?;
    chunks::check_memory(size.op_set_bytes())?;
    let by_op_set = || OpSet::read(&[Bytes::copy_from_slice(bytes)])?.unpacked()?.into_automerge();
    let read = || match size.needs_op_set().then(by_op_set).flatten() {
        Some(doc) => Ok(doc),
        None => {
            if size.needs_op_set() {
                chunks::check_memory(size.work_bytes().max(size.changes_bytes()))?;
            }
            stack::with_room(size.changes, || chunks::load(bytes))
        }
    };
    chunks::guarded(|| with_memory(size.work_bytes(), read))
}

/// Refuses a write after which the history has this size. A tenth of the memory stays free, so that the document can still be loaded
/// for merges, and for its deletion.
pub(crate) fn check_history(changes: u64, operations: u64) -> Result<(), DocumentError> {
    let size = claims::Size { changes, ..claims::Size::of_change(operations, operations) };
    chunks::check_memory(size.op_set_bytes() / 9 * 10)
}
