//! A log for each node of the demo. The nodes share a process, so the thread of a line decides to which node it belongs.

use std::cell::OnceCell;
use std::io;

use peat_mesh::LogTail;
use tokio::runtime::{Builder, Handle, Runtime};

thread_local! {
    static TAIL: OnceCell<LogTail> = const { OnceCell::new() };
}

/// Returns the log of the node that owns this thread. Other threads get a log without readers.
pub(crate) fn tail_of_thread() -> LogTail {
    TAIL.try_with(|tail| tail.get().cloned()).ok().flatten().unwrap_or_default()
}

/// The threads of one node.
pub(super) struct NodeThreads {
    pub(super) handle: Handle,
    /// `None` only during the drop.
    runtime: Option<Runtime>,
}

impl NodeThreads {
    pub(super) fn start() -> io::Result<Self> {
        let tail = LogTail::default();
        let adopt = move || TAIL.with(|own| _ = own.set(tail.clone()));
        let runtime =
            Builder::new_multi_thread().worker_threads(2).enable_all().on_thread_start(adopt).build()?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }
}

impl Drop for NodeThreads {
    fn drop(&mut self) {
        // The drop of a runtime blocks, which panics in a task.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}
