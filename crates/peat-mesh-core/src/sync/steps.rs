//! Progress of a session towards being in sync: its reconciliations, their cost and their results.
//!
//! A reconciliation starts with a probe and ends when one end reports that both are equal.

use super::outbox::{Encoded, Part};
use crate::index::fingerprints::{Prefix, Summary};
use crate::wire::{Changes, Frame, HEADER_BYTES, Want};

/// Shortest time between two reconciliations while a caller waits, in milliseconds. Doubles after each reconciliation
/// that changed nothing.
const HURRY_MS: u64 = 20;
/// Most doublings of [`HURRY_MS`].
const HURRY_DOUBLINGS_MAX: u32 = 6;

/// One reconciliation: two nodes compare fingerprints and exchange what differs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reconciliation {
    /// Time of the first frame, on the engine's clock.
    pub began_ms: u64,
    /// Time at which both ends were found equal, on the engine's clock. `None` until then.
    pub ended_ms: Option<u64>,
    /// Number of answers from the peer.
    pub rounds: u32,
    /// Size of all frames sent to the peer, in bytes.
    pub bytes_sent: u64,
    /// Size of all frames received from the peer, in bytes.
    pub bytes_received: u64,
}

/// Progress of a session towards being in sync.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct LinkSync {
    /// Whether both ends are in sync: the last reconciliation covered the current documents, and all received changes
    /// are committed.
    pub in_step: bool,
    /// The running reconciliation.
    pub current: Option<Reconciliation>,
    /// The last finished reconciliation.
    pub last: Option<Reconciliation>,
    /// Documents that this node has requested and not received yet.
    pub documents_to_receive: u64,
    /// Time of this node's last probe, on the engine's clock. `None` if the peer has answered.
    pub asked_ms: Option<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Steps {
    current: Option<Reconciliation>,
    last: Option<Reconciliation>,
    /// Whether this node sent the last frame of the reconciliation.
    is_our_turn_over: bool,
    documents_to_receive: u64,
    /// Summary of all documents when both ends were last found equal. `None` if a difference was found since.
    equal_with: Option<Summary>,
    /// Number of reconciliations that this node has started.
    asked: u64,
    /// Number of the last reconciliation that found both ends equal.
    equal: u64,
    asked_at_ms: u64,
    is_waiting: bool,
}

impl Steps {
    pub(super) fn view(&self, in_step: bool) -> LinkSync {
        LinkSync {
            in_step,
            current: self.current,
            last: self.last,
            documents_to_receive: self.documents_to_receive,
            asked_ms: self.is_waiting.then_some(self.asked_at_ms),
        }
    }

    /// Returns the number of reconciliations that this node has started.
    pub(super) fn asked_count(&self) -> u64 {
        self.asked
    }

