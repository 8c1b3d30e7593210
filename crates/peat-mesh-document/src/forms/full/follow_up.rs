//! Merges the edit of an older version, and makes it follow the list items that have [moved](moves) since.
//!
//! The edit stays on its base, so that its version has no changes of others, and a client can build its next edit on it.
//! *Follow-ups* repeat its effect on the moved items, and one stamp ends them:
//!
//! ```text
//!        ┌── edit ◀──┐
//! base ◀─┤           ├── follow-up ◀── stamp     no operations; on top of all heads
//!        └── move ◀──┘
//! ```
//!
//! A follow-up is a [shared change](repeats). It builds only on the edit, the move, and the follow-ups of what came before these
//! two. So each node that has the move makes the same one, whatever other changes it has, and a repeated edit counts once.

use std::collections::{BTreeMap, HashSet};

use automerge::{ChangeHash, ReadDoc};
use bytes::Bytes;

use super::history::is_part;
use super::{AutomergeEdit, Document};
use crate::diff::moves::{self, ItemRepair, ItemRepairs};
use crate::diff::op_writer::AutomergeWriter;
use crate::json::view::{self, MapNode};
use crate::{DocumentError, Intent, ValueError, repeats};

/// Most moves that get a follow-up of their own, because each needs a fork of the document. More share one.
const FOLLOWED_MOVES_COUNT_MAX: usize = 8;

impl Document {
    /// Merges `changes`, which have turned the content `base` into that of `branch`. Returns the bytes of all new changes.
    pub(super) fn merge_edit(
        &mut self,
        base: &MapNode,
        branch: Self,
        changes: &[u8],
        intent: &Intent,
    ) -> Result<Bytes, DocumentError> {
        // A repeat shares the change with the operations, and not the stamp after it.
        let last = branch.last_change()?;
        let edit = last.deps.first().filter(|_| last.max_op < last.start_op).copied().unwrap_or(last.hash);
        if self.knows(&edit) {
            return Ok(self.merge(changes)?.new);
        }
        let (edited, present) = (view::read(&branch.automerge)?, view::read(&self.automerge)?);
        drop(branch);
        let mut new = vec![self.merge(changes)?.new];
        let has_met = self.follow(edit, [base, &edited, &present], intent, &mut new)?;
        if new.len() > 1 {
            let elements_count = view::read(&self.automerge)?.elements_count();
            let elements_max = intent.elements_max(present.elements_count());
            if elements_count > elements_max {
                return Err(ValueError::TooLarge { elements_count, elements_max }.into());
            }
        }
        // Even without follow-ups, the stamp tells that the moved items lack nothing of the edit.
        if has_met {
            let before = self.automerge.get_heads();
            self.stamp(intent.now_ms, Some(intent.follow_up_note(&edit)));
            new.push(self.made(&before)?);
        }
        Ok(new.concat().into())
    }

    /// Makes the follow-ups of a merged change, and adds their bytes to `new`. `contents` are those before the change, after it, and
    /// of this document without it. Returns whether the change has met a moved item.
    fn follow(
        &mut self,
        edit: ChangeHash,
        contents: [&MapNode; 3],
        intent: &Intent,
        new: &mut Vec<Bytes>,
    ) -> Result<bool, DocumentError> {
        let mut repairs = ItemRepairs::new();
        moves::find(contents, &mut repairs);
        let has_met = !repairs.is_empty();
        for repairs in self.by_move(repairs) {
            let moves = repairs.keys().filter_map(|copy| self.automerge.hash_for_opid(copy));
            let mut branch = self.branch_at(&self.follow_up_base(moves.chain([edit]).collect()))?;
            let (before, own) = (branch.automerge.get_heads(), branch.actor.clone());
            let have = view::read(&branch.automerge)?;
            let write = |writer: &mut AutomergeWriter| moves::repair(writer, &have, &repairs);
            let mut pending = AutomergeEdit { document: &mut branch, write: &write, is_changed: false };
            repeats::commit_part(&mut pending, &own, intent.draft_actor(self.automerge.stats().num_actors))?;
            if !pending.is_changed {
                continue;
            }
            let (follow_up, changes) = (branch.last_change()?.hash, branch.made(&before)?);
            let (repaired, present) = (view::read(&branch.automerge)?, view::read(&self.automerge)?);
            drop(branch);
            new.push(self.merge(&changes)?.new);
            // A follow-up is an edit of an older version, too. Items within its items can have moved since.
            self.follow(follow_up, [&have, &repaired, &present], intent, new)?;
        }
        Ok(has_met)
    }

    /// Groups repairs by the change that has made their copy, because another node may have only some of these changes. Removals
    /// cannot count twice, and form one group.
    fn by_move<'a>(&self, repairs: ItemRepairs<'a>) -> Vec<ItemRepairs<'a>> {
        let mut groups: BTreeMap<_, ItemRepairs<'a>> = BTreeMap::new();
        for (copy, repair) in repairs {
            let change = self.automerge.hash_for_opid(copy).filter(|_| !matches!(repair, ItemRepair::Remove));
            groups.entry(change).or_default().insert(copy, repair);
        }
        match groups.len() {
            ..=FOLLOWED_MOVES_COUNT_MAX => groups.into_values().collect(),
            _ => vec![groups.into_values().flatten().collect()],
        }
    }

    /// Returns these changes with their remaining parts, and with the follow-ups of all writes up to them.
    fn follow_up_base(&self, mut changes: HashSet<ChangeHash>) -> Vec<ChangeHash> {
        let all = self.automerge.get_changes_meta(&[]);
        let mut unfinished = HashSet::new();
        for change in &all {
            if unfinished.remove(change.actor.to_bytes()) || changes.contains(&change.hash) {
                changes.insert(change.hash);
                unfinished.extend(is_part(change).then(|| change.actor.to_bytes()));
            }
        }
        let mut base = Vec::from_iter(changes);
        let later = self.automerge.get_changes_meta(&base);
        let hashes: HashSet<_> = later.iter().map(|change| change.hash).collect();
        let earlier = all.iter().filter(|change| !hashes.contains(&change.hash));
        let writes: HashSet<_> =
            earlier.flat_map(|change| repeats::marks(change.message.as_deref(), &change.hash)).collect();
        let parts: HashSet<_> = later.iter().filter(|change| is_part(change)).map(|part| part.hash).collect();
        for stamp in &later {
            if repeats::followed(stamp.message.as_deref()).any(|mark| writes.contains(&mark)) {
                base.extend(stamp.deps.iter().filter(|dep| parts.contains(*dep)));
            }
        }
        base
    }
}
