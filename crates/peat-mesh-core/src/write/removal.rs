//! Removes documents from this node without remains. Peers and change streams do not learn of it.

use super::{CommitDetails, DocumentWriter, Indexed};
use crate::id::DocId;
use crate::index::{DocumentKeys, conflict_files};
use crate::store::{Removal, Store, StoreError};

impl DocumentWriter {
    /// Removes documents and their keys in one commit, except those with deferred writes. Returns the removed ones.
    ///
    /// # Errors
    /// When the store fails.
    pub fn remove(&mut self, store: &dyn Store, docs: Vec<DocId>) -> Result<Vec<DocId>, StoreError> {
        self.load_definitions(store)?;
        let mut removals = Vec::with_capacity(docs.len());
        for doc in docs {
            let json = store.document(&doc)?.map(|stored| stored.json);
            let keys = self.indexes.keys_with(&doc, json.as_deref(), conflict_files::stored(store, &doc)?);
            let index = DocumentKeys::default().since(&keys);
            removals.push(Removal { doc, index });
        }
        self.remove_with(store, removals)
    }

    /// Removes documents whose keys the caller knows, see [`DocumentWriter::remove`].
    pub(crate) fn remove_with(
        &mut self,
        store: &dyn Store,
        mut removals: Vec<Removal>,
    ) -> Result<Vec<DocId>, StoreError> {
        removals.retain(|removal| !self.is_held(&removal.doc));
        for removal in &removals {
            self.cache.take(&removal.doc);
        }
        let docs: Vec<DocId> = removals.iter().map(|removal| removal.doc.clone()).collect();
        self.expiry.evicting(store, &docs)?;
        remove_all(store, &removals)?;
        self.shares.removed(&docs);
        let changed = removals.into_iter().filter(|removal| !removal.index.is_empty());
        let changes = changed.map(|removal| (removal.doc, removal.index)).collect();
        self.details =
            CommitDetails { indexed: Indexed { changes, ..Indexed::default() }, ..CommitDetails::default() };
        Ok(docs)
    }
}

/// Removes documents from a store. A failed commit can have removed them, too, and then the fingerprints must follow.
pub(super) fn remove_all(store: &dyn Store, removals: &[Removal]) -> Result<(), StoreError> {
    let is_gone = |removal: &Removal| matches!(store.record(&removal.doc), Ok(None));
    store.remove(removals).or_else(|error| if removals.iter().all(is_gone) { Ok(()) } else { Err(error) })
}
