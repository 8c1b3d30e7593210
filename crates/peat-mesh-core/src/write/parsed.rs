//! Parses or creates documents that are new on this node. Several threads can do this for the writer.

use std::borrow::Cow;

use bytes::Bytes;

pub use crate::document::ParsedDocument;
use crate::document::{self, ActorId, Document, HeadState, Intent, LargeMerge, OpSetDocument, parse_object};
use crate::heads::Heads;
use crate::memory::with_memory;
use crate::store::Store;
use crate::{latest, panics};

use super::{WriteOp, WriteRequest};

/// Parses and checks the chunks of a document like [`WriteOp::Merge`](super::WriteOp::Merge) does for a new document.
///
/// Returns `None` if the chunks are no complete document, or are invalid. A merge then reports the cause.
#[must_use]
pub fn prepare(chunks: &Bytes) -> Option<ParsedDocument> {
    if latest::is_row(chunks) {
        return super::rows::parse(chunks).ok();
    }
    panics::caught(|| HeadState::parse(chunks).or_else(|| whole(chunks))).ok().flatten()
}

/// Creates the change of a [`WriteOp::Put`] if the document is not in the store, so that the writer only has to store the change.
/// `actor` must be random and new, and used for nothing else.
#[must_use]
pub fn prepare_put(
    mut request: WriteRequest,
    store: &dyn Store,
    actor: [u8; 16],
    now_ms: u64,
) -> WriteRequest {
    if request.doc.is_row() || !request.options().is_unconditional() {
        return request;
    }
    let intent = Intent { by: request.options().author.clone(), ..Intent::at(now_ms) };
    let parsed = match &request.work {
        WriteOp::PutText(text) => parse_object(text).map(Cow::Owned).ok(),
        WriteOp::Put(object) => Some(Cow::Borrowed(object)),
        WriteOp::PutPrepared(_)
        | WriteOp::Patch(_)
        | WriteOp::Restore(_)
        | WriteOp::Delete
        | WriteOp::Expire
        | WriteOp::Merge(_)
        | WriteOp::Adopt { .. } => None,
    };
    let prepared = parsed.filter(|_| matches!(store.record(&request.doc), Ok(None))).and_then(|object| {
        panics::caught(|| HeadState::create(&object, &ActorId::from(actor), &intent)).ok()?.ok()?
    });
    // Otherwise, the writer makes the change, or reports the error.
    if let Some(made) = prepared {
        request.work = WriteOp::PutPrepared(made);
    }
    request
}

fn whole(chunks: &Bytes) -> Option<ParsedDocument> {
    // No change of this actor is ever sent or stored.
    let actor = ActorId::from([0; 16]);
    let is_large = OpSetDocument::suits(std::slice::from_ref(chunks));
    let by_table = || with_memory(document::work_bytes(chunks), || by_table(chunks, &actor));
    is_large.then(by_table).flatten().or_else(|| by_automerge(chunks, &actor))
}

fn by_table(chunks: &Bytes, actor: &ActorId) -> Option<ParsedDocument> {
    let LargeMerge::Whole(table, new) = Document::merge_large(&[], &Heads::none(), chunks)? else {
        return None;
    };
    let json = if table.is_deleted() { None } else { Some(table.to_json().ok()?) };
    let plain = table.has_long_history().then(|| table.to_head_state(actor)?.pack(actor)).flatten();
    Some(ParsedDocument { heads: table.heads(), json, new, plain })
}

fn by_automerge(chunks: &[u8], actor: &ActorId) -> Option<ParsedDocument> {
    let mut document = Document::new(actor);
    let merged = document.merge(chunks).ok()?;
    if merged.missing || merged.new.is_empty() {
        return None;
    }
    let json = if document.is_deleted() { None } else { Some(document.to_json().ok()?) };
    let heads = document.heads();
    let plain = if document.has_long_history() { HeadState::read(&mut document).ok()? } else { None };
    Some(ParsedDocument {
        heads,
        json,
        new: merged.new,
        plain: plain.and_then(|mut plain| plain.pack(actor)),
    })
}
