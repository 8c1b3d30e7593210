//! The exchange of clocks and meetings over sessions. Their frames go together with probes and the answers to these.

use std::collections::HashSet;

use super::meetings::{Meeting, Meetings, vouch};
use crate::id::{ConnId, DocId};
use crate::latest::{CLOCK_MS_MIN, HORIZON_MS, Lifetime, NewestWrite, Row, RowNote, SETTINGS, SKEW_MS_MAX};
use crate::read::ReadReply;
use crate::store::{Store, StoreError};
use crate::sync::io::Effect;
use crate::sync::{Engine, Violation};
use crate::wire::{ChangesFrame, Frame, RowFrame, SHELF_PRINTS_COUNT_MAX, ShelfPrints};

/// Smaller differences of clocks are ignored, in milliseconds.
const CLOCK_STEP_MS: u64 = 250;
/// Longest time between two reports of the clock, in milliseconds.
const CLOCK_EVERY_MS: u64 = 600_000;
/// The pause after the first meeting of a session, in milliseconds. It doubles, because each meeting costs a commit.
const MEET_MS_MIN: u64 = 250;
/// The longest pause after a meeting, in milliseconds.
const MEET_MS_MAX: u64 = 60_000;

impl Engine {
    /// Reads when this node had the same rows as its peers. Call this at the start.
    ///
    /// # Errors
    /// When the store fails.
    pub fn load_meetings(&mut self, store: &dyn Store) -> Result<(), StoreError> {
        (self.rows.meetings, self.rows.seq) = (Meetings::unpack(store.meetings()?), store.last_seq()?);
        Ok(())
    }

    /// Makes this engine not vouch for its fingerprints, like version 0.2. For simulations.
    pub fn omit_vouch(&mut self) {
        self.rows.is_vouch_omitted = true;
    }

    /// Sets the wall clock at `now_ms`, in milliseconds since 1970. Call this before each input.
    pub fn set_wall_clock(&mut self, now_ms: u64, wall_ms: u64) {
        (self.rows.wall_ms, self.rows.epoch_ms) = (wall_ms, wall_ms as i64 - now_ms as i64);
    }

    /// Tells the writer the slowest clock of the peers, so that rows end on all nodes at the same moment.
    pub(in crate::sync) fn compare_clocks(&mut self) {
        let rows = &mut self.rows;
        let mut slowest = (rows.wall_ms >= CLOCK_MS_MIN).then_some(0);
        for peer in self.sessions.values_mut().map(|session| &mut session.rows) {
            let Some(epoch_ms) = peer.epoch_ms else { continue };
            peer.ahead_ms = epoch_ms.saturating_sub(rows.epoch_ms);
            let earliest_ms = rows.wall_ms.saturating_sub(SKEW_MS_MAX).max(CLOCK_MS_MIN);
            if rows.wall_ms.saturating_add_signed(peer.ahead_ms) >= earliest_ms {
                slowest = Some(slowest.unwrap_or(i64::MAX).min(peer.ahead_ms));
            }
        }
        if let Some(offset_ms) = slowest.filter(|ms| ms.abs_diff(rows.offset_ms) > CLOCK_STEP_MS) {
            rows.offset_ms = offset_ms;
            self.effects.push(Effect::Rows(RowNote::Clock { offset_ms }));
        }
    }

