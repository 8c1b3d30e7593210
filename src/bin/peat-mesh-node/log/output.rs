//! Writes the log on a thread of its own, so that a reader that hangs stops nothing else.

use std::collections::VecDeque;
use std::io::{self, IsTerminal as _, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use peat_mesh::LogTail;
use tracing::warn;

/// Most bytes of lines that wait for the reader. Further lines are dropped.
const WAITING_BYTES_MAX: usize = 1024 * 1024;
/// Longest wait for the reader at the end of the program.
const FLUSH_MAX: Duration = Duration::from_secs(2);

/// The standard stream that gets the log.
#[derive(Debug, Clone, Copy)]
pub(crate) enum LogStream {
    Output,
    Error,
}

impl LogStream {
    pub(super) fn is_terminal(self) -> bool {
        match self {
            Self::Output => io::stdout().is_terminal(),
            Self::Error => io::stderr().is_terminal(),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Output => "standard output",
            Self::Error => "standard error",
        }
    }

    fn write(self, line: &[u8]) -> io::Result<()> {
        match self {
            Self::Output => io::stdout().write_all(line),
            Self::Error => io::stderr().write_all(line),
        }
    }
}

/// Owns the thread. Dropping it writes the remaining lines.
#[must_use]
pub(crate) struct LogOutput(Arc<LineQueue>);

/// The lines between the threads that log and the one that writes.
pub(super) struct LineQueue {
    waiting: Mutex<WaitingLines>,
    changed: Condvar,
    /// Counts the dropped lines.
    tail: LogTail,
}

#[derive(Default)]
struct WaitingLines {
    lines: VecDeque<Vec<u8>>,
    /// Includes the line that is being written.
    bytes: usize,
    is_closed: bool,
}

impl LogOutput {
    pub(super) fn start(tail: LogTail, stream: LogStream) -> io::Result<Self> {
        let queue = Arc::new(LineQueue { waiting: Mutex::default(), changed: Condvar::new(), tail });
        let output = Self(Arc::clone(&queue));
        thread::Builder::new().name("peat-log".to_owned()).spawn(move || queue.print(stream))?;
        Ok(output)
    }

    pub(super) fn queue(&self) -> Arc<LineQueue> {
        Arc::clone(&self.0)
    }
}

impl Drop for LogOutput {
    fn drop(&mut self) {
        let mut waiting = self.0.lock();
        waiting.is_closed = true;
        self.0.changed.notify_all();
        // A join would wait forever for a reader that hangs.
        drop(self.0.changed.wait_timeout_while(waiting, FLUSH_MAX, |waiting| waiting.bytes > 0));
    }
}

impl LineQueue {
    fn lock(&self) -> MutexGuard<'_, WaitingLines> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn next(&self) -> Option<Vec<u8>> {
        let waiting =
            self.changed.wait_while(self.lock(), |waiting| waiting.lines.is_empty() && !waiting.is_closed);
        waiting.unwrap_or_else(PoisonError::into_inner).lines.pop_front()
    }

    fn print(&self, stream: LogStream) {
        let mut reported_count = 0;
        while let Some(line) = self.next() {
            let dropped_count = self.tail.dropped_count();
            if stream.write(&line).is_err() {
                self.tail.count_dropped();
            } else if dropped_count > reported_count && self.lock().bytes < WAITING_BYTES_MAX / 2 {
                let lines = dropped_count - std::mem::replace(&mut reported_count, dropped_count);
                warn!(lines, "Dropped lines of the log, because {} did not take them", stream.name());
            }
            self.lock().bytes -= line.len();
            self.changed.notify_all();
        }
    }
}

/// Each write is a whole line.
impl Write for &LineQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut waiting = self.lock();
        if waiting.bytes + line.len() > WAITING_BYTES_MAX {
            self.tail.count_dropped();
        } else {
            waiting.bytes += line.len();
            waiting.lines.push_back(line.to_vec());
            self.changed.notify_all();
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