    /// Returns whether a reconciliation after the first `asked` ones found both ends equal.
    pub(super) fn was_equal_after(&self, asked: u64) -> bool {
        self.equal > asked
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    pub(super) fn is_equal_with(&self, all: Summary) -> bool {
        self.equal_with == Some(all)
    }

    /// Returns the earliest time of the next reconciliation for a waiting caller. `None` until the last probe is
    /// answered.
    pub(super) fn may_ask_at(&self, futile: u32) -> Option<u64> {
        let wait = HURRY_MS << futile.min(HURRY_DOUBLINGS_MAX);
        (!self.is_waiting).then_some(if self.asked == 0 { 0 } else { self.asked_at_ms + wait })
    }

    /// Discards the progress, because other documents are compared from now on.
    pub(super) fn begin_again(&mut self) {
        *self = Self { asked: self.asked, equal: self.equal, last: self.last, ..Self::default() };
    }

    /// Records that this node sends a probe.
    pub(super) fn asked(&mut self, now_ms: u64) {
        self.asked += 1;
        (self.asked_at_ms, self.is_waiting) = (now_ms, true);
    }

    /// Records that both ends are equal. `is_ours`: this node's probe found it, not the peer's.
    pub(super) fn equal(&mut self, now_ms: u64, with: Option<Summary>, is_ours: bool) {
        self.equal_with = with;
        self.documents_to_receive = 0;
        if is_ours {
            self.equal = self.asked;
        }
        if let Some(mut done) = self.current.take() {
            done.ended_ms = Some(now_ms);
            self.last = Some(done);
        }
    }

    /// Records an incoming frame.
    pub(super) fn received(&mut self, now_ms: u64, frame: &Frame) {
        match frame {
            Frame::Probe { all, .. } if self.equal_with == Some(*all) => {}
            Frame::InStep { .. } => {}
            Frame::Probe { .. } | Frame::Ranges(_) | Frame::Items(_) | Frame::Fetch(_) | Frame::Want(_) => {
                self.equal_with = None;
            }
            Frame::Changes(changes) if changes.repair => {
                let count = changes.documents.len() as u64;
                self.documents_to_receive = self.documents_to_receive.saturating_sub(count);
            }
            _ => return,
        }
        self.is_waiting &= matches!(frame, Frame::Probe { .. });
        let is_answer = std::mem::take(&mut self.is_our_turn_over);
        let current = self.current(now_ms);
        current.bytes_received += frame_bytes(frame) as u64;
        current.rounds += u32::from(is_answer || current.rounds == 0);
    }

    /// Records an outgoing frame.
    pub(super) fn sent(&mut self, now_ms: u64, frame: &Encoded) {
        let bytes = frame.bytes.len() as u64;
        match frame.part {
            Part::None => return,
            // `equal` has recorded the end already.
            Part::Equal => {
                if let Some(last) = &mut self.last {
                    last.bytes_sent += bytes;
                }
                return;
            }
            Part::Difference { requested } => {
                self.equal_with = None;
                self.documents_to_receive += requested;
            }
            Part::Probe | Part::Repair | Part::Declined => {}
        }
        self.is_our_turn_over = true;
        self.current(now_ms).bytes_sent += bytes;
    }

    fn current(&mut self, now_ms: u64) -> &mut Reconciliation {
        self.current.get_or_insert(Reconciliation { began_ms: now_ms, ..Reconciliation::default() })
    }
}

/// Returns the approximate size of a reconciliation frame, in bytes.
fn frame_bytes(frame: &Frame) -> usize {
    let sparse = |parts: &[Option<[u8; 4]>]| 2 + 4 * parts.iter().flatten().count();
    let want =
        |want: &Want| 4 + want.doc.as_str().len() + 32 * (want.heads.as_slice().len() + want.have.len());
    let prefix = |prefix: Prefix| 2 + usize::from(prefix.depth()).div_ceil(2);
    HEADER_BYTES
        + match frame {
            Frame::Probe { .. } => 18,
            Frame::InStep { .. } => 4,
            Frame::Ranges(groups) => groups.iter().map(|it| prefix(it.prefix) + sparse(&it.parts)).sum(),
            Frame::Items(ranges) => ranges.iter().map(|it| prefix(it.prefix) + 24 * it.items.len()).sum(),
            Frame::Fetch(positions) => 2 + 16 * positions.len(),
            Frame::Want(wants) => wants.iter().map(want).sum(),
            Frame::Changes(Changes { documents, .. }) => {
                documents.iter().map(|(doc, chunks)| 4 + doc.as_str().len() + chunks.len()).sum()
            }
            _ => 0,
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_difference_ends_being_in_sync() {
        let all = Summary { count: 1, ..Summary::EMPTY };
        let mut steps = Steps::default();
        steps.asked(0);
        steps.equal(1, Some(all), true);
        assert!(steps.is_equal_with(all) && steps.was_equal_after(0));
        steps.received(2, &Frame::Probe { round: 1, all });
        assert!(steps.is_equal_with(all));
        steps.received(3, &Frame::Probe { round: 2, all: Summary::EMPTY });
        assert!(!steps.is_equal_with(all));
    }
}
