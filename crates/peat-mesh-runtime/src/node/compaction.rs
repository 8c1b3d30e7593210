//! Requests a compaction of this node, and shows its progress. The task that does it is in `runtime`.

use std::fmt;

use peat_mesh_core::access::Denial;
use peat_mesh_core::store::StoreError;
use tokio::sync::{oneshot, watch};

use super::{Node, NodeQueue, WriterCommand};
use crate::error::WriteError;

/// The result of [`Node::compact`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Compaction {
    /// The size of the document database on disk before the compaction, in bytes.
    pub bytes_before: u64,
    /// The size of the document database on disk after the compaction, in bytes.
    pub bytes_after: u64,
    /// Number of documents whose history was compressed. Compression keeps all versions.
    pub folded_documents: u64,
    /// Number of documents that retention has deleted or purged.
    pub retention_documents: u64,
    /// Number of blobs of erased documents that were removed.
    pub removed_blobs: u64,
}

/// The phases of a compaction, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum CompactionPhase {
    /// Deletes and purges the documents that retention makes due, and waits until expired documents have left
    /// the store.
    Retention,
    /// Removes the blobs and the replaced content of erased documents.
    Files,
    /// Compresses histories.
    Folding,
    /// Empties the journal of the indexes.
    Indexes,
    /// Copies the database to a new file.
    Copying,
}

impl CompactionPhase {
    /// Returns the name in lower case.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Retention => "retention",
            Self::Files => "files",
            Self::Folding => "folding",
            Self::Indexes => "indexes",
            Self::Copying => "copying",
        }
    }
}

/// The progress of the compaction of a node.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct CompactionStatus {
    /// The current phase, or `None` if no compaction is running.
    pub phase: Option<CompactionPhase>,
    /// How much of the phase is done, or `None` if that is unknown.
    pub percent: Option<u8>,
    /// The result of the last compaction since the node started.
    pub last: Option<Result<Compaction, StoreError>>,
    pub(crate) requests_count: u64,
    /// Number of requests that came before the last finished compaction began.
    pub(crate) served_count: u64,
}

impl CompactionStatus {
    /// Returns whether a compaction is running, or has been requested and is about to begin.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.phase.is_some() || self.is_requested()
    }

    pub(crate) fn is_requested(&self) -> bool {
        self.served_count < self.requests_count
    }
}

/// What a node shares with its task for compactions.
#[derive(Debug)]
pub(crate) struct CompactionHandle {
    pub(crate) status: watch::Sender<CompactionStatus>,
    pub(crate) scrub_pending: watch::Receiver<bool>,
}

impl CompactionHandle {
    pub(crate) fn new(scrub_pending: watch::Receiver<bool>) -> Self {
        Self { status: watch::Sender::default(), scrub_pending }
    }

    /// Returns the number of the request.
    fn request(&self) -> u64 {
        let mut number = 0;
        self.status.send_modify(|status| {
            status.requests_count += 1;
            number = status.requests_count;
        });
        number
    }
}

/// Short work for the writer thread.
pub(crate) struct WriterStep(pub(crate) Box<dyn FnOnce(&mut NodeQueue) + Send>);

impl fmt::Debug for WriterStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WriterStep").finish_non_exhaustive()
    }
}

impl Node {
    /// Applies the retention policies, and makes this node's store as small as possible.
    ///
    /// Afterwards, no file in the data folder contains anything that was erased, purged or removed before the
    /// call. Reads and writes continue during the compaction. A node also compacts automatically. Dropping
    /// the future does not stop the work.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, the disk has no space for a copy of the documents, or the node
    /// stops. A failure loses no data.
    pub async fn compact(&self) -> Result<Compaction, WriteError> {
        self.check_admin()?;
        let handle = &self.shared.compaction;
        if handle.status.is_closed() {
            return Err(WriteError::Stopped);
        }
        let number = handle.request();
        let mut status = handle.status.subscribe();
        let served =
            async { status.wait_for(|status| status.served_count >= number).await.ok()?.last.clone() };
        let last = self.shared.stopping.run_until_cancelled(served).await.flatten();
        last.ok_or(WriteError::Stopped)?.map_err(WriteError::Store)
    }

    /// Works like [`Node::compact`], but does not wait. Use [`Node::compaction_status`] to get the result.
    ///
    /// # Errors
    /// Fails if the caller is not an admin.
    pub fn start_compaction(&self) -> Result<(), Denial> {
        self.check_admin()?;
        self.shared.compaction.request();
        Ok(())
    }

    /// Returns the progress of the running compaction, and the result of the last one.
    ///
    /// # Errors
    /// Fails if the caller is not an admin.
    pub fn compaction_status(&self) -> Result<CompactionStatus, Denial> {
        self.check_admin()?;
        Ok(self.shared.compaction.status.borrow().clone())
    }

    /// Returns whether this node's files may still contain erased content. The next
    /// [compaction](Node::compact) removes it.
    #[must_use]
    pub fn is_scrub_pending(&self) -> bool {
        *self.shared.compaction.scrub_pending.borrow()
    }

    /// Runs `work` on the writer thread. Returns `None` if that has ended.
    pub(crate) async fn between_commits<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        self.with_writer(|_| work()).await
    }

    /// Works like [`Node::between_commits`], and lends the writer to `work`.
    pub(crate) async fn with_writer<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut NodeQueue) -> T + Send + 'static,
    ) -> Option<T> {
        let (reply, result) = oneshot::channel();
        let step = WriterStep(Box::new(move |writer| _ = reply.send(work(writer))));
        self.order(WriterCommand::Step(step)).await.ok()?;
        result.await.ok()
    }
}
