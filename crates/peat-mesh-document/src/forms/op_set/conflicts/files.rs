//! Makes one conflict of a reference whose file has lost against another one, instead of one for each member.
//!
//! Two writes that replace a file share its map. Each has a map of its own if both create the reference. Stored histories can also
//! contain replacements with a new map.

use super::search::{ConflictSearch, ValueSite, mark};
use crate::diff::reference::FILE_MEMBERS;
use crate::format::files::FILE_KEY;
use crate::json::print;
use crate::{Conflict, DocumentError};

/// Most members of a lost reference that the note of its resolution names.
const MARKED_MEMBERS_COUNT_MAX: usize = 16;

impl ConflictSearch<'_> {
    /// Lists the files that have lost within one of these maps. Returns the values that describe them.
    pub(super) fn report_files(
        &mut self,
        group: &[u32],
        site: &ValueSite,
    ) -> Result<Vec<u32>, DocumentError> {
        let (op_set, mut reported) = (self.tree.op_set, Vec::new());
        // A document is no reference.
        for &map in group.iter().filter(|_| !site.path.is_empty()) {
            let mut hashes = self.tree.field(&[map], FILE_KEY);
            hashes.retain(|hash| !self.tree.is_removed(*hash));
            let Some(winner) = hashes.pop() else { continue };
            for hash in hashes {
                let [lost, won] = [hash, winner].map(|hash| op_set.value(op_set.op(hash)));
                if lost == won || self.resolvers.contains_key(&hash) || !self.is_unseen(hash, &site.removers)
                {
                    continue;
                }
                let members = self.members_beside(hash, winner);
                let described = members.iter().filter(|(name, _)| FILE_MEMBERS.contains(&name.as_str()));
                let described = Vec::from_iter(described.map(|(_, value)| *value));
                self.found.files.insert(String::from_utf8_lossy(lost).into_owned());
                if !self.is_full() {
                    let marks = described.iter().map(|value| mark(op_set, *value)).collect();
                    let conflict = self.file_conflict(hash, &members, site)?;
                    self.list_once(Conflict { marks, ..conflict });
                }
                reported.extend(described);
            }
        }
        Ok(reported)
    }

    /// Returns the members of a reference as the writers of a lost hash had them, until they got the winner.
    fn members_beside(&self, hash: u32, winner: u32) -> Vec<(String, u32)> {
        let (tree, ancestry) = (&self.tree, self.ancestry);
        let [lost, won] = [hash, winner].map(|op| tree.change(op));
        let is_known = |change: u32| {
            ancestry.knows(lost, change) || ancestry.knows(change, lost) && !ancestry.knows(change, won)
        };
        let is_shown = |value: &u32| is_known(tree.change(*value)) && !tree.removers(*value).any(is_known);
        let places = tree.op_set.places(tree.within(tree.op_set.op(hash).object));
        let shown = places.filter_map(|place| place.iter().copied().rfind(is_shown));
        shown
            .filter_map(|value| Some((String::from_utf8_lossy(tree.name(value)?).into_owned(), value)))
            .collect()
    }

    fn file_conflict(
        &self,
        hash: u32,
        members: &[(String, u32)],
        site: &ValueSite,
    ) -> Result<Conflict, DocumentError> {
        let (tree, change) = (&self.tree, self.tree.change(hash));
        let values = Vec::from_iter(members.iter().map(|(_, value)| *value));
        let texts = values.iter().map(|value| tree.json(&[*value])).collect::<Result<Vec<_>, _>>()?;
        let mut json = String::new();
        print::put_map(&mut json, members.iter().map(|(name, _)| name).zip(&texts), |json, text| {
            json.push_str(text)
        });
        Ok(Conflict {
            sources: self.sources(&values, change),
            is_file: true,
            ..tree.op_set.conflict(site.kind, &site.path, json, change)
        })
    }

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

    /// Returns the members of a value, if it is a lost reference. The note that resolves the conflict names them, too.
    pub(super) fn lost_members(&self, value: u32, rivals: &[u32]) -> Vec<u32> {
        let tree = &self.tree;
        if !tree.is_map(value) || !rivals.iter().any(|rival| tree.is_map(*rival)) {
            return Vec::new();
        }
        let members = tree.within(value).iter().copied().filter(|member| !tree.is_removed(*member));
        members.take(MARKED_MEMBERS_COUNT_MAX).collect()
    }
}
