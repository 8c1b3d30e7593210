//! What the engine knows about collections without history: its checkpoints, lineages and anchors, and the rows that were just merged.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use bytes::Bytes;
use rand::{Rng, RngExt};

use super::anchors::Anchors;
use super::checkpoints::{Checkpoint, Checkpoints, partner};
use super::clocks::Clocks;
use super::lineages::Lineages;
use crate::heads::{Heads, Version};
use crate::id::{DocId, NodeTag};
use crate::index::fingerprints::Fingerprints;
use crate::latest::{Lifetime, NewestWrite, Row, RowNote};
use crate::read::ReadReply;
use crate::store::{Store, StoreError};
use crate::sync::session::Session;
use crate::wire::{KEYSPACE_PRINTS_COUNT_MAX, KeyspacePrints, RowFrame};

/// The pause after the first checkpoint of a session, in milliseconds. It doubles, because each checkpoint costs a commit.
const MEET_MS_MIN: u64 = 250;
/// The longest pause after a checkpoint, in milliseconds.
const MEET_MS_MAX: u64 = 60_000;
/// At least this many merged rows are remembered for acks.
const MERGED_COUNT_MIN: usize = 2 * 1024;
/// The ends of two keys among the stored checkpoints.
const LINEAGE_KEY: &str = "/lineage";
const ANCHORS_KEY: &str = "/anchors";

#[derive(Debug, Default)]
pub(crate) struct RowSync {
    /// The last change that the fingerprints have.
    pub(crate) seq: u64,
    /// Whether the fingerprints have rows of a failed commit, which the disk can still lose.
    pub(crate) is_in_doubt: bool,
    evicted_count: u64,
    checkpoints: Checkpoints,
    pub(crate) lineages: Lineages,
    pub(crate) anchors: Anchors,
    /// The newest pushed rows that are merged and on disk, and those before them. A row has no history to look them up in.
    merged: [HashMap<DocId, Vec<Version>>; 2],
    /// Number of versions that were added to the first of these.
    merged_count: usize,
}

impl RowSync {
    pub(crate) fn note_merged(&mut self, doc: &DocId, version: Version) {
        if self.merged_count >= MERGED_COUNT_MIN {
            self.merged.swap(0, 1);
            self.merged[0].clear();
            self.merged_count = 0;
        }
        self.merged[0].entry(doc.clone()).or_default().push(version);
        self.merged_count += 1;
    }

    /// Forgets the merged versions of a row, because the store no longer has their writes.
    pub(crate) fn forget_merged(&mut self, doc: &DocId) {
        self.merged.iter_mut().for_each(|merged| _ = merged.remove(doc));
    }

    /// Returns whether this node has just merged a row with these heads.
    pub(crate) fn has_merged(&self, doc: &DocId, heads: &Heads) -> bool {
        let mut versions = self.merged.iter().filter_map(|merged| merged.get(doc));
        doc.is_row() && versions.any(|versions| versions.contains(&heads.version()))
    }

    pub(crate) fn load(&mut self, store: &dyn Store) -> Result<(), StoreError> {
        let values = store.sync_checkpoints()?;
        self.checkpoints = Checkpoints::unpack(values.clone());
        for (key, value) in values {
            if let Some(keyspace) = key.strip_suffix(ANCHORS_KEY) {
                self.anchors.load(keyspace, &value);
            } else if let Some(keyspace) = key.strip_suffix(LINEAGE_KEY)
                && let Some(mark) = self.checkpoints.mark(keyspace)
                && let Some(json) = value.strip_prefix(&mark.to_le_bytes())
            {
                self.lineages.load(keyspace, json);
            }
        }
        self.seq = store.last_seq()?;
        Ok(())
    }

    fn notes(&self, values: impl IntoIterator<Item = (String, Vec<u8>)>) -> Vec<RowNote> {
        values
            .into_iter()
            .map(|(keyspace, packed)| RowNote { keyspace, packed, evicted_count: self.evicted_count })
            .collect()
    }

    /// Returns the changed lineages for the store, if they are due.
    pub(crate) fn store_lineages(
        &mut self,
        now_ms: u64,
        is_stopping: bool,
        rng: &mut impl Rng,
    ) -> Vec<RowNote> {
        let mut values = Vec::new();
        for (keyspace, json) in self.lineages.take_unstored(now_ms, is_stopping) {
            let mark = self.checkpoints.need_mark(&keyspace, rng.random());
            // An earlier note with the mark can have failed. The writer skips a repeated one.
            values.push((keyspace.clone(), self.checkpoints.packed(&keyspace)));
            values.push((keyspace + LINEAGE_KEY, [&mark.to_le_bytes(), &json[..]].concat()));
        }
        self.notes(values)
    }

