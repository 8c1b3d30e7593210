//! Decides which changes of a history its [markers](crate::marker) remove.
//!
//! A change is judged together with its ancestors. It is *obsolete* if markers name all writes among them, or a hard marker names any.
//! The markers stay, and so do the changes that are not obsolete, with their ancestors.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use automerge::ChangeHash;
use bytes::Bytes;

use super::{ChangeEntry, HistorySummary, OpSet};
use crate::author::node_of;
use crate::diff::op_writer::is_continued;
use crate::format::chunks::{self, ChunkKind};
use crate::format::files::FILE_KEY;
use crate::heads::Heads;
use crate::id::NodeTag;
use crate::marker::{
    ActorDigest, Marker, MarkerId, MarkerKind, NamedWrites, UnverifiedMarkers, actor_digest,
};
use crate::{Author, DocumentError, TOMBSTONE, memory, repeats};

/// A rule of markers. Tests take it out, to show that a property depends on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PurgeRule {
    /// A hard marker drops all that builds on a named write.
    HardDrops,
    /// A soft marker does not.
    SoftKeeps,
    /// A delete that no marker names keeps no history.
    DeletesAreNoWrites,
    /// A node writes with another actor after each marker.
    NewActor,
    /// A hard marker also names what earlier markers name.
    NamesEarlier,
    /// Dropped writes are reported.
    Report,
}

/// A write that is lost because it builds on an erased one. The erasing node did not have it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DroppedWrite {
    /// Its last change.
    pub change: ChangeHash,
    /// Where it was made; `None` if another program made it.
    pub node: Option<NodeTag>,
    /// `None` if the client had no name.
    pub by: Option<Author>,
    /// The clock of its node, in milliseconds since 1970, rounded down to seconds.
    pub at_ms: i64,
}

/// A history, and what its markers name.
pub(crate) struct MarkedHistory<'a> {
    op_set: &'a OpSet,
    omitted: Option<PurgeRule>,
    /// For each actor of the op set.
    digests: Vec<ActorDigest>,
    /// With the indexes of their changes.
    pub(crate) markers: Vec<(usize, Marker)>,
    named: NamedWrites,
    erased: NamedWrites,
}

impl<'a> MarkedHistory<'a> {
    pub(crate) fn of(op_set: &'a OpSet, omitted: Option<PurgeRule>) -> Result<Self, DocumentError> {
        Self::with_cuts_before(op_set, omitted, op_set.changes.len())
    }

    /// Works like [`of`](Self::of), but leaves out the markers of cuts from the change at `end` on.
    pub(crate) fn with_cuts_before(
        op_set: &'a OpSet,
        omitted: Option<PurgeRule>,
        end: usize,
    ) -> Result<Self, DocumentError> {
        let mut history = Self {
            op_set,
            omitted,
            digests: op_set.actors.iter().map(|actor| actor_digest(actor.id.to_bytes())).collect(),
            markers: Vec::new(),
            named: NamedWrites::default(),
            erased: NamedWrites::default(),
        };
        for (index, change) in op_set.changes.iter().enumerate() {
            let counts = |id: &MarkerId| index < end || id.kind != MarkerKind::Cut;
            let Some(id) = op_set.marker_id(change).filter(counts) else { continue };
            let marker = read_marker(id, change).ok_or_else(|| chunks::bad("a purge marker is malformed"))?;
            history.named.add_all(&marker.named);
            let is_hard = id.kind.is_hard() || !history.obeys(PurgeRule::SoftKeeps);
            if is_hard && history.obeys(PurgeRule::HardDrops) {
                history.erased.add_all(&marker.named);
            }
            history.markers.push((index, marker));
        }
        Ok(history)
    }

