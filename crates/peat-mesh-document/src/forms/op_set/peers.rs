//! Finds the changes that a peer lacks.

use std::collections::HashSet;

use automerge::{Automerge, ChangeHash};
use bytes::Bytes;

use super::OpSet;
use crate::DocumentError;
use crate::diff::op_writer::is_continued;
use crate::format::chunks;

impl OpSet {
    /// Reads the stored chunks of a document, with the help of Automerge if necessary.
    ///
    /// # Errors
    /// When the chunks are corrupt or incomplete.
    pub fn load(stored: &[Bytes]) -> Result<Self, DocumentError> {
        match Self::read(stored) {
            Some(op_set) => Ok(op_set),
            None => chunks::guarded(|| Ok(Self::of(&crate::forms::reading::read(&stored.concat())?))),
        }
    }

    pub(crate) fn of(automerge: &Automerge) -> Self {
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
    pub fn missing(&self, have: &[ChangeHash]) -> impl Iterator<Item = usize> + use<> {
        self.covered(have)
            .into_iter()
            .enumerate()
            .filter(|(_, is_covered)| !is_covered)
            .map(|(index, _)| index)
    }

    /// Returns an op set with these heads, in which no change is packed.
    pub(crate) fn until(self, heads: &[ChangeHash]) -> Option<Self> {
        let covered = self.covered(heads);
        let chunks = self.chunks((0..covered.len()).filter(|index| covered[*index]));
        drop(self);
        Self::read(&[chunks])?.unpacked()
    }

    /// Returns the first [missing](Self::missing) changes, in pieces of about `piece_bytes`, until they have about
    /// `bytes_target` bytes in total.
    ///
    /// If more changes follow, also returns the newest changes that the peer has after these pieces.
    pub fn next_changes(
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
}
