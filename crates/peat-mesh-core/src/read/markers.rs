//! Purge markers alone, which cross against the direction of their document.
//!
//! That of a cut never goes from a device to a hub in this way. Without the write that follows it, it would delete a live document.

use bytes::Bytes;

use super::{AnswerError, ReadReply};
use crate::document::{KnownChanges, MarkerKind, Marks, OpSet, chunk_sizes};
use crate::heads::{ChangeHash, Heads};
use crate::id::DocId;

/// Splits markers alone into the hashes of those of cuts, and the chunks of the others.
pub(crate) fn split_cuts(mut markers: Bytes) -> (Heads, Bytes) {
    let each = chunk_sizes(&markers).into_iter().map(|(bytes, _)| markers.split_to(bytes));
    let (cuts, others): (Vec<Bytes>, Vec<Bytes>) =
        each.partition(|marker| Marks::of(marker).strongest() == Some(MarkerKind::Cut));
    let mut known = KnownChanges::default();
    let are_valid = cuts.iter().all(|cut| known.add(cut));
    (if are_valid { known.heads() } else { Heads::none() }, others.concat().into())
}

/// Adds the markers of a document to the reply, unless the changes in `have` show that the peer has all. Returns whether it has added them.
pub(super) fn add_lacked(
    doc: &DocId,
    chunks: &[Bytes],
    have: &[ChangeHash],
    with_cuts: bool,
    reply: &mut ReadReply,
) -> Result<bool, AnswerError> {
    if chunks.first().is_none_or(|snapshot| Marks::of(snapshot).is_empty()) {
        return Ok(false);
    }
    let op_set = OpSet::load(chunks)?;
    let (all, markers) = op_set.markers();
    let (left_out, markers) = if with_cuts { (Heads::none(), markers) } else { split_cuts(markers) };
    let missing_count = |more: &Heads| op_set.missing(&[have, more.as_slice()].concat()).count();
    let is_lacked = missing_count(&left_out) > missing_count(&all);
    reply.markers.extend(is_lacked.then(|| (doc.clone(), markers)));
    Ok(is_lacked)
}