    /// Returns what a new marker must name; `None` if it would change nothing.
    pub(crate) fn to_name(&self, kind: MarkerKind) -> Option<NamedWrites> {
        let mut named = NamedWrites::default();
        for change in self.op_set.changes.iter().filter(|change| self.is_write(change)) {
            named.add(self.digests[change.actor as usize], change.seq);
        }
        // A node that has missed a soft marker can still have what that names.
        if kind.is_hard() && self.obeys(PurgeRule::NamesEarlier) {
            named.add_all(&self.named);
        }
        let is_done = self.markers.len() == self.op_set.changes.len()
            && self.markers.iter().any(|(_, marker)| marker.kind >= kind)
            && self.erased.has_all(&named);
        (!is_done).then_some(named)
    }

    /// Returns for each change whether it stays, and the writes that are lost.
    pub(crate) fn judge(&self) -> (Vec<bool>, Vec<DroppedWrite>) {
        let changes = &self.op_set.changes;
        let mut has_erased = Vec::with_capacity(changes.len());
        let mut has_unnamed = Vec::with_capacity(changes.len());
        let mut dropped = Vec::new();
        for change in changes {
            let inherits = |all: &[bool]| change.deps.iter().any(|dep| all[*dep as usize]);
            let is_unnamed = self.is_write(change) && !self.names(change);
            let is_erased = self.is_among(change, &self.erased) || inherits(&has_erased);
            if is_unnamed && is_erased {
                dropped.extend(self.report(change));
            }
            has_erased.push(is_erased);
            has_unnamed.push(is_unnamed || inherits(&has_unnamed));
        }
        let mut stays = vec![false; changes.len()];
        self.markers.iter().for_each(|(index, _)| stays[*index] = true);
        for (index, change) in changes.iter().enumerate().rev() {
            // Without its write, a blank would end a deletion.
            stays[index] |= has_unnamed[index] && !has_erased[index] && !self.is_blank(change);
            if stays[index] {
                change.deps.iter().for_each(|dep| stays[*dep as usize] = true);
            }
        }
        (stays, dropped)
    }

    /// Returns what these markers name among the first `stored_count` changes.
    pub(crate) fn unverified(&self, markers: &[&(usize, Marker)], stored_count: usize) -> UnverifiedMarkers {
        let changes = &self.op_set.changes;
        let mut named = NamedWrites::default();
        markers.iter().for_each(|(_, marker)| named.add_all(&marker.named));
        let is_named = self.with_ancestors(&named, stored_count);
        UnverifiedMarkers {
            ids: markers.iter().filter_map(|(index, _)| self.op_set.marker_id(&changes[*index])).collect(),
            has_named: is_named.contains(&true),
            named: self.op_set.staying(0..stored_count, &is_named),
        }
    }

    /// Returns the changes whose effect a hard marker has removed without knowing them. A delete keeps its effect after an erasure.
    pub(crate) fn lost(&self) -> Vec<ChangeHash> {
        let changes = &self.op_set.changes;
        let mut ended = NamedWrites::default();
        for (_, marker) in self.markers.iter().filter(|(_, marker)| marker.kind == MarkerKind::Erase) {
            ended.add_all(&marker.named);
        }
        let after = |writes: &NamedWrites| {
            let mut is_after: Vec<bool> = Vec::with_capacity(changes.len());
            for change in changes {
                is_after.push(
                    self.is_among(change, writes) || change.deps.iter().any(|dep| is_after[*dep as usize]),
                );
            }
            is_after
        };
        // No marker names a delete, but one that names a later write has seen it.
        let was_seen = self.with_ancestors(&self.named, changes.len());
        let (is_erased, is_ended) = (after(&self.erased), after(&ended));
        let is_lost =
            |at: &usize| is_erased[*at] && !was_seen[*at] && (self.is_write(&changes[*at]) || !is_ended[*at]);
        (0..changes.len()).filter(is_lost).map(|at| changes[at].hash).collect()
    }