    /// Adds an anchor for what the hub of this leaf has said, and returns it for the store.
    pub(crate) fn add_anchor(
        &mut self,
        session: &Session,
        fingerprints: &Fingerprints,
        keyspace: &str,
        clocks: &Clocks,
    ) -> Vec<RowNote> {
        let json = self.anchors.learn(session, fingerprints, keyspace, (self.seq, clocks.now_ms()));
        self.notes(json.map(|json| (format!("{keyspace}{ANCHORS_KEY}"), json)))
    }

    /// Returns the offer of checkpoints before a probe, or else the answer to the peer's offer. `has_failed`: a commit has just failed.
    pub(crate) fn next_frame(
        &self,
        now_ms: u64,
        session: &mut Session,
        fingerprints: &Fingerprints,
        is_probe: bool,
        has_failed: bool,
    ) -> Option<RowFrame> {
        // Anchors do this job, without a commit of the hub for each leaf.
        if session.lets_hub_decide() {
            return None;
        }
        let tag = session.peer.tag();
        let compared = session.scope.compared();
        let peer = &mut session.rows;
        let is_sure = !self.is_in_doubt && !has_failed;
        let mine = fingerprints.of(compared).row_keyspaces().filter(|_| is_sure);
        let mine: KeyspacePrints =
            mine.map(|(keyspace, fingerprint)| (keyspace.to_owned(), fingerprint)).collect();
        if is_probe && now_ms >= peer.met.0 + peer.met.1 {
            let new = mine.into_iter().filter(|(keyspace, fingerprint)| {
                let last = self.checkpoints.with(keyspace, partner(tag, compared, keyspace)).next();
                // The peer can have lost the last checkpoint.
                !last.is_some_and(|last| last.fingerprint == *fingerprint && peer.met.1 > 0)
            });
            let new: KeyspacePrints = new.take(KEYSPACE_PRINTS_COUNT_MAX).collect();
            peer.offer = (new.clone(), self.seq);
            (!new.is_empty()).then_some(RowFrame::Meet(new))
        } else if !is_probe && !peer.offered.is_empty() {
            let offered = std::mem::take(&mut peer.offered);
            let met: KeyspacePrints =
                mine.into_iter().filter(|keyspace| offered.contains(keyspace)).collect();
            (!met.is_empty()).then_some(RowFrame::Met(met))
        } else {
            None
        }
    }

    /// Records that both ends had these rows when `seq` was the last change of this node.
    pub(crate) fn remember(
        &mut self,
        now_ms: u64,
        session: &mut Session,
        prints: KeyspacePrints,
        seq: u64,
    ) -> Vec<RowNote> {
        session.rows.met = (now_ms, (2 * session.rows.met.1).clamp(MEET_MS_MIN, MEET_MS_MAX));
        let mut values = Vec::new();
        for (keyspace, fingerprint) in prints {
            let peer = partner(session.peer.tag(), session.scope.compared(), &keyspace);
            if self
                .checkpoints
                .with(&keyspace, peer)
                .next()
                .is_none_or(|last| last.fingerprint != fingerprint)
            {
                let packed = self.checkpoints.add(&keyspace, Checkpoint { peer, fingerprint, seq });
                values.push((keyspace, packed));
            }
        }
        self.notes(values)
    }

    /// Returns the checkpoints that a peer may know of. `is_blind`: the peer writes a keyspace without reading it.
    pub(crate) fn recall(&self, session: &mut Session, is_blind: impl Fn(&str) -> bool) -> RowFrame {
        session.rows.has_recalled = true;
        let checkpoints = &self.checkpoints;
        let tag = session.peer.tag();
        let sent = session.scope.sent();
        let keyspaces =
            checkpoints.keyspaces().filter(|keyspace| sent.has_part(keyspace) || is_blind(keyspace));
        let prints = keyspaces.flat_map(|keyspace| {
            let met = checkpoints.with(keyspace, partner(tag, session.scope.compared(), keyspace));
            met.map(|met| (keyspace.clone(), met.fingerprint))
        });
        // The entry of zeros takes the room of one checkpoint.
        RowFrame::Recall(prints.take(KEYSPACE_PRINTS_COUNT_MAX - 1).collect())
    }

