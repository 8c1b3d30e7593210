//! Documents that reconciliation still has to send to one peer, and counts of those that it has delivered here.
//!
//! Requests that find the queue full are dropped, and the next reconciliation finds them again. Large documents are read in parts,
//! one document at a time, and get as many bytes as all other documents together.

use std::collections::{HashMap, VecDeque};

use crate::id::DocId;
use crate::limits;
use crate::read::ReadRequest;
use crate::wire::Want;

/// Most requests whose repetition is recognized.
const ANSWERING_COUNT_MAX: usize = limits::ANSWER_BATCH_DOCUMENTS_MAX;

#[derive(Debug, Default)]
pub(crate) struct Repairs {
    queue: RepairQueue,
    /// Documents that pass the others on a far connection.
    urgent: RepairQueue,
    reads_count: usize,
    /// The requests of the peer that were read since no read was running. It repeats them if a read takes long.
    answering: HashMap<DocId, Want>,
    /// Why a document could not be sent to the peer.
    failure: Option<String>,
    received_documents: u64,
    repaired_documents: u64,
    sent_documents: u64,
    /// Time at which reconciliation has last delivered a missing change.
    pub(crate) repaired_ms: u64,
}

impl Repairs {
    pub(crate) fn push(&mut self, request: ReadRequest, is_urgent: bool) {
        if matches!(&request, ReadRequest::Want(want) if self.answering.get(&want.doc) == Some(want)) {
            return;
        }
        if is_urgent { self.urgent.push(request) } else { self.queue.push(request) }
    }

    /// Sends about `count` documents, by a request of which each read returns the rest.
    pub(crate) fn push_stream(&mut self, first: ReadRequest, count: u64) {
        let has_all = matches!(first, ReadRequest::After { .. });
        if count > 0 {
            self.queue.stream.get_or_insert(RepairStream {
                next: Some(first),
                left_count: count as usize,
                has_all,
            });
        }
    }

    pub(crate) fn is_streaming(&self) -> bool {
        self.queue.stream.is_some()
    }

    pub(crate) fn end_stream(&mut self) {
        self.queue.stream.take_if(|stream| !stream.has_all);
    }

    /// Forgets what the peer has requested, because other documents are compared from now on.
    pub(crate) fn reset(&mut self) {
        (self.queue, self.urgent, self.answering) = Default::default();
    }

    pub(crate) fn is_reading(&self) -> bool {
        self.reads_count > 0
    }

    pub(crate) fn is_busy(&self) -> bool {
        self.reads_count > 0 || self.queue.len() + self.urgent.len() > 0
    }

    /// Returns the next documents to read; `None` if there are none, or if enough reads are running. `is_backlog_due`: there is room for more than the
    /// urgent ones.
    pub(crate) fn next(&mut self, is_backlog_due: bool) -> Option<Vec<ReadRequest>> {
        let queue =
            if self.urgent.is_ready() || !is_backlog_due { &mut self.urgent } else { &mut self.queue };
        if !queue.is_ready() || self.reads_count >= limits::ANSWERS_IN_FLIGHT_MAX {
            return None;
        }
        self.reads_count += 1;
        let requests = queue.take();
        for request in &requests {
            if let ReadRequest::Want(want) = request
                && self.answering.len() < ANSWERING_COUNT_MAX
            {
                self.answering.insert(want.doc.clone(), want.clone());
            }
        }
        Some(requests)
    }

    /// Records a finished read, see [`RepairQueue::put_back`].
    pub(crate) fn read(&mut self, rest: Vec<ReadRequest>, is_begun: bool, sent: (usize, usize)) {
        self.reads_count = self.reads_count.saturating_sub(1);
        self.sent_documents += sent.0 as u64;
        self.queue.put_back(rest, is_begun, sent);
        if self.reads_count == 0 {
            self.queue.nothing_is_read();
            self.answering = HashMap::new();
        }
    }

    pub(crate) fn failed(&mut self, reason: String) {
        self.failure = Some(reason);
    }

    pub(crate) fn failure(&self) -> Option<String> {
        self.failure.clone()
    }

    pub(crate) fn received(&mut self, documents_count: usize) {
        self.received_documents += documents_count as u64;
    }

    /// Counts a missing change that reconciliation has delivered.
    pub(crate) fn repaired(&mut self, now_ms: u64) {
        self.repaired_ms = now_ms;
        self.repaired_documents += 1;
    }

    /// Returns the number of documents that were read for the peer.
    pub(crate) fn sent_count(&self) -> u64 {
        self.sent_documents
    }

    /// Returns the numbers of documents that wait to be sent, were received, and were repaired.
    pub(crate) fn counts(&self) -> [u64; 3] {
        [self.queue.len() as u64, self.received_documents, self.repaired_documents]
    }
}

