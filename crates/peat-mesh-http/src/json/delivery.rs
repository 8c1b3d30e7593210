//! The JSON for the delivery of a document to the devices of a fleet.

use peat_mesh_runtime::{DocumentDelivery, PendingCause, StrandedWrites};
use serde::Serialize;
use utoipa::ToSchema;

/// The leaves that may read a document.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Delivery {
    /// The version that the rest is about. It is newer than that of the response if the document has changed during the request.
    version: String,
    /// Number of files that this version references.
    files: usize,
    /// The sum of `delivered`, `pending` and `unknown`.
    count: usize,
    /// Number of leaves that have confirmed this version and all its files.
    delivered: usize,
    /// Number of leaves that lack this version or a file.
    pending: usize,
    unknown: usize,
    /// One page, ordered by name. Only for admins, and with the right `read=_fleet`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) devices: Option<Vec<DeviceDelivery>>,
    /// The value of `after` for the next page, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) next: Option<String>,
}

#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct DeviceDelivery {
    name: String,
    /// The endpoint id.
    key: String,
    /// `delivered`, `pending` or `unknown`.
    state: &'static str,
    /// Only if pending: `not_taken`, `paused`, `policy`, `no_space`, `needs_upgrade`, `off`, `asleep`, `over_share`,
    /// `file_missing` or `in_transit`.
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<&'static str>,
    /// The cause, for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    /// Null if that is not known.
    has_document: Option<bool>,
    /// Null if that is not known. True for a document without files.
    has_files: Option<bool>,
    connected: bool,
    /// Null if it has never connected.
    hub: Option<String>,
    last_contact_secs: Option<u64>,
}

impl From<&DocumentDelivery> for Delivery {
    fn from(found: &DocumentDelivery) -> Self {
        let DocumentDelivery { files, delivered, pending, unknown, .. } = *found;
        let count = delivered + pending + unknown;
        Self {
            version: found.version.to_string(),
            files,
            count,
            delivered,
            pending,
            unknown,
            devices: None,
            next: None,
        }
    }
}

impl From<&peat_mesh_runtime::DeviceDelivery> for DeviceDelivery {
    fn from(device: &peat_mesh_runtime::DeviceDelivery) -> Self {
        Self {
            name: device.name.to_string(),
            key: device.key.to_string(),
            state: device.state.as_str(),
            cause: device.cause.map(PendingCause::as_str),
            reason: device.cause.map(PendingCause::message),
            has_document: device.has_document,
            has_files: device.has_files,
            connected: device.is_connected,
            hub: device.hub.as_ref().map(ToString::to_string),
            last_contact_secs: device.last_contact.map(|age| age.as_secs()),
        }
    }
}

/// Documents that a leaf has written, that no hub has confirmed, and that its invitation no longer lets it send.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct StrandedCollection {
    collection: String,
    documents: u64,
}

impl From<StrandedWrites> for StrandedCollection {
    fn from(StrandedWrites { collection, documents, .. }: StrandedWrites) -> Self {
        Self { collection, documents }
    }
}