    pub(super) fn summary(&self) -> HistorySummary {
        let mut last = BTreeMap::new();
        for change in self.op_set.changes.iter().filter(|change| self.is_write(change)) {
            let seq = last.entry(self.digests[change.actor as usize]).or_default();
            *seq = change.seq.max(*seq);
        }
        HistorySummary { last: Vec::from_iter(last), markers: self.marker_ids().collect() }
    }

    pub(super) fn names(&self, change: &ChangeEntry) -> bool {
        self.is_among(change, &self.named)
    }

    fn marker_ids(&self) -> impl Iterator<Item = MarkerId> {
        self.markers.iter().filter_map(|(index, _)| self.op_set.marker_id(&self.op_set.changes[*index]))
    }

    /// Returns whether the markers name all writes of another history, and include its markers. A write that only builds on a named one
    /// does not count, because nobody would report its loss.
    pub(super) fn removes(&self, other: &HistorySummary) -> bool {
        !other.last.is_empty()
            && other.last.iter().all(|(actor, seq)| self.named.has(*actor, *seq))
            && other.markers.iter().all(|id| self.marker_ids().any(|own| own == *id))
    }

    /// Returns for each of the first `count` changes whether it is one of these writes, or an ancestor of one.
    fn with_ancestors(&self, writes: &NamedWrites, count: usize) -> Vec<bool> {
        let mut is_included = vec![false; count];
        for (index, change) in self.op_set.changes[..count].iter().enumerate().rev() {
            is_included[index] |= self.is_among(change, writes);
            if is_included[index] {
                change.deps.iter().for_each(|dep| is_included[*dep as usize] = true);
            }
        }
        is_included
    }

    fn report(&self, change: &ChangeEntry) -> Option<DroppedWrite> {
        let actor = &self.op_set.actors[change.actor as usize].id;
        let message = Some(&*change.message);
        let ends_write = !is_continued(message) && !repeats::ends_follow_ups(message);
        (ends_write && self.obeys(PurgeRule::Report)).then(|| DroppedWrite {
            change: change.hash,
            node: node_of(actor),
            by: Author::of_change(actor.to_bytes(), message),
            at_ms: change.seconds.saturating_mul(1000),
        })
    }

    /// Blanks are no writes, because a later life of the document makes the same ones.
    fn is_write(&self, change: &ChangeEntry) -> bool {
        let is_delete = change.numbers.is_empty()
            && (*change.message == *TOMBSTONE || repeats::is_for_next(Some(&change.message)))
            && self.obeys(PurgeRule::DeletesAreNoWrites);
        !is_delete && !self.is_blank(change) && self.op_set.marker_id(change).is_none()
    }

    fn is_blank(&self, change: &ChangeEntry) -> bool {
        repeats::is_blank_actor(self.op_set.actor(change.actor))
    }

    fn is_among(&self, change: &ChangeEntry, writes: &NamedWrites) -> bool {
        writes.has(self.digests[change.actor as usize], change.seq) && self.is_write(change)
    }

    fn obeys(&self, rule: PurgeRule) -> bool {
        self.omitted != Some(rule)
    }
}

fn read_marker(id: MarkerId, change: &ChangeEntry) -> Option<Marker> {
    Marker::read(id.kind, &change.message).filter(|marker| marker.change().hash() == change.hash)
}

impl OpSet {
    /// Returns the number of changes.
    pub fn changes_count(&self) -> usize {
        self.changes.len()
    }

    /// Returns the markers alone: their hashes, and their chunks.
    pub fn markers(&self) -> (Heads, Bytes) {
        let indexes = (0..self.changes.len()).filter(|index| self.marker_id(&self.changes[*index]).is_some());
        (Heads::new(indexes.clone().map(|index| self.changes[index].hash).collect()), self.chunks(indexes))
    }

    /// Returns whether the history has both a hard marker and a write that it names. No stored one may.
    pub fn has_erased_write(&self) -> bool {
        MarkedHistory::of(self, None)
            .is_ok_and(|history| self.changes.iter().any(|change| history.is_among(change, &history.erased)))
    }

