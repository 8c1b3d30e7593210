//! Purge markers and kept parts, which cross against the direction of their document.
//!
//! The marker of a cut never goes from a device to a hub in this way. Without the write that follows it, it would delete a live document.

use bytes::Bytes;

use super::{AnswerError, FRAME_CHUNKS_BYTES_MAX, ReadReply};
use crate::document::{KnownChanges, MarkerKind, Marks, OpSet, chunk_sizes};
use crate::heads::{ChangeHash, Heads};
use crate::id::{DocId, NodeName};
use crate::limits;
use crate::store::Store;

/// Largest kept part that a device gets although it may have it already, in bytes.
const UNASKED_PART_BYTES_MAX: usize = 4 * 1024;

/// Splits markers alone into the hashes of those of cuts, and the chunks of the others.
pub(crate) fn split_cuts(mut markers: Bytes) -> (Heads, Bytes) {
    let each = chunk_sizes(&markers).into_iter().map(|(bytes, _)| markers.split_to(bytes));
    let (cuts, others): (Vec<Bytes>, Vec<Bytes>) =
        each.partition(|marker| Marks::of(marker).strongest() == Some(MarkerKind::Cut));
    let mut known = KnownChanges::default();
    let are_valid = cuts.iter().all(|cut| known.add(cut));
    (if are_valid { known.heads() } else { Heads::none() }, others.concat().into())
}

/// The version that a device has of a document which it only sends.
pub(super) struct OfferedVersion<'a> {
    pub(super) heads: &'a Heads,
    /// What stands for the heads in the store.
    pub(super) needed: &'a Heads,
    /// Whether this node has each of the heads, or knows that a marker removes it.
    pub(super) is_held: bool,
    /// The name of the device, which takes what cuts have kept for it.
    pub(super) keeper: &'a NodeName,
}

/// Adds the markers and the kept parts to the reply, unless the offer shows that the device has all. Returns whether it can lack any.
///
/// Both go in one piece: with the marker alone, the next write of the device would not build on its part.
pub(super) fn answer_offer(
    store: &dyn Store,
    doc: &DocId,
    offer: &OfferedVersion<'_>,
    reply: &mut ReadReply,
) -> Result<bool, AnswerError> {
    let Some(op_set) = marked(&store.chunks(doc)?)? else { return Ok(false) };
    let (all, markers) = op_set.markers();
    let (parts, kept) = op_set.kept_for(offer.keeper);
    let have = &[offer.heads.as_slice(), offer.needed.as_slice()].concat()[..];
    // With all markers, such a device has a later cut that this node has lost. That cut drops the earlier parts.
    let has_unstored = offer.is_held && !offer.heads.as_slice().iter().all(|head| op_set.knows(head));
    let parts = if has_unstored { Heads::none() } else { parts };
    let missing_count = |more: &[ChangeHash]| op_set.missing(&[have, more].concat()).count();
    if missing_count(&[]) == missing_count(&[all.as_slice(), parts.as_slice()].concat()) {
        return Ok(false);
    }
    let reply_bytes: usize = reply.markers.iter().map(|(_, chunks)| chunks.len()).sum();
    // Unknown heads are usually later writes. Their merge shows that, and the next offer then gets a large part only if it is lacked.
    let must_wait = !offer.is_held && kept.len() > UNASKED_PART_BYTES_MAX
        || reply_bytes >= limits::CHANGES_FRAME_BYTES_TARGET;
    if !must_wait {
        let kept = if markers.len() + kept.len() <= FRAME_CHUNKS_BYTES_MAX { kept } else { Bytes::new() };
        reply.markers.push((doc.clone(), [markers, kept].concat().into()));
    }
    Ok(true)
}

/// Adds the markers other than those of cuts to the reply, unless the changes in `have` show that the hub has all. Returns whether it has
/// added them.
pub(super) fn add_lacked(
    doc: &DocId,
    chunks: &[Bytes],
    have: &[ChangeHash],
    reply: &mut ReadReply,
) -> Result<bool, AnswerError> {
    let Some(op_set) = marked(chunks)? else { return Ok(false) };
    let (all, markers) = op_set.markers();
    let (left_out, markers) = split_cuts(markers);
    let missing_count = |more: &Heads| op_set.missing(&[have, more.as_slice()].concat()).count();
    let is_lacked = missing_count(&left_out) > missing_count(&all);
    reply.markers.extend(is_lacked.then(|| (doc.clone(), markers)));
    Ok(is_lacked)
}

/// Loads a history, if it has markers.
fn marked(chunks: &[Bytes]) -> Result<Option<OpSet>, AnswerError> {
    let has_markers = chunks.first().is_some_and(|snapshot| !Marks::of(snapshot).is_empty());
    Ok(has_markers.then(|| OpSet::load(chunks)).transpose()?)
}
