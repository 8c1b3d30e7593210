//! Signs the edits of groups, and reads the notes about them. Only a part that changes gets a new version, so an edit of addresses
//! never overrides an edit of rights.

use std::time::Duration;

use super::edits::{check_fit, within_limits};
use super::{GroupRule, MemberList};
use crate::duration::{check_interval, check_silence_limit};
use crate::id::{EndpointId, NodeName, check_prefix};
use crate::membership::group::{GroupPart, partitions};
use crate::membership::group_note::{
    AddressHash, BUDGET_NOTE, HUBS_NOTE, HubsNote, INTERVAL_NOTE, NotedEdit, RIGHTS_NOTE, RemovalOrder,
    RightsNote, SILENCE_NOTE, note_subject,
};
use crate::membership::group_record::{PLACE, group_subject};
use crate::membership::{
    GROUP_HUBS_COUNT_MAX, Group, GroupEdit, GroupError, GroupFact, GroupNote, GroupRecord, derived_name,
};
use crate::scope::Collections;
use crate::usage::budget;

/// What an edit orders beside the new content of its group.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FurtherOrder {
    Nothing,
    RemoveData,
    RemoveGroup,
}

impl MemberList {
    /// Returns a group as an edit would leave it. An edit of an unknown group makes a new one.
    ///
    /// # Errors
    /// When the name or the edit is not valid, or the rights do not fit into an invitation.
    pub fn edited_group(&self, name: &str, edit: &GroupEdit) -> Result<Group, GroupError> {
        let group = self.group(name).cloned().map_or_else(|| Group::new(name), Ok)?.edited(edit)?;
        let placed = self.places().filter(|place| place.group == group.name && !self.is_revoked(place.key));
        let enrolled = derived_name(EndpointId([0; 32]));
        let mut names = Vec::from_iter(placed.map(|place| &place.name).chain([&enrolled]));
        // A name that is no prefix, or else the longest one.
        names.sort_by_key(|name| (check_prefix(name.as_str()).is_err(), name.as_str().len()));
        names.last().map_or(Ok(()), |name| check_fit(&group, name))?;
        Ok(group)
    }

    /// Signs the edit of a group, and its notes. An edit that changes nothing gives at most notes.
    ///
    /// # Errors
    /// As [`MemberList::edited_group`], and when this node has no secret.
    pub fn set_group(
        &self,
        name: &str,
        edit: &GroupEdit,
        now_ms: u64,
    ) -> Result<Vec<GroupRecord>, GroupError> {
        let group = self.edited_group(name, edit)?;
        // This hub can have lost an edit, which the admin now undoes.
        let is_same = self.listed_group(name) == Some(&group);
        let restated =
            Vec::from_iter(GroupPart::ALL.into_iter().filter(|part| is_same && edit.names_all_of(*part)));
        let mut records = match edit.removes_data {
            true => self.sign_group(&group, &restated, FurtherOrder::RemoveData, now_ms)?,
            false if is_same && restated.is_empty() => Vec::new(),
            false => self.sign_group(&group, &restated, FurtherOrder::Nothing, now_ms)?,
        };
        if let Some(interval) = edit.sync_interval {
            records.push(self.sign_interval(&group.name, interval, now_ms)?);
        }
        if let Some(bytes) = edit.data_budget {
            records.push(self.sign_budget(&group.name, bytes, now_ms)?);
        }
        if let Some(limit) = edit.silence_limit {
            records.push(self.sign_silence_limit(&group.name, limit, now_ms)?);
        }
        Ok(records)
    }

    /// Signs the removal of a group. A record without rights stays, because a leaf could bring back an earlier one.
    ///
    /// # Errors
    /// When the group is unknown or in use, or this node has no secret.
    pub fn remove_group(&self, name: &str, now_ms: u64) -> Result<Vec<GroupRecord>, GroupError> {
        let old = self.listed_group(name).ok_or_else(|| GroupError::Unknown(name.to_owned()))?;
        if self.is_in_use(&old.name) {
            return Err(GroupError::InUse(old.name.clone()));
        }
        let empty = Group { refused: old.refused.clone(), ..Group::new(name)? };
        let mut records = self.sign_group(&empty, &[], FurtherOrder::RemoveGroup, now_ms)?;
        if self.sync_interval(&old.name).is_some() {
            records.push(self.sign_interval(&old.name, None, now_ms)?);
        }
        if self.data_budget(&old.name).is_some() {
            records.push(self.sign_budget(&old.name, None, now_ms)?);
        }
        if self.silence_limit(&old.name).is_some() {
            records.push(self.sign_silence_limit(&old.name, None, now_ms)?);
        }
        Ok(records)
    }

