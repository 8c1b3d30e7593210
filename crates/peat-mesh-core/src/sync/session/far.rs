//! One end of a far connection: decides in which lane a frame crosses, and when the link is calm enough to reconcile.
//!
//! `lanes` orders and compresses frames, and `window` keeps few of them on the way. `large` sends large changes in parts, `urgent`
//! knows what passes a backlog, and `inbound` is the receiving side.

mod compression;
mod inbound;
mod lanes;
mod large;
#[cfg(test)]
mod tests;
mod urgent;
mod window;

use std::collections::{BTreeMap, HashMap};

use bytes::Bytes;
use inbound::Inbound;
use lanes::{Flow, LaneWriter};
use large::LargeSender;
use window::FlightWindow;

use crate::id::DocId;
use crate::limits;
use crate::parts::{PartJob, PartResult};
use crate::read::{ReadReply, ReadRequest};
use crate::sync::view::LinkLoad;
use crate::wire::{FarFrame, Frame, Lane, LanePiece, Want};

pub(crate) use inbound::Crossed;
pub use lanes::LaneReader;
pub(crate) use urgent::{FRESH_COUNT_MAX, UrgentDocuments, is_setting};

/// Further changes of a collection are a backlog while this many of its bytes wait as new changes.
const FRESH_FLOW_BYTES_MAX: usize = 128 * 1024;
/// Further changes are a backlog while this many bytes of all collections wait in a faster lane.
const FRESH_BYTES_MAX: usize = 512 * 1024;
/// Most bytes that wait in the backlog. One collection can have half of them. Reconciliation delivers the rest.
const BACKLOG_BYTES_MAX: usize = 8 * 1024 * 1024;
/// More documents are read while fewer bytes of repairs wait.
const REPAIR_BYTES_MIN: usize = 512 * 1024;
/// Most requests for urgent documents that are remembered between two reconciliations.
const HURRIED_COUNT_MAX: usize = 1024;
/// An exchange has ended after this pause and a round trip, in milliseconds.
const CALM_MS: u64 = 300;
/// Longest pause that is awaited, in milliseconds. After an outage, the last round trip was much longer.
const CALM_MS_MAX: u64 = 3_000;
/// Most large documents that can wait on a calm link. Each reconciliation lists them again.
const CALM_LARGE_COUNT_MAX: usize = 32;
/// Longest time for which a reconciliation waits for a pause, in milliseconds.
const OVERDUE_MS: u64 = 30_000;

/// Changes that wait together: their lane, their flow, and the documents.
pub(crate) type Sorted = (LanePlace, Vec<(DocId, Bytes)>);

/// Where frames wait.
#[derive(Debug, Clone)]
pub(crate) struct LanePlace(Lane, Flow);

impl LanePlace {
    /// Returns the place of an encoded frame without documents.
    pub(crate) fn of(lane: Lane, frame: &[u8]) -> Self {
        // Frames about the session keep their order.
        Self(lane, Flow::Kind(if lane == Lane::Fresh { frame[0] } else { 0 }))
    }
}

#[derive(Debug)]
pub(crate) struct FarLink {
    lanes: LaneWriter,
    window: FlightWindow,
    large: LargeSender,
    pub(crate) inbound: Inbound,
    jobs: Vec<PartJob>,
    /// The last request for each urgent document in this reconciliation, and whether its answer was sent.
    hurried: HashMap<DocId, (ReadRequest, bool)>,
    /// Collections whose backlog was full. Their bulk waits for the next reconciliation, so that the backlog runs empty.
    overflowed: Vec<Flow>,
    /// The last time at which a backlog or a frame about a difference has crossed.
    busy_ms: Option<u64>,
    /// Time since which a reconciliation waits only for a pause.
    waiting_since_ms: Option<u64>,
    /// Mean size of the documents in the last read.
    document_bytes: usize,
}

impl FarLink {
    pub(crate) fn new(now_ms: u64) -> Self {
        Self {
            lanes: LaneWriter::default(),
            window: FlightWindow::new(now_ms),
            large: LargeSender::default(),
            inbound: Inbound::default(),
            jobs: Vec::new(),
            hurried: HashMap::new(),
            overflowed: Vec::new(),
            busy_ms: None,
            waiting_since_ms: None,
            document_bytes: 0,
        }
    }

