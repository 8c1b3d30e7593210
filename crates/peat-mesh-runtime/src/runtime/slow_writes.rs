//! Prepares the writes that take long on other threads, so that the writer thread only has to store them.

use std::collections::HashMap;
use std::sync::Arc;
use std::thread;

use peat_mesh_core::store::Store;
use peat_mesh_core::write::{PreparedWrites, SlowId, SlowJob};
use tokio::runtime::Handle;
use tokio::task::{Id, JoinSet};

use crate::node::{NodeClock, NodeQueue};

/// Most jobs that are prepared at the same time. A machine with fewer cores prepares fewer.
const AT_ONCE_MAX: usize = 8;

#[derive(Debug)]
pub(super) struct SlowTasks {
    runtime: Handle,
    tasks: JoinSet<PreparedWrites>,
    jobs: HashMap<Id, SlowId>,
    at_once_max: usize,
}

impl SlowTasks {
    pub(super) fn new(runtime: Handle) -> Self {
        let at_once_max = thread::available_parallelism().map_or(1, usize::from).min(AT_ONCE_MAX);
        Self { runtime, tasks: JoinSet::new(), jobs: HashMap::new(), at_once_max }
    }

    /// Starts the jobs that the queue has ready.
    pub(super) fn start(&mut self, queue: &mut NodeQueue, store: &Arc<dyn Store>, clock: &NodeClock) {
        while let Some(SlowJob { id, writes }) = queue.next_slow(self.at_once_max) {
            let (store, now_ms) = (Arc::clone(store), clock.now_ms().unsigned_abs());
            let task = self.tasks.spawn_blocking_on(move || writes.prepare(&*store, now_ms), &self.runtime);
            self.jobs.insert(task.id(), id);
        }
    }

    /// Waits for the end of a job. Its writes are `None` if it has panicked. Returns `None` at once if no job runs.
    pub(super) async fn next(&mut self) -> Option<(SlowId, Option<PreparedWrites>)> {
        let (task, writes) = match self.tasks.join_next_with_id().await? {
            Ok((task, writes)) => (task, Some(writes)),
            Err(cause) => {
                tracing::error!("Preparing a write failed; this is a bug: {cause}");
                (cause.id(), None)
            }
        };
        Some((self.jobs.remove(&task)?, writes))
    }
}