    fn sign_interval(
        &self,
        group: &NodeName,
        interval: Option<Duration>,
        now_ms: u64,
    ) -> Result<GroupRecord, GroupError> {
        let interval_ms = interval.map_or(Ok(0), check_interval).map_err(GroupError::Interval)?;
        self.sign_edit(GroupFact::Note(GroupNote::Interval(group.clone(), interval_ms)), now_ms)
    }

    /// Returns the note with the sync interval of a group.
    pub(crate) fn interval_note(&self, group: &NodeName) -> Option<&GroupRecord> {
        self.winner(note_subject(INTERVAL_NOTE, group))
    }

    /// Returns the sync interval of a group; `None` if its leaves stay connected.
    #[must_use]
    pub fn sync_interval(&self, group: &NodeName) -> Option<Duration> {
        self.interval_note(group)?.interval_ms().filter(|ms| *ms > 0).map(Duration::from_millis)
    }

    fn sign_budget(
        &self,
        group: &NodeName,
        bytes: Option<u64>,
        now_ms: u64,
    ) -> Result<GroupRecord, GroupError> {
        let bytes = bytes.map_or(Ok(0), budget::check).map_err(GroupError::Budget)?;
        self.sign_edit(GroupFact::Note(GroupNote::Budget(group.clone(), bytes)), now_ms)
    }

    /// Returns the monthly data budget of each leaf in a group, in bytes.
    #[must_use]
    pub fn data_budget(&self, group: &NodeName) -> Option<u64> {
        let GroupNote::Budget(_, bytes) = self.note(note_subject(BUDGET_NOTE, group))? else { return None };
        Some(*bytes).filter(|bytes| *bytes > 0)
    }

    fn sign_silence_limit(
        &self,
        group: &NodeName,
        limit: Option<Duration>,
        now_ms: u64,
    ) -> Result<GroupRecord, GroupError> {
        let limit_ms = limit.map_or(Ok(0), check_silence_limit).map_err(GroupError::SilenceLimit)?;
        self.sign_edit(GroupFact::Note(GroupNote::Silence(group.clone(), limit_ms)), now_ms)
    }

    /// Returns how long the leaves of a group may be silent; `None` if the group has the default.
    #[must_use]
    pub fn silence_limit(&self, group: &NodeName) -> Option<Duration> {
        let GroupNote::Silence(_, ms) = self.note(note_subject(SILENCE_NOTE, group))? else { return None };
        (*ms > 0).then(|| Duration::from_millis(*ms))
    }

    fn sign_group(
        &self,
        group: &Group,
        restated: &[GroupPart],
        further: FurtherOrder,
        now_ms: u64,
    ) -> Result<Vec<GroupRecord>, GroupError> {
        let secret = self.keyring.secrets().next().ok_or(GroupError::NoSecret)?;
        let (known, empty) =
            (self.winner(group_subject(group.name.as_str())), Group::new(group.name.as_str())?);
        let old = known.and_then(GroupRecord::group).unwrap_or(&empty);
        let is_removed = further == FurtherOrder::RemoveGroup;
        let [rights, hubs] = GroupPart::ALL.map(|part| {
            // Version 0 loses against all that a leaf or a backup brings to a hub that has lost the group.
            let known_version = known.map_or(0, |record| record.version_of(part));
            let is_edited = is_removed
                || old.bytes_of(part) != group.bytes_of(part)
                || !self.follows(GroupRule::SeparateParts);
            let competing =
                self.noted_edit(&group.name, part).map_or(known_version, |it| it.restated_version);
            let restated_version = if is_edited || restated.contains(&part) {
                self.next_version(competing, now_ms)
            } else {
                competing
            };
            let version = if is_edited { restated_version } else { known_version };
            NotedEdit { group: group.name.clone(), version, known_version, restated_version }
        });
        let mut records = Vec::new();
        if known.is_none() || [&rights, &hubs].iter().any(|it| it.version != it.known_version) {
            records.push(within_limits(GroupRecord::sign_group(
                secret,
                group.clone(),
                [rights.version, hubs.version],
            ))?);
        }
        let sign = |note| self.sign_edit(GroupFact::Note(note), now_ms);
        let earlier = self.rights_note(&group.name);
        if rights.version != rights.known_version
            || restated.contains(&GroupPart::Rights)
            || further != FurtherOrder::Nothing
            || earlier.is_some_and(|it| it.is_removed)
        {
            let note =
                |order| sign(GroupNote::Rights(RightsNote { edit: rights.clone(), is_removed, order }));
            let (own, shared) = (group.own.clone(), group.read.or(&group.write));
            records.push(match (further, earlier.and_then(|it| it.order.as_ref())) {
                (FurtherOrder::RemoveData, _) => {
                    let placed = self.places().filter(|place| place.group == group.name);
                    let versions =
                        placed.filter_map(|it| self.winner((PLACE, it.key.0))).map(GroupRecord::version);
                    note(Some(RemovalOrder { version: versions.fold(now_ms, u64::max), own, shared }))?
                }
                // An order that has outgrown its note must not block the edit.
                (FurtherOrder::Nothing, Some(it)) => {
                    note(Some(RemovalOrder { own: own.or(&it.own), shared: shared.or(&it.shared), ..*it }))
                        .or_else(|_| note(None))?
                }
                _ => note(None)?,
            });
        }
        if hubs.version != hubs.known_version || restated.contains(&GroupPart::Hubs) {
            let dropped = self.dropped_after(old, group, hubs.version);
            records.push(sign(GroupNote::Hubs(HubsNote { edit: hubs, dropped }))?);
        }
        Ok(records)
    }

