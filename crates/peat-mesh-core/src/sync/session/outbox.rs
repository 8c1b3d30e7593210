//! Frames on their way to one peer: those that wait here, and those that the connection has accepted.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::limits;
use crate::wire::{FarFrame, Frame, HubFrame, Lane, RowFrame, WithdrawalFrame};

/// Smaller requests pass a reconciliation on a far connection, in bytes. They can be for a new change.
const QUICK_REQUEST_BYTES_MAX: usize = 1024;

/// An encoded frame, and its part in the reconciliation.
#[derive(Debug, Clone)]
pub(crate) struct Encoded {
    pub(crate) bytes: Bytes,
    pub(crate) part: FrameRole,
    /// The lane on a far connection.
    pub(crate) lane: Lane,
}

/// What a frame to a peer means for the reconciliation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FrameRole {
    /// Nothing.
    None,
    /// Starts a reconciliation.
    Probe,
    /// Ends the reconciliation: both ends are equal.
    Equal,
    /// Ends the reconciliation: the ends differ, and this node does not look for the difference now.
    Declined,
    /// Reports a difference, and requests this many documents.
    Difference { requested: u64 },
    /// Delivers missing changes.
    Repair,
}

impl From<&Frame> for Encoded {
    fn from(frame: &Frame) -> Self {
        let part = match frame {
            Frame::Probe { .. } => FrameRole::Probe,
            Frame::InStep { .. } => FrameRole::Equal,
            Frame::Declined => FrameRole::Declined,
            Frame::Ranges(_) | Frame::Items(_) => FrameRole::Difference { requested: 0 },
            Frame::Fetch(positions) => FrameRole::Difference { requested: positions.len() as u64 },
            Frame::Want(wants) => FrameRole::Difference { requested: wants.len() as u64 },
            Frame::Changes(changes) if changes.repair => FrameRole::Repair,
            _ => FrameRole::None,
        };
        let bytes = frame.encode();
        let lane = match frame {
            Frame::Scope(_) | Frame::Far(FarFrame::Site(_) | FarFrame::Have { is_done: false, .. }) => {
                Lane::Settings
            }
            Frame::Rows(RowFrame::Clock(_) | RowFrame::Time { .. }) => Lane::Settings,
            // The scope must not pass this frame.
            Frame::Hubs(HubFrame::Settings(_)) => Lane::Settings,
            // The standing of a leaf must not pass this one.
            Frame::Hubs(HubFrame::Interval(_) | HubFrame::LostFiles(_)) => Lane::Settings,
            Frame::Share(_)
            | Frame::Full(_)
            | Frame::Standing(_)
            | Frame::Renew { .. }
            | Frame::TryHubs(_)
            | Frame::HubsTried(_) => Lane::Settings,
            // Checkpoints keep their order with the frames that show which rows are missing.
            Frame::Rows(_) | Frame::Hubs(_) | Frame::Mirror => Lane::Compare,
            // These must not pass the requests that they take back.
            Frame::Later { .. } | Frame::Enough => Lane::Compare,
            Frame::Fleet(_) | Frame::FleetWant | Frame::Unverified { .. } => Lane::Backlog,
            Frame::Withdrawal(WithdrawalFrame::Question(_)) => Lane::Backlog,
            Frame::Withdrawal(_) => Lane::Settings,
            Frame::Want(_) if bytes.len() <= QUICK_REQUEST_BYTES_MAX => Lane::Fresh,
            // The end of a transfer must not pass older requests for its document.
            Frame::Far(_) => Lane::Compare,
            _ if part == FrameRole::None => Lane::Fresh,
            _ => Lane::Compare,
        };
        Self { bytes, part, lane }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// Answers that wait for room in the send window.
    waiting: VecDeque<Encoded>,
    waiting_bytes: usize,
    /// Bytes that the connection has accepted and not sent yet.
    unsent_bytes: usize,
    /// Bytes that wait in the quick lanes of a far connection.
    pub(crate) queued_bytes: usize,
    /// Time since which no data has left, although some is unsent.
    unsent_since_ms: Option<u64>,
    /// Bytes of all frames that were passed to the connection.
    sent_bytes: u64,
    /// Whether changes were not pushed because the send window was full.
    has_missed_push: bool,
    /// Time at which the peer last had an unsent answer.
    owed_at_ms: u64,
    is_answer_unsent: bool,
}

impl Outbox {
    pub(crate) fn new(now_ms: u64) -> Self {
        Self { owed_at_ms: now_ms, ..Self::default() }
    }

