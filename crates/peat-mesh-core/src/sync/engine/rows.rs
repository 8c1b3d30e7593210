//! The exchange of checkpoints over sessions, and what follows from them. Their frames go together with probes and the answers to these.

use std::collections::HashSet;
use std::sync::Arc;

use bytes::Bytes;
use rand::RngExt;

use super::Engine;
use crate::id::{ConnId, DocId};
use crate::latest::{HORIZON_MS, Lifetime, NewestWrite, Row, RowNote, SETTINGS, SKEW_MS_MAX};
use crate::read::ReadReply;
use crate::store::{Store, StoreError};
use crate::sync::io::Effect;
use crate::sync::replication::checkpoints::{Checkpoint, Checkpoints, partner, vouch};
use crate::sync::session::role::SessionRole;
use crate::sync::violations::Violation;
use crate::wire::{ChangesFrame, Frame, KEYSPACE_PRINTS_COUNT_MAX, KeyspacePrints, RowFrame};

/// How long an old row waits for the version of the peer, after the last repair of that peer, in milliseconds.
const DORMANT_MS: u64 = 10_000;
/// The pause after the first checkpoint of a session, in milliseconds. It doubles, because each checkpoint costs a commit.
const MEET_MS_MIN: u64 = 250;
/// The longest pause after a checkpoint, in milliseconds.
const MEET_MS_MAX: u64 = 60_000;
/// The longest pause after a checkpoint of a hub and a leaf, in milliseconds. The first one is [`MEET_MS_MAX`].
const LEAF_MEET_MS_MAX: u64 = 3_600_000;

impl Engine {
    /// Reads when this node had the same rows as its peers. Call this at the start.
    ///
    /// # Errors
    /// When the store fails.
    pub fn load_sync_checkpoints(&mut self, store: &dyn Store) -> Result<(), StoreError> {
        (self.rows.checkpoints, self.rows.seq) =
            (Checkpoints::unpack(store.sync_checkpoints()?), store.last_seq()?);
        Ok(())
    }

    /// Makes this engine neither vouch for its fingerprints nor tell its time, like version 0.2. For simulations.
    pub fn omit_vouch(&mut self) {
        self.rows.is_version_0_2 = true;
    }

    /// Sends the frames that come before a probe, or before the answer to one.
    pub(super) fn before_comparison(&mut self, now_ms: u64, conn: ConnId, is_probe: bool) {
        self.tell_clock(now_ms, conn);
        self.note_dates(conn);
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        if !session.has_rows() || session.outbox.is_full() || !self.fingerprints.has_collection(SETTINGS) {
            return;
        }
        self.acks.ask_again(conn);
        let (tag, compared, peer) = (session.peer.tag(), session.scope.compared(), &mut session.rows);
        let mut frames = Vec::new();
        let has_recalled = peer.has_recalled;
        let is_sure = !self.rows.is_in_doubt && !self.standby.has_failed(now_ms);
        let mine = self.fingerprints.of(compared).row_keyspaces().filter(|_| is_sure);
        let mine: KeyspacePrints =
            mine.map(|(keyspace, fingerprint)| (keyspace.to_owned(), fingerprint)).collect();
        let mut met = Vec::new();
        if is_probe && now_ms >= peer.met.0 + peer.met.1 {
            let new = mine.into_iter().filter(|(keyspace, fingerprint)| {
                let last = self.rows.checkpoints.with(keyspace, partner(tag, compared, keyspace)).next();
                // The peer can have lost the last checkpoint.
                !last.is_some_and(|last| last.fingerprint == *fingerprint && peer.met.1 > 0)
            });
            let new: KeyspacePrints = new.take(KEYSPACE_PRINTS_COUNT_MAX).collect();
            frames.extend((!new.is_empty()).then(|| RowFrame::Meet(new.clone())));
            peer.offer = (new, self.rows.seq);
        } else if !is_probe && !peer.offered.is_empty() {
            let offered = std::mem::take(&mut peer.offered);
            met.extend(mine.into_iter().filter(|keyspace| offered.contains(keyspace)));
            frames.extend((!met.is_empty()).then(|| RowFrame::Met(met.clone())));
        }
        if !has_recalled {
            self.recall(now_ms, conn);
        }
        self.remember(now_ms, conn, met, self.rows.seq);
        frames.into_iter().for_each(|frame| self.say(now_ms, conn, &Frame::Rows(frame)));
    }

    /// Notes that a peer which does not vouch has the same rows today. That needs no new checkpoint, which a node in doubt refuses.
    fn note_dates(&mut self, conn: ConnId) {
        let Some(session) = self.sessions.get(&conn) else { return };
        if session.rows.has_vouched || !session.reconciler.is_equal() {
            return;
        }
        let (peer, evicted_count) = (session.peer.tag(), self.rows.evicted_count);
        let (clock_ms, checkpoints) =
            (session.rows.later_clock_ms(self.rows.clocks.now_ms()), &mut self.rows.checkpoints);
        let is_due = |keyspace: &&String| {
            checkpoints.with(keyspace, peer).next().is_some()
                && checkpoints.is_date_due(keyspace, peer, clock_ms)
        };
        for keyspace in checkpoints.keyspaces().filter(is_due).cloned().collect::<Vec<_>>() {
            let packed = checkpoints.add_date(&keyspace, peer, clock_ms);
            self.effects.push(Effect::Rows(RowNote { keyspace, packed, evicted_count }));
        }
    }

