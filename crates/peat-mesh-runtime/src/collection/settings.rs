//! Whether a collection keeps history, and when its documents expire.

use std::time::{Duration, SystemTime};

use peat_mesh_core::DocId;
use peat_mesh_core::gaps::has_documents;
use peat_mesh_core::id::{NameError, row_keyspace};
use peat_mesh_core::latest::{CollectionSettings, History, SETTINGS};
use peat_mesh_core::required::RequiredSetting;
use peat_mesh_core::write::{WriteOp, WriteRequest};
use tracing::warn;

use super::{Adoption, Collection};
use crate::error::{ReadError, WriteError};

impl<T> Collection<T> {
    /// Sets the collection's history and expiry on all nodes. Returns whether this call switched the
    /// collection to keeping no history.
    ///
    /// Choose the history before the first write. You can change the `ttl` at any time, and it applies to
    /// later writes.
    ///
    /// If a hub has lost the `latest` setting while its leaves still have it, you can set it again even after
    /// the first write. The hub then [adopts](Self::adopt) the documents that clients have written in the
    /// meantime.
    ///
    /// # Errors
    /// Fails with [`WriteError::OtherHistory`] if the collection has, or once had, documents with the other
    /// history setting.
    pub async fn configure(&self, settings: CollectionSettings) -> Result<bool, WriteError> {
        self.node.check_admin()?;
        // A node that does not take the collection cannot know its documents.
        self.node.check_read(Some(&self.name))?;
        let doc = DocId::new(SETTINGS, &self.name)?;
        if self.name.starts_with('_') {
            return Err(WriteError::ReadOnly(doc));
        }
        let store = self.node.shared().store().map_err(|_| WriteError::Stopped)?;
        let other = || Err(WriteError::OtherHistory(self.name.clone()));
        let is_used = |keyspace: &str| has_documents(&*store, keyspace).map_err(WriteError::Store);
        let setting = RequiredSetting::Latest(self.name.clone());
        let is_lost = self.node.has_lost(&setting);
        let work = match (self.has_rows(), settings.history == History::Latest) {
            (_, false) if settings.ttl.is_some() => return Err(WriteError::CannotExpire(self.name.clone())),
            (false, false) if is_lost => return self.node.delete_lost(&setting).await.map(|()| false),
            (false, true) if is_lost => WriteOp::Put(settings.to_document()),
            (false, false) => return Ok(false),
            (true, false) if is_used(&row_keyspace(&self.name))? => return other(),
            (true, false) => WriteOp::Delete,
            // With both kinds, a node that did not know the rows has undone the setting.
            (false, true) if is_used(&self.name)? && !is_used(&row_keyspace(&self.name))? => return other(),
            (_, true) => WriteOp::Put(settings.to_document()),
        };
        let created = self.node.write(WriteRequest::of_client(doc, work)).await?.created;
        if is_lost {
            let collection = &self.name;
            match self.adopt().await {
                Ok(Adoption { refused: 0, .. }) => {}
                Ok(Adoption { refused, .. }) => {
                    warn!(collection, refused, "Documents with a $counter or a $text are now hidden")
                }
                Err(cause) => warn!(collection, "Documents stay hidden until you run `adopt`: {cause}"),
            }
        }
        Ok(created)
    }

    /// Returns the collection's history and expiry settings.
    ///
    /// # Errors
    /// Fails if the caller cannot read the collection.
    pub fn settings(&self) -> Result<CollectionSettings, ReadError> {
        self.node.check_read(Some(&self.name))?;
        Ok(self.node.shared().changes.collection(&self.name))
    }

    /// Returns the number of hidden documents, which were written by a node that did not know the
    /// collection's current history setting.
    ///
    /// Hidden documents sync, but clients do not see them.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or the store cannot be read.
    pub async fn aside_count(&self) -> Result<u64, ReadError> {
        self.node.check_admin()?;
        let keyspace = self.aside_keyspace();
        self.node.read(move |store| Ok(store.list(&keyspace, None, 0)?.count)).await
    }

    /// Returns whether this node has any document of the collection, including a hidden one or a tombstone.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or the store cannot be read.
    pub async fn is_used(&self) -> Result<bool, ReadError> {
        self.node.check_admin()?;
        let name = self.name.clone();
        self.node
            .read(
                move |store| Ok(has_documents(store, &name)? || has_documents(store, &row_keyspace(&name))?),
            )
            .await
    }

    pub(super) fn aside_keyspace(&self) -> String {
        if self.has_rows() { self.name.clone() } else { row_keyspace(&self.name) }
    }

    pub(super) fn has_rows(&self) -> bool {
        self.node.shared().changes.has_rows(&self.name)
    }

    /// Returns the stored address of a document.
    pub(super) fn address(&self, id: &str) -> Result<DocId, NameError> {
        let doc = DocId::new(&self.name, id)?;
        Ok(if self.has_rows() { doc.into_row() } else { doc })
    }
}

/// Converts milliseconds since 1970.
pub(crate) fn moment(ms: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(ms)
}
