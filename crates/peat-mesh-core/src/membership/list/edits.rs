//! Signs what an admin orders: groups, places and enrollments. Each method returns the records for the list, and changes nothing.

use ed25519_dalek::SigningKey;

use super::{GroupRule, MemberList};
use crate::id::{EndpointId, NodeName, check_prefix};
use crate::membership::group_record::{PLACE, group_subject};
use crate::membership::root::endpoint_id;
use crate::membership::{
    Enrollment, EnrollmentLine, GROUP_RECORD_BYTES_MAX, Group, GroupEdit, GroupError, GroupFact, GroupRecord,
    LeafPlace, MemberRecord, PendingDevice, PendingDevices, PendingReason, derived_name,
};
use crate::scope::Collections;

impl MemberList {
    /// Signs an edit with the newest secret. It wins against all that this list has, and with right clocks against all earlier edits.
    pub(super) fn sign_edit(&self, fact: GroupFact, now_ms: u64) -> Result<GroupRecord, GroupError> {
        let secret = self.keyring.secrets().next().ok_or(GroupError::NoSecret)?;
        let known = self.winner(fact.subject()).map_or(0, GroupRecord::version);
        let above = if self.follows(GroupRule::AboveKnown) { known.saturating_add(1) } else { 1 };
        let record = GroupRecord::sign(secret, fact, now_ms.max(above), known);
        match record.bytes().len().saturating_sub(GROUP_RECORD_BYTES_MAX) {
            0 if GroupRecord::decode(record.bytes()).is_some() => Ok(record),
            0 => Err(GroupError::Rights("too many collections; refuse some former rights".to_owned())),
            excess => Err(GroupError::TooLarge(excess)),
        }
    }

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

    /// Signs the edit of a group. Returns `None` if it changes nothing.
    ///
    /// # Errors
    /// As [`MemberList::edited_group`], and when this node has no secret.
    pub fn set_group(
        &self,
        name: &str,
        edit: &GroupEdit,
        now_ms: u64,
    ) -> Result<Option<GroupRecord>, GroupError> {
        let group = self.edited_group(name, edit)?;
        let is_new = self.group(name) != Some(&group);
        is_new.then(|| self.sign_edit(GroupFact::Group(group), now_ms)).transpose()
    }

    /// Signs the place of a leaf. `enrollment`: the key with which it has asked, if this approves it.
    ///
    /// # Errors
    /// When the group is unknown, the device is no leaf or is revoked, or this node has no secret.
    pub fn set_place(
        &self,
        (name, key): (&NodeName, EndpointId),
        group: &str,
        enrollment: Option<EndpointId>,
        now_ms: u64,
    ) -> Result<GroupRecord, GroupError> {
        let group = self.group(group).ok_or_else(|| GroupError::Unknown(group.to_owned()))?;
        let refused = |reason: &str| Err(GroupError::Device(name.clone(), reason.to_owned()));
        match self.invitation(key) {
            _ if self.is_revoked(key) => return refused("its key is revoked"),
            _ if self.keyring.secret_of(name, key).is_some() => return refused("it has the secret"),
            Some(record) if !record.rights().is_leaf() => return refused("it is no leaf"),
            Some(record) if record.name() != name => return refused("its key has another name"),
            _ => check_fit(group, name)?,
        }
        let enrolled = self.place(key).and_then(|place| place.enrolled).or(enrollment.map(|by| (by, now_ms)));
        let place = LeafPlace { key, name: name.clone(), group: group.name.clone(), enrolled };
        self.sign_edit(GroupFact::Place(place), now_ms)
    }

    /// Signs an enrollment for the private key `random`, and returns its line.
    ///
    /// # Errors
    /// When the group is unknown, or this node has no secret.
    pub fn enroll(
        &self,
        random: &[u8; 32],
        group: &str,
        (devices_count_max, needs_approval): (u32, bool),
        now_ms: u64,
    ) -> Result<EnrollmentLine, GroupError> {
        let secret = self.keyring.secrets().next().ok_or(GroupError::NoSecret)?;
        let known = self.group(group).zip(self.winner(group_subject(group)));
        let (group, record) = known.ok_or_else(|| GroupError::Unknown(group.to_owned()))?;
        let key = SigningKey::from_bytes(random);
        let enrollment = Enrollment {
            key: endpoint_id(&key),
            group: group.name.clone(),
            devices_count_max,
            needs_approval,
        };
        let records =
            [self.sign_edit(GroupFact::Enrollment(enrollment.clone()), now_ms)?, record.signed_again(secret)];
        let (formation, peers) = (self.keyring.formation_of(secret), self.keyring.peers_at(&group.hubs));
        Ok(EnrollmentLine { key, formation, peers, enrollment, group: group.clone(), records })
    }

    /// Returns whether a device in the table still waits.
    #[must_use]
    pub fn is_pending(&self, device: &PendingDevice) -> bool {
        self.winner((PLACE, device.key.0)).is_none() && !self.is_revoked(device.key)
    }

    /// Returns why an admin must approve a device by its key, and not by a pattern of names. A thief can have chosen the name.
    #[must_use]
    pub fn objection(&self, device: &PendingDevice, all: &PendingDevices) -> Option<&'static str> {
        let name = &device.name;
        let names_it = |set: &Collections| set.partitions().any(|(_, prefix)| prefix == name.as_str());
        let of_members = self.records().flat_map(|record| [&record.rights().read, &record.rights().write]);
        let mut rights =
            of_members.chain(self.groups().flat_map(|it| [&it.read, &it.write, &it.former_write]));
        if device.reason == PendingReason::Revoked || self.is_revoked(device.enrollment) {
            Some("its enrollment key is revoked")
        } else if self.has_name(name) {
            Some("another device has this name, or had it")
        } else if all
            .iter()
            .any(|other| other.name == *name && other.key != device.key && self.is_pending(other))
        {
            Some("several devices claim this name")
        } else {
            rights.any(names_it).then_some("this name is a prefix in the rights of other devices")
        }
    }
}

/// Checks that an invitation can have the rights of a leaf in a group.
fn check_fit(group: &Group, leaf: &NodeName) -> Result<(), GroupError> {
    if group.own != Collections::none()
        && let Err(error) = check_prefix(leaf.as_str())
    {
        return Err(GroupError::Device(leaf.clone(), format!("no id can begin with its name: {error}")));
    }
    let too_long = || {
        GroupError::Rights(format!(
            "they do not fit into the invitation of {leaf}; use fewer or shorter names"
        ))
    };
    MemberRecord::fits(leaf, &group.rights(leaf)).then_some(()).ok_or_else(too_long)
}