    /// Returns the newest checkpoints that both ends remember. `prints` are those of the peer.
    pub(crate) fn shared_seqs(&self, session: &Session, prints: KeyspacePrints) -> BTreeMap<String, u64> {
        // The newest checkpoint of a keyspace is first, and replaces the others.
        let shared = prints.into_iter().rev().filter_map(|(keyspace, fingerprint)| {
            let peer = partner(session.peer.tag(), session.scope.compared(), &keyspace);
            let seq = self.checkpoints.with(&keyspace, peer).find(|met| met.fingerprint == fingerprint)?.seq;
            Some((keyspace, seq))
        });
        shared.collect()
    }

    /// Removes the rows that the peer must not get. Returns tombstones for those that it has deleted and forgotten.
    pub(crate) fn sift(
        &self,
        session: &Session,
        clocks: &Clocks,
        answer: &mut ReadReply,
        is_blind: impl Fn(&DocId) -> bool,
    ) -> Vec<(DocId, Bytes)> {
        let own_ms = clocks.now_ms();
        if session.lineage.is_awaited {
            answer.lacked.clear();
        }
        if clocks.holds_rows() || session.rows.has_undated_reads || session.lineage.is_awaited {
            answer.changes.retain(|(doc, _)| !doc.is_row());
        }
        // A leaf needs the row even so, to compare it in the place of its own.
        let is_needed = session.is_with_leaf() && !session.rows.clock.is_skewed();
        if let Some(their_ms) = session.rows.clock.ended_ms(clocks.reading).filter(|_| !is_needed) {
            // The peer would ignore these. After a weekend, they can be far more than `SentRows` remembers. A delete still counts
            // against a version that the peer has.
            answer.changes.retain(|(doc, bytes)| {
                Lifetime::read(bytes).is_none_or(|row| {
                    !row.has_ended(their_ms) || row.is_deleted && answer.compared.contains_key(doc)
                })
            });
        }
        let deletions = answer.lacked.iter().filter_map(|(doc, stored)| {
            let do_deletes_count = session.scope.may_receive(doc) || is_blind(doc);
            if !do_deletes_count || !session.rows.shared.peer_had(doc, stored.seq) {
                return None;
            }
            let (mut row, _) =
                Row::unpack(&stored.bytes).filter(|(row, _)| row.lifetime().end_ms().is_none())?;
            if session.lets_hub_decide() {
                // The peer would still have the tombstone of a younger row, whatever the proof says.
                row.lifetime().may_be_forgotten(session.rows.later_clock_ms(own_ms)).then_some(())?;
            }
            row.delete(NewestWrite {
                stamp: row.next_stamp(own_ms),
                node: session.peer.tag(),
                ..Default::default()
            });
            Some((doc.clone(), row.pack().0))
        });
        let documents: Vec<_> = deletions.collect();
        let deleted: HashSet<&DocId> = documents.iter().map(|(doc, _)| doc).collect();
        answer.changes.retain(|(doc, _)| !deleted.contains(doc));
        answer.lacked.retain(|(doc, _)| !deleted.contains(doc));
        documents
    }

    /// Forgets evicted rows. Returns whether they had checkpoints; `None` if no document is a row.
    pub(crate) fn evicted<'a>(&mut self, docs: impl Iterator<Item = &'a DocId>) -> Option<bool> {
        let mut rows = docs.filter(|doc| doc.is_row()).peekable();
        rows.peek()?;
        let mut had_checkpoints = false;
        for row in rows {
            self.evicted_count += 1;
            had_checkpoints |= self.checkpoints.forget(row.keyspace());
        }
        Some(had_checkpoints)
    }
}

/// Removes the rows from the answer of a leaf that its hub lacks, and either may not get or has likely deleted. Returns them.
pub(crate) fn withhold(
    session: &Session,
    me: NodeTag,
    clocks: &Clocks,
    answer: &mut ReadReply,
) -> Vec<DocId> {
    let withheld = answer.lacked.iter().filter(|(doc, stored)| {
        let is_doubtful = |(row, _): (Row<'_>, _)| {
            row.lifetime().may_be_forgotten(clocks.now_ms())
                && session.rows.shared.hub_likely_had(doc, stored.seq, &row, me)
        };
        session.follows(doc) || session.ahead.is_some() && Row::unpack(&stored.bytes).is_some_and(is_doubtful)
    });
    let withheld: BTreeSet<&DocId> = withheld.map(|(doc, _)| doc).collect();
    answer.changes.retain(|(doc, _)| !withheld.contains(doc));
    withheld.into_iter().cloned().collect()
}
