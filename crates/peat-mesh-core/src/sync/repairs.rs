//! Documents that reconciliation sends to one peer, and those that it has delivered here.

use super::queue::Queue;
use crate::limits;
use crate::read::ReadRequest;
use crate::scope::Collections;

#[derive(Debug, Default)]
pub(super) struct Repairs {
    queue: Queue,
    /// Documents that pass the others on a far connection.
    urgent: Queue,
    reads_count: usize,
    /// Why a document could not be sent to the peer.
    failure: Option<String>,
    received_documents: u64,
    repaired_documents: u64,
    /// Time at which reconciliation has last delivered a missing change.
    pub(super) repaired_ms: u64,
}

impl Repairs {
    pub(super) fn push(&mut self, request: ReadRequest, is_urgent: bool) {
        if is_urgent { self.urgent.push(request) } else { self.queue.push(request) }
    }

    /// Sends all `count` documents of these collections.
    pub(super) fn push_everything(&mut self, collections: Collections, count: u64) {
        if count > 0 {
            self.queue.push_everything(collections, count as usize);
        }
    }

    /// Forgets what the peer has requested, because other documents are compared from now on.
    pub(super) fn reset(&mut self) {
        (self.queue, self.urgent) = Default::default();
    }

    pub(super) fn is_busy(&self) -> bool {
        self.reads_count > 0 || self.queue.len() + self.urgent.len() > 0
    }

    /// Returns the next documents to read; `None` if there are none, or if enough reads are running. `is_backlog_due`: there is room for more than the
    /// urgent ones.
    pub(super) fn next(&mut self, is_backlog_due: bool) -> Option<Vec<ReadRequest>> {
        let queue =
            if self.urgent.is_ready() || !is_backlog_due { &mut self.urgent } else { &mut self.queue };
        if !queue.is_ready() || self.reads_count >= limits::ANSWERS_IN_FLIGHT_MAX {
            return None;
        }
        self.reads_count += 1;
        Some(queue.take())
    }

    /// Records a finished read, see [`Queue::put_back`].
    pub(super) fn read(&mut self, rest: Vec<ReadRequest>, is_begun: bool, sent: (usize, usize)) {
        self.reads_count = self.reads_count.saturating_sub(1);
        self.queue.put_back(rest, is_begun, sent);
        if self.reads_count == 0 {
            self.queue.nothing_is_read();
        }
    }

    pub(super) fn failed(&mut self, reason: String) {
        self.failure = Some(reason);
    }

    pub(super) fn failure(&self) -> Option<String> {
        self.failure.clone()
    }

    pub(super) fn received(&mut self, documents_count: usize) {
        self.received_documents += documents_count as u64;
    }

    /// Counts a missing change that reconciliation has delivered.
    pub(super) fn repaired(&mut self, now_ms: u64) {
        self.repaired_ms = now_ms;
        self.repaired_documents += 1;
    }

    /// Returns the numbers of documents that wait to be sent, were received, and were repaired.
    pub(super) fn counts(&self) -> [u64; 3] {
        [self.queue.len() as u64, self.received_documents, self.repaired_documents]
    }
}
