//! Limits what a peer may request, repeat and delay.
//!
//! Only numbers are stored: each range, document or change that this node names permits one request. Repeated and late requests do
//! no harm, and fit into a fixed slack.

use crate::index::fingerprints::Summary;
use crate::limits;
use crate::wire::Frame;

#[derive(Debug)]
pub(crate) struct RequestCredits {
    offered: Offered,
    rounds: Rounds,
    /// Summary of all documents in the peer's last probe that found a difference.
    theirs: Option<Summary>,
    /// Time since which a probe or scope has no answer.
    asked_since_ms: Option<u64>,
}

impl RequestCredits {
    pub(crate) fn new(now_ms: u64) -> Self {
        Self { offered: Offered::default(), rounds: Rounds::new(now_ms), theirs: None, asked_since_ms: None }
    }

    /// Records what an outgoing frame offers to the peer, and whether the peer must answer.
    pub(crate) fn sent(&mut self, now_ms: u64, frame: &Frame) {
        self.offered.sent(frame);
        match frame {
            Frame::Changes(_) => self.rounds.moved(),
            Frame::Probe { .. } | Frame::Scope(_) => _ = self.asked_since_ms.get_or_insert(now_ms),
            _ => {}
        }
    }

    /// Checks an incoming frame. Returns the cause if the frame violates the protocol. `is_settled`: both ends know what they may
    /// exchange.
    pub(crate) fn received(&mut self, frame: &Frame, is_settled: bool) -> Option<String> {
        let is_presence =
            matches!(frame, Frame::Presence(_) | Frame::PresenceOffer(_) | Frame::PresenceWant(_));
        let is_notice = matches!(
            frame,
            Frame::Bridge
                | Frame::Mirror
                | Frame::Enough
                | Frame::Fetching(_)
                | Frame::Full(_)
                | Frame::Withdrawal(_)
                | Frame::Fleet(_)
                | Frame::FleetWant
                | Frame::Standing(_)
                | Frame::Renew { .. }
                | Frame::TryHubs(_)
                | Frame::HubsTried(_)
        );
        if !is_presence
            && !is_notice
            && !matches!(frame, Frame::Gossip { .. } | Frame::Far(_) | Frame::Rows(_) | Frame::Hubs(_))
        {
            self.asked_since_ms = None;
        }
        if is_settled { self.offered.received(frame) } else { None }
    }

    /// Restarts the timeout for an answer, because the question may still be unsent.
    pub(crate) fn is_sending(&mut self, now_ms: u64) {
        self.asked_since_ms = self.asked_since_ms.map(|_| now_ms);
    }

    /// Records that documents of this node have changed, or are about to.
    pub(crate) fn moved(&mut self) {
        self.rounds.moved();
    }

    /// Records a probe of the peer that found a difference. Returns the cause if there were too many without progress. `may_differ`:
    /// permanent differences are normal in this session.
    pub(crate) fn compared(&mut self, now_ms: u64, theirs: Summary, may_differ: bool) -> Option<String> {
        let is_other = self.theirs.replace(theirs) != Some(theirs);
        self.rounds.round(now_ms, may_differ && is_other)
    }

    /// Returns when the peer has left a question without an answer for too long.
    pub(crate) fn not_answering_at_ms(&self) -> Option<u64> {
        Some(self.asked_since_ms? + limits::NOT_ANSWERING_MS_MAX)
    }
}

/// What the peer of one connection can still request.
#[derive(Debug, Default)]
struct Offered {
    /// Ranges that the peer can split or list.
    ranges: u64,
    /// Documents that the peer can fetch.
    positions: u64,
    /// Documents whose missing changes the peer can request.
    wants: u64,
    /// Requests beyond the offer since this node's last probe.
    beyond: u64,
}

impl Offered {
    /// Records what an outgoing frame offers.
    fn sent(&mut self, frame: &Frame) {
        match frame {
            Frame::Probe { .. } => {
                self.ranges += 1;
                self.beyond = 0;
            }
            Frame::Ranges(groups) => self.ranges += 16 * groups.len() as u64,
            Frame::Items(ranges) => {
                let items = ranges.iter().map(|range| range.items.len() as u64).sum::<u64>();
                // In a scoped session, the peer answers with one range for each document that it cannot request.
                self.ranges += items;
                self.positions += items;
                self.wants += items;
            }
            Frame::Want(wants) => {
                self.wants += wants.len() as u64;
                // The peer fetches an offered document that it lacks.
                self.positions += wants.len() as u64;
            }
            Frame::Changes(changes) => self.wants += changes.documents.len() as u64,
            Frame::Gossip { .. } => self.wants += limits::CHANGES_PER_FRAME_MAX as u64,
            _ => {}
        }
    }

    /// Counts the requests in an incoming frame. Returns the cause if there are too many.
    fn received(&mut self, frame: &Frame) -> Option<String> {
        let (left, named) = match frame {
            Frame::Ranges(groups) => (&mut self.ranges, groups.len()),
            Frame::Items(ranges) => (&mut self.ranges, ranges.len()),
            Frame::Fetch(positions) => (&mut self.positions, positions.len()),
            Frame::Want(wants) => (&mut self.wants, wants.len()),
            _ => return None,
        };
        let named = named as u64;
        self.beyond += named.saturating_sub(*left);
        *left = left.saturating_sub(named);
        (self.beyond > limits::UNOFFERED_COUNT_MAX).then(|| {
            format!(
                "{} requested ranges or documents were not offered, the limit is {} (last frame: {})",
                self.beyond,
                limits::UNOFFERED_COUNT_MAX,
                frame.name()
            )
        })
    }
}

/// Limits the reconciliations that a peer can start without progress.
#[derive(Debug)]
struct Rounds {
    /// Reconciliations without progress that the peer can still start.
    left: u32,
    /// Start of the current interval of [`limits::ROUND_FUTILE_EVERY_MS`].
    since_ms: u64,
    has_moved: bool,
    last_ms: Option<u64>,
}

impl Rounds {
    fn new(now_ms: u64) -> Self {
        Self { left: limits::ROUNDS_FUTILE_COUNT_MAX, since_ms: now_ms, has_moved: true, last_ms: None }
    }

    /// Records progress: a document was sent or received, or has changed on this node.
    fn moved(&mut self) {
        self.has_moved = true;
    }

    /// Counts a reconciliation of the peer that found a difference. Returns the cause if there were too many without
    /// progress.
    ///
    /// `is_excused`: permanent differences are normal in this session, and the peer's documents have changed since the
    /// last one.
    fn round(&mut self, now_ms: u64, is_excused: bool) -> Option<String> {
        let again = (now_ms - self.since_ms) / limits::ROUND_FUTILE_EVERY_MS;
        self.since_ms += again * limits::ROUND_FUTILE_EVERY_MS;
        self.left = self.left.saturating_add(again as u32).min(limits::ROUNDS_FUTILE_COUNT_MAX);
        let is_slow = self.last_ms.replace(now_ms).is_none_or(|last| now_ms >= last + ROUND_MS_MIN);
        if std::mem::take(&mut self.has_moved) || is_excused && is_slow {
            return None;
        }
        if self.left == 0 {
            return Some(format!(
                "more than {} reconciliations in a row without progress",
                limits::ROUNDS_FUTILE_COUNT_MAX
            ));
        }
        self.left -= 1;
        None
    }
}

/// Shortest time between two excused reconciliations, in milliseconds.
const ROUND_MS_MIN: u64 = 40;
