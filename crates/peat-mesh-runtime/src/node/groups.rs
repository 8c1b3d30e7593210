//! The groups of a fleet, as an admin sees them. One order reaches all devices, so each part refuses what is likely a slip.
//!
//! - `change`: rights and hubs. `placing`: which leaves are in a group. `enrolling`: the line for a disk image, and approvals.
//! - `revoking`: the enrollment key of a stolen device. `retiring`: who outlasts a secret. `records`: the list in a backup.

mod change;
mod enrolling;
mod placing;
mod records;
mod retiring;
mod revoking;

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use peat_mesh_core::membership::{Group, GroupError, HubAddress, LeafPlace, ListRecord, MemberList};
use peat_mesh_core::scope::Collections;
use peat_mesh_core::{EndpointId, NodeName};

pub use self::change::{GroupChange, GroupPreview};
pub use self::enrolling::{NewEnrollment, PendingLeaf};
pub use self::placing::{ChosenDevice, DeviceChoice, Placement};
pub use self::records::RestoredMembers;
pub use self::retiring::SecretRetirement;
pub use self::revoking::{AffectedEnrollment, RevokeOptions, enrollment_name};
use super::{MemberError, Node};
use crate::tasks::spawn_blocking;

/// Most records in one input of the engine, which checks each signature while its peers wait.
const RECORDS_PER_INPUT_COUNT_MAX: usize = 256;

/// A group's permissions and hubs. Each list of permissions contains entries of the form `collection` or
/// `collection/prefix`, or just `*`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupSettings {
    /// The collections in which each leaf reads and writes the ids with its own name as their prefix.
    pub own: Vec<String>,
    /// What the leaves receive in addition to `own`.
    pub read: Vec<String>,
    /// What the leaves may write in addition to `own`.
    pub write: Vec<String>,
    /// Earlier entries of `own`. Leaves accept no new writes there, but still upload their earlier ones.
    pub former_own: Vec<String>,
    /// Earlier entries of `write`, which are treated like `former_own`.
    pub former_write: Vec<String>,
    /// The former permissions under which the hubs no longer accept any writes.
    pub refused: Vec<String>,
    /// The hubs that the leaves dial first: `name@host:port` or `name@relay`.
    pub peers: Vec<String>,
    /// How often the leaves sync, unless a device has its own setting. With `None`, they stay connected.
    pub sync_interval: Option<Duration>,
    /// How many bytes each leaf may use in a calendar month before it needs attention.
    pub data_budget: Option<u64>,
    /// How long a leaf may be silent before it needs attention. `None` stands for the default of four days.
    pub silence_limit: Option<Duration>,
}

impl GroupSettings {
    fn of(list: &MemberList, group: &Group) -> Self {
        let names = |set: &Collections| set.to_string().split_terminator(',').map(str::to_owned).collect();
        Self {
            own: names(&group.own),
            read: names(&group.read),
            write: names(&group.write),
            former_own: names(&group.former_own),
            former_write: names(&group.former_write),
            refused: names(&group.refused),
            peers: group.hubs.iter().map(printed).collect(),
            sync_interval: list.sync_interval(&group.name),
            data_budget: list.data_budget(&group.name),
            silence_limit: list.silence_limit(&group.name),
        }
    }
}

fn printed(hub: &HubAddress) -> String {
    format!("{}@{}", hub.name, hub.address)
}

/// A group with its leaves.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupInfo {
    /// The name of the group.
    pub name: NodeName,
    /// The group's permissions and hubs.
    pub settings: GroupSettings,
    /// The group's leaves that are not revoked, sorted by name.
    pub devices: Vec<GroupDevice>,
    /// The enrollment lines that were created for the group, including revoked ones.
    pub enrollments: Vec<EnrollmentInfo>,
}

/// A leaf in a group.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupDevice {
    /// The name of the leaf.
    pub name: NodeName,
    /// The endpoint id of the leaf.
    pub key: EndpointId,
    /// The enrollment key with which the leaf joined, and when it did. It is `None` if the leaf joined with
    /// an invitation.
    pub enrolled: Option<(EndpointId, SystemTime)>,
    /// Whether the leaf has not yet connected with its group's current settings, or could not reach any of
    /// the group's addresses.
    pub is_outdated: bool,
    /// The group's peers that the leaf has tried and failed to reach.
    pub unreached: Vec<String>,
}

