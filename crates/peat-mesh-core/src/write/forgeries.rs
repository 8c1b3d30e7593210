//! Removes the forged purge markers that a version before 0.4 has stored or backed up, for which they were ordinary changes.
//!
//! A node applies its stored markers unchecked, and peers trust a node with the secret. So a device that may only edit a document could
//! otherwise erase its history on all nodes.

#[cfg(test)]
mod tests;

use std::error::Error;

use bytes::Bytes;

use super::purge::{Purges, are_markers, statement};
use super::{FormerKeys, prepare};
use crate::document::{ActorId, EditableDocument, MarkerId, Marks, OpSet, parse_object_up_to};
use crate::heads::Heads;
use crate::id::DocId;
use crate::index::blob_refs;
use crate::limits;
use crate::membership::Keyring;
use crate::store::{
    BuildProgress, BuildStep, ChunkWrite, DocWrite, IndexChanges, Origin, Purge, Removal, SavedDocument,
    Store, StoreError,
};

/// The first version of [`blob_refs`] whose program checks markers. Each start builds its own version, so this also shows that an
/// older program has run in between.
const CHECKING_INDEX_VERSION: u32 = 2;

/// Checks all markers, if an older version has used the store last, and reports each document from which it has `removed` one.
///
/// A document that cannot be checked or written again leaves the store, after `keep` has saved it durably. `keep` also gets the reason.
/// Neither a tombstone nor a new history takes its place, because these would merge with the version that a peer was able to clean.
///
/// Removing a marker gets the reserve of a full disk. Taking a document out needs free space.
///
/// # Errors
/// When the store or `keep` fails, or that document is a setting. The node must not start then, and its next start checks again.
pub(crate) fn remove_forgeries(
    store: &dyn Store,
    keys: &Keyring,
    mut removed: impl FnMut(&DocId),
    mut keep: impl FnMut(&SavedDocument, &str) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let states = store.index_states()?;
    if states.iter().any(|index| index.name == blob_refs::NAME && index.version >= CHECKING_INDEX_VERSION) {
        return Ok(());
    }
    let mut docs: Vec<DocId> = Vec::new();
    store.for_each_heads(&mut |doc, _| docs.extend((!doc.is_row()).then_some(doc)))?;
    // A restore can have brought them.
    let mut genuine = Purges::default();
    for doc in docs {
        let mut chunks = match store.chunks(&doc) {
            // The node can neither apply nor send what it cannot read.
            Err(StoreError::Corrupt { .. }) => continue,
            chunks => chunks?,
        };
        let strongest =
            |chunks: &[Bytes]| chunks.iter().filter_map(|chunk| Marks::of(chunk).strongest()).max();
        if strongest(&chunks).is_none() {
            continue;
        }
        let Some(record) = store.record(&doc)? else { continue };
        let json = store.document(&doc)?.map(|stored| stored.json);
        let is_signed =
            |_, named: &[u8], signature: &[u8; 64]| keys.trusts_statement(&statement(&doc, named), signature);
        match clean((&chunks, &Bytes::new()), &actor_of(&record.heads), json.as_deref(), is_signed) {
            Ok(None) => {}
            Ok(Some((heads, saved))) => {
                store.commit_essential(&[DocWrite {
                    doc: doc.clone(),
                    seq: store.last_seq()? + 1,
                    heads,
                    json,
                    chunk: ChunkWrite::Replace(saved.clone()),
                    origin: Origin::Local,
                    changed_ms: record.changed_ms,
                    index: IndexChanges::default(),
                    plain: None,
                }])?;
                removed(&doc);
                chunks = vec![saved];
            }
            // Without its rule, a collection would be open to all clients.
            Err(cause) if doc.is_setting() => {
                return Err(StoreError::Io {
                    operation: format!("check the setting {doc} for forged purge markers"),
                    reason: format!("{cause}; see docs/guides/upgrade.md"),
                });
            }
            Err(cause) => {
                let saved = SavedDocument { doc, json, changes: chunks.concat().into() };
                keep(&saved, &cause.to_string())?;
                remove_document(store, saved.doc)?;
                continue;
            }
        }
        genuine.added.extend(strongest(&chunks).map(|kind| Purge {
            doc,
            kind,
            files: Vec::new(),
            erases_files: false,
        }));
    }
    // Last, because no older version can open the store afterward.
    genuine.announce(store)
}

/// A history from a backup, without the markers that a node cannot verify.
#[derive(Debug)]
pub enum CleanedHistory {
    /// It had only markers. These are the others; often none.
    Markers(Bytes),
    /// The heads and the chunk of a history with the same content.
    Rewritten(Heads, Bytes),
}

/// Checks the markers of a history from a backup. Returns `None` if each one is among the `stored` ones, or a present or former secret has
/// signed it.
///
/// # Errors
/// The reason, when the history is incomplete, invalid or too large.
pub fn without_forgeries(
    (keys, former): (&Keyring, &FormerKeys<'_>),
    stored: &Marks,
    doc: &DocId,
    changes: &Bytes,
) -> Result<Option<CleanedHistory>, String> {
    let is_signed = |id, named: &[u8], signature: &[u8; 64]| {
        let statement = statement(doc, named);
        stored.contains(id)
            || keys.trusts_statement(&statement, signature)
            || former.verifies(&statement, signature)
    };
    let parsed = prepare(changes).ok_or("its history cannot be checked for forged purge markers")?;
    let chunks = std::slice::from_ref(changes);
    if are_markers(changes) {
        let markers = OpSet::load(chunks).map_err(|cause| cause.to_string())?;
        return Ok(markers.before_forgeries(is_signed).map(CleanedHistory::Markers));
    }
    let cleaned = clean((chunks, &Bytes::new()), &actor_of(&parsed.heads), parsed.json.as_deref(), is_signed);
    Ok(cleaned
        .map_err(|cause| cause.to_string())?
        .map(|(heads, chunk)| CleanedHistory::Rewritten(heads, chunk)))
}

/// Removes a document, and has all indexes built again: only the older version knows which keys it gave the document.
fn remove_document(store: &dyn Store, doc: DocId) -> Result<(), StoreError> {
    for index in store.index_states()? {
        store.build_index(&BuildStep::new(&index.name, Some((index.version, BuildProgress::Clearing))))?;
    }
    store.remove(&[Removal { doc, index: IndexChanges::default() }])
}

/// All nodes with this version make the same change, so that no list doubles.
fn actor_of(heads: &Heads) -> ActorId {
    ActorId::from(&blake3::hash(heads.version().to_string().as_bytes()).as_bytes()[..16])
}

/// Works like [`EditableDocument::without_forgeries`].
pub(super) fn clean(
    chunks: (&[Bytes], &Bytes),
    actor: &ActorId,
    json: Option<&str>,
    is_signed: impl Fn(MarkerId, &[u8], &[u8; 64]) -> bool,
) -> Result<Option<(Heads, Bytes)>, Box<dyn Error>> {
    let present = json.map(|json| parse_object_up_to(json.as_bytes(), limits::OVERSIZED_ELEMENTS_COUNT_MAX));
    let parsed = present.as_ref().and_then(|present| present.as_ref().ok());
    match (EditableDocument::without_forgeries(chunks, parsed, actor, is_signed)?, present) {
        // Only a forgery needs the content. With genuine markers, it may exceed the limit.
        (Some(_), Some(Err(cause))) => Err(cause.into()),
        (cleaned, _) => Ok(cleaned),
    }
}
