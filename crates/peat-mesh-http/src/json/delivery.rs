//! The JSON for the delivery of a document to the devices of a fleet.

use peat_mesh_runtime::{DocumentDelivery, PendingCause, StrandedWrites};
use serde::Serialize;
use utoipa::ToSchema;

/// The delivery status of a document, across the leaves that may read it.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct Delivery {
    /// The version that the other fields describe. It is newer than the version in the rest of the response
    /// if the document changed during the request.
    version: String,
    /// Number of files that this version references.
    files: usize,
    /// The sum of `delivered`, `pending` and `unknown`.
    count: usize,
    /// Number of leaves that have confirmed this version and all its files.
    delivered: usize,
    /// Number of leaves that are missing this version or a file.
    pending: usize,
    unknown: usize,
    /// One page of leaves, sorted by name. Present only for admins, and for clients with the permission
    /// `read=_fleet`.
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
    /// Why the delivery is pending: `not_taken`, `paused`, `policy`, `no_space`, `needs_upgrade`, `off`,
    /// `asleep`, `over_share`, `file_missing` or `in_transit`. Set only for a pending delivery.
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<&'static str>,
    /// A human-readable description of the cause.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
    /// Whether the leaf has this version. Null if that is not known.
    has_document: Option<bool>,
    /// Whether the leaf has all of the version's files. Null if that is not known, and true if the document
    /// has no files.
    has_files: Option<bool>,
    connected: bool,
    /// The leaf's hub. Null if the leaf has never connected.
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

/// Documents that a leaf has written, that no hub has confirmed, and that its invitation no longer allows it
/// to send.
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
