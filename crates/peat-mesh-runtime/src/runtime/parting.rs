//! Tells the engine of a leaf with a sync interval whether clients need a hub, and when its files are done.

use std::sync::Arc;

use peat_mesh_core::ConnId;
use peat_mesh_core::sync::io::Input;
use peat_mesh_core::wire::FileKey;
use tokio::task::JoinSet;

use crate::blobs::BlobSafety;
use crate::sleep::SleepHandle;

pub(super) struct PartingFiles {
    pub(super) sleep: SleepHandle,
    safety: Arc<BlobSafety>,
    /// What the engine was last told.
    is_needed: bool,
    /// At most one.
    tasks: JoinSet<()>,
    conn: Option<ConnId>,
}

impl PartingFiles {
    pub(super) fn new(sleep: SleepHandle, safety: Arc<BlobSafety>) -> Self {
        Self { sleep, safety, is_needed: false, tasks: JoinSet::new(), conn: None }
    }

    /// Finishes the files of a connection. The work for an earlier one ends.
    pub(super) fn start(&mut self, conn: ConnId) {
        (self.tasks, self.conn) = (JoinSet::new(), Some(conn));
        let safety = Arc::clone(&self.safety);
        self.tasks.spawn(async move { safety.finish_files(conn).await });
    }

    /// Makes the leaf offer these files again. That is noted before a later [`PartingFiles::start`], which then waits for them.
    pub(super) fn offer_lost(&self, keys: &[FileKey]) {
        self.safety.offer_lost(keys);
    }

    pub(super) async fn next(&mut self) -> Input {
        tokio::select! {
            () = self.sleep.until_need_changes(self.is_needed) => {
                self.is_needed = !self.is_needed;
                Input::HubNeeded(self.is_needed)
            }
            Some(_) = self.tasks.join_next() => self.conn.map_or(Input::Tick, |conn| Input::FilesFinished { conn }),
        }
    }
}
