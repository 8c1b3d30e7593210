//! The JSON of the data usage of a leaf.

use peat_mesh_runtime::ByteCount;
use serde::Serialize;
use utoipa::ToSchema;

/// The data that a leaf has sent and received for the mesh, including packet headers, failed dials and relay
/// traffic.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct UsedData {
    /// The sum of both directions.
    bytes: u64,
    /// What the leaf has sent.
    sent_bytes: u64,
    /// What the leaf has received.
    received_bytes: u64,
}

impl From<ByteCount> for UsedData {
    fn from(count: ByteCount) -> Self {
        Self { bytes: count.total(), sent_bytes: count.sent, received_bytes: count.received }
    }
}
