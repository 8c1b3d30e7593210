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
        let (theirs, known) = (record.group()?, self.winner_for(record)?);
        let own = known.group()?;
        let [rights, hubs] = GroupPart::ALL.map(|part| {
            let restated = self.noted_edit(&own.name, part).map_or(0, |edit| edit.restated_version);
            if rank(record, part) <= rank(known, part) {
                (known.version_of(part), own)
            } else if restated > record.version_of(part) {
                (restated, own)
            } else {
                (record.version_of(part), theirs)
            }
        });
        let (group, versions) = (Group { hubs: hubs.1.hubs.clone(), ..rights.1.clone() }, [rights.0, hubs.0]);
        let winner = std::cmp::max_by_key(known, record, |it| it.body());
        if winner.group() == Some(&group) && GroupPart::ALL.map(|part| winner.version_of(part)) == versions {
            return None;
        }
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
        GroupPart::ALL.into_iter().any(|part| {
            let noted = self.noted_edit(&new.name, part).map(|it| it.known_version);
            // A record with one version for both parts names only the version of the rights that its signer knew.
            let is_unknown = winner.known_version().is_some_and(|known| known < edit.version())
                || noted.unwrap_or(winner.version_of(part)) < edit.version_of(part);
            is_unknown && old.bytes_of(part) != new.bytes_of(part)
        })
    }
}
