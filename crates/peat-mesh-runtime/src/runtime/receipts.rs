//! Adds the files of a leaf to its delivery receipts, on a blocking thread.

use std::sync::Arc;

use peat_mesh_core::ConnId;
use peat_mesh_core::fleet::ReceiptDraft;
use peat_mesh_core::store::Store;
use peat_mesh_core::sync::io::Input;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::blobs::BlobStore;
use crate::blobs::api::BlobHash;

pub(super) struct ReceiptWorker {
    store: Arc<dyn Store>,
    blobs: BlobStore,
    /// `None` until the first receipt, so that files wake the engine only on a leaf.
    files_changed: Option<Arc<Notify>>,
    tasks: JoinSet<Input>,
}

impl ReceiptWorker {
    pub(super) fn new(store: Arc<dyn Store>, blobs: BlobStore) -> Self {
        Self { store, blobs, files_changed: None, tasks: JoinSet::new() }
    }

    /// Starts to complete a draft. The engine has one at a time.
    pub(super) fn start(&mut self, conn: ConnId, draft: ReceiptDraft) {
        self.files_changed = Some(self.blobs.whole_changed());
        let store = Arc::clone(&self.store);
        let blobs = self.blobs.clone();
        self.tasks.spawn_blocking(move || {
            let receipt = draft.complete(&*store, &|hash| blobs.is_intact(BlobHash(*hash)));
            Input::ReceiptDone { conn, receipt }
        });
    }

    /// Returns the next receipt or change of files.
    pub(super) async fn next(&mut self) -> Input {
        let Some(files_changed) = &self.files_changed else { return std::future::pending().await };
        tokio::select! {
            Some(Ok(done)) = self.tasks.join_next() => done,
            () = files_changed.notified() => Input::FilesChanged,
        }
    }
}
