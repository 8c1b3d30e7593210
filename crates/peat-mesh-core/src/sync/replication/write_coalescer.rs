//! Decides which writes of leaves wait at a busy hub, so that several share a commit.
//! The manual calls this *gathering*.
//!
//! Each commit takes a block of the store's log, and a full log makes the database write all changed pages. With a commit for each
//! reading, that happens so often that a page is written for each of them.

use std::collections::VecDeque;

use crate::wire::ChangesFrame;

/// A hub coalesces the frames of its leaves once this many arrive within `WINDOW_MS`.
pub const COALESCING_FRAMES_COUNT_MIN: usize = 10;
const WINDOW_MS: u64 = 1_000;
/// Longest wait, in milliseconds. A late timer still stays within the 300 ms of the manual.
const WAIT_MS_MAX: u64 = 280;
/// More documents or bytes end the wait. A larger commit saves little, and a leaf must not wait for the memory of its frames.
const DOCUMENTS_COUNT_MAX: usize = 64;
const BYTES_MAX: usize = 32 * 1024;

#[derive(Debug)]
pub(crate) struct WriteCoalescer {
    frames_count_min: usize,
    /// When the last frames of leaves have arrived.
    arrivals_ms: VecDeque<u64>,
    waiting: Option<CoalescedWrites>,
}

#[derive(Debug)]
struct CoalescedWrites {
    until_ms: u64,
    documents_count: usize,
    bytes: usize,
}

impl WriteCoalescer {
    pub(crate) fn new(frames_count_min: usize) -> Self {
        Self { frames_count_min, arrivals_ms: VecDeque::new(), waiting: None }
    }

    /// Records new writes of a leaf. Returns whether they can wait.
    pub(crate) fn add(&mut self, now_ms: u64, changes: &ChangesFrame) -> bool {
        self.arrivals_ms.retain(|at_ms| now_ms < at_ms + WINDOW_MS);
        self.arrivals_ms.push_front(now_ms);
        self.arrivals_ms.truncate(self.frames_count_min);
        if self.arrivals_ms.len() < self.frames_count_min {
            return false;
        }
        let waiting = self.waiting.get_or_insert(CoalescedWrites {
            until_ms: now_ms + WAIT_MS_MAX,
            documents_count: 0,
            bytes: 0,
        });
        waiting.documents_count += changes.documents.len();
        waiting.bytes += changes.documents.iter().map(|(_, chunks)| chunks.len()).sum::<usize>();
        waiting.documents_count <= DOCUMENTS_COUNT_MAX && waiting.bytes <= BYTES_MAX
    }

    /// Ends the wait. Returns whether any writes have waited.
    pub(crate) fn end(&mut self) -> bool {
        self.waiting.take().is_some()
    }

    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        self.waiting.as_ref().map(|waiting| waiting.until_ms)
    }
}