    pub(crate) fn push(&mut self, LanePlace(lane, flow): LanePlace, frame: Bytes) {
        self.lanes.push(lane, flow, frame);
    }

    /// Sorts new changes into lanes. Leaves out large ones, which the peer requests, and those for which there is no room.
    pub(crate) fn sort_new(&mut self, mut documents: Vec<(DocId, Bytes)>) -> Vec<Sorted> {
        documents.retain(|(doc, chunks)| {
            // The peer cannot use a small change before the large one that it follows.
            let is_large = chunks.len() > limits::SMALL_CHANGE_BYTES_MAX || self.large.has(doc);
            if is_large {
                self.large.postpone(doc, chunks.len());
            }
            !is_large
        });
        let mut sorted = self.sort(documents);
        sorted.retain(|(LanePlace(lane, flow), _)| {
            if *lane != Lane::Backlog {
                return true;
            }
            if self.lanes.flow_bytes(*lane, flow) >= BACKLOG_BYTES_MAX / 2 && !self.overflowed.contains(flow)
            {
                self.overflowed.push(flow.clone());
            }
            !self.overflowed.contains(flow) && self.lanes.bytes(&[*lane]) < BACKLOG_BYTES_MAX
        });
        sorted
    }

    fn sort(&self, documents: Vec<(DocId, Bytes)>) -> Vec<Sorted> {
        let mut collections: BTreeMap<Box<str>, Vec<(DocId, Bytes)>> = BTreeMap::new();
        for (doc, chunks) in documents {
            collections.entry(doc.collection().into()).or_default().push((doc, chunks));
        }
        let place = |(name, documents): (Box<str>, Vec<(DocId, Bytes)>)| {
            let lane = if is_setting(&documents[0].0) { Lane::Settings } else { Lane::Fresh };
            let flow = Flow::Collection(name);
            let bytes: usize = documents.iter().map(|(_, chunks)| chunks.len()).sum();
            let is_bulk = documents.len() > FRESH_COUNT_MAX
                || self.lanes.flow_bytes(lane, &flow) + bytes > FRESH_FLOW_BYTES_MAX;
            let is_backlog = lane == Lane::Fresh && is_bulk || self.lanes.bytes(&[lane]) >= FRESH_BYTES_MAX;
            (LanePlace(if is_backlog { Lane::Backlog } else { lane }, flow), documents)
        };
        collections.into_iter().map(place).collect()
    }

    /// Takes the changes of a read, and sorts the small ones into lanes. Also takes the requests for the rest of large documents.
    pub(crate) fn sort_read(&mut self, answer: &mut ReadReply) -> Vec<Sorted> {
        let (mut urgent, mut others) = (Vec::new(), Vec::new());
        for changes in std::mem::take(&mut answer.changes).chunk_by(|(a, _), (b, _)| a == b) {
            let doc = &changes[0].0;
            let rest = answer
                .rest
                .iter()
                .position(|rest| matches!(rest, ReadRequest::Rest { doc: of, .. } if of == doc));
            if rest.is_some()
                || changes.iter().any(|(_, chunks)| chunks.len() > limits::SMALL_CHANGE_BYTES_MAX)
            {
                self.hurried.remove(doc);
                let rule = answer.rules.iter().find(|rule| rule.doc.key() == doc.collection());
                let changes = changes.iter().map(|(_, chunks)| chunks.clone()).collect();
                self.jobs.extend(self.large.add(
                    doc,
                    changes,
                    rule,
                    rest.map(|index| answer.rest.remove(index)),
                ));
                continue;
            }
            match self.hurried.get_mut(doc).map(|(_, is_sent)| std::mem::replace(is_sent, true)) {
                Some(false) => urgent.extend_from_slice(changes),
                // The document has passed this backlog.
                Some(true) => {}
                None => others.extend_from_slice(changes),
            }
        }
        let bytes: usize = others.iter().map(|(doc, chunks)| doc.as_str().len() + chunks.len()).sum();
        self.document_bytes = bytes.checked_div(others.len()).unwrap_or(self.document_bytes);
        let mut sorted = self.sort(urgent);
        sorted.push((LanePlace(Lane::Backlog, Flow::Repairs), others));
        sorted
    }

