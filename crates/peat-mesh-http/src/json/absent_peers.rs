//! The JSON of peers that are not connected, and what the summary of the sync status says about them.

use peat_mesh_runtime::SyncStatus;
use serde::Serialize;
use utoipa::ToSchema;

use super::sync::names;

/// A peer that this node expects, and that is not connected.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct AbsentPeer {
    /// The name, or the endpoint id while the name is unknown.
    name: String,
    endpoint_id: String,
    /// When both nodes last had the same documents (RFC 3339). Null if that is not known. After a crash, it can be too early.
    last_sync: Option<String>,
    /// The time since then. Null if that is not known, for example because the clock is not set or has gone back.
    last_in_sync_secs: Option<u64>,
    /// Whether discovery lists the peer. The node can only forget a peer that is not listed.
    listed: bool,
}

impl AbsentPeer {
    pub(super) fn new(peer: &peat_mesh_runtime::AbsentPeer) -> Self {
        Self {
            name: peer.name.clone(),
            endpoint_id: peer.endpoint_id.to_string(),
            last_sync: super::deadline(peer.last_sync),
            last_in_sync_secs: peer.since_last_sync.map(|time| time.as_secs()),
            listed: peer.is_listed,
        }
    }
}

/// Returns the end of the summary of a node that has no connected peer: the peers from before its start, and how to forget one.
pub(super) fn advice(status: &SyncStatus) -> String {
    let unlisted: Vec<_> = status.absent_peers.iter().filter(|peer| !peer.is_listed).collect();
    let is_earlier = |id| status.peers.iter().all(|peer| peer.endpoint_id != id);
    let earlier = unlisted.iter().filter(|peer| is_earlier(peer.endpoint_id));
    let earlier: Vec<_> = earlier.map(|peer| peer.name.clone()).collect();
    let mut text = match earlier.len() {
        0 => String::new(),
        1 => format!("; {} has not connected since this node started", names(&earlier)),
        _ => format!("; {} have not connected since this node started", names(&earlier)),
    };
    match &unlisted[..] {
        [] => {}
        [one] => text += &format!("; if {0} is gone permanently, run `peat-mesh-node forget {0}`", one.name),
        _ => text += "; if a peer is gone permanently, run `peat-mesh-node forget` with its name",
    }
    text
}