    /// Sends the frames that come before a probe, or before the answer to one.
    pub(in crate::sync) fn before_comparison(&mut self, now_ms: u64, conn: ConnId, is_probe: bool) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        if !session.has_rows() || session.outbox.is_full() || !self.fingerprints.has_collection(SETTINGS) {
            return;
        }
        self.acks.ask_again(conn);
        let (tag, compared, peer) = (session.peer.tag(), session.scope.compared(), &mut session.rows);
        let mut frames = Vec::new();
        let is_current = |(at_ms, epoch_ms): (u64, i64)| {
            now_ms < at_ms + CLOCK_EVERY_MS && epoch_ms.abs_diff(self.rows.epoch_ms) <= CLOCK_STEP_MS
        };
        if !peer.told.is_some_and(is_current) {
            peer.told = Some((now_ms, self.rows.epoch_ms));
            frames.push(RowFrame::Clock(self.rows.wall_ms));
        }
        let has_recalled = peer.has_recalled;
        let is_sure = !self.rows.is_in_doubt && !self.standby.has_failed(now_ms);
        let mine = self.fingerprints.of(compared).row_shelves().filter(|_| is_sure);
        let mine: ShelfPrints = mine.map(|(shelf, fingerprint)| (shelf.to_owned(), fingerprint)).collect();
        let mut met = Vec::new();
        if is_probe && now_ms >= peer.met.0 + peer.met.1 {
            let clock_ms = peer.later_clock_ms(self.rows.wall_ms);
            let new = mine.into_iter().filter(|(shelf, fingerprint)| {
                let last = self.rows.meetings.with(shelf, tag).next();
                // The peer can have lost the last meeting.
                !last.is_some_and(|last| last.fingerprint == *fingerprint && peer.met.1 > 0)
                    || !peer.has_vouched && self.rows.meetings.is_date_due(shelf, tag, clock_ms)
            });
            let new: ShelfPrints = new.take(SHELF_PRINTS_COUNT_MAX).collect();
            frames.extend((!new.is_empty()).then(|| RowFrame::Meet(new.clone())));
            peer.offer = (new, self.rows.seq);
        } else if !is_probe && !peer.offered.is_empty() {
            let offered = std::mem::take(&mut peer.offered);
            met.extend(mine.into_iter().filter(|shelf| offered.contains(shelf)));
            frames.extend((!met.is_empty()).then(|| RowFrame::Met(met.clone())));
        }
        if !has_recalled {
            self.recall(now_ms, conn);
        }
        self.remember(now_ms, conn, met, self.rows.seq);
        frames.into_iter().for_each(|frame| self.say(now_ms, conn, &Frame::Rows(frame)));
    }

    /// Tells a peer which meetings this node remembers.
    fn recall(&mut self, now_ms: u64, conn: ConnId) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        session.rows.has_recalled = true;
        let (meetings, tag, sent) = (&self.rows.meetings, session.peer.tag(), session.scope.sent());
        let shelves = meetings.shelves().filter(|shelf| sent.has_collection(shelf));
        let prints =
            shelves.flat_map(|shelf| meetings.with(shelf, tag).map(|met| (shelf.clone(), met.fingerprint)));
        let prints = (!self.rows.is_vouch_omitted).then(vouch).into_iter().chain(prints);
        let frame = RowFrame::Recall(prints.take(SHELF_PRINTS_COUNT_MAX).collect());
        self.say(now_ms, conn, &Frame::Rows(frame));
    }

    /// Records that both ends had these rows when `seq` was the last change of this node.
    fn remember(&mut self, now_ms: u64, conn: ConnId, prints: ShelfPrints, seq: u64) {
        let Some(session) = self.sessions.get_mut(&conn).filter(|_| !prints.is_empty()) else { return };
        session.rows.met = (now_ms, (2 * session.rows.met.1).clamp(MEET_MS_MIN, MEET_MS_MAX));
        let (peer, evicted_count) = (session.peer.tag(), self.rows.evicted_count);
        let (clock_ms, meetings) = (session.rows.later_clock_ms(self.rows.wall_ms), &mut self.rows.meetings);
        for (shelf, fingerprint) in prints {
            let mut packed = None;
            if meetings.with(&shelf, peer).next().is_none_or(|last| last.fingerprint != fingerprint) {
                packed = Some(meetings.add(&shelf, Meeting { peer, fingerprint, seq }));
            }
            if !session.rows.has_vouched && meetings.is_date_due(&shelf, peer, clock_ms) {
                packed = Some(meetings.add_date(&shelf, peer, clock_ms));
            }
            if let Some(packed) = packed {
                self.effects.push(Effect::Rows(RowNote::Meetings { shelf, packed, evicted_count }));
            }
        }
    }

    pub(in crate::sync) fn row_frame(&mut self, now_ms: u64, conn: ConnId, frame: RowFrame) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        if !session.has_rows() {
            let reason = format!("unexpected {} frame", Frame::Rows(frame).name());
            return self.close_broken(now_ms, conn, Violation::Frame, reason);
        }
        let (tag, peer) = (session.peer.tag(), &mut session.rows);
        match frame {
            RowFrame::Clock(wall_ms) => peer.epoch_ms = Some(wall_ms as i64 - now_ms as i64),
            // The peer begins again when it has the scope of this node.
            _ if !session.scope.is_settled() => {}
            RowFrame::Meet(prints) => peer.offered = prints,
            RowFrame::Met(prints) => {
                let (mut offer, seq) = std::mem::take(&mut peer.offer);
                offer.retain(|shelf| prints.contains(shelf));
                self.remember(now_ms, conn, offer, seq);
            }
            RowFrame::Recall(prints) => {
                peer.has_vouched = prints.contains(&vouch());
                // The newest meeting of a shelf is first, and replaces the others.
                let shared = prints.into_iter().rev().filter_map(|(shelf, fingerprint)| {
                    let seq =
                        self.rows.meetings.with(&shelf, tag).find(|met| met.fingerprint == fingerprint)?.seq;
                    Some((shelf, seq))
                });
                peer.met_seqs = shared.collect();
            }
        }
    }

    /// Takes rows out of an answer: deletes those that the peer has deleted and forgotten, and drops those that have ended there.
    pub(in crate::sync) fn sift_rows(&mut self, now_ms: u64, conn: ConnId, answer: &mut ReadReply) {
        let Some(session) = self.sessions.get(&conn) else { return };
        let their_ms = self.rows.wall_ms.saturating_add_signed(session.rows.ahead_ms);
        if session.rows.is_skewed() {
            let is_vain =
                |row: Lifetime| !row.is_deleted && row.has_ended(their_ms.saturating_sub(SKEW_MS_MAX));
            answer.changes.retain(|(_, bytes)| !Lifetime::read(bytes).is_some_and(is_vain));
        }
        let deletions = std::mem::take(&mut answer.lacked).into_iter().filter_map(|(doc, stored)| {
            session.met_seq(&doc).filter(|seq| stored.seq <= *seq)?;
            let (mut row, _) =
                Row::unpack(&stored.bytes).filter(|(row, _)| row.lifetime().end_ms().is_none())?;
            if !session.rows.has_vouched {
                let had_ms =
                    self.rows.meetings.date_ms(doc.shelf(), session.peer.tag()).max(row.newest.stamp.ms());
                // The peer would still have the deletion, so it has lost the row.
                if session.rows.later_clock_ms(self.rows.wall_ms) + SKEW_MS_MAX < had_ms + HORIZON_MS {
                    return None;
                }
            }
            let clock_ms = if self.rows.wall_ms >= CLOCK_MS_MIN { self.rows.wall_ms } else { their_ms };
            row.delete(NewestWrite {
                stamp: row.next_stamp(clock_ms),
                node: session.peer.tag(),
                ..Default::default()
            });
            Some((doc, row.pack().0))
        });
        let documents: Vec<_> = deletions.collect();
        if !documents.is_empty() {
            let deleted: HashSet<&DocId> = documents.iter().map(|(doc, _)| doc).collect();
            answer.changes.retain(|(doc, _)| !deleted.contains(doc));
            // As if the peer had sent its deletions. The merge keeps a write that came after the read.
            self.changes_received(
                now_ms,
                conn,
                ChangesFrame { repair: true, audience: Vec::new(), documents },
            );
        }
    }

    /// Forgets rows that have ended.
    pub(in crate::sync) fn rows_ended(&mut self, docs: &[DocId]) {
        docs.iter().for_each(|doc| self.fingerprints.remove(doc));
        self.sessions.values_mut().for_each(|session| session.allowance.moved());
    }

    /// Forgets the meetings of evicted rows, and tells the peers before they can notice that rows are missing.
    pub(in crate::sync) fn rows_evicted<'a>(&mut self, now_ms: u64, docs: impl Iterator<Item = &'a DocId>) {
        let (mut count, mut has_met) = (0, false);
        for doc in docs.filter(|doc| doc.is_row()) {
            count += 1;
            has_met |= self.rows.meetings.forget(doc.shelf());
        }
        if count == 0 {
            return;
        }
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