    /// Records that a frame was passed to the connection.
    pub(crate) fn passed(&mut self, now_ms: u64, frame: &[u8]) {
        self.unsent_since_ms.get_or_insert(now_ms);
        self.unsent_bytes += limits::frame_cost_bytes(frame.len());
        self.sent_bytes += frame.len() as u64;
    }

    /// Records that data has left. Returns whether changes that were not pushed can be sent now.
    pub(crate) fn left(&mut self, now_ms: u64, bytes: usize) -> bool {
        self.unsent_bytes = self.unsent_bytes.saturating_sub(bytes);
        self.unsent_since_ms = (self.unsent_bytes > 0).then_some(now_ms);
        if self.unsent_bytes == 0 && std::mem::take(&mut self.is_answer_unsent) {
            self.owed_at_ms = now_ms;
        }
        self.unsent_bytes < limits::SEND_WINDOW_BYTES / 4 && std::mem::take(&mut self.has_missed_push)
    }

    /// Returns whether the peer does not read what it gets.
    pub(crate) fn is_full(&self) -> bool {
        self.unsent_bytes() > limits::SEND_WINDOW_BYTES
    }

    pub(crate) fn has_room_for(&self, bytes: usize) -> bool {
        self.unsent_bytes() + bytes <= limits::SEND_WINDOW_BYTES
    }

    /// Returns whether a new change can be pushed. If not, requested documents are sent first, and the next reconciliation
    /// delivers the change.
    pub(crate) fn may_push(&mut self, bytes: usize) -> bool {
        self.has_missed_push |= self.unsent_bytes > 0 && !self.has_room_for(bytes);
        !self.has_missed_push
    }

    /// Records that something was dropped that the next reconciliation must deliver.
    pub(crate) fn miss_push(&mut self) {
        self.has_missed_push = true;
    }

    pub(crate) fn unsent_bytes(&self) -> usize {
        self.unsent_bytes + self.queued_bytes
    }

    /// Returns whether the connection accepts another piece or receipt.
    pub(crate) fn accepts_piece(&self) -> bool {
        self.unsent_bytes < limits::SEND_WINDOW_BYTES / 4
    }

    /// Returns the size of everything that has not left yet.
    pub(crate) fn total_bytes(&self) -> usize {
        self.unsent_bytes() + self.waiting_bytes
    }

    pub(crate) fn sent_bytes(&self) -> u64 {
        self.sent_bytes
    }

    pub(crate) fn wait(&mut self, frame: Encoded) {
        self.waiting_bytes += limits::frame_cost_bytes(frame.bytes.len());
        self.waiting.push_back(frame);
    }

    /// Returns the next waiting answer if so little is unsent that it does not delay new changes.
    pub(crate) fn next(&mut self) -> Option<Encoded> {
        if self.unsent_bytes >= limits::REPAIR_WINDOW_BYTES {
            return None;
        }
        let frame = self.waiting.pop_front()?;
        self.waiting_bytes -= limits::frame_cost_bytes(frame.bytes.len());
        Some(frame)
    }

    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Records that an answer will follow at once.
    pub(crate) fn answered(&mut self, now_ms: u64) {
        (self.owed_at_ms, self.is_answer_unsent) = (now_ms, true);
    }

    /// Returns the time at which the last answer has left. `None` while anything is unsent.
    pub(crate) fn owed_until_ms(&self) -> Option<u64> {
        let owes = self.unsent_bytes() > 0 || self.has_missed_push;
        (!owes).then_some(self.owed_at_ms)
    }

    /// Returns when the peer has read nothing for too long.
    pub(crate) fn not_reading_at_ms(&self) -> Option<u64> {
        Some(self.unsent_since_ms? + limits::NOT_READING_MS_MAX)
    }

    #[cfg(test)]
    pub(crate) fn fill(&mut self, unsent_bytes: usize) {
        self.unsent_bytes = unsent_bytes;
    }
}
