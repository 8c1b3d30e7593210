//! Why a leaf lacks a document or one of its files.

use super::{AskedVersion, DeliveryState, KnownFleet};
use crate::id::DocId;
use crate::index::blob_refs::Policy;
use crate::membership::MemberRecord;
use crate::wire::{LeafHealth, LeafWarning};

/// Why a delivery is pending.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum PendingCause {
    /// The device does not keep the collection.
    NotTaken,
    /// The collection does not sync with the device, because the hubs have lost a setting.
    Paused,
    /// The policy of the device does not fetch one of the files.
    Policy,
    /// The store of the device rejects writes, or a file is larger than its space.
    NoSpace,
    /// The program of the device is too old for some collections.
    NeedsUpgrade,
    /// The device is not connected.
    Off,
    /// The device's writes are waiting because of its quota, which keeps the hubs from confirming deliveries
    /// in those collections.
    OverShare,
    /// The device has the document, and has not fetched a file yet, or has dropped it.
    FileMissing,
    /// The document or its confirmation is on its way.
    InTransit,
    /// The device sleeps until its next sync, and is not overdue.
    Asleep,
}

impl PendingCause {
    /// Returns the name used in the HTTP API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NotTaken => "not_taken",
            Self::Paused => "paused",
            Self::Policy => "policy",
            Self::NoSpace => "no_space",
            Self::NeedsUpgrade => "needs_upgrade",
            Self::Off => "off",
            Self::OverShare => "over_share",
            Self::FileMissing => "file_missing",
            Self::InTransit => "in_transit",
            Self::Asleep => "asleep",
        }
    }

    /// Returns a human-readable description of the cause.
    #[must_use]
    pub fn message(self) -> &'static str {
        match self {
            Self::NotTaken => "the device does not take this collection; see `take` on the device",
            Self::Paused => "this collection is paused, because the hubs have lost one of its settings",
            Self::Policy => {
                "the PEAT_BLOB_POLICY of the device fetches a file of this document only when a client reads it"
            }
            Self::NoSpace => {
                "the device cannot store the document, because its disk or store is full or failing"
            }
            Self::NeedsUpgrade => "the device syncs again after an upgrade",
            Self::Off => "the device is not connected",
            Self::OverShare => {
                "the device is over its share, so the hubs cannot confirm deliveries where its writes wait"
            }
            Self::FileMissing => "the device has not fetched a file yet, or has dropped it",
            Self::InTransit => "the document or its confirmation is on its way",
            Self::Asleep => "the device sleeps until its next sync",
        }
    }
}

impl KnownFleet {
    /// Returns why the delivery to a leaf is pending; `None` if it is not. A cause that outlasts the next connection comes first.
    /// `file_bytes` has the size of each file of the version, if this hub knows it.
    #[must_use]
    pub fn pending_cause(
        &self,
        (device, is_connected): (&MemberRecord, bool),
        asked: &AskedVersion,
        file_bytes: &[Option<u64>],
    ) -> Option<PendingCause> {
        let verdict = self.delivery(device.key(), asked);
        let report = self.report(device.key()).filter(|_| verdict.state() == DeliveryState::Pending)?;
        let collection = asked.doc.collection();
        let health = report.health();
        let lacks_document = verdict.has_document == Some(false);
        // The files of a version that has not arrived are not listed as missing.
        let lacked = asked.files.iter().zip(file_bytes).filter(|(hash, _)| {
            match self.has_file(device.key(), asked, hash) {
                Some(has_file) => !has_file,
                None => lacks_document,
            }
        });
        let lacked_bytes = lacked.map(|(_, bytes)| bytes.unwrap_or(0)).max();
        let file = health.zip(lacked_bytes);
        let causes = [
            (
                PendingCause::NotTaken,
                health.and_then(|it| it.take.as_ref()).is_some_and(|take| !take.has(collection)),
            ),
            (
                PendingCause::Paused,
                report.lost_settings.iter().any(|setting| setting.collection() == collection),
            ),
            (
                PendingCause::Policy,
                file.is_some_and(|(health, bytes)| !may_fetch(health, device, &asked.doc, bytes)),
            ),
            (PendingCause::NoSpace, lacks_document && report.warnings.has(LeafWarning::RefusesWrites)),
            (PendingCause::NoSpace, file.is_some_and(|(health, bytes)| bytes > room_bytes(health))),
            (PendingCause::NeedsUpgrade, !is_connected && self.needs_upgrade(device.key())),
            (PendingCause::Off, !is_connected),
            (PendingCause::OverShare, lacks_document && report.warnings.has(LeafWarning::OverShare)),
            (PendingCause::FileMissing, !lacks_document),
        ];
        Some(
            causes
                .into_iter()
                .find(|(_, applies)| *applies)
                .map_or(PendingCause::InTransit, |(cause, _)| cause),
        )
    }
}

/// Returns false if the policy of a leaf is known not to fetch a file of this size.
fn may_fetch(health: &LeafHealth, device: &MemberRecord, doc: &DocId, bytes: u64) -> bool {
    let is_own = device.rights().reads_by_prefix(doc);
    let policy = health.policies.as_ref().map(|policies| policies.of_document(doc, is_own));
    policy.map(Policy::fetched_bytes_max).is_none_or(|max| max.is_some_and(|max| bytes <= max))
}

/// Returns the size of the largest file that a leaf can store after it has dropped all others.
fn room_bytes(LeafHealth { files, disk, .. }: &LeafHealth) -> u64 {
    let on_disk = disk.bytes_max.map(|max| max.saturating_sub(disk.bytes).saturating_add(files.bytes));
    files.bytes_max.into_iter().chain(on_disk).min().unwrap_or(u64::MAX)
}
