//! Knows the documents that pass a backlog: settings, and those with the newest small changes.
//!
//! The list is kept without any connection, too. So an alarm that was written during an outage is sent first afterwards.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::id::DocId;
use crate::limits;

/// More changes of one collection in one commit are a backlog, such as an import. Also the most documents that are remembered for
/// a collection.
pub(crate) const FRESH_COUNT_MAX: usize = 32;
/// Most collections whose newest changes are remembered.
const COLLECTIONS_COUNT_MAX: usize = 256;

pub(crate) fn is_setting(doc: &DocId) -> bool {
    doc.collection().starts_with('_')
}

#[derive(Debug, Default)]
pub(crate) struct UrgentDocuments {
    /// For each collection: the time of its last change, and its documents, the newest last.
    newest: BTreeMap<Box<str>, (u64, VecDeque<DocId>)>,
}

impl UrgentDocuments {
    /// Records the new changes of one commit.
    pub(crate) fn changed(&mut self, now_ms: u64, documents: &[(DocId, Bytes)]) {
        let runs = documents.chunk_by(|(a, _), (b, _)| a.collection() == b.collection());
        for (doc, chunks) in runs.filter(|run| run.len() <= FRESH_COUNT_MAX).flatten() {
            if chunks.len() <= limits::SMALL_CHANGE_BYTES_MAX {
                self.add(now_ms, doc);
            }
        }
    }

    fn add(&mut self, now_ms: u64, doc: &DocId) {
        if let Some((changed_ms, docs)) = self.newest.get_mut(doc.collection()) {
            *changed_ms = now_ms;
            if let Some(at) = docs.iter().position(|other| other == doc) {
                docs.remove(at);
            } else if docs.len() == FRESH_COUNT_MAX {
                docs.pop_front();
            }
            return docs.push_back(doc.clone());
        }
        if self.newest.len() == COLLECTIONS_COUNT_MAX {
            let oldest_ms = self.newest.values().map(|(changed_ms, _)| *changed_ms).min();
            self.newest.retain(|_, (changed_ms, _)| Some(*changed_ms) != oldest_ms);
        }
        self.newest.insert(doc.collection().into(), (now_ms, [doc.clone()].into()));
    }

    pub(crate) fn has(&self, doc: &DocId) -> bool {
        is_setting(doc) || self.newest.get(doc.collection()).is_some_and(|(_, docs)| docs.contains(doc))
    }

    pub(crate) fn newest(&self) -> impl Iterator<Item = &DocId> {
        self.newest.values().flat_map(|(_, docs)| docs)
    }
}