    /// Returns the dropped addresses after an edit with this version. One that comes back clears its hub, so a corrected typo leaves no trace.
    fn dropped_after(&self, old: &Group, new: &Group, version: u64) -> Vec<(AddressHash, u64)> {
        let mut dropped = self.hubs_note(&old.name).map(|note| note.dropped.clone()).unwrap_or_default();
        for address in old.hubs.iter().filter(|hub| !new.hubs.contains(hub)).map(AddressHash::of) {
            match dropped.iter_mut().find(|(first, _)| first.hub == address.hub) {
                Some((_, last)) => *last = version,
                None => dropped.insert(0, (address, version)),
            }
        }
        dropped.retain(|(address, _)| !address.is_among(&new.hubs));
        dropped.truncate(GROUP_HUBS_COUNT_MAX);
        dropped
    }

    /// Returns the note about the present rights of a group.
    pub(super) fn rights_note(&self, group: &NodeName) -> Option<&RightsNote> {
        let GroupNote::Rights(note) = self.note(note_subject(RIGHTS_NOTE, group))? else { return None };
        note.edit.is_about(self.winner(group_subject(group.as_str()))?.version()).then_some(note)
    }

    /// Returns the edit that has made the present content of a part.
    pub(super) fn noted_edit(&self, group: &NodeName, part: GroupPart) -> Option<&NotedEdit> {
        let edit = match part {
            GroupPart::Rights => &self.rights_note(group)?.edit,
            GroupPart::Hubs => &self.hubs_note(group)?.edit,
        };
        edit.is_about(self.winner(group_subject(group.as_str()))?.version_of(part)).then_some(edit)
    }

    pub(super) fn hubs_note(&self, group: &NodeName) -> Option<&HubsNote> {
        if let GroupNote::Hubs(note) = self.note(note_subject(HUBS_NOTE, group))? { Some(note) } else { None }
    }

    /// Returns whether a group has a leaf or an enrollment line that is not revoked.
    #[must_use]
    pub fn is_in_use(&self, group: &NodeName) -> bool {
        let mut users = self
            .places()
            .map(|it| (&it.group, it.key))
            .chain(self.enrollments().map(|it| (&it.group, it.key)));
        users.any(|(name, key)| name == group && !self.is_revoked(key))
    }

    /// Returns a group, unless it is removed. A removed group is listed again, without rights, if a leaf or a line of it turns up.
    #[must_use]
    pub fn listed_group(&self, name: &str) -> Option<&Group> {
        self.group(name).filter(|it| {
            self.rights_note(&it.name).is_none_or(|note| !note.is_removed) || self.is_in_use(&it.name)
        })
    }

    /// Returns what a leaf keeps, if an admin has ordered it to remove the rest. That includes each right that its group has had since
    /// the order, so a later typo removes nothing.
    #[must_use]
    pub fn spared_from_removal(&self, key: EndpointId) -> Option<Collections> {
        let (place, group) = self.group_of(key)?;
        let order = self.rights_note(&group.name)?.order.as_ref()?;
        let present = group.rights(&place.name);
        (self.winner((PLACE, key.0))?.version() <= order.version).then(|| {
            order.shared.or(&partitions(&order.own, &place.name)).or(&present.read).or(&present.write)
        })
    }
}