impl GroupDevice {
    fn of(list: &MemberList, place: &LeafPlace) -> Self {
        let time = |at_ms| SystemTime::UNIX_EPOCH + Duration::from_millis(at_ms);
        let trial = list.trial(place.key);
        let hubs = list.group(place.group.as_str()).into_iter().flat_map(|group| &group.hubs).enumerate();
        Self {
            name: place.name.clone(),
            key: place.key,
            enrolled: place.enrolled.map(|(by, at_ms)| (by, time(at_ms))),
            is_outdated: list.current_holding(place.key).is_none() || list.lacks_way(place.key),
            unreached: hubs
                .filter(|(position, hub)| {
                    trial.is_some_and(|it| it.has_failed(*position) || hub.is_relay() && !it.has_way())
                })
                .map(|(_, hub)| printed(hub))
                .collect(),
        }
    }
}

/// What an enrollment line allows, and how much of that is used.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct EnrollmentInfo {
    /// The public part of the key in the line.
    pub key: EndpointId,
    /// The maximum number of devices that can join without approval.
    pub devices_count_max: u32,
    /// Number of devices that have joined, including those that were later moved or revoked.
    pub devices_count: usize,
    /// Whether each device chooses its name, and waits for an admin.
    pub needs_approval: bool,
    /// Whether the key is revoked. Further devices then wait for an admin.
    pub is_revoked: bool,
}

/// Returns the places in a group whose keys are not revoked.
fn places_in<'a>(list: &'a MemberList, group: &'a str) -> impl Iterator<Item = &'a LeafPlace> {
    list.places().filter(move |place| place.group.as_str() == group && !list.is_revoked(place.key))
}

fn known_group<'a>(list: &'a MemberList, name: &str) -> Result<&'a Group, GroupError> {
    list.listed_group(name).ok_or_else(|| GroupError::Unknown(name.to_owned()))
}

impl Node {
    /// Returns the groups, sorted by name.
    ///
    /// # Errors
    /// Fails if the caller is not an admin.
    pub fn groups(&self) -> Result<Vec<GroupInfo>, MemberError> {
        self.check_admin()?;
        let list = self.member_list();
        let info = |group: &Group| GroupInfo {
            name: group.name.clone(),
            settings: GroupSettings::of(&list, group),
            devices: Vec::new(),
            enrollments: Vec::new(),
        };
        let mut groups = BTreeMap::from_iter(
            list.groups()
                .filter_map(|it| list.listed_group(it.name.as_str()))
                .map(|group| (&group.name, info(group))),
        );
        let mut enrolled = BTreeMap::<EndpointId, usize>::new();
        for place in list.places() {
            if let Some((by, _)) = place.enrolled {
                *enrolled.entry(by).or_default() += 1;
            }
            if let Some(group) = groups.get_mut(&place.group).filter(|_| !list.is_revoked(place.key)) {
                group.devices.push(GroupDevice::of(&list, place));
            }
        }
        for enrollment in list.enrollments() {
            let Some(group) = groups.get_mut(&enrollment.group) else { continue };
            group.enrollments.push(EnrollmentInfo {
                key: enrollment.key,
                devices_count_max: enrollment.devices_count_max,
                devices_count: enrolled.get(&enrollment.key).copied().unwrap_or_default(),
                needs_approval: enrollment.needs_approval,
                is_revoked: list.is_revoked(enrollment.key),
            });
        }
        groups.values_mut().for_each(|group| group.devices.sort_by(|a, b| a.name.cmp(&b.name)));
        Ok(groups.into_values().collect())
    }

    /// Runs work that signs or checks many records on a thread that may block.
    async fn with_list<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self, &MemberList) -> Result<T, MemberError> + Send + 'static,
    ) -> Result<T, MemberError> {
        self.check_admin()?;
        let node = self.clone();
        let done = spawn_blocking(move || work(&node, &node.member_list())).await;
        done.map_err(|_| MemberError::Stopped)?
    }

    async fn add_many_records(&self, trusted: Vec<ListRecord>) -> Result<(), MemberError> {
        let mut result = Ok(());
        for records in trusted.chunks(RECORDS_PER_INPUT_COUNT_MAX) {
            // The error of a full disk says that the change applies, so all of it must.
            result = self.add_records(records.to_vec()).await;
        }
        result
    }
}
