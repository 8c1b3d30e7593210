//! The writer's part of an eviction: keeps the list of taken collections, refuses writes to other ones, and removes these.

use std::collections::BTreeSet;

use super::{DocumentWriter, WriteError, WriteOp, WriteRequest, next_actor};
use crate::heads::Heads;
use crate::id::DocId;
use crate::store::{Store, StoreError};
use crate::take::{EvictResult, EvictStep, EvictWork, Take, TakeOrder};
use crate::withdrawn::LeavingDocument;

/// The name of the note with two lines: the configured list, and the one that has replaced it.
const NOTE: &str = "take";
/// Most documents in one step.
const STEP_DOCUMENTS_COUNT_MAX: usize = 256;
/// A step ends with the document with which it has read this many bytes.
const STEP_BYTES_TARGET: usize = 1024 * 1024;

/// The collections that the writer accepts.
#[derive(Debug, Clone, Default)]
pub(super) struct TakenCollections {
    configured: Take,
    order: TakeOrder,
}

impl TakenCollections {
    pub(super) fn list(&self) -> &Take {
        &self.order.take
    }

    pub(super) fn check(&self, WriteRequest { doc, work, .. }: &WriteRequest) -> Result<(), WriteError> {
        if self.order.take.has(doc.collection()) || matches!(work, WriteOp::Expire) {
            Ok(())
        } else {
            Err(WriteError::NotTaken { doc: doc.clone() })
        }
    }
}

impl DocumentWriter {
    /// Sets the list at the start. The last list of [`DocumentWriter::take`] counts until another one is configured.
    ///
    /// # Errors
    /// When the store fails.
    pub(crate) fn configure_take(
        &mut self,
        store: &dyn Store,
        configured: Take,
    ) -> Result<TakeOrder, StoreError> {
        let note = store.note(NOTE)?;
        let chosen = note.strip_prefix(&format!("{configured}\n")).and_then(|list| list.parse().ok());
        if chosen.is_none() && !note.is_empty() {
            store.set_note(NOTE, "")?;
        }
        let order = TakeOrder { take: chosen.unwrap_or_else(|| configured.clone()), ..TakeOrder::default() };
        self.taken = TakenCollections { configured, order: order.clone() };
        self.review_gaps(store, &BTreeSet::new());
        Ok(order)
    }

    /// Changes the list durably.
    ///
    /// # Errors
    /// When the store fails. The list stays as it was.
    pub(super) fn take(
        &mut self,
        store: &dyn Store,
        take: Take,
        is_forced: bool,
    ) -> Result<TakeOrder, StoreError> {
        let TakenCollections { configured, order } = &mut self.taken;
        if take != order.take || is_forced != order.is_forced {
            store.set_note(NOTE, &format!("{configured}\n{take}"))?;
            let held = self.held.iter().flat_map(|held| held.keys());
            let unwritten = held.map(|doc| doc.keyspace().to_owned()).collect();
            *order = TakeOrder { take, number: order.number + 1, is_forced, unwritten };
            // Peers have changes of this actor in documents that begin again here.
            self.actor = next_actor(&self.actor);
            self.cache.clear();
            self.review_gaps(store, &BTreeSet::new());
        }
        Ok(self.taken.order.clone())
    }

    /// Does a step of an eviction.
    ///
    /// # Errors
    /// When the store fails, or the step belongs to an earlier list.
    pub(super) fn evict(&mut self, store: &dyn Store, step: &EvictStep) -> EvictResult {
        if step.number != self.taken.order.number {
            return Err("the list of collections has changed".to_owned());
        }
        // Such a write was accepted before the list changed.
        if let Some(doc) =
            self.held.iter().flat_map(|held| held.keys()).find(|doc| doc.keyspace() == step.keyspace)
        {
            return Err(format!("a write of {doc} is under way"));
        }
        let done = match &step.work {
            EvictWork::List(after) => list(store, &step.keyspace, after.as_ref()),
            EvictWork::Blobs(_) => Ok(Vec::new()),
            EvictWork::Remove => list(store, &step.keyspace, None).and_then(|page| {
                self.remove(store, page.iter().map(|(doc, _)| doc.clone()).collect())?;
                Ok(page)
            }),
            EvictWork::Withdraw { documents, .. } => self.withdraw(store, documents),
        };
        done.map_err(|error| error.to_string())
    }

    /// Removes those documents that have not changed since they were listed, and returns them.
    fn withdraw(
        &mut self,
        store: &dyn Store,
        documents: &[LeavingDocument],
    ) -> Result<Vec<(DocId, Heads)>, StoreError> {
        let (mut page, mut erased) = (Vec::new(), Vec::new());
        for LeavingDocument { doc, heads, files } in documents {
            if store.record(doc)?.is_some_and(|record| record.heads == *heads) {
                page.push((doc.clone(), heads.clone()));
                erased.push((doc.clone(), files.clone()));
            }
        }
        // First, so that no crash loses the scrub. It spares the files of documents that are still here.
        store.note_erased(&erased)?;
        self.remove(store, erased.into_iter().map(|(doc, _)| doc).collect())?;
        Ok(page)
    }
}

/// Returns the next documents of a collection, including deleted ones.
fn list(store: &dyn Store, keyspace: &str, after: Option<&DocId>) -> Result<Vec<(DocId, Heads)>, StoreError> {
    let (prefix, mut docs, mut bytes) = (format!("{keyspace}/"), Vec::new(), 0);
    let count_max = STEP_DOCUMENTS_COUNT_MAX.min(store.commit_count_max());
    store.for_each_chunks(after.map_or(&prefix, DocId::as_str), &mut |doc, chunks| {
        let is_inside = doc.as_str().starts_with(&prefix);
        if is_inside {
            docs.push(doc);
            bytes += chunks.iter().map(|chunk| chunk.len()).sum::<usize>();
        }
        is_inside && docs.len() < count_max && bytes < STEP_BYTES_TARGET
    })?;
    let mut page = Vec::with_capacity(docs.len());
    for doc in docs {
        page.extend(store.record(&doc)?.map(|record| (doc, record.heads)));
    }
    Ok(page)
}