    /// Tells a peer which checkpoints this node remembers.
    fn recall(&mut self, now_ms: u64, conn: ConnId) {
        self.sessions.entry(conn).and_modify(|session| session.rows.has_recalled = true);
        let Some(session) = self.sessions.get(&conn) else { return };
        let (checkpoints, tag, sent) = (&self.rows.checkpoints, session.peer.tag(), session.scope.sent());
        let keyspaces = checkpoints
            .keyspaces()
            .filter(|keyspace| sent.has_part(keyspace) || self.is_peer_blind(conn, keyspace));
        let prints = keyspaces.flat_map(|keyspace| {
            let met = checkpoints.with(keyspace, partner(tag, session.scope.compared(), keyspace));
            met.map(|met| (keyspace.clone(), met.fingerprint))
        });
        let prints = (!self.rows.is_version_0_2).then(vouch).into_iter().chain(prints);
        let frame = RowFrame::Recall(prints.take(KEYSPACE_PRINTS_COUNT_MAX).collect());
        self.say(now_ms, conn, &Frame::Rows(frame));
    }

    /// Records that both ends had these rows when `seq` was the last change of this node.
    fn remember(&mut self, now_ms: u64, conn: ConnId, prints: KeyspacePrints, seq: u64) {
        let Some(session) = self.sessions.get_mut(&conn).filter(|_| !prints.is_empty()) else { return };
        let (least_ms, most_ms) = if session.role == SessionRole::Peers {
            (MEET_MS_MIN, MEET_MS_MAX)
        } else {
            (MEET_MS_MAX, LEAF_MEET_MS_MAX)
        };
        session.rows.met = (now_ms, (2 * session.rows.met.1).clamp(least_ms, most_ms));
        let (peer, evicted_count) = (session.peer.tag(), self.rows.evicted_count);
        let (clock_ms, checkpoints) =
            (session.rows.later_clock_ms(self.rows.clocks.now_ms()), &mut self.rows.checkpoints);
        for (keyspace, fingerprint) in prints {
            let (peer, mut packed) = (partner(peer, session.scope.compared(), &keyspace), None);
            let is_new =
                checkpoints.with(&keyspace, peer).next().is_none_or(|last| last.fingerprint != fingerprint);
            if session.is_with_leaf() {
                let checkpoint = Checkpoint { peer, fingerprint, seq };
                let values =
                    is_new.then(|| checkpoints.add_of_leaf(&keyspace, checkpoint, self.rng.random()));
                let note = |(keyspace, packed)| Effect::Rows(RowNote { keyspace, packed, evicted_count });
                self.effects.extend(values.into_iter().flatten().map(note));
                continue;
            }
            if is_new {
                packed = Some(checkpoints.add(&keyspace, Checkpoint { peer, fingerprint, seq }));
            }
            if !session.rows.has_vouched && checkpoints.is_date_due(&keyspace, peer, clock_ms) {
                packed = Some(checkpoints.add_date(&keyspace, peer, clock_ms));
            }
            if let Some(packed) = packed {
                self.effects.push(Effect::Rows(RowNote { keyspace, packed, evicted_count }));
            }
        }
    }

