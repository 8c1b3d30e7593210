//! Makes one conflict of a reference whose file has lost against another one, instead of one for each member.

use super::search::ConflictSearch;
use crate::format::files::FILE_KEY;

/// Most members of a lost reference that the note of its resolution names.
const MARKED_MEMBERS_COUNT_MAX: usize = 16;

impl ConflictSearch<'_> {
    /// Returns each map of a group whose file has lost, together with the map that has won.
    pub(super) fn lost_references(&self, group: &[u32]) -> Vec<(u32, u32)> {
        let (tree, op_set) = (&self.tree, self.tree.op_set);
        if group.len() < 2 {
            return Vec::new();
        }
        let hashes = tree.field(group, FILE_KEY);
        let Some(winner) = tree.winners(&hashes).pop().map(|hash| op_set.op(hash)) else { return Vec::new() };
        let open =
            hashes.iter().filter(|hash| !tree.is_removed(**hash) && !self.resolvers.contains_key(hash));
        let mut lost = Vec::from_iter(
            open.map(|hash| op_set.op(*hash))
                .filter(|hash| hash.object != winner.object && op_set.value(hash) != op_set.value(winner))
                .map(|hash| (hash.object, winner.object)),
        );
        lost.dedup();
        lost
    }

    /// Returns the members of a value, if it is a lost reference. Older nodes list a conflict for each, which the same note must resolve.
    pub(super) fn lost_members(&self, value: u32, rivals: &[u32]) -> Vec<u32> {
        let tree = &self.tree;
        if !tree.is_map(value) || !rivals.iter().any(|rival| tree.is_map(*rival)) {
            return Vec::new();
        }
        let members = tree.within(value).iter().copied().filter(|member| !tree.is_removed(*member));
        members.take(MARKED_MEMBERS_COUNT_MAX).collect()
    }
}
