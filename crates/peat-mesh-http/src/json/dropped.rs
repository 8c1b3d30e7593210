//! The JSON of writes that an erasure has dropped.

use peat_mesh_runtime::{DroppedWriteInfo, Node};
use serde::Serialize;
use utoipa::ToSchema;

/// The writes that this node has dropped since its start, because they build on an erased history.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct DroppedWrites {
    count: u64,
    /// The last 100, the newest first.
    last: Vec<DroppedWrite>,
}

#[derive(Debug, Serialize, ToSchema)]
struct DroppedWrite {
    collection: String,
    id: String,
    /// The node where the write was made. Null if it is unknown.
    node: Option<String>,
    /// The name of the token or login that wrote. Null if it is unknown.
    by: Option<String>,
    /// The clock of that node (RFC 3339).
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