    /// Returns whether a change is a tombstone or a marker.
    pub(super) fn deletes(&self, change: &ChangeEntry) -> bool {
        change.numbers.is_empty() && (*change.message == *TOMBSTONE || self.marker_id(change).is_some())
    }

    pub(super) fn marker_id(&self, change: &ChangeEntry) -> Option<MarkerId> {
        MarkerId::of_actor(self.actor(change.actor))
    }

    /// Adds the checked chunks of a peer. Returns whether changes were left out because their dependencies are missing.
    pub(crate) fn add_ready(&mut self, sent: &Bytes) -> Result<bool, DocumentError> {
        let mut is_missing = false;
        for chunk in chunks::split(sent)? {
            let bytes = sent.slice_ref(chunk.bytes);
            let added = match chunk.kind {
                ChunkKind::Change if self.lacks_deps(chunk) => {
                    is_missing = true;
                    continue;
                }
                ChunkKind::Change => self.add_change(bytes),
                ChunkKind::Document => self.add_from(&Self::load(&[bytes])?),
            };
            added.ok_or_else(|| chunks::bad("a change is malformed"))?;
        }
        Ok(is_missing)
    }

    /// Returns the changes that neither are a forged marker nor depend on one; `None` if these are all.
    pub fn before_forgeries(&self, is_signed: impl Fn(MarkerId, &[u8], &[u8; 64]) -> bool) -> Option<Bytes> {
        let is_genuine =
            |id, marker: Marker| is_signed(id, &marker.named.statement(marker.kind), &marker.signature);
        let mut stays: Vec<bool> = Vec::with_capacity(self.changes.len());
        for change in &self.changes {
            stays.push(match self.marker_id(change) {
                Some(id) => read_marker(id, change).is_some_and(|marker| is_genuine(id, marker)),
                None => change.deps.iter().all(|dep| stays[*dep as usize]),
            });
        }
        stays.contains(&false).then(|| self.staying(0..stays.len(), &stays))
    }

    /// Returns the chunks of the changes in a range that stay.
    pub(crate) fn staying(&self, changes: Range<usize>, stays: &[bool]) -> Bytes {
        self.chunks(changes.filter(|index| stays[*index]))
    }

    /// Returns the values of `$blob` in all versions of a stored document.
    ///
    /// # Errors
    /// When the document cannot be read.
    pub fn files_of(stored: &[Bytes]) -> Result<BTreeSet<String>, DocumentError> {
        Self::with_loaded(stored, |op_set| {
            let stays = vec![false; op_set.changes.len()];
            Ok(op_set.leaving_files(&stays))
        })
    }

    /// Loads a stored document within the memory budget, and lets `work` read it.
    pub(super) fn with_loaded<T>(
        stored: &[Bytes],
        work: impl FnOnce(Self) -> Result<T, DocumentError>,
    ) -> Result<T, DocumentError> {
        let size = chunks::total(stored).ok_or_else(|| chunks::bad("a stored chunk is invalid"))?;
        chunks::check_memory(size.op_set_bytes())?;
        memory::with_memory(size.op_set_bytes(), || chunks::guarded(|| work(Self::load(stored)?)))
    }

    /// Returns the values of `$blob` in the changes that do not stay.
    pub(crate) fn leaving_files(self, stays: &[bool]) -> BTreeSet<String> {
        let Some(op_set) = self.unpacked() else { return BTreeSet::new() };
        let leaving = op_set.operations.iter().filter(|op| !stays[op.change as usize]);
        // A delete has no value.
        let files = leaving.filter(|op| op_set.name(op) == Some(FILE_KEY) && !op_set.value(op).is_empty());
        files.filter_map(|op| Some(str::from_utf8(op_set.value(op)).ok()?.to_owned())).collect()
    }
}
