//! The JSON of writes that an erasure has dropped.

use peat_mesh_runtime::{DroppedWriteInfo, Node};
use serde::Serialize;
use utoipa::ToSchema;

/// The writes that this node has dropped since it started, because they were based on an erased history.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct DroppedWrites {
    count: u64,
    /// The 100 most recent dropped writes, newest first.
    last: Vec<DroppedWrite>,
}

#[derive(Debug, Serialize, ToSchema)]
struct DroppedWrite {
    collection: String,
    id: String,
    /// The node where the write was made. Null if it is unknown.
    node: Option<String>,
    /// The name of the token or login that made the write. Null if it is unknown.
    by: Option<String>,
    /// When the write was made (RFC 3339), by the clock of the node that made it.
    at: Option<String>,
}

impl DroppedWrites {
    /// Returns `None` if there are none.
    pub(super) fn of(node: &Node) -> Option<Self> {
        let dropped = node.dropped_writes();
        let one = |DroppedWriteInfo { doc, node, by, at, .. }| DroppedWrite {
            collection: doc.collection().to_owned(),
            id: doc.key().to_owned(),
            node: node.map(|name| name.to_string()),
            by,
            at: super::deadline(Some(at)),
        };
        (dropped.count > 0)
            .then(|| Self { count: dropped.count, last: dropped.last.into_iter().map(one).collect() })
    }
}
