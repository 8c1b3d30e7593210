//! Reads the documents that peers lack, on blocking threads and a few at a time.

use std::sync::Arc;

use peat_mesh_core::ConnId;
use peat_mesh_core::read::{ReadReply, ReadRequest, answer};
use peat_mesh_core::store::Store;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::tasks::spawn_blocking;

/// Most concurrent reads for peers, over all connections.
const READS_COUNT_MAX: usize = 4;

pub(super) struct Answers {
    store: Arc<dyn Store>,
    reads: Arc<Semaphore>,
    tasks: JoinSet<(ConnId, ReadReply)>,
}

impl Answers {
    pub(super) fn new(store: Arc<dyn Store>) -> Self {
        Self { store, reads: Arc::new(Semaphore::new(READS_COUNT_MAX)), tasks: JoinSet::new() }
    }

    /// Starts to read documents for a connection. The engine limits the concurrent reads of each connection.
    pub(super) fn start(&mut self, conn: ConnId, requests: Vec<ReadRequest>) {
        let (store, reads) = (Arc::clone(&self.store), Arc::clone(&self.reads));
        self.tasks.spawn(async move {
            let _permit = reads.acquire_owned().await;
            let done = spawn_blocking(move || answer(&*store, requests)).await;
            (conn, done.unwrap_or_default())
        });
    }

    /// Returns the next finished read. Waits forever if none is running.
    pub(super) async fn next(&mut self) -> (ConnId, ReadReply) {
        loop {
            match self.tasks.join_next().await {
                Some(Ok(done)) => return done,
                Some(Err(_)) => {}
                None => std::future::pending().await,
            }
        }
    }
}