/// Documents to send, without duplicates, in the order of the requests.
#[derive(Debug, Default)]
struct RepairQueue {
    order: VecDeque<DocId>,
    /// Large documents that are partly sent.
    begun: VecDeque<DocId>,
    /// The part of each document to send. `None` means the whole document, which saves memory while a new node joins.
    requests: HashMap<DocId, Option<Box<ReadRequest>>>,
    /// Size of the names and hashes in all requests.
    bytes: usize,
    /// The large document that is being read.
    reading: Option<DocId>,
    /// Bytes that large documents are ahead of all others.
    ahead_bytes: usize,
    stream: Option<RepairStream>,
}

/// Sends all documents to a peer that has none, or the backlog of a leaf. Both have an order, so no list is needed, and the peer's
/// store only appends.
#[derive(Debug)]
struct RepairStream {
    /// The next read; `None` while one is running.
    next: Option<ReadRequest>,
    /// The approximate number of documents that are left.
    left_count: usize,
    /// Whether it has every document.
    has_all: bool,
}

impl RepairQueue {
    fn len(&self) -> usize {
        self.requests.len() + self.stream.as_ref().map_or(0, |stream| stream.left_count.max(1))
    }

    /// Adds a request, unless the queue is full.
    fn push(&mut self, request: ReadRequest) {
        let Some(doc) = request.doc() else { return };
        let is_coming = self.stream.as_ref().is_some_and(|stream| stream.has_all)
            && matches!(request, ReadRequest::Whole(_));
        if is_coming || self.reading.as_ref() == Some(doc) {
            return;
        }
        match self.requests.get(doc).map(Option::as_deref) {
            // A request for the whole document includes all parts. A partly sent document continues where it stopped.
            Some(None | Some(ReadRequest::Rest { .. })) => {}
            // The answer to the peer's request shows what this node lacks.
            Some(_) if matches!(request, ReadRequest::Ask(_)) => {}
            Some(_) => _ = self.insert(request, false),
            None => {
                let doc = doc.clone();
                if self.insert(request, false) {
                    self.order.push_back(doc);
                }
            }
        }
    }

    /// Returns whether the queue had room.
    fn insert(&mut self, request: ReadRequest, is_forced: bool) -> bool {
        let Some(doc) = request.doc().cloned() else { return false };
        let old = self.requests.get(&doc).and_then(Option::as_deref).map_or(0, ReadRequest::bytes);
        let bytes = self.bytes - old + request.bytes();
        let is_full =
            self.requests.len() >= limits::QUEUE_DOCUMENTS_COUNT_MAX || bytes > limits::QUEUE_BYTES_MAX;
        if is_full && !is_forced {
            return false;
        }
        self.bytes = bytes;
        let part = (!matches!(request, ReadRequest::Whole(_))).then(|| Box::new(request));
        self.requests.insert(doc, part);
        true
    }

    /// Puts unanswered requests back after an answer with this number of documents and bytes. `is_begun`: the answer was part of a
    /// large document.
    fn put_back(&mut self, requests: Vec<ReadRequest>, is_begun: bool, (count, bytes): (usize, usize)) {
        if let Some(stream) = &mut self.stream {
            stream.left_count = stream.left_count.saturating_sub(count);
        }
        if is_begun {
            self.reading = None;
            self.ahead_bytes += bytes;
        } else {
            self.ahead_bytes = self.ahead_bytes.saturating_sub(bytes);
        }
        for request in requests.into_iter().rev() {
            let Some(doc) = request.doc().cloned() else {
                self.stream.iter_mut().for_each(|stream| stream.next = Some(request.clone()));
                continue;
            };
            let is_rest = matches!(request, ReadRequest::Rest { .. });
            match self.requests.get(&doc) {
                None => {
                    self.insert(request, true);
                    if is_rest { self.begun.push_back(doc) } else { self.order.push_front(doc) }
                }
                // The document was requested again during the read, but the peer already has this part.
                Some(_) if is_rest => {
                    self.insert(request, true);
                    self.order.retain(|other| *other != doc);
                    self.begun.push_back(doc);
                }
                Some(_) => {}
            }
        }
    }

    /// Returns the documents of the next read.
    fn take(&mut self) -> Vec<ReadRequest> {
        let may_begin = self.reading.is_none() && !self.begun.is_empty();
        let is_stream_next = self.stream.as_ref().is_some_and(|stream| stream.next.is_some());
        let is_begun = may_begin && (self.ahead_bytes == 0 || self.order.is_empty() && !is_stream_next);
        if !is_begun && self.order.is_empty() {
            return self.stream.iter_mut().filter_map(|stream| stream.next.take()).collect();
        }
        let docs: Vec<DocId> = if is_begun {
            self.begun.pop_front().into_iter().collect()
        } else {
            let count = limits::ANSWER_BATCH_DOCUMENTS_MAX.min(self.order.len());
            self.order.drain(..count).collect()
        };
        if is_begun {
            self.reading = docs.first().cloned();
        }
        let request = |doc| match self.requests.remove(&doc)? {
            Some(part) => Some(*part),
            None => Some(ReadRequest::Whole(doc)),
        };
        let requests: Vec<ReadRequest> = docs.into_iter().filter_map(request).collect();
        self.bytes -= requests.iter().map(ReadRequest::bytes).sum::<usize>();
        requests
    }

