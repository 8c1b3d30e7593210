//! The exchange of checkpoints over sessions, and what follows from them. Their frames go together with probes and the answers to these.

use std::sync::Arc;

use bytes::Bytes;

use super::Engine;
use super::stored::StoredChange;
use crate::heads::Heads;
use crate::id::{ConnId, DocId};
use crate::latest::{Row, SETTINGS};
use crate::read::ReadReply;
use crate::store::{Store, StoreError};
use crate::sync::io::Effect;
use crate::sync::replication::rows::withhold;
use crate::wire::{ChangesFrame, Frame, KeyspacePrints, Outline, RowFrame, Want};

impl Engine {
    /// Reads when this node had the same rows as its peers.
    ///
    /// # Errors
    /// When the store fails.
    pub(crate) fn load_sync_checkpoints(&mut self, store: &dyn Store) -> Result<(), StoreError> {
        self.fleet.seq = store.last_seq()?;
        self.fleet.advanced_seq = self.fleet.seq;
        self.rows.load(store)
    }

    /// Sends the frames that come before a probe, or before the answer to one.
    pub(super) fn before_comparison(&mut self, now_ms: u64, conn: ConnId, is_probe: bool) {
        self.tell_clock(now_ms, conn);
        self.tell_hub_frames(now_ms, conn);
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        if is_probe {
            session.rows.probed_seq = self.fleet.seq;
        }
        if session.outbox.is_full() || !self.fingerprints.has_collection(SETTINGS) {
            return;
        }
        self.acks.ask_again(conn);
        let has_failed = self.standby.has_failed(now_ms);
        let frame = self.rows.next_frame(now_ms, session, &self.fingerprints, is_probe, has_failed);
        if !session.rows.has_recalled {
            self.recall(now_ms, conn);
        }
        let Some(frame) = frame else { return };
        if let RowFrame::Met(prints) = &frame {
            self.remember(now_ms, conn, prints.clone(), self.rows.seq);
        }
        self.say(now_ms, conn, &Frame::Rows(frame));
    }

    /// Tells a peer which checkpoints this node remembers.
    fn recall(&mut self, now_ms: u64, conn: ConnId) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        let is_blind =
            |keyspace: &str| self.roster.as_ref().is_some_and(|it| it.is_peer_blind(conn, keyspace));
        let frame = self.rows.recall(session, is_blind);
        self.say(now_ms, conn, &Frame::Rows(frame));
    }

    fn remember(&mut self, now_ms: u64, conn: ConnId, prints: KeyspacePrints, seq: u64) {
        let Some(session) = self.sessions.get_mut(&conn).filter(|_| !prints.is_empty()) else { return };
        let notes = self.rows.remember(now_ms, session, prints, seq);
        self.effects.extend(notes.into_iter().map(Effect::Rows));
    }

    pub(super) fn row_frame(&mut self, now_ms: u64, conn: ConnId, frame: RowFrame) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        let peer = &mut session.rows;
        match frame {
            RowFrame::Clock(wall_ms) => self.clock_said(conn, wall_ms),
            RowFrame::Time { now_ms, ended_ms } => peer.clock.time = Some((now_ms, ended_ms)),
            // The peer begins again when it has the scope of this node.
            _ if !session.scope.is_settled() => {}
            RowFrame::Meet(prints) => peer.offered = prints,
            RowFrame::Met(prints) => {
                let (mut offer, seq) = std::mem::take(&mut peer.offer);
                offer.retain(|keyspace| prints.contains(keyspace));
                self.remember(now_ms, conn, offer, seq);
            }
            RowFrame::Recall(prints) => {
                Arc::make_mut(&mut session.rows.shared).seqs = self.rows.shared_seqs(session, prints);
            }
        }
    }

    /// Takes the rows out of an answer that the peer must not get, and deletes those that it has deleted and forgotten.
    pub(super) fn sift_rows(&mut self, now_ms: u64, conn: ConnId, answer: &mut ReadReply) {
        self.add_outlines(conn, answer);
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        session.hold_dormant_rows(now_ms, self.clocks.now_ms(), answer);
        let documents =
            self.rows.sift(&self.sessions[&conn], &self.clocks, answer, |doc| self.is_blind(conn, doc));
        self.merge_deletions(now_ms, conn, documents);
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        for doc in withhold(session, self.peers.me.tag(), &self.clocks, answer) {
            let request = session.surplus_request(&self.fingerprints, Want::first(doc, Heads::none()), None);
            session.request(request, &self.urgent);
        }
    }

    /// Merges deleted rows as if the peer had sent them. The merge keeps the writes that they do not know.
    fn merge_deletions(&mut self, now_ms: u64, conn: ConnId, documents: Vec<(DocId, Bytes)>) {
        let Some(session) = self.sessions.get(&conn).filter(|_| !documents.is_empty()) else { return };
        let mut changes = ChangesFrame { repair: true, audience: Vec::new(), documents };
        self.intake.admit(now_ms, &session.hello.name, &mut changes);
        self.merge(conn, changes);
    }

    /// Forgets rows that have ended.
    pub(super) fn rows_ended(&mut self, now_ms: u64, docs: &[DocId]) {
        for doc in docs {
            self.stored(now_ms, doc, StoredChange::Ended);
        }
        for session in self.sessions.values_mut() {
            session.credits.moved();
        }
    }

    /// Forgets the checkpoints of evicted rows, and tells the peers before they can notice that rows are missing.
    pub(super) fn rows_evicted<'a>(&mut self, now_ms: u64, docs: impl Iterator<Item = &'a DocId>) {
        let Some(has_met) = self.rows.evicted(docs) else { return };
        self.leaves.wake_all(&mut self.sessions);
        let mut told = Vec::new();
        for (conn, session) in &mut self.sessions {
            session.rows.offer = Default::default();
            told.extend((has_met && session.rows.has_recalled).then_some(*conn));
        }
        for conn in told {
            self.recall(now_ms, conn);
        }
    }

    /// Returns whether this node may write the collection of a row without reading it, and the peer may do both.
    pub(super) fn is_blind(&self, conn: ConnId, doc: &DocId) -> bool {
        doc.is_row() && self.roster.as_ref().is_some_and(|roster| roster.is_blind(conn, doc))
    }

    /// Adds outlines to the requests for a peer.
    fn add_outlines(&self, conn: ConnId, answer: &mut ReadReply) {
        let Some(session) = self.sessions.get(&conn) else { return };
        let (now_ms, ended_ms) = (self.clocks.now_ms(), self.clocks.ended_ms());
        let is_blind = |doc: &DocId| self.roster.as_ref().is_some_and(|it| it.is_peer_blind_for(conn, doc));
        for want in answer.wants.iter_mut().filter(|want| is_blind(&want.doc)) {
            if let Some(stored) = answer.compared.get(&want.doc)
                && let Some((row, _)) = Row::unpack(&stored.bytes)
            {
                want.have =
                    Outline::of(&row, stored.changed_ms, session.peer.tag(), now_ms, ended_ms).encode();
            }
        }
    }

    /// Merges the outlines in the requests of a peer.
    pub(super) fn take_outlines(&mut self, now_ms: u64, conn: ConnId, wants: &[Want]) {
        let is_own =
            |want: &&Want| self.is_blind(conn, &want.doc) && self.fingerprints.state(&want.doc).is_some();
        let tombstone =
            |want: &Want| Some((want.doc.clone(), Outline::decode(&want.have)?.into_tombstone().pack().0));
        let outlines = wants.iter().filter(is_own).filter_map(tombstone).collect();
        self.merge_deletions(now_ms, conn, outlines);
    }
}
