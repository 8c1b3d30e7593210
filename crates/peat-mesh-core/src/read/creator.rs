//! Reads which request has created a document, with or without history.

use super::{AnswerError, with_history};
use crate::document::{Creator, IdempotencyKey};
use crate::id::DocId;
use crate::latest::{KEYS_COUNT_MAX, Row};
use crate::store::Store;

/// Returns whether a request with this key and content has created a document. Can wait, as [`with_history`] does.
///
/// # Errors
/// When the store fails, or the document is corrupt.
pub fn creator(
    store: &dyn Store,
    doc: &DocId,
    key: IdempotencyKey,
    json: &[u8],
) -> Result<Creator, AnswerError> {
    if !doc.is_row() {
        return Ok(
            with_history(store, doc, |history| history.creator(key, json))?.unwrap_or(Creator::Unknown)
        );
    }
    let keys =
        store.row(doc)?.and_then(|stored| Some(Row::unpack(&stored.bytes)?.0.keys)).unwrap_or_default();
    if keys.iter().any(|(_, write)| key.is_of(write)) {
        return Ok(Creator::Same);
    }
    // A row keeps only its newest keys.
    Ok(if (1..KEYS_COUNT_MAX).contains(&keys.len()) { Creator::Other } else { Creator::Unknown })
}
