//! All that a hub knows about one device, and what a leaf knows about its own undelivered writes.

use std::time::Duration;

use peat_mesh_core::membership::{MemberList, MemberRights};
use peat_mesh_core::wire::{DeviceProblem, LeafReport, LeafSession, SessionEnd, SpaceUse, StrandedWrites};
use peat_mesh_core::{DocId, NodeName};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::{LeafStatus, Node, WriterCommand};
use crate::error::ReadError;
use crate::tasks::spawn_blocking;

/// Longest wait for the count of a share. A large store takes longer after a crash.
const SHARE_WAIT: Duration = Duration::from_secs(1);
/// Time between two questions during that wait.
const SHARE_PAUSE: Duration = Duration::from_millis(50);

/// One device of the fleet. See [`Node::device`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeviceStatus {
    /// The device's entry in the fleet list.
    pub leaf: LeafStatus,
    /// The entries of other keys that have the same name.
    pub other_keys: Vec<LeafStatus>,
    /// The permissions of the device's group, or else those in its invitation. This is `None` if the hubs no
    /// longer have the secret that signed the invitation.
    pub rights: Option<MemberRights>,
    /// The sync interval that is set on the device, or else its group's interval. It is `None` if the device
    /// stays connected.
    pub sync_interval: Option<Duration>,
    /// How long the device's process had been running at the last contact.
    pub uptime: Option<Duration>,
    /// The space used on the file system of the device's data folder. This field and the next two are `None`
    /// until the device has connected to a hub.
    pub disk: Option<SpaceUse>,
    /// The space used by the device's document store.
    pub store: Option<SpaceUse>,
    /// The space used by the device's blobs.
    pub files: Option<SpaceUse>,
    /// How much of the device's quota on this hub its documents use, or `None` while the hub is counting
    /// them.
    pub store_share: Option<SpaceUse>,
    /// How much of the device's quota on this hub its blobs use.
    pub files_share: Option<SpaceUse>,
    /// What was wrong on the device at the last contact.
    pub problems: Vec<DeviceProblem>,
    /// The collections and prefixes in which the device may still have documents that it is no longer allowed
    /// to read or write. `*` stands for all.
    pub withdrawn: Vec<String>,
    /// The device's most recent connections to any hub, newest first.
    pub connections: Vec<DeviceConnection>,
    /// How long ago this hub rejected the device, and why. It is `None` if this hub has accepted the device
    /// since.
    pub refusal: Option<(Duration, String)>,
}

/// A connection between a device and a hub.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeviceConnection {
    /// The name of the hub.
    pub hub: NodeName,
    /// How long ago it began.
    pub began: Duration,
    /// How long it has lasted.
    pub duration: Duration,
    /// Why the connection ended, as the name used in the HTTP API and a human-readable message. It is `None`
    /// while the connection is up.
    pub end: Option<(&'static str, String)>,
}

impl DeviceConnection {
    fn new(session: &LeafSession, leaf: &LeafStatus, now_ms: u64) -> Self {
        let began = Duration::from_millis(now_ms.saturating_sub(session.began_ms));
        let named = |end: &SessionEnd| (end.as_str(), end.to_string());
        let (duration, end) = match &session.end {
            Some((duration_ms, end)) => (Duration::from_millis(*duration_ms), Some(named(end))),
            None if leaf.is_connected => (began, None),
            None => {
                let reason = "no end is reported yet: the device has fallen silent, or its hub has stopped";
                (
                    began.saturating_sub(leaf.last_contact.unwrap_or_default()),
                    Some(("unknown", reason.to_owned())),
                )
            }
        };
        Self { hub: session.hub.clone(), began, duration, end }
    }
}

/// Returns the interval that is set on the device, or else that of its group.
pub(super) fn sync_interval(
    list: &MemberList,
    leaf: &LeafStatus,
    report: Option<&LeafReport>,
) -> Option<Duration> {
    let health = report.and_then(LeafReport::health);
    if let Some(own_ms) = health.and_then(|health| health.own_interval_ms) {
        return (own_ms > 0).then(|| Duration::from_millis(own_ms));
    }
    leaf.group.as_ref().and_then(|group| list.sync_interval(group))
}