    /// Returns whether [`RepairQueue::take`] returns any documents now.
    fn is_ready(&self) -> bool {
        !self.order.is_empty()
            || self.reading.is_none() && !self.begun.is_empty()
            || self.stream.as_ref().is_some_and(|stream| stream.next.is_some())
    }

    /// Marks all reads as finished, even if they failed.
    fn nothing_is_read(&mut self) {
        self.reading = None;
        self.stream.take_if(|stream| stream.next.is_none());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::heads::{ChangeHash, Heads};
    use crate::wire::WantStage;

    fn doc(number: usize) -> DocId {
        format!("d/{number}").parse().unwrap()
    }

    fn want(number: usize, hashes: usize) -> ReadRequest {
        let heads = Heads::new((0..hashes).map(|n| ChangeHash([n as u8; 32])).collect());
        ReadRequest::Want(Want { doc: doc(number), stage: WantStage::Heads, heads, have: Vec::new() })
    }

    #[test]
    fn full_queue_drops_requests_until_it_has_room() {
        let mut queue = RepairQueue::default();
        for number in 0..limits::QUEUE_DOCUMENTS_COUNT_MAX + 10 {
            queue.push(ReadRequest::Whole(doc(number)));
        }
        assert_eq!(queue.len(), limits::QUEUE_DOCUMENTS_COUNT_MAX);
        assert_eq!(queue.take().len(), limits::ANSWER_BATCH_DOCUMENTS_MAX);
        queue.push(ReadRequest::Whole(doc(usize::MAX)));
        assert_eq!(queue.len(), limits::QUEUE_DOCUMENTS_COUNT_MAX - limits::ANSWER_BATCH_DOCUMENTS_MAX + 1);
    }

    #[test]
    fn size_of_queued_requests_is_limited() {
        let mut queue = RepairQueue::default();
        for number in 0..10_000 {
            queue.push(want(number, 256));
        }
        assert!(queue.bytes <= limits::QUEUE_BYTES_MAX && queue.bytes > limits::QUEUE_BYTES_MAX / 2);
        // A second request for a document replaces the first one.
        let before = queue.bytes;
        (0..1_000).for_each(|_| queue.push(want(0, 256)));
        assert_eq!(queue.bytes, before);
        while queue.is_ready() {
            queue.take();
        }
        assert_eq!((queue.bytes, queue.len()), (0, 0));
    }

    #[test]
    fn request_that_is_repeated_during_its_read_gets_one_answer() {
        let mut repairs = Repairs::default();
        repairs.push(want(0, 1), false);
        assert_eq!(repairs.next(true), Some(vec![want(0, 1)]));
        repairs.push(want(0, 1), false);
        assert_eq!(repairs.next(true), None);
        repairs.push(want(0, 2), false);
        assert_eq!(repairs.next(true), Some(vec![want(0, 2)]), "the peer has other heads now");
        (0..2).for_each(|_| repairs.read(Vec::new(), false, (1, 100)));
        repairs.push(want(0, 2), false);
        assert_eq!(repairs.next(true), Some(vec![want(0, 2)]), "the peer may have refused the answer");
    }

    #[test]
    fn large_documents_take_turns_with_small_ones() {
        let mut queue = RepairQueue::default();
        let count = 3 * limits::ANSWER_BATCH_DOCUMENTS_MAX + 100;
        (0..count).for_each(|number| queue.push(ReadRequest::Whole(doc(number))));
        let rest = |number| ReadRequest::Rest { doc: doc(number), have: Vec::new() };
        let is_rest = |requests: &[ReadRequest]| matches!(requests, [ReadRequest::Rest { .. }]);
        queue.put_back(vec![rest(count), rest(count + 1)], false, (0, 0));
        let begun = queue.take();
        assert!(is_rest(&begun), "{begun:?}");
        assert_eq!(
            queue.take().len(),
            limits::ANSWER_BATCH_DOCUMENTS_MAX,
            "only one large document is read at a time"
        );
        // A new request during the read does not restart the document.
        queue.push(ReadRequest::Whole(begun[0].doc().unwrap().clone()));
        queue.put_back(begun, true, (1, 1_000));
        assert_eq!(queue.take().len(), limits::ANSWER_BATCH_DOCUMENTS_MAX);
        queue.put_back(Vec::new(), false, (1, 600));
        assert_eq!(queue.take().len(), limits::ANSWER_BATCH_DOCUMENTS_MAX);
        queue.put_back(Vec::new(), false, (1, 600));
        assert!(is_rest(&queue.take()));
        assert_eq!(queue.len(), 100 + 1, "small and large documents that are left");
    }
}
