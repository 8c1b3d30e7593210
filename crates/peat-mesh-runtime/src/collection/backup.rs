//! Backups: all documents of a node as of one moment, with their history.

use std::sync::Arc;

use peat_mesh_core::document::Marks;
use peat_mesh_core::settings::SettingKind;
use peat_mesh_core::store::{SavedDocument, Store, StoreError};
use peat_mesh_core::write::{CleanedHistory, FormerKeys, WriteOp, WriteRequest, marks, without_forgeries};
use peat_mesh_core::{DocId, latest};
use tokio::sync::mpsc;
use tracing::warn;

use crate::error::{ReadError, WriteError};
use crate::node::compaction::WriterStep;
use crate::node::publisher::Publisher;
use crate::node::{Node, NodeQueue, WriterCommand};
use crate::tasks::spawn_blocking;

/// Pages that are read ahead.
const PAGES_COUNT_MAX: usize = 2;
/// A page ends when its documents have this many bytes.
const PAGE_BYTES_TARGET: usize = 1024 * 1024;
/// Why a document of a backup is refused.
const OWN_VERSION_STAYS: &str =
    "the backup has a purge marker that no known secret has signed, so the node keeps its own version";

/// The documents of a node at the moment at which [`Node::backup`] was called.
#[derive(Debug)]
pub struct Backup {
    pages: mpsc::Receiver<Result<Vec<SavedDocument>, StoreError>>,
}

/// What [`Node::remove_unverified`] has done to a document of a backup.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MarkerCheck {
    /// It has no unknown marker.
    Intact,
    /// Its unknown markers are gone.
    Cleaned,
    /// It has nothing but unknown markers, and must not be merged.
    Skipped {
        /// Whether the node has a version of the document.
        is_stored: bool,
    },
}

impl Backup {
    /// Returns the next documents; `None` after the last one.
    ///
    /// # Errors
    /// Fails if the store cannot be read, in which case the backup is incomplete.
    pub async fn next(&mut self) -> Result<Option<Vec<SavedDocument>>, ReadError> {
        Ok(self.pages.recv().await.transpose()?)
    }
}

impl Node {
    /// Returns a snapshot of all documents, including deleted ones and the mesh's settings. Writes can
    /// continue while you read it.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or the node has stopped.
    pub fn backup(&self) -> Result<Backup, ReadError> {
        self.check_admin()?;
        self.backup_of(|doc| SettingKind::of(doc.collection()).is_none_or(SettingKind::is_in_backups))
    }

    pub(crate) fn backup_of(
        &self,
        is_wanted: impl Fn(&DocId) -> bool + Send + 'static,
    ) -> Result<Backup, ReadError> {
        let (store, changes) = (self.shared().store()?, Arc::clone(&self.shared().changes));
        let (sender, pages) = mpsc::channel(PAGES_COUNT_MAX);
        let commands = self.shared().commands.clone();
        // Ends after the last document, or when the `Backup` is dropped.
        let _reader = spawn_blocking(move || read(&*store, &changes, commands, &is_wanted, &sender));
        Ok(Backup { pages })
    }

    /// Merges documents from a backup into this node, and returns a result for each document. Later changes
    /// and deletes are kept, whichever node made them.
    ///
    /// A backup from another formation can contain erasures that were never meant for this one. This method
    /// therefore skips and logs any purge marker that was not signed by a current or former secret of this
    /// formation. It also rejects the marker's document if the node has a different version of it. To apply
    /// such markers, use [`Node::merge_verified_backup`].
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or the node has stopped.
    pub async fn merge_backup(
        &self,
        documents: Vec<SavedDocument>,
    ) -> Result<Vec<Result<(), WriteError>>, WriteError> {
        self.check_admin()?;
        let mut results: Vec<Result<(), WriteError>> = Vec::new();
        let (mut places, mut verified) = (Vec::new(), Vec::new());
        for mut saved in documents {
            let check = self.remove_unverified(&mut saved).await;
            if check.as_ref().is_ok_and(|check| *check != MarkerCheck::Intact) {
                warn!(document = %saved.doc, "Left out a purge marker that no known secret has signed");
            }
            results.push(match check {
                Ok(MarkerCheck::Intact | MarkerCheck::Cleaned) => {
                    places.push(results.len());
                    verified.push(saved);
                    Ok(())
                }
                Ok(MarkerCheck::Skipped { is_stored: false }) => Ok(()),
                Ok(MarkerCheck::Skipped { is_stored: true }) => {
                    Err(WriteError::Refused { doc: saved.doc, reason: OWN_VERSION_STAYS.to_owned() })
                }
                Err(error) => Err(error),
            });
        }
        for (place, merged) in places.into_iter().zip(self.merge_verified_backup(verified).await?) {
            results[place] = merged;
        }
        Ok(results)
    }