    pub(super) fn row_frame(&mut self, now_ms: u64, conn: ConnId, frame: RowFrame) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        if !session.has_rows() {
            let reason = format!("unexpected {} frame", Frame::Rows(frame).name());
            return self.close_broken(now_ms, conn, Violation::Frame, reason);
        }
        let (tag, peer) = (session.peer.tag(), &mut session.rows);
        match frame {
            RowFrame::Clock(wall_ms) => self.clock_said(conn, wall_ms),
            RowFrame::Time { now_ms, ended_ms } => self.time_said(conn, now_ms, ended_ms),
            // The peer begins again when it has the scope of this node.
            _ if !session.scope.is_settled() => {}
            RowFrame::Meet(prints) => peer.offered = prints,
            RowFrame::Met(prints) => {
                let (mut offer, seq) = std::mem::take(&mut peer.offer);
                offer.retain(|keyspace| prints.contains(keyspace));
                self.remember(now_ms, conn, offer, seq);
            }
            RowFrame::Recall(prints) => {
                peer.has_vouched = prints.contains(&vouch());
                // The newest checkpoint of a keyspace is first, and replaces the others.
                let shared = prints.into_iter().rev().filter_map(|(keyspace, fingerprint)| {
                    let seq = self
                        .rows
                        .checkpoints
                        .with(&keyspace, partner(tag, session.scope.compared(), &keyspace))
                        .find(|met| met.fingerprint == fingerprint)?
                        .seq;
                    Some((keyspace, seq))
                });
                peer.checkpoint_seqs = Arc::new(shared.collect());
            }
        }
    }

    /// Takes the rows out of an answer that the peer must not get, and deletes those that it has deleted and forgotten.
    pub(super) fn sift_rows(&mut self, now_ms: u64, conn: ConnId, answer: &mut ReadReply) {
        self.add_outlines(conn, answer);
        self.hold_dormant_rows(now_ms, conn, answer);
        let Some(session) = self.sessions.get(&conn) else { return };
        let own_ms = self.rows.clocks.now_ms();
        if self.rows.clocks.holds_rows() {
            answer.changes.retain(|(doc, _)| !doc.is_row());
        }
        if session.rows.clock.is_skewed() {
            let their_ms = own_ms.saturating_add_signed(session.rows.clock.ahead_ms);
            let is_vain =
                |row: Lifetime| !row.is_deleted && row.has_ended(their_ms.saturating_sub(SKEW_MS_MAX));
            answer.changes.retain(|(_, bytes)| !Lifetime::read(bytes).is_some_and(is_vain));
        }
        let deletions = std::mem::take(&mut answer.lacked).into_iter().filter_map(|(doc, stored)| {
            let blind_seq = || {
                session
                    .rows
                    .checkpoint_seqs
                    .get(doc.keyspace())
                    .copied()
                    .filter(|_| self.is_blind(conn, &doc))
            };
            session.checkpoint_seq(&doc).or_else(blind_seq).filter(|seq| stored.seq <= *seq)?;
            let (mut row, _) =
                Row::unpack(&stored.bytes).filter(|(row, _)| row.lifetime().end_ms().is_none())?;
            if !session.rows.has_vouched {
                let had_ms = self
                    .rows
                    .checkpoints
                    .date_ms(doc.keyspace(), session.peer.tag())
                    .max(row.newest.stamp.ms());
                // The peer would still have the deletion, so it has lost the row.
                if session.rows.later_clock_ms(own_ms) + SKEW_MS_MAX < had_ms + HORIZON_MS {
                    return None;
                }
            }
            row.delete(NewestWrite {
                stamp: row.next_stamp(own_ms),
                node: session.peer.tag(),
                ..Default::default()
            });
            Some((doc, row.pack().0))
        });
        let documents: Vec<_> = deletions.collect();
        let deleted: HashSet<&DocId> = documents.iter().map(|(doc, _)| doc).collect();
        answer.changes.retain(|(doc, _)| !deleted.contains(doc));
        self.merge_deletions(now_ms, conn, documents);
    }

    /// Holds back old rows that the peer had, and now has in another version. If that is a new document with the same id, it
    /// replaces the row here, and must not get its fields.
    fn hold_dormant_rows(&mut self, now_ms: u64, conn: ConnId, answer: &mut ReadReply) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        let own_ms = self.rows.clocks.now_ms();
        answer.changes.retain(|(doc, _)| {
            let Some(stored) = answer.compared.get(doc) else { return true };
            let is_dormant = session.checkpoint_seq(doc).is_some_and(|seq| stored.seq <= seq)
                && Lifetime::read(&stored.bytes).is_some_and(|row| row.may_be_forgotten(own_ms));
            if !is_dormant {
                return true;
            }
            // The peer can also have an older version.
            now_ms
                >= session.repairs.repaired_ms.max(*session.rows.dormant_ms.get_or_insert(now_ms))
                    + DORMANT_MS
        });
    }

    /// Merges deleted rows as if the peer had sent them. The merge keeps the writes that they do not know.
    pub(super) fn merge_deletions(&mut self, now_ms: u64, conn: ConnId, documents: Vec<(DocId, Bytes)>) {
        let Some(session) = self.sessions.get(&conn).filter(|_| !documents.is_empty()) else { return };
        let mut changes = ChangesFrame { repair: true, audience: Vec::new(), documents };
        self.intake.admit(now_ms, &session.hello.name, &mut changes);
        self.merge(conn, changes);
    }

    /// Forgets rows that have ended.
    pub(super) fn rows_ended(&mut self, docs: &[DocId]) {
        docs.iter().for_each(|doc| self.fingerprints.remove(doc));
        self.sessions.values_mut().for_each(|session| session.allowance.moved());
    }

    /// Forgets the checkpoints of evicted rows, and tells the peers before they can notice that rows are missing.
    pub(super) fn rows_evicted<'a>(&mut self, now_ms: u64, docs: impl Iterator<Item = &'a DocId>) {
        let (mut count, mut has_met) = (0, false);
        for doc in docs.filter(|doc| doc.is_row()) {
            count += 1;
            has_met |= self.rows.checkpoints.forget(doc.keyspace());
        }
        if count == 0 {
            return;
        }
        self.wake_all_leaves();
        self.rows.evicted_count += count;
        self.rows.merged = Default::default();
        let mut told = Vec::new();
        for (conn, session) in &mut self.sessions {
            session.rows.offer = Default::default();
            told.extend((has_met && session.rows.has_recalled).then_some(*conn));
        }
        told.into_iter().for_each(|conn| self.recall(now_ms, conn));
    }
}
