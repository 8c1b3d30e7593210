//! Finds the changes that a peer lacks.

use std::collections::HashSet;

use automerge::{Automerge, ChangeHash};
use bytes::Bytes;

use super::{ChangeTable, verified};
use crate::document::DocumentError;
use crate::document::chunks::{self, ChunkKind};
use crate::document::pen::is_continued;
use crate::limits;

/// Number of newest changes that [`ChangeTable::have`] returns without gaps.
const HAVE_NEWEST_COUNT: usize = limits::HAVE_COUNT_MAX / 2;
/// Sets the gaps between older changes: a gap is the distance from the newest change, divided by this number. Ten
/// million changes need about 100 hashes.
const HAVE_STEP_DIVISOR: usize = 8;

impl ChangeTable {
    /// Reads the stored chunks of a document, with the help of Automerge if necessary.
    ///
    /// # Errors
    /// When the chunks are corrupt or incomplete.
    pub(crate) fn load(stored: &[Bytes]) -> Result<Self, DocumentError> {
        match Self::read(stored) {
            Some(table) => Ok(table),
            None => chunks::guarded(|| Ok(Self::of(&chunks::document(&stored.concat())?))),
        }
    }

    /// Returns whether the stored chunks have the changes with these hashes. Reads no more of them than necessary.
    ///
    /// # Errors
    /// When the chunks are corrupt or incomplete.
    pub(crate) fn has_changes(stored: &[Bytes], hashes: &[ChangeHash]) -> Result<bool, DocumentError> {
        let mut wanted = hashes.to_vec();
        for bytes in stored.iter().rev() {
            for chunk in chunks::split(bytes)?.into_iter().rev() {
                let hash = chunks::hash(chunk);
                if chunk.kind == ChunkKind::Change {
                    wanted.retain(|wanted| *wanted != hash);
                } else if let Some(changes) = verified::changes(&hash) {
                    wanted.retain(|wanted| !changes.contains(wanted));
                } else {
                    let table = Self::load(&[bytes.slice_ref(chunk.bytes)])?;
                    wanted.retain(|wanted| !table.knows(wanted));
                }
                if wanted.is_empty() {
                    return Ok(true);
                }
            }
        }
        Ok(wanted.is_empty())
    }

    /// Returns whether the stored chunks certainly have all changes that a peer has sent.
    pub(crate) fn has_all(stored: &[Bytes], sent: &Bytes) -> bool {
        Self::read(stored).and_then(|mut table| table.add(sent)).is_some_and(|new| new.is_empty())
    }

    pub(in crate::document) fn of(automerge: &Automerge) -> Self {
        Self::read(&[automerge.save_after(&[]).into()])
            .expect("Automerge writes valid changes in causal order")
    }

    /// Returns for each change whether it is in `have` or precedes one there. Ignores unknown hashes.
    fn covered(&self, have: &[ChangeHash]) -> Vec<bool> {
        let mut covered = vec![false; self.changes.len()];
        have.iter()
            .filter_map(|hash| self.change_indexes.get(hash))
            .for_each(|index| covered[*index as usize] = true);
        for (index, change) in self.changes.iter().enumerate().rev() {
            if covered[index] {
                change.deps.iter().for_each(|dep| covered[*dep as usize] = true);
            }
        }
        covered
    }

    /// Returns the indexes of the changes that a peer lacks if it has those in `have` and all before them.
    pub(crate) fn missing(&self, have: &[ChangeHash]) -> impl Iterator<Item = usize> + use<> {
        self.covered(have)
            .into_iter()
            .enumerate()
            .filter(|(_, is_covered)| !is_covered)
            .map(|(index, _)| index)
    }

    /// Returns a table with these heads, in which no change is packed.
    pub(in crate::document) fn until(self, heads: &[ChangeHash]) -> Option<Self> {
        let covered = self.covered(heads);
        let chunks = self.chunks((0..covered.len()).filter(|index| covered[*index]));
        drop(self);
        Self::read(&[chunks])?.unpacked()
    }

    /// Returns the first [missing](Self::missing) changes, in pieces of about `piece_bytes`, until they have about
    /// `bytes_target` bytes in total.
    ///
    /// If more changes follow, also returns the newest changes that the peer has after these pieces.
    pub(crate) fn next_changes(
        &self,
        have: &[ChangeHash],
        piece_bytes: usize,
        bytes_target: usize,
    ) -> (Vec<Bytes>, Option<Vec<ChangeHash>>) {
        let mut newest: HashSet<ChangeHash> = have.iter().filter(|hash| self.knows(hash)).copied().collect();
        let (mut pieces, mut bytes_in_all) = (Vec::new(), 0);
        let mut piece: Vec<u8> = Vec::new();
        // Whether the last change is continued by the next one. Readers must not see such a part alone.
        let mut is_part = false;
        for index in self.missing(have) {
            let (change, bytes) = (&self.changes[index], self.change(index));
            let may_end = !piece.is_empty() && !is_part;
            is_part = is_continued(Some(&*change.message));
            if may_end && piece.len() + bytes.len() > piece_bytes {
                pieces.push(std::mem::take(&mut piece).into());
                if bytes_in_all >= bytes_target {
                    let mut newest: Vec<ChangeHash> = newest.into_iter().collect();
                    newest.sort_unstable();
                    return (pieces, Some(newest));
                }
            }
            bytes_in_all += bytes.len();
            piece.extend_from_slice(&bytes);
            change.deps.iter().for_each(|dep| _ = newest.remove(&self.changes[*dep as usize].hash));
            newest.insert(change.hash);
        }
        if !piece.is_empty() {
            pieces.push(piece.into());
        }
        (pieces, None)
    }

    /// Returns at most [`limits::HAVE_COUNT_MAX`] hashes of changes in this document. With them, a peer that does
    /// not know the heads finds the common history in one step.
    ///
    /// The heads come first, then all other hashes if there are few. Otherwise, the newest ones follow, and then
    /// older ones with growing gaps.
    pub(crate) fn have(&self) -> Vec<ChangeHash> {
        let mut have = self.heads().as_slice().to_vec();
        have.truncate(limits::HAVE_COUNT_MAX);
        let all = &self.changes;
        let mut named: HashSet<ChangeHash> = have.iter().copied().collect();
        let mut back = 1;
        while have.len() < limits::HAVE_COUNT_MAX && back <= all.len() {
            let hash = all[all.len() - back].hash;
            if named.insert(hash) {
                have.push(hash);
            }
            back += if all.len() <= limits::HAVE_COUNT_MAX || back < HAVE_NEWEST_COUNT {
                1
            } else {
                back / HAVE_STEP_DIVISOR
            };
        }
        have
    }
}
