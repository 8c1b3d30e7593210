//! Parses or creates documents that are new on this node. Several threads can do this for the writer.

use std::borrow::Cow;

use bytes::Bytes;

pub use crate::document::ParsedDocument;
use crate::document::{ActorId, EditableDocument, Intent, Thresholds, parse_object};
use crate::latest;
use crate::store::Store;

use super::{WriteOp, WriteRequest};

/// Parses and checks the chunks of a document like [`WriteOp::Merge`](super::WriteOp::Merge) does for a new document.
///
/// Returns `None` if the chunks are no complete document, or are invalid. A merge then reports the cause.
#[must_use]
pub fn prepare(chunks: &Bytes) -> Option<ParsedDocument> {
    if latest::is_row(chunks) {
        return super::rows::parse(chunks).ok();
    }
    EditableDocument::parse(Thresholds::DEFAULT, chunks)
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
        | WriteOp::Purge(_)
        | WriteOp::Expire
        | WriteOp::Merge(_)
        | WriteOp::MergeParsed { .. } => None,
    };
    let prepared = parsed.filter(|_| matches!(store.record(&request.doc), Ok(None))).and_then(|object| {
        EditableDocument::create(Thresholds::DEFAULT, &object, &ActorId::from(actor), &intent).ok()?
    });
    // Otherwise, the writer makes the change, or reports the error.
    if let Some(made) = prepared {
        request.work = WriteOp::PutPrepared(made);
    }
    request
}
