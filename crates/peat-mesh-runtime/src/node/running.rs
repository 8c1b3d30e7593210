//! Keeps the tasks of a node alive while a handle exists, and stops them once.

use std::sync::{Mutex, PoisonError};

use futures_util::future::BoxFuture;
use tokio_util::sync::{CancellationToken, DropGuard};

/// The tasks and threads of a node. Dropping this value stops them at once.
pub(crate) struct Running {
    /// Owns the tasks, and stops them in their order when it is polled. `None` after the shutdown has begun.
    shutdown: Mutex<Option<BoxFuture<'static, ()>>>,
    stopping: CancellationToken,
    /// Canceled when [`Running::leave`] has finished.
    left: CancellationToken,
    /// Canceled when the driver has ended. Then the ports are free.
    ended: CancellationToken,
    _stop_on_drop: DropGuard,
}

impl Running {
    pub(crate) fn new(
        shutdown: BoxFuture<'static, ()>,
        stopping: CancellationToken,
        ended: CancellationToken,
    ) -> Self {
        Self {
            shutdown: Mutex::new(Some(shutdown)),
            left: CancellationToken::new(),
            ended,
            _stop_on_drop: stopping.clone().drop_guard(),
            stopping,
        }
    }

    /// Stops all tasks once. Every caller waits until that is done.
    pub(crate) async fn leave(&self) {
        if let Some(shutdown) = self.shutdown.lock().unwrap_or_else(PoisonError::into_inner).take() {
            // A task of its own, so that a caller with a timeout does not stop half of the node.
            let left = self.left.clone().drop_guard();
            tokio::spawn(async move {
                shutdown.await;
                drop(left);
            });
        }
        self.left.cancelled().await;
    }

    /// Waits until the ports are free. That can take some seconds longer than [`Running::leave`], if the node was dialing a
    /// peer that does not answer.
    pub(crate) async fn released(&self) {
        self.ended.cancelled().await;
    }

    /// Waits until the driver ends without a shutdown, which is a bug.
    pub(crate) async fn failed(&self) -> String {
        self.ended.cancelled().await;
        if self.stopping.is_cancelled() {
            return std::future::pending().await;
        }
        "the engine stopped unexpectedly; this is a bug, and the log has the cause".to_owned()
    }
}
