//! The devices that have asked this hub to enroll them, and wait for an admin. Each asks again, so the table is only in memory.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use crate::id::{EndpointId, NodeName};
use crate::wire::HostName;

/// Most devices that wait at one hub.
pub const PENDING_COUNT_MAX: usize = 4096;
/// Most of them from one origin, such as the NAT of a warehouse.
pub const PENDING_PER_ORIGIN_COUNT_MAX: usize = 1024;
/// A device that has not asked for this long makes room, in milliseconds. A refused leaf asks each hub at least once an hour.
const SILENT_MS_MAX: u64 = 3 * 3_600_000;

/// Why a device needs approval to join.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum PendingReason {
    /// The device's enrollment line requires approval, or the device has chosen its own name.
    Approval,
    /// The device's enrollment key has reached its maximum number of devices.
    UsedUp,
    /// Its enrollment key is revoked.
    Revoked,
    /// The device's enrollment line or invitation comes from a retired secret.
    Retired,
}

impl PendingReason {
    /// Returns the name used in the HTTP API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Approval => "approval",
            Self::UsedUp => "used_up",
            Self::Revoked => "revoked",
            Self::Retired => "retired",
        }
    }

    /// Returns a human-readable description of the reason.
    #[must_use]
    pub fn message(self) -> &'static str {
        match self {
            Self::Approval => "its enrollment line needs approval",
            Self::UsedUp => "its enrollment line is used up",
            Self::Revoked => "its enrollment line is revoked",
            Self::Retired => "it comes with a retired secret",
        }
    }
}

/// A device that waits for an admin.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct PendingDevice {
    /// The key of the device.
    pub key: EndpointId,
    /// The name that it claims.
    pub name: NodeName,
    /// What it calls its machine.
    pub host: Option<HostName>,
    /// The group of its line, or the one that it claims.
    pub group: NodeName,
    /// The enrollment key of its line. `None` if it shows the invitation of a retired secret.
    pub enrollment: Option<EndpointId>,
    /// Why it waits.
    pub reason: PendingReason,
}

/// From where and when a device has asked. Times are on the engine's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PendingVisits {
    /// The same number for all devices at one address.
    origin: u64,
    /// The address of its last question; `None` through a relay.
    pub address: Option<IpAddr>,
    /// Its first question since this hub has started, or has forgotten it.
    pub first_ms: u64,
    /// Its last question.
    pub last_ms: u64,
}

/// All devices that wait.
#[derive(Debug, Clone, Default)]
pub struct PendingDevices(BTreeMap<EndpointId, (Arc<PendingDevice>, PendingVisits)>);

impl PendingDevices {
    /// Returns the devices, ordered by key. Some may have been approved since their last question.
    pub fn iter(&self) -> impl Iterator<Item = &PendingDevice> {
        self.0.values().map(|(device, _)| &**device)
    }

    /// Returns the same devices, each with its questions.
    pub fn with_visits(&self) -> impl Iterator<Item = (&PendingDevice, PendingVisits)> {
        self.0.values().map(|(device, visits)| (&**device, *visits))
    }

    /// Notes a question. At a limit, the device that has been silent longest leaves: of the same origin, or else of the busiest one. So
    /// a thief with a line cannot keep the devices of other places out of the table.
    pub(crate) fn note(
        &mut self,
        now_ms: u64,
        (origin, address): (u64, Option<IpAddr>),
        device: PendingDevice,
    ) {
        self.0.retain(|_, (_, visits)| now_ms < visits.last_ms + SILENT_MS_MAX);
        let first_ms = self.0.get(&device.key).map_or(now_ms, |(_, visits)| visits.first_ms);
        self.0.insert(
            device.key,
            (Arc::new(device), PendingVisits { origin, address, first_ms, last_ms: now_ms }),
        );
        let mut counts = BTreeMap::<u64, usize>::new();
        self.0.values().for_each(|(_, visits)| *counts.entry(visits.origin).or_default() += 1);
        let Some((busiest, count)) = counts.into_iter().max_by_key(|(_, count)| *count) else { return };
        if count > PENDING_PER_ORIGIN_COUNT_MAX || self.0.len() > PENDING_COUNT_MAX {
            let of_origin = self.0.iter().filter(|(_, (_, visits))| visits.origin == busiest);
            if let Some((&key, _)) = of_origin.min_by_key(|(_, (_, visits))| visits.last_ms) {
                self.0.remove(&key);
            }
        }
    }
}
