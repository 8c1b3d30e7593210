//! What one session knows about collections without history.

use std::sync::Arc;

use super::Session;
use super::clock::SessionClock;
use super::sent_rows::SentRows;
use crate::id::{DocId, NodeTag};
use crate::index::fingerprints::{Fingerprints, IdHash};
use crate::latest::{Lifetime, SharedRows};
use crate::read::ReadReply;
use crate::wire::KeyspacePrints;

/// How long an old row waits for the version of the peer, after the last repair of that peer, in milliseconds.
const DORMANT_MS: u64 = 10_000;

/// What one session knows about rows.
#[derive(Debug, Default)]
pub(crate) struct PeerRows {
    pub(crate) clock: SessionClock,
    /// Whether the peer knows what this node remembers.
    pub(crate) has_recalled: bool,
    /// Whether a running read began before the writer had corrected the dates of rows.
    pub(crate) has_undated_reads: bool,
    /// At a leaf: its last change at its last probe.
    pub(crate) probed_seq: u64,
    pub(crate) shared: Arc<SharedRows>,
    pub(crate) sent: SentRows,
    /// When the peer first requested a row that it can have deleted and created again, on the engine's clock.
    dormant_ms: Option<u64>,
    /// When such a row that was held back can be sent, on the engine's clock.
    pub(super) held_until_ms: u64,
    /// The last offer of this node to remember rows, and its last change then.
    pub(crate) offer: (KeyspacePrints, u64),
    /// The offer of the peer, which is answered together with its probe.
    pub(crate) offered: KeyspacePrints,
    /// The time of the last checkpoint, and the pause after it, in milliseconds.
    pub(crate) met: (u64, u64),
}

impl PeerRows {
    pub(crate) fn new(peer: NodeTag) -> Self {
        Self {
            shared: Arc::new(SharedRows { writers: vec![peer], ..SharedRows::default() }),
            ..Self::default()
        }
    }

    /// Forgets what depends on the compared collections.
    pub(crate) fn begin_again(&mut self) {
        (self.has_recalled, self.sent) = Default::default();
        self.shared = Arc::new(SharedRows { writers: self.shared.writers.clone(), ..SharedRows::default() });
    }

    /// Returns the later one of both times, in milliseconds since 1970. `own_ms` is that of this node.
    pub(crate) fn later_clock_ms(&self, own_ms: u64) -> u64 {
        own_ms.saturating_add_signed(self.clock.ahead_ms.max(0))
    }
}

impl Session {
    /// Notes the near peers that a far peer has reported. Their own connections to this node are on standby.
    pub(super) fn note_carried_writers(&mut self) {
        let carried = self.site.peers().iter().map(|(tag, _)| *tag);
        let writers = [self.peer.tag()].into_iter().chain(carried);
        if self.far.is_some() && !writers.clone().eq(self.rows.shared.writers.iter().copied()) {
            Arc::make_mut(&mut self.rows.shared).writers = writers.collect();
        }
    }

    /// Returns whether the peer once had a row whose last change here is `seq`, and its deletes count here.
    pub(crate) fn peer_had(&self, doc: &DocId, seq: u64) -> bool {
        self.scope.may_receive(doc) && self.rows.shared.peer_had(doc, seq)
    }

    /// Records that a peer or a backup has brought a row. That can be an old one whose delete has ended. The documents are then those of
    /// the last reconciliation again, although this peer can lack the row.
    pub(crate) fn row_merged(&mut self, fingerprints: &Fingerprints, doc: &DocId) {
        if self.reconciler.has_equal() && self.compares(fingerprints, doc) {
            self.reconciler.forget_equal();
        }
    }

    /// Returns whether a reconciliation covers the stored version of a document. A session on standby leaves some collections out, and
    /// a leaf compares the hub's version of what it keeps back.
    pub(crate) fn compares(&self, fingerprints: &Fingerprints, doc: &DocId) -> bool {
        self.documents(fingerprints).at(IdHash::of(doc)).map(|it| it.state()) == fingerprints.state(doc)
    }

    /// Holds back old rows that the peer had, and now has in another version. If that is a new document with the same id, it
    /// replaces the row here, and must not get its fields.
    pub(crate) fn hold_dormant_rows(&mut self, now_ms: u64, own_ms: u64, answer: &mut ReadReply) {
        answer.changes.retain(|(doc, _)| {
            let Some(stored) = answer.compared.get(doc) else { return true };
            let is_dormant = self.peer_had(doc, stored.seq)
                && Lifetime::read(&stored.bytes).is_some_and(|row| row.may_be_forgotten(own_ms));
            if !is_dormant {
                return true;
            }
            // The peer can also have an older version.
            let since_ms = self.repairs.repaired_ms.max(*self.rows.dormant_ms.get_or_insert(now_ms));
            let until_ms = since_ms + self.patience_ms(DORMANT_MS);
            if now_ms < until_ms {
                // Only a later reconciliation sends the row.
                self.rows.held_until_ms = until_ms;
                self.reconciler.wake();
            }
            now_ms >= until_ms
        });
    }
}
