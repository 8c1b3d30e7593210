//! What a running node remembers of erasures: which waiting events have erased content, and which writes were dropped.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, SystemTime};

use peat_mesh_core::document::{DroppedWrite, MarkerKind, Marks};
use peat_mesh_core::store::{Store, StoreError};
use peat_mesh_core::{DocId, NodeName, Version, write};
use tokio::sync::watch;
use tracing::warn;

use super::Node;
use super::dispatcher::CommittedChange;
use crate::error::ReadError;

/// Most dropped writes that wait for the log, and that are recognized when a peer sends them again.
const KNOWN_COUNT_MAX: usize = 1_024;
/// Most dropped writes in a [`DroppedWrites`].
const LISTED_COUNT_MAX: usize = 100;

/// The writes that this node has dropped since it started, because they were based on an erased history.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DroppedWrites {
    /// The number of dropped writes.
    pub count: u64,
    /// The 100 most recent dropped writes, newest first.
    pub last: Vec<DroppedWriteInfo>,
}

/// A write that the erasing node had not seen. Its content is gone.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DroppedWriteInfo {
    /// The document.
    pub doc: DocId,
    /// The node where the write was made, or `None` if this node has never heard of it.
    pub node: Option<NodeName>,
    /// The name of the token or login that made the write.
    pub by: Option<String>,
    /// When the write was made, by the clock of the node that made it.
    pub at: SystemTime,
}

#[derive(Debug, Default)]
struct KnownDrops {
    count: u64,
    /// The newest first.
    last: VecDeque<(DocId, DroppedWrite)>,
}

#[derive(Debug)]
pub(crate) struct ErasureLog {
    /// The keyspaces with markers or erased rows, each with the sequence number of its last erasure or cut in this run, or 0.
    marked: watch::Sender<BTreeMap<String, u64>>,
    dropped: watch::Sender<KnownDrops>,
}

impl ErasureLog {
    pub(super) fn load(store: &dyn Store) -> Self {
        let names = write::marked_collections(store).unwrap_or_else(|error| {
            tracing::error!("Cannot read which collections have erasures; restart the node: {error}");
            Default::default()
        });
        let marked = watch::Sender::new(names.into_iter().map(|name| (name, 0)).collect());
        Self { marked, dropped: watch::Sender::default() }
    }

    pub(super) fn note(&self, CommittedChange { change, content, .. }: &CommittedChange) {
        if let Some(kind) = content.marker {
            self.note_erasure(&change.doc, if kind.is_hard() { change.seq } else { 0 });
        }
    }

    pub(crate) fn note_erasure(&self, doc: &DocId, seq: u64) {
        self.marked.send_modify(|marked| {
            let last = marked.entry(doc.keyspace().to_owned()).or_default();
            *last = seq.max(*last);
        });
    }

    pub(crate) fn note_dropped(&self, writes: Vec<(DocId, DroppedWrite)>) {
        for (doc, write) in writes {
            self.dropped.send_modify(|known| {
                if !known.last.iter().any(|(of, old)| old.change == write.change && *of == doc) {
                    known.count += 1;
                    known.last.push_front((doc, write));
                    known.last.truncate(KNOWN_COUNT_MAX);
                }
            });
        }
    }

    pub(crate) fn has_markers(&self, collection: &str) -> bool {
        self.marked.borrow().contains_key(collection)
    }

    /// Returns the markers of a document. Reads nothing in a collection without any.
    pub(crate) fn marks(&self, store: &dyn Store, doc: &DocId) -> Result<Marks, StoreError> {
        if self.has_markers(doc.keyspace()) { write::marks(store, doc) } else { Ok(Marks::default()) }
    }

    pub(crate) fn was_erased(&self, store: &dyn Store, doc: &DocId) -> Result<bool, StoreError> {
        Ok(self.marks(store, doc)?.strongest() == Some(MarkerKind::Erase))
    }
}

impl Node {
    /// Returns the writes that this node has dropped because of an [erasure](crate::Collection::erase).
    #[must_use]
    pub fn dropped_writes(&self) -> DroppedWrites {
        self.last_dropped(|_| LISTED_COUNT_MAX)
    }

    /// `wanted` gets the number of all dropped writes, and returns how many to list.
    fn last_dropped(&self, wanted: impl FnOnce(u64) -> usize) -> DroppedWrites {
        let (count, last) = {
            let known = self.shared.changes.erasures.dropped.borrow();
            (known.count, Vec::from_iter(known.last.iter().take(wanted(known.count)).cloned()))
        };
        let describe = |(doc, write): (DocId, DroppedWrite)| DroppedWriteInfo {
            doc,
            node: write.node.and_then(|tag| self.name_of(tag)),
            by: write.by.map(|author| author.as_str().to_owned()),
            at: SystemTime::UNIX_EPOCH + Duration::from_millis(write.at_ms.max(0) as u64),
        };
        DroppedWrites { count, last: last.into_iter().map(describe).collect() }
    }

    /// Logs each dropped write until this node stops. The writer thread does not know the names of nodes.
    pub(crate) async fn log_dropped_writes(self) {
        let mut changes = self.shared.changes.erasures.dropped.subscribe();
        let mut logged_count = 0;
        changes.mark_changed();
        while let Some(Ok(())) = self.shared.stopping.run_until_cancelled(changes.changed()).await {
            let DroppedWrites { count, last } = self.last_dropped(|count| (count - logged_count) as usize);
            for DroppedWriteInfo { doc, node, by, .. } in last.iter().rev() {
                let node = node.as_ref().map(NodeName::as_str);
                warn!(document = %doc, node, by = by.as_deref(), "Dropped a write that builds on an erased history");
            }
            if let writes @ 1.. = count - logged_count - last.len() as u64 {
                warn!(writes, "Dropped more writes that build on erased histories");
            }
            logged_count = count;
        }
    }

    /// Returns whether content that has waited for a reader since `seq` may be erased by now. A newer change follows then.
    pub(crate) fn is_erased_since(
        &self,
        seq: u64,
        doc: &DocId,
        version: &Version,
    ) -> Result<bool, ReadError> {
        let changes = &self.shared.changes;
        if changes.erasures.marked.borrow().values().all(|last| *last <= seq) {
            return Ok(false);
        }
        let doc = if changes.has_rows(doc.collection()) { doc.clone().into_row() } else { doc.clone() };
        if changes.erasures.marked.borrow().get(doc.keyspace()).is_none_or(|last| *last <= seq) {
            return Ok(false);
        }
        let store = self.shared.store()?;
        Ok(store.record(&doc)?.is_none_or(|record| record.heads.version() != *version)
            && (doc.is_row() || write::marks(&*store, &doc)?.strongest().is_some_and(MarkerKind::is_hard)))
    }
}
