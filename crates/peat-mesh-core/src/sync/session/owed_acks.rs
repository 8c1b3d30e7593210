//! Acks that peers have requested: "this node has these heads of the document on disk".
//!
//! If the document has exactly these heads, the ack is sent immediately. Otherwise the request waits, and is checked
//! after each commit of the document. The heads may also be in the history of the document. Then the document is read
//! from the store, in parallel to the writer.

use std::collections::{HashMap, HashSet, VecDeque};

use super::PendingChanges;
use crate::heads::Heads;
use crate::id::DocId;
use crate::index::fingerprints::HeadsHash;
use crate::limits;
use crate::read::ReadRequest;

/// The waiting requests of one peer.
#[derive(Debug, Default)]
pub(crate) struct OwedAcks {
    waiting: VecDeque<OwedAck>,
    /// Number of heads in all waiting requests.
    heads_count: usize,
    is_reading: bool,
}

#[derive(Debug)]
struct OwedAck {
    id: u64,
    doc: DocId,
    heads: Heads,
    /// Number of changes that the peer sent before the request. The requested heads are most likely among them.
    after: u64,
    /// Whether the current version of the document is unread.
    is_unread: bool,
}

/// What to do now for the requests of a peer.
#[derive(Debug, Default)]
pub(crate) struct AckWork {
    /// Requests whose heads are on disk.
    pub(crate) confirmed: Vec<u64>,
    /// Documents whose history must be read, to find the heads of other requests.
    pub(crate) reads: Vec<ReadRequest>,
}

impl OwedAcks {
    /// Adds a request of the peer. `here` is the state of the document on this node.
    pub(crate) fn requested(
        &mut self,
        id: u64,
        doc: DocId,
        heads: Heads,
        here: Option<HeadsHash>,
        pending: PendingChanges,
    ) -> AckWork {
        if heads.is_empty() {
            return AckWork::default();
        }
        if here == Some(HeadsHash::of(&heads)) {
            return AckWork { confirmed: vec![id], reads: Vec::new() };
        }
        self.push(OwedAck { id, doc, heads, after: pending.received, is_unread: here.is_some() });
        self.next(Vec::new(), pending)
    }

    /// Checks the requests for documents that a commit has changed. `touched` has the new heads. `has_merged` knows
    /// earlier versions of rows.
    pub(crate) fn committed(
        &mut self,
        touched: &HashMap<DocId, Heads>,
        has_merged: impl Fn(&DocId, &Heads) -> bool,
        pending: PendingChanges,
    ) -> AckWork {
        let confirmed = self.take(|owed| {
            if has_merged(&owed.doc, &owed.heads) {
                return true;
            }
            let Some(here) = touched.get(&owed.doc) else { return false };
            owed.is_unread = true;
            owed.heads.are_among(here)
        });
        self.next(confirmed, pending)
    }

    /// Processes finished reads. `held` has the id of each request, and whether the heads are on disk.
    pub(crate) fn read(&mut self, held: &[(u64, bool)], pending: PendingChanges) -> AckWork {
        self.is_reading = false;
        let held: HashSet<u64> = held.iter().filter(|(_, is_held)| *is_held).map(|(id, _)| *id).collect();
        let confirmed = self.take(|owed| held.contains(&owed.id));
        self.next(confirmed, pending)
    }

    /// Removes the requests that get no ack. Returns whether there were any.
    pub(crate) fn refuse(&mut self, is_refused: impl Fn(u64, &DocId, &Heads) -> bool) -> bool {
        !self.take(|owed| is_refused(owed.id, &owed.doc, &owed.heads)).is_empty()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    fn next(&mut self, confirmed: Vec<u64>, pending: PendingChanges) -> AckWork {
        AckWork { confirmed, reads: self.next_reads(pending.committed) }
    }

    fn push(&mut self, owed: OwedAck) {
        self.heads_count += owed.heads.as_slice().len();
        self.waiting.push_back(owed);
        while self.waiting.len() > limits::CONFIRMS_PER_LINK_MAX
            || self.heads_count > limits::CONFIRM_HEADS_PER_LINK_MAX
        {
            let Some(oldest) = self.waiting.pop_front() else { return };
            self.heads_count -= oldest.heads.as_slice().len();
        }
    }

    /// Removes the requests for which `is_held` returns `true`. Returns their ids.
    fn take(&mut self, mut is_held: impl FnMut(&mut OwedAck) -> bool) -> Vec<u64> {
        let mut held = Vec::new();
        let heads_count = &mut self.heads_count;
        self.waiting.retain_mut(|owed| {
            let is_held = is_held(owed);
            if is_held {
                *heads_count -= owed.heads.as_slice().len();
                held.push(owed.id);
            }
            !is_held
        });
        held
    }

    /// Returns the next documents to read. `merged`: number of the peer's changes whose commit has finished.
    fn next_reads(&mut self, merged: u64) -> Vec<ReadRequest> {
        if self.is_reading {
            return Vec::new();
        }
        let due = self.waiting.iter_mut().filter(|owed| owed.is_unread && owed.after <= merged);
        let reads: Vec<ReadRequest> = due
            .take(limits::ANSWER_BATCH_DOCUMENTS_MAX)
            .map(|owed| {
                owed.is_unread = false;
                let OwedAck { id, doc, heads, .. } = owed;
                ReadRequest::Holds { id: *id, doc: doc.clone(), heads: heads.clone() }
            })
            .collect();
        self.is_reading = !reads.is_empty();
        reads
    }
}

#[cfg(test)]
mod tests;