    /// Records a request of the peer. Returns `false` if its answer is on the way.
    pub(crate) fn is_new(&mut self, request: &ReadRequest, is_urgent: bool) -> bool {
        let (ReadRequest::Whole(doc) | ReadRequest::Want(Want { doc, .. })) = request else { return true };
        if self.large.has(doc) || self.hurried.get(doc).is_some_and(|(last, _)| last == request) {
            return false;
        }
        self.hurried.remove(doc);
        if is_urgent && self.hurried.len() < HURRIED_COUNT_MAX {
            self.hurried.insert(doc.clone(), (request.clone(), false));
        }
        true
    }

    /// Returns whether there is room for urgent documents, and whether there is room for others.
    pub(crate) fn may_read(&self) -> (bool, bool) {
        let has_room = self.lanes.bytes(&[Lane::Backlog]) < 2 * BACKLOG_BYTES_MAX;
        (has_room, has_room && self.lanes.flow_bytes(Lane::Backlog, &Flow::Repairs) < REPAIR_BYTES_MIN)
    }

    /// Returns whether small documents that were read for the peer wait.
    pub(crate) fn has_repairs(&self) -> bool {
        self.lanes.flow_bytes(Lane::Backlog, &Flow::Repairs) > 0
    }

    /// Returns whether nothing waits, and the peer has sent receipts for all that has left.
    pub(crate) fn is_received(&self) -> bool {
        self.queued_bytes() + self.bulk_bytes() == 0 && self.window.awaited_bytes() == 0
    }

    /// Drops the backlog and large changes, because another connection carries them.
    pub(crate) fn stand_by(&mut self) {
        self.lanes.drop_documents(Lane::Backlog);
        self.large.clear();
        self.reconciling();
    }

    /// Records that a frame about a difference was sent.
    pub(crate) fn busy(&mut self, now_ms: u64) {
        self.busy_ms = Some(now_ms);
    }

    /// Returns whether a reconciliation can begin. During another one, or a backlog, it would request what is on its way.
    pub(crate) fn is_calm(&mut self, now_ms: u64) -> bool {
        if self.lanes.bytes(&[Lane::Compare, Lane::Backlog]) > 0 {
            return false;
        }
        let pause_ms = (CALM_MS + self.window.rtt_ms()).min(CALM_MS_MAX);
        let has_paused = self.busy_ms.is_none_or(|busy_ms| now_ms >= busy_ms + pause_ms);
        has_paused && self.large_count() <= CALM_LARGE_COUNT_MAX && self.lanes.bytes(&[Lane::Fresh]) == 0
            || now_ms >= *self.waiting_since_ms.get_or_insert(now_ms) + OVERDUE_MS
    }

    /// Records that a reconciliation begins.
    pub(crate) fn reconciling(&mut self) {
        self.waiting_since_ms = None;
        self.hurried.clear();
        self.overflowed.clear();
    }

    /// Returns the frames that a piece completes.
    ///
    /// # Errors
    /// The reason, if the piece violates the protocol.
    pub(crate) fn piece(&mut self, now_ms: u64, piece: &LanePiece) -> Result<Vec<Crossed>, String> {
        self.note_piece(now_ms, piece);
        self.inbound.read(piece)
    }

    fn note_piece(&mut self, now_ms: u64, piece: &LanePiece) {
        if piece.lane == Lane::Backlog || piece.lane == Lane::Compare && !piece.ends_block {
            self.busy(now_ms);
        }
    }

    pub(crate) fn receipt(&mut self, now_ms: u64, peer_ms: u64) {
        self.window.confirmed(now_ms, peer_ms, self.lanes.bytes(&Lane::ALL) > 0);
    }

    /// Records what the peer has of a transfer. Returns the read for further changes of its document.
    pub(crate) fn have(&mut self, id: u64, is_done: bool, indexes: Vec<u64>) -> Option<ReadRequest> {
        self.large.skip(id, indexes);
        if is_done { self.large.done(id) } else { None }
    }

