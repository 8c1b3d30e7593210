//! Decides what becomes of the changes that a leaf has, and its hub lacks.
//!
//! If it got one of them last, it merely has more, and keeps them: it may have the last copy. If it got a change of the hub last, the hub
//! has moved on without them. They could hide that change forever, so the leaf returns to the hub's version.
//!
//! The hub first gets the purge markers that it lacks, except that of a cut. A leaf with such a one is ahead of all that it removes.

use bytes::Bytes;

use super::{AnswerError, ReadReply, first_heads, markers, rows, with_history};
use crate::access::BLOCKED;
use crate::document::{KnownChanges, ParsedDocument};
use crate::heads::Heads;
use crate::id::DocId;
use crate::limits;
use crate::store::{DocumentMeta, Origin, Store};
use crate::wire::{Want, WantStage};

/// A document of which a leaf has all that its hub has, in another version.
#[derive(Debug)]
pub struct Surplus {
    pub(crate) doc: DocId,
    /// The version of the leaf.
    pub(crate) heads: Heads,
    pub(crate) fate: SurplusFate,
}

#[derive(Debug)]
pub(crate) enum SurplusFate {
    /// `of_hub` is empty if the hub lacks the document. `is_ahead`: clients see a difference.
    Kept { of_hub: Heads, is_ahead: bool },
    /// The document returns to the version of the hub.
    Replaced(HubVersion),
}

/// What a hub has of a document.
#[derive(Debug)]
pub(crate) enum HubVersion {
    /// The hub has nothing that the leaf could keep.
    Absent,
    /// An earlier version of the leaf's history.
    History { chunks: Bytes, parsed: ParsedDocument },
    /// The row that the hub has sent.
    Row(Bytes),
}

/// Adds the answer to a [`ReadRequest::Surplus`](super::ReadRequest::Surplus). Returns the bytes that it holds for the writer.
pub(super) fn answer(
    store: &dyn Store,
    want: &Want,
    unpurged: Option<&Heads>,
    (may_send, is_dropped): (bool, bool),
    reply: &mut ReadReply,
) -> Result<usize, AnswerError> {
    let doc = &want.doc;
    let Some(record) = store.record(doc)?.filter(|record| record.heads != want.heads) else { return Ok(0) };
    if may_send && !is_received(store, &record)? {
        return store.row(doc)?.map_or(Ok(()), |row| rows::add(doc, row.bytes, reply)).map(|()| 0);
    }
    let theirs = unpurged.unwrap_or(&want.heads).as_slice();
    let have = [theirs, &want.have].concat();
    let chunks = if doc.is_row() { Vec::new() } else { store.chunks(doc)? };
    let mut is_replaced = is_dropped;
    if !want.heads.is_empty() {
        let mut known = KnownChanges::read(&chunks)?;
        known.look_for(theirs)?;
        let knows_all = theirs.len() < limits::HEADS_COUNT_MAX && known.knows_all(theirs);
        is_replaced |=
            knows_all && unpurged.is_none() && known.newest()?.is_some_and(|newest| theirs.contains(&newest));
        // Newer changes can have passed a first request. The hub asks back only if it really lacks some.
        if !knows_all || (is_replaced || unpurged.is_some()) && want.stage == WantStage::Heads {
            let heads = first_heads(&known.heads());
            let back =
                want.stage.next().map(|stage| Want { doc: doc.clone(), stage, heads, have: known.have() });
            reply.wants.extend(back);
            // The unknown heads of the hub can be those that a marker removes.
            if want.stage != WantStage::Heads {
                markers::add_lacked(doc, &chunks, &have, reply)?;
            }
            return Ok(0);
        }
    }
    if markers::add_lacked(doc, &chunks, &have, reply)? {
        return Ok(0);
    }
    // The leaf lacks a purged version. It gets that from the hub after it has dropped its own.
    let common = if unpurged.is_some() { Heads::none() } else { want.heads.clone() };
    let replacement = if is_replaced { version(store, doc, &common)? } else { None };
    let (bytes, json) = match &replacement {
        Some(HubVersion::History { chunks, parsed }) => (chunks.len(), parsed.json.as_ref()),
        _ => (0, None),
    };
    let revocation = if doc.collection() == BLOCKED { store.document(doc)? } else { None };
    let is_allowed = revocation.is_none_or(|stored| json == Some(&stored.json));
    let fate = match replacement.filter(|_| is_allowed) {
        Some(version) => SurplusFate::Replaced(version),
        None => SurplusFate::Kept {
            of_hub: want.heads.clone(),
            is_ahead: !(record.deleted && want.heads.is_empty()),
        },
    };
    reply.surplus.push(Surplus { doc: doc.clone(), heads: record.heads, fate });
    Ok(bytes)
}

/// Returns whether the last change of a document came from a peer.
fn is_received(store: &dyn Store, record: &DocumentMeta) -> Result<bool, AnswerError> {
    let changes = store.changes_since(record.seq.saturating_sub(1), 1)?;
    Ok(changes.first().is_some_and(|change| change.seq == record.seq && change.origin != Origin::Local))
}

/// Returns an earlier version of a document.
fn version(store: &dyn Store, doc: &DocId, heads: &Heads) -> Result<Option<HubVersion>, AnswerError> {
    if heads.is_empty() {
        return Ok(Some(HubVersion::Absent));
    }
    with_history(store, doc, |document| {
        let earlier = document.up_to(heads)?;
        let chunks = earlier.save();
        let json = (!earlier.is_deleted()).then(|| earlier.to_json()).transpose()?;
        let parsed = ParsedDocument { heads: earlier.heads(), json, new: chunks.clone(), plain: None };
        Ok(HubVersion::History { chunks, parsed })
    })
}
