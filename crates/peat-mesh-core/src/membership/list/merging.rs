//! Merges two records of a group, of which one has the later rights, and the other the later addresses.
//!
//! The merged record wins against both, so all other nodes only compare records. Each hub signs the same one.

use super::MemberList;
use super::edits::within_limits;
use crate::membership::group::GroupPart;
use crate::membership::{Group, GroupRecord, ListRecord};

/// Returns the version and the content of a part of a group. The greater pair wins.
fn rank(record: &GroupRecord, part: GroupPart) -> Option<(u64, Vec<u8>)> {
    Some((record.version_of(part), record.group()?.bytes_of(part)))
}

impl MemberList {
    /// Signs the merge of a record with the one in this list, without checking a signature. Returns `None` if one of them wins as a whole,
    /// or the result is too large.
    pub(super) fn merged(&self, record: &GroupRecord) -> Option<GroupRecord> {
        let known = record.group().and_then(|_| self.winner_for(record))?;
        let [rights, hubs] =
            GroupPart::ALL.map(|part| std::cmp::max_by_key(known, record, |it| rank(it, part)));
        let winner = std::cmp::max_by_key(known, record, |it| it.body());
        let has_all = GroupPart::ALL
            .into_iter()
            .zip([rights, hubs])
            .all(|(part, best)| rank(winner, part) == rank(best, part));
        if has_all || [known, record].iter().all(|it| it.known_version().is_some()) {
            return None;
        }
        let group = Group { hubs: hubs.group()?.hubs.clone(), ..rights.group()?.clone() };
        let versions = [rights.version(), hubs.version_of(GroupPart::Hubs)];
        within_limits(GroupRecord::sign_group(self.keyring.secrets().next()?, group, versions)).ok()
    }

    /// Returns what this list adds before a record that it trusts: the merge with its own one.
    #[must_use]
    pub fn merge_for(&self, record: &ListRecord) -> Option<ListRecord> {
        let ListRecord::Group(record) = record else { return None };
        self.merged(record).filter(|_| self.trusts_group_record(record)).map(ListRecord::Group)
    }

    /// Returns whether an edit has lost against one in this list whose author did not know it.
    #[must_use]
    pub fn has_overridden(&self, edit: &GroupRecord) -> bool {
        let Some(winner) = self.winner_for(edit) else { return false };
        let Some((old, new)) = edit.group().zip(winner.group()) else {
            return winner.fact() != edit.fact() && winner.known_version() < Some(edit.version());
        };
        let notes =
            [self.rights_note(&new.name).map(|it| &it.edit), self.hubs_note(&new.name).map(|it| &it.edit)];
        GroupPart::ALL.into_iter().zip(notes).any(|(part, note)| {
            let noted = note.filter(|it| it.version == winner.version_of(part)).map(|it| it.known_version);
            // A hub of version 0.5 names only the version of the rights that it knew.
            let is_unknown = winner.known_version().is_some_and(|known| known < edit.version())
                || noted.unwrap_or(winner.version_of(part)) < edit.version_of(part);
            is_unknown && old.bytes_of(part) != new.bytes_of(part)
        })
    }
}
