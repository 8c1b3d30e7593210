//! Prints the line for a disk image, and approves the devices that wait.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use peat_mesh_core::membership::{MemberList, PendingDevice, PendingReason, PendingVisits};
use peat_mesh_core::{EndpointId, NodeName};
use zeroize::Zeroizing;

use super::{ChosenDevice, DeviceChoice, Placement, known_group};
use crate::node::{MemberError, Node};

/// The enrollment key of a device without a line.
const NO_LINE: EndpointId = EndpointId([0; 32]);

/// A line that lets many devices join a group, each under a key of its own.
#[non_exhaustive]
pub struct NewEnrollment {
    /// The public part of the line's key, which you use to list and revoke the line.
    pub key: EndpointId,
    /// The line to give to devices in place of the formation secret. You cannot retrieve it again later.
    pub line: Zeroizing<String>,
}

impl fmt::Debug for NewEnrollment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewEnrollment").field("key", &self.key).finish_non_exhaustive()
    }
}

/// A device that has asked this hub to enroll it, and waits for an admin.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PendingLeaf {
    /// The name that the device claims. Anyone who has the enrollment line can claim any name.
    pub name: NodeName,
    /// The host name that the device reports, which is not verified either.
    pub host: Option<String>,
    /// The address from which the device's last request came, or `None` if it came through a relay.
    pub address: Option<IpAddr>,
    /// How long the device has been asking this hub to enroll it. The count starts over when the hub
    /// restarts.
    pub pending_for: Duration,
    /// How long ago the device last asked.
    pub last_asked: Duration,
    /// The endpoint id of the device.
    pub key: EndpointId,
    /// The group of the device's enrollment line, or the group that the device claims.
    pub group: NodeName,
    /// The key of the device's enrollment line. It is all zeros if the device presents an invitation from a
    /// retired secret.
    pub enrollment: EndpointId,
    /// Why the device has to wait for approval.
    pub reason: PendingReason,
    /// Why you can approve the device only by its key, and not by its name.
    pub objection: Option<&'static str>,
}

impl Node {
    /// Creates an enrollment line for a group.
    ///
    /// The first `devices_count_max` devices join without approval, under names derived from their keys. With
    /// `None`, each device chooses its own name, and waits until you call [`Node::approve`].
    ///
    /// # Errors
    /// Fails if the caller is not an admin, this node has no secret, or the group is unknown.
    pub async fn enroll(
        &self,
        group: &str,
        devices_count_max: Option<u32>,
    ) -> Result<NewEnrollment, MemberError> {
        self.check_admin()?;
        let limit = (devices_count_max.unwrap_or_default(), devices_count_max.is_none());
        let random = Zeroizing::new(rand::random());
        let list = self.member_list();
        let line = list.enroll(&random, group, limit, self.now_ms().unsigned_abs())?;
        self.add_records(list.records_of_line(&line)?.into_iter().map(Into::into).collect()).await?;
        Ok(NewEnrollment { key: line.enrollment().key, line: line.to_text() })
    }

    /// Returns the devices that wait at this hub, without judging their names.
    pub(crate) fn waiting_devices(&self, list: &MemberList) -> Vec<(PendingDevice, PendingVisits)> {
        let all = self.shared.members.pending.borrow().clone();
        let waiting = all.with_visits().filter(|(device, _)| list.is_pending(device));
        waiting.map(|(device, visits)| (device.clone(), visits)).collect()
    }

    /// Returns the devices that are waiting for approval on this hub, sorted by name. After the hub restarts,
    /// each device reappears when it asks again.
    ///
    /// # Errors
    /// Fails if the caller is not an admin.
    pub async fn pending_leaves(&self) -> Result<Vec<PendingLeaf>, MemberError> {
        self.with_list(|node, list| Ok(node.judged_devices(list))).await
    }

    fn judged_devices(&self, list: &MemberList) -> Vec<PendingLeaf> {
        let (all, known) =
            (self.shared.members.pending.borrow().clone(), self.shared.fleet.borrow().known.clone());
        let topology = self.topology();
        // The list has no record of a node with the secret, or of a leaf of an earlier secret.
        let mut taken = BTreeSet::from_iter(topology.nodes.iter().map(|node| &node.name));
        taken.extend(list.groups().flat_map(|group| &group.hubs).map(|hub| &hub.name));
        taken.extend(known.reports().map(|report| &report.name).chain([self.name()]));
        let judged = |(device, visits): (&PendingDevice, PendingVisits)| PendingLeaf {
            name: device.name.clone(),
            host: device.host.as_ref().map(|host| host.as_str().to_owned()),
            address: visits.address,
            pending_for: self.time_since(visits.first_ms),
            last_asked: self.time_since(visits.last_ms),
            key: device.key,
            group: device.group.clone(),
            enrollment: device.enrollment.unwrap_or(NO_LINE),
            reason: device.reason,
            objection: list
                .objection(device, &all)
                .or(taken.contains(&device.name).then_some("another node has this name, or had it")),
        };
        let mut devices =
            Vec::from_iter(all.with_visits().filter(|(device, _)| list.is_pending(device)).map(judged));
        devices.sort_by(|one, other| one.name.cmp(&other.name));
        devices
    }

    /// Approves pending devices, and adds them to a group.
    ///
    /// Selecting by name skips any device that has an [objection](PendingLeaf::objection), or another group's
    /// enrollment line.
    ///
    /// # Errors
    /// Fails if the caller is not an admin, this node has no secret, the group is unknown, or a name or key
    /// matches no pending device.
    pub async fn approve(&self, group: &str, choice: DeviceChoice) -> Result<Placement, MemberError> {
        let (group, is_dry_run) = (group.to_owned(), choice.is_dry_run);
        let sign = move |node: &Self, list: &MemberList| {
            known_group(list, &group)?;
            let pending = BTreeMap::from_iter(node.judged_devices(list).into_iter().map(|it| (it.key, it)));
            let names = pending.values().map(|device| (device.key, &device.name)).collect();
            let (mut placement, mut records) = (Placement::default(), Vec::new());
            for (name, key, is_by_key) in choice.among(&names, "pending device")? {
                let Some(PendingLeaf { objection, enrollment, group: of_line, .. }) = pending.get(&key)
                else {
                    continue;
                };
                let other_line =
                    (of_line.as_str() != group).then(|| format!("its line is for the group {of_line}"));
                let device = ChosenDevice::new(name, key, objection.map(str::to_owned).or(other_line));
                if device.note.is_some() && !is_by_key {
                    placement.skipped.push(device);
                } else {
                    let place = list.set_place(
                        (name, key),
                        &group,
                        Some(*enrollment).filter(|it| *it != NO_LINE),
                        node.now_ms().unsigned_abs(),
                    );
                    records.extend(placement.note(device, place)?);
                }
            }
            Ok((placement, records))
        };
        let (placement, records) = self.with_list(sign).await?;
        if !is_dry_run {
            self.add_many_records(records).await?;
        }
        Ok(placement)
    }
}
