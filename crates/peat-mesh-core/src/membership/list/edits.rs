//! Signs what an admin orders: places and enrollments. Each method returns the records for the list, and changes nothing.

use ed25519_dalek::SigningKey;

use super::{GroupRule, MemberList};
use crate::id::{EndpointId, NodeName, check_prefix};
use crate::membership::group_note::{AddressHash, LINE_NOTE};
use crate::membership::group_record::{PLACE, group_subject};
use crate::membership::root::endpoint_id;
use crate::membership::{
    Enrollment, EnrollmentLine, GROUP_RECORD_BYTES_MAX, Group, GroupError, GroupFact, GroupNote, GroupRecord,
    LeafPlace, MemberRecord, PendingDevice, PendingDevices, PendingReason,
};
use crate::scope::Collections;

impl MemberList {
    /// Signs an edit with the newest secret. It wins against all that this list has, and with right clocks against all earlier edits.
    pub(super) fn sign_edit(&self, fact: GroupFact, now_ms: u64) -> Result<GroupRecord, GroupError> {
        let secret = self.keyring.secrets().next().ok_or(GroupError::NoSecret)?;
        let known = self.winner(fact.subject()).map_or(0, GroupRecord::version);
        within_limits(GroupRecord::sign(secret, fact, self.next_version(known, now_ms), known))
    }

    pub(super) fn next_version(&self, known: u64, now_ms: u64) -> u64 {
        now_ms.max(if self.follows(GroupRule::AboveKnown) { known.saturating_add(1) } else { 1 })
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
            Some(record) if !record.rights().is_leaf() => return refused("it is not a leaf"),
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
        let known = self.listed_group(group).zip(self.winner(group_subject(group)));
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

    /// Returns the records that a new line adds to the list.
    ///
    /// # Errors
    /// When this node has no secret.
    pub fn records_of_line(&self, line: &EnrollmentLine) -> Result<Vec<GroupRecord>, GroupError> {
        let note =
            GroupNote::Line(line.enrollment.key, line.group.hubs.iter().map(AddressHash::of).collect());
        Ok(line.records.iter().cloned().chain([self.sign_edit(GroupFact::Note(note), 0)?]).collect())
    }

    /// Returns the keys of the valid lines whose last address a group drops if it changes to `after`, each with whether that is certain.
    /// It is uncertain for a line that has no note with its addresses.
    #[must_use]
    pub fn lines_losing_their_hubs(&self, after: &Group) -> Vec<(EndpointId, bool)> {
        let before = self.group(after.name.as_str()).into_iter().flat_map(|group| &group.hubs);
        let dropped = Vec::from_iter(before.filter(|hub| !after.hubs.contains(hub)).cloned());
        let judged = |line: &Enrollment| match self.note((LINE_NOTE, line.key.0)) {
            Some(GroupNote::Line(_, addresses)) => {
                let has_one_of = |hubs| addresses.iter().any(|address| address.is_among(hubs));
                (has_one_of(&dropped) && !has_one_of(&after.hubs)).then_some((line.key, true))
            }
            _ => (!dropped.is_empty()).then_some((line.key, false)),
        };
        self.enrollments()
            .filter(|it| it.group == after.name && !self.is_revoked(it.key))
            .filter_map(judged)
            .collect()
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
        let Some(enrollment) = device.enrollment else {
            return Some("it relies on a retired secret, and anyone who had that secret can claim any name");
        };
        if device.reason == PendingReason::Revoked || self.is_revoked(enrollment) {
            Some("its enrollment key is revoked")
        } else if self.has_name(name) {
            Some("another device has this name, or had it")
        } else if all
            .iter()
            .any(|other| other.name == *name && other.key != device.key && self.is_pending(other))
        {
            Some("several devices claim this name")
        } else {
            rights.any(names_it).then_some("this name is a prefix in the permissions of other devices")
        }
    }
}

/// Checks that other nodes can read a record.
pub(super) fn within_limits(record: GroupRecord) -> Result<GroupRecord, GroupError> {
    match record.bytes().len().saturating_sub(GROUP_RECORD_BYTES_MAX) {
        0 if GroupRecord::decode(record.bytes()).is_some() => Ok(record),
        0 => Err(GroupError::Rights(
            "too many collections; remove some former write permissions with --refuse".to_owned(),
        )),
        excess => Err(GroupError::TooLarge(excess)),
    }
}

/// Checks that an invitation can have the rights of a leaf in a group.
pub(super) fn check_fit(group: &Group, leaf: &NodeName) -> Result<(), GroupError> {
    if group.own != Collections::none()
        && let Err(error) = check_prefix(leaf.as_str())
    {
        return Err(GroupError::Device(
            leaf.clone(),
            format!("its name cannot be used as an id prefix: {error}"),
        ));
    }
    let too_long = || {
        GroupError::Rights(format!(
            "they do not fit into the invitation of {leaf}; use fewer or shorter names"
        ))
    };
    MemberRecord::fits(leaf, &group.rights(leaf)).then_some(()).ok_or_else(too_long)
}