    /// Processes finished work on parts. Returns a frame if kept parts have completed it.
    ///
    /// # Errors
    /// The reason, if an offer violates the protocol.
    pub(crate) fn parts_done(&mut self, result: PartResult) -> Result<Option<Crossed>, String> {
        match result {
            PartResult::Split { id, parts, change_bytes, is_history } => {
                self.large.split(id, parts, change_bytes);
                if is_history {
                    self.large.demote(id);
                }
            }
            PartResult::IsHistory { id } => self.large.demote(id),
            PartResult::Found { id, parts } => return self.inbound.found(id, &parts),
        }
        Ok(None)
    }

    pub(crate) fn take_jobs(&mut self, now_ms: u64) -> impl Iterator<Item = PartJob> {
        self.jobs.drain(..).chain(self.inbound.jobs.drain(..)).chain(self.large.checks(now_ms))
    }

    /// Returns the large documents whose version the peer gets now, so that it requests them.
    pub(crate) fn take_postponed(&mut self, now_ms: u64) -> Vec<DocId> {
        self.large.take_postponed(now_ms, self.window.rtt_ms())
    }

    pub(crate) fn take_replies(&mut self) -> Vec<FarFrame> {
        std::mem::take(&mut self.inbound.replies)
    }

    /// Returns the next frame for the connection. `None` if none waits, or if enough is on its way.
    pub(crate) fn next(&mut self, now_ms: u64) -> Option<FarFrame> {
        if self.inbound.take_receipt() {
            return Some(FarFrame::Receipt { at_ms: now_ms });
        }
        for lane in [Lane::Large, Lane::History] {
            if self.lanes.bytes(&[lane]) == 0
                && let Some(frame) = self.large.next(lane)
            {
                self.lanes.push(lane, Flow::Repairs, Frame::Far(frame).encode());
            }
        }
        let piece = self.window.has_room(now_ms).then(|| self.lanes.next(now_ms, &mut self.window))??;
        self.note_piece(now_ms, &piece);
        Some(FarFrame::Piece(piece))
    }

    pub(crate) fn next_wakeup(&self) -> Option<u64> {
        self.large.next_wakeup()
    }

    /// Returns when the peer has sent no receipt for too long.
    pub(crate) fn not_reading_at_ms(&self) -> Option<u64> {
        self.window.not_reading_at_ms()
    }

    /// Returns the size of the waiting frames that count for the send window. The other lanes have their own limits.
    pub(crate) fn queued_bytes(&self) -> usize {
        self.lanes.bytes(&[Lane::Settings, Lane::Fresh, Lane::Compare])
    }

    /// Returns the size of the backlog and of large changes.
    pub(crate) fn bulk_bytes(&self) -> usize {
        self.lanes.bytes(&[Lane::Backlog, Lane::Large, Lane::History]) + self.large.unsent_bytes()
    }

    /// Returns about their size together with that of all pieces without a receipt, before the compression.
    pub(crate) fn unreceived_bytes(&self) -> usize {
        self.bulk_bytes() + self.lanes.plain_bytes(self.window.flight_bytes())
    }

    /// Returns how long the last receipt took, in milliseconds, or 0 before the first one.
    pub(crate) fn round_trip_ms(&self) -> u64 {
        self.window.rtt_ms()
    }

    pub(crate) fn large_count(&self) -> usize {
        self.large.documents_count()
    }

    /// Returns the status. `unread_count`: documents that the peer lacks and that are not read yet.
    pub(crate) fn load(&self, is_standby: bool, unread_count: u64) -> LinkLoad {
        let waiting =
            (self.queued_bytes() + self.bulk_bytes()) as u64 + unread_count * self.document_bytes as u64;
        let bytes_left = self.lanes.compressed_bytes(waiting) + self.window.awaited_bytes();
        let bytes_per_s = self.window.bytes_per_s();
        let ms_left = bytes_per_s.and_then(|speed| (bytes_left * 1_000).checked_div(speed));
        LinkLoad { is_standby, bytes_per_s, bytes_left, ms_left }
    }
}
