//! Frees the disk space of blobs without a tag, on request only.
//!
//! The garbage collector of iroh-blobs runs in a loop: it asks a callback what to protect, deletes everything else, and
//! starts again. The callback here answers only after a request. The next call of the callback means that the run is over.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, OwnedRwLockWriteGuard, RwLock, mpsc, oneshot};

use crate::blobs::api::BlobError;
use crate::blobs::files::NextRun;

/// Requests that may wait for a run. They share the run.
const REQUESTS_COUNT_MAX: usize = 256;
/// Wait of the loop after its store was dropped.
const NEVER: Duration = Duration::from_secs(24 * 3600);

enum ReclaimOrder {
    Collect(oneshot::Sender<()>),
    End,
}

/// Requests runs of the loop.
#[derive(Debug)]
pub(in crate::blobs) struct Collector {
    requests: mpsc::Sender<ReclaimOrder>,
}

impl Collector {
    /// Waits for a run that starts after this call.
    pub(in crate::blobs) async fn collect(&self) -> Result<(), BlobError> {
        let (done, over) = oneshot::channel();
        let ended = || BlobError::Store("the garbage collector has ended; restart this node".to_owned());
        self.requests.send(ReclaimOrder::Collect(done)).await.map_err(|_| ended())?;
        over.await.map_err(|_| ended())
    }

    /// Ends the loop of a closed store.
    pub(in crate::blobs) fn end(&self) {
        // If the channel is full, a run is under way. It fails on the closed store, which ends the loop too.
        let _ = self.requests.try_send(ReclaimOrder::End);
    }
}

/// What the callback keeps between two calls.
struct Loop {
    requests: mpsc::Receiver<ReclaimOrder>,
    /// The callers that wait for the current run.
    waiting: Vec<oneshot::Sender<()>>,
    /// Keeps tags from being set while a run reads them.
    tagging: Option<OwnedRwLockWriteGuard<()>>,
}

/// Returns a collector, the callback for the store, and the lock that must be held for reading to set a tag.
pub(in crate::blobs) fn pair() -> (Collector, impl Fn() -> NextRun + Send + Sync + 'static, Arc<RwLock<()>>) {
    let (requests, received) = mpsc::channel(REQUESTS_COUNT_MAX);
    let tagging = Arc::new(RwLock::new(()));
    let state = Arc::new(Mutex::new(Loop { requests: received, waiting: Vec::new(), tagging: None }));
    let lock = Arc::clone(&tagging);
    let wait = move || -> NextRun {
        let (state, lock) = (Arc::clone(&state), Arc::clone(&lock));
        Box::pin(async move { next(&mut *state.lock().await, lock).await })
    };
    (Collector { requests }, wait, tagging)
}

/// Completes the previous run, and waits for a request for the next one. Returns `false` if the loop must end.
async fn next(state: &mut Loop, lock: Arc<RwLock<()>>) -> bool {
    state.tagging = None;
    for done in state.waiting.drain(..) {
        // The caller may have stopped waiting.
        let _ = done.send(());
    }
    match state.requests.recv().await {
        Some(ReclaimOrder::Collect(done)) => state.waiting.push(done),
        Some(ReclaimOrder::End) => return true,
        None => {
            tokio::time::sleep(NEVER).await;
            return false;
        }
    }
    while let Ok(ReclaimOrder::Collect(done)) = state.requests.try_recv() {
        state.waiting.push(done);
    }
    state.tagging = Some(lock.write_owned().await);
    true
}