    /// Works like [`Node::merge_backup`], but applies all purge markers without checking them, even if they
    /// were signed by a secret that this node never had.
    ///
    /// **The markers erase data on all nodes.** Use this method only for a backup of this formation that was
    /// made by a node of version 0.4 or later, because earlier backups can contain forged markers.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, or the node has stopped.
    pub async fn merge_verified_backup(
        &self,
        documents: Vec<SavedDocument>,
    ) -> Result<Vec<Result<(), WriteError>>, WriteError> {
        Ok(self.merge_checked(documents).await?.into_iter().map(|merged| merged.map(drop)).collect())
    }

    /// Works like [`Node::merge_verified_backup`]. Each result says whether a marker has removed something that this node had.
    #[doc(hidden)]
    pub async fn merge_checked(
        &self,
        documents: Vec<SavedDocument>,
    ) -> Result<Vec<Result<bool, WriteError>>, WriteError> {
        self.check_admin()?;
        let request = |saved: SavedDocument| {
            WriteRequest::of_client(
                if latest::is_row(&saved.changes) { saved.doc.into_row() } else { saved.doc },
                WriteOp::Merge(saved.changes),
            )
        };
        let outcomes = self.write_group(documents.into_iter().map(request).collect(), false).await?;
        Ok(outcomes
            .into_iter()
            .map(|it| Ok(it.result?.purge.is_some_and(|purge| purge.has_removed)))
            .collect())
    }

    /// Removes the purge markers that this node neither has nor can verify from a document of a backup.
    #[doc(hidden)]
    pub async fn remove_unverified(&self, saved: &mut SavedDocument) -> Result<MarkerCheck, WriteError> {
        let claimed = Marks::of(&saved.changes);
        if claimed.is_empty() {
            return Ok(MarkerCheck::Intact);
        }
        self.check_admin()?;
        let secret = self.shared().members.secret.clone();
        let (doc, changes) = (saved.doc.clone(), saved.changes.clone());
        let read = move |store: &dyn Store| {
            let (known, keys) = (marks(store, &doc)?, secret.keyring());
            let cleaned = match claimed.iter().all(|id| known.contains(id)) {
                true => Ok(None),
                false => without_forgeries((keys, &FormerKeys::read(store, keys)?), &known, &doc, &changes),
            };
            Ok((store.record(&doc)?, cleaned))
        };
        let (stored, cleaned) = self.read_for_write(read).await?;
        let refused = |reason| WriteError::Refused { doc: saved.doc.clone(), reason };
        saved.changes = match cleaned.map_err(refused)? {
            None => return Ok(MarkerCheck::Intact),
            Some(CleanedHistory::Markers(known)) if known.is_empty() => {
                return Ok(MarkerCheck::Skipped { is_stored: stored.is_some() });
            }
            // The write that replaces the changes after a marker could win against later edits, or undo a delete.
            Some(CleanedHistory::Rewritten(heads, _))
                if stored.is_some_and(|stored| stored.heads != heads) =>
            {
                return Err(refused(OWN_VERSION_STAYS.to_owned()));
            }
            Some(CleanedHistory::Markers(changes) | CleanedHistory::Rewritten(_, changes)) => changes,
        };
        Ok(MarkerCheck::Cleaned)
    }
}

/// Sends the wanted documents, in pages.
fn read(
    store: &dyn Store,
    changes: &Publisher,
    commands: mpsc::Sender<WriterCommand>,
    is_wanted: &dyn Fn(&DocId) -> bool,
    pages: &mpsc::Sender<Result<Vec<SavedDocument>, StoreError>>,
) {
    let (mut page, mut bytes, mut commands) = (Vec::new(), 0, Some(commands));
    let ended = store.for_each_saved(&mut |saved| {
        if !is_wanted(&saved.doc) {
            return true;
        }
        // The snapshot exists now. A backup must also work while the disk hangs, so it doesn't wait for the writer. If that has no room
        // for the message, the next row tries again.
        if saved.doc.is_row() {
            let note = || WriterCommand::Step(WriterStep(Box::new(NodeQueue::note_backup)));
            commands.take_if(|commands| commands.try_send(note()).is_ok());
        }
        bytes += saved.changes.len() + saved.json.as_ref().map_or(0, String::len);
        // A document that is aside has only its history, so that a restore of the contents does not make it visible.
        let json = saved.json.filter(|_| !changes.is_aside(&saved.doc));
        page.push(SavedDocument { doc: saved.doc.into_public(), json, changes: saved.changes });
        if bytes < PAGE_BYTES_TARGET {
            return true;
        }
        bytes = 0;
        pages.blocking_send(Ok(std::mem::take(&mut page))).is_ok()
    });
    // Fails if the `Backup` was dropped.
    let _ = pages.blocking_send(ended.map(|()| page));
}