impl Node {
    /// Returns the leaf with this name or key, or `None` if it is not in the [fleet](Node::fleet). If several
    /// keys have the name, you get the one that connected most recently.
    ///
    /// # Errors
    /// Fails if the caller cannot see the fleet, or the node stops.
    pub async fn device(&self, name_or_key: &str) -> Result<Option<DeviceStatus>, ReadError> {
        self.check_fleet()?;
        let (node, key, name) = (self.clone(), name_or_key.parse().ok(), name_or_key.to_owned());
        let namesakes = move || {
            let mut fleet = node.reported_fleet();
            let of_key = fleet.iter().find(|leaf| Some(leaf.key) == key).map(|leaf| leaf.name.clone());
            fleet.retain(|leaf| leaf.name.as_str() == name || Some(&leaf.name) == of_key.as_ref());
            node.add_waiting(&mut fleet);
            fleet
        };
        let mut fleet = spawn_blocking(namesakes).await.map_err(|_| ReadError::Stopped)?;
        let is_asked = |leaf: &LeafStatus| {
            Some(leaf.key) == key || leaf.name.as_str() == name_or_key && !leaf.is_inactive_key
        };
        let Some(leaf) = fleet.iter().position(is_asked).map(|at| fleet.remove(at)) else { return Ok(None) };
        fleet.retain(|other| other.name == leaf.name && other.pending.is_some() == leaf.pending.is_some());
        let list = self.member_list();
        let of_group = list.group_of(leaf.key).map(|(_, group)| group.rights(&leaf.name));
        let known = self.shared.fleet.borrow().known.clone();
        let details = known.report(leaf.key).and_then(|report| report.details.as_deref());
        let health = details.and_then(|details| details.health.as_deref());
        let now_ms = self.now_ms().unsigned_abs();
        let sessions = details.iter().flat_map(|details| &details.sessions);
        Ok(Some(DeviceStatus {
            other_keys: fleet,
            sync_interval: sync_interval(&list, &leaf, known.report(leaf.key)),
            withdrawn: known.withdrawn(&list, leaf.key),
            rights: of_group.or_else(|| list.invitation(leaf.key).map(|record| record.rights().clone())),
            uptime: details.and_then(|details| details.uptime_ms).map(Duration::from_millis),
            disk: health.map(|health| health.disk),
            store: health.map(|health| health.store),
            files: health.map(|health| health.files),
            problems: health.map(|health| health.problems.clone()).unwrap_or_default(),
            connections: sessions.map(|session| DeviceConnection::new(session, &leaf, now_ms)).collect(),
            refusal: known.refusal(leaf.key).map(|it| (self.time_since(it.at_ms), it.reason.to_string())),
            files_share: self.shared.blob_store.as_ref().map(|blobs| blobs.share_use(&leaf.name)),
            store_share: timeout(SHARE_WAIT, self.store_share(&leaf.name)).await.ok().flatten(),
            leaf,
        }))
    }

    /// Returns the leaves that can have a copy of a collection, or of one of its documents, that no erasure reaches.
    pub(crate) fn unreached_devices(&self, collection: &str, doc: Option<&DocId>) -> Vec<NodeName> {
        let known = self.shared.fleet.borrow().known.clone();
        known.unreached(&self.member_list(), collection, doc)
    }

    /// Waits until the writer has counted the documents of a leaf.
    async fn store_share(&self, leaf: &NodeName) -> Option<SpaceUse> {
        loop {
            let (reply, answer) = oneshot::channel();
            self.order(WriterCommand::Share(leaf.clone(), reply)).await.ok()?;
            match answer.await.ok()? {
                Some(used) => return Some(used),
                None => sleep(SHARE_PAUSE).await,
            }
        }
    }

    /// Returns this leaf's writes that no hub has confirmed, and that its invitation no longer allows it to
    /// send. The node counts them in the background after it starts.
    #[must_use]
    pub fn stranded_writes(&self) -> Vec<StrandedWrites> {
        self.shared.health.borrow().as_ref().map(|health| health.stranded.clone()).unwrap_or_default()
    }

    /// Returns the number of documents that this leaf wrote, and that expired before a hub received them.
    ///
    /// The count begins at the first start with this data folder. It is 0 on a node that is not a leaf.
    #[must_use]
    pub fn expired_writes_count(&self) -> u64 {
        self.shared.changes.expired().0.count
    }
}
