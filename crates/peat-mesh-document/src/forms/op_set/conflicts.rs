//! Finds the [conflicts](Conflict) of a history.
//!
//! One rule covers values: an operation that nothing has overwritten, and that clients do not see, is a conflict, unless a write that
//! knew it has removed something around it, has written its field, or has resolved it.

mod ancestry;
mod deletes;
mod files;
mod follow_ups;
mod rewrites;
mod search;
mod tree;

use std::collections::BTreeSet;

use bytes::Bytes;

use self::ancestry::Ancestry;
use self::search::ConflictSearch;
use super::OpSet;
use crate::author::node_of;
use crate::conflict::{FieldStep, field_name};
use crate::diff::op_writer::is_continued;
use crate::format::chunks;
use crate::heads::{Heads, Version};
use crate::limits::CONFLICTS_COUNT_MAX;
use crate::move_note::held_files;
use crate::{Author, Conflict, ConflictKind, Document, DocumentError, MoveNote, repeats};

/// The conflicts of a document.
#[derive(Debug, Default)]
pub struct FoundConflicts {
    /// The first conflicts. A value that equals the one that clients see is none.
    pub listed: Vec<Conflict>,
    /// The values of `$blob` in all of them, and the files that notes hold.
    pub files: BTreeSet<String>,
    /// Whether the document was moved from or to another id. Then other histories can have conflicts for it.
    pub has_moves: bool,
}

impl FoundConflicts {
    /// Reads the stored chunks of a document, and lists up to `count_max` conflicts.
    ///
    /// # Errors
    /// When the document cannot be read.
    pub fn read(stored: &[Bytes], count_max: usize) -> Result<Self, DocumentError> {
        let size = chunks::total(stored).ok_or_else(|| chunks::bad("a stored chunk is invalid"))?;
        chunks::check_memory(size.op_set_bytes())?;
        chunks::guarded(|| Self::of(OpSet::load(stored)?, count_max))
    }

    fn of(op_set: OpSet, count_max: usize) -> Result<Self, DocumentError> {
        let ancestry = Ancestry::of(&op_set);
        let (mut listed, new_lives) = deletes::undone(&op_set, &ancestry);
        listed.truncate(count_max);
        let messages = || op_set.changes.iter().map(|change| Some(&*change.message));
        let has_moves = messages().any(|message| MoveNote::read(message).is_some());
        let found = Self { listed, files: messages().flat_map(held_files).collect(), has_moves };
        if ancestry.is_linear() {
            return Ok(found);
        }
        let op_set = op_set.unpacked().ok_or_else(|| chunks::bad("the history has unknown operations"))?;
        ConflictSearch::run(&op_set, &ancestry, new_lives, found, count_max)
    }
}

impl Document {
    /// Returns up to [`CONFLICTS_COUNT_MAX`] conflicts.
    ///
    /// # Errors
    /// When the document cannot be read.
    pub fn conflicts(&self) -> Result<Vec<Conflict>, DocumentError> {
        let op_set = OpSet::read(&[self.automerge.save_nocompress().into()]);
        Ok(FoundConflicts::of(op_set.unwrap_or_else(|| OpSet::of(&self.automerge)), CONFLICTS_COUNT_MAX)?
            .listed)
    }
}

impl OpSet {
    /// Returns the conflict of a value that this change has written.
    fn conflict(&self, kind: ConflictKind, path: &[FieldStep], json: String, change: u32) -> Conflict {
        let change = &self.changes[self.end_of_write(change) as usize];
        let actor = &self.actors[change.actor as usize].id;
        Conflict {
            kind,
            field: field_name(path),
            json,
            node: node_of(actor),
            by: Author::of_change(actor.to_bytes(), Some(&change.message)),
            at_ms: change.seconds.saturating_mul(1000),
            version: Heads::new(vec![change.hash]).version(),
            path: path.to_vec(),
            sources: Vec::new(),
            first_copy: None,
            is_file: false,
            marks: Vec::new(),
        }
    }

    fn version_after(&self, change: u32) -> Version {
        Heads::new(vec![self.changes[self.end_of_write(change) as usize].hash]).version()
    }

    /// Returns the change that ends the write to which this one belongs. Of several stamps, it is the earliest.
    fn end_of_write(&self, mut at: u32) -> u32 {
        while self.is_part(at) {
            let later = (at..).zip(&self.changes[at as usize..]);
            let next = later.filter(|(next, change)| change.deps.contains(&at) && !self.is_blank(*next));
            // Beside a stamp, a part is the follow-up of some write.
            match next.min_by_key(|(next, change)| (self.is_part(*next), change.seconds, change.hash)) {
                Some((next, _)) => at = next,
                None => break,
            }
        }
        at
    }

    fn message(&self, change: u32) -> Option<&str> {
        self.changes.get(change as usize).map(|change| &*change.message)
    }

    fn is_part(&self, change: u32) -> bool {
        is_continued(self.message(change))
    }

    fn is_blank(&self, change: u32) -> bool {
        repeats::is_blank_actor(self.actor(self.changes[change as usize].actor))
    }
}
