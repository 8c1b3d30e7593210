//! Connects purge markers to the engine: keeps them out of gossip, and returns them against one-way rights.

use bytes::Bytes;

use super::Engine;
use crate::document::Marks;
use crate::heads::Heads;
use crate::id::{ConnId, DocId, NodeTag};
use crate::limits;
use crate::read::ReadReply;
use crate::sync::replication::markers::KnownMarkers;
use crate::sync::replication::{evictions, fanout};
use crate::sync::session::pieces::PieceStep;
use crate::wire::ChangesFrame;
use crate::write::Committed;

/// Target size of a frame with markers alone, in bytes. On a thin link, a frame is lost if the link breaks before its end.
const FRAME_BYTES_TARGET: usize = 8 * 1024;

/// Returns whether a request gets no ack, because a marker has dropped its write. A reconciliation must then bring the marker to the
/// peer, whose caller waits for it. An eviction only asks whether the copy can go, and its node takes no marker any more.
pub(super) fn refuses_ack(markers: &KnownMarkers, id: u64, doc: &DocId, heads: &Heads) -> bool {
    !evictions::is_for_eviction(id) && markers.has_dropped(doc, heads)
}

impl Engine {
    /// Returns whether the markers in a frame need no check. Nodes forward gossip before they parse it, so even a neighbor
    /// with the secret can deliver a forged marker that way.
    pub(super) fn is_authority(&self, conn: ConnId, changes: &ChangesFrame) -> bool {
        !changes.audience.contains(&NodeTag::OVERLAY)
            && self.roster.as_ref().is_some_and(|roster| roster.has_secret(conn))
    }

    /// Must be called for each result of a commit, before the fingerprints have it.
    pub(super) fn note_markers(&mut self, now_ms: u64, doc: &DocId, written: &Committed) {
        let Some(purge) = &written.purge else { return };
        if purge.has_new_marker {
            self.markers.add(doc.collection());
            self.acks.marker_added(doc, &written.heads, purge, &self.sessions);
            self.ask_for_offers(now_ms, doc, &written.heads);
        }
        self.markers.add_obsolete(doc, &purge.obsolete, &purge.lost);
        self.markers.add_declined(doc, &purge.obsolete, &purge.under_declined);
        if !purge.lost.is_empty() {
            for session in self.sessions.values_mut() {
                if session.owed_acks.refuse(|id, doc, heads| refuses_ack(&self.markers, id, doc, heads)) {
                    session.reconciler.compare_at_once(now_ms);
                }
            }
        }
    }

    /// Makes a document differ in the mirrors of devices. Each then offers its version, and gets the markers that it lacks.
    pub(super) fn ask_for_offers(&mut self, now_ms: u64, doc: &DocId, heads: &Heads) {
        for (peer, mirror) in self.fingerprints.mirrors.iter_mut().filter(|(_, mirror)| mirror.gets_markers) {
            mirror.has_stale_checks = true;
            if mirror.documents.state(doc).is_none() {
                continue;
            }
            mirror.documents.set(doc, heads);
            let conn = self.peers.conn(*peer).or_else(|| self.leaves.wake_key(*peer, &mut self.sessions));
            if let Some(session) = conn.and_then(|conn| self.sessions.get_mut(&conn)) {
                session.reconciler.compare_soon(now_ms);
            }
        }
    }

    /// Removes the new changes with markers, and returns those to push. Gossip must not carry them, see [`Self::is_authority`].
    pub(super) fn take_marked(
        &mut self,
        now_ms: u64,
        documents: &mut Vec<(DocId, Bytes)>,
    ) -> Vec<(DocId, Bytes)> {
        if self.markers.is_empty() {
            return Vec::new();
        }
        let is_marked = |(doc, chunks): &mut (DocId, Bytes)| {
            self.markers.has(doc.collection()) && !Marks::of(chunks).is_empty()
        };
        // Each has its whole document, which can exceed a frame.
        let (small, large): (Vec<_>, Vec<_>) = documents
            .extract_if(.., is_marked)
            .partition(|(_, chunks)| chunks.len() <= limits::CHANGES_FRAME_BYTES_TARGET);
        if !large.is_empty() {
            self.compare_soon(now_ms);
        }
        small
    }

    /// Queues the markers that a read has found for the peer.
    pub(super) fn markers_read(&mut self, now_ms: u64, conn: ConnId, answer: &ReadReply) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        if !answer.markers.is_empty() && session.outbox.total_bytes() < limits::SEND_WINDOW_BYTES {
            for frame in fanout::pack_to(FRAME_BYTES_TARGET, &[], answer.markers.clone(), true, &[]) {
                session.credits.sent(now_ms, &frame);
                session.outbox.wait((&frame).into());
            }
        }
    }

    /// Merges a repair again together with the pieces before it, if it needs them. Returns whether nothing must be requested for it.
    pub(super) fn join_pieces(&mut self, conn: ConnId, doc: &DocId, written: Option<&Committed>) -> bool {
        let Some(session) = self.sessions.get_mut(&conn) else { return false };
        let left_out = written.and_then(|it| Some((it.purge.as_ref()?.left_out.as_ref()?, it.missing)));
        let step = match left_out {
            Some((chunks, is_missing)) => session.markers.pieces.left_out(doc, chunks, is_missing),
            None => session.markers.pieces.ended(doc),
        };
        match step {
            PieceStep::Alone => return false,
            PieceStep::Waits => {}
            PieceStep::TooLarge(reason) => session.repairs.failed(reason),
            PieceStep::Joined(chunks) => {
                self.intake.expect(&session.hello.name, 1);
                let documents = vec![(doc.clone(), chunks)];
                self.merge(conn, ChangesFrame { repair: true, audience: Vec::new(), documents });
            }
        }
        true
    }
}
