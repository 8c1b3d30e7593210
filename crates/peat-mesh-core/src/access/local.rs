//! The tokens and revocations of a device that may write no settings. They apply on this node only.
//!
//! They are no documents, so that no hub replaces them, and the device is not ahead by them. A note has a line for each: the
//! address that the document would have, a tab, and its JSON.

use super::TOKENS;
use crate::heads::Heads;
use crate::id::DocId;
use crate::store::{Store, StoreError, StoredDocument};

/// Most descriptions of tokens. A further one replaces the oldest, whose token stays valid. Revocations always stay.
const TOKENS_COUNT_MAX: usize = 1_000;

fn note_name(collection: &str) -> String {
    format!("local/{collection}")
}

/// Returns the local settings of a collection, the oldest first.
///
/// # Errors
/// When the store cannot be read.
pub fn local_settings(store: &dyn Store, collection: &str) -> Result<Vec<StoredDocument>, StoreError> {
    let read = |line: &str| {
        let (doc, json) = line.split_once('\t')?;
        Some(StoredDocument {
            doc: doc.parse().ok()?,
            version: Heads::none().version(),
            json: json.to_owned(),
        })
    };
    Ok(store.note(&note_name(collection))?.lines().filter_map(read).collect())
}

/// Adds a local setting durably, unless the node has it. Only one thread at a time may call this.
///
/// # Errors
/// When the store fails.
pub fn add_local_setting(
    store: &dyn Store,
    doc: &DocId,
    content: &serde_json::Value,
) -> Result<(), StoreError> {
    let name = note_name(doc.collection());
    let note = store.note(&name)?;
    let new = format!("{}\t{content}", doc.as_str());
    let mut lines = Vec::from_iter(note.lines());
    if lines.contains(&new.as_str()) {
        return Ok(());
    }
    if doc.collection() == TOKENS && lines.len() >= TOKENS_COUNT_MAX {
        lines.remove(0);
    }
    lines.push(&new);
    store.set_note(&name, &lines.join("\n"))
}
