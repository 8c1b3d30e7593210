//! What the blobs need from the rest of the node: connections to peers, and whether documents are on their way.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use iroh::endpoint::Connection;
use peat_mesh_core::EndpointId;
use peat_mesh_core::presence::PathKind;
use tokio_util::sync::CancellationToken;

use super::probes::NodeProbes;
use crate::blobs::{BlobStart, MissingDocuments, Provider, Providers};
use crate::config::Config;
use crate::error::SyncError;
use crate::node::Node;
use crate::status::{CheckName, PeerStatus};
use crate::transport::ProtocolDialer;

/// How long peers have to get in sync before blobs are deleted.
const IN_SYNC_WITHIN: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Connected {
    pub(super) opener: ProtocolDialer,
    pub(super) probes: Arc<NodeProbes>,
    /// Canceled when the node begins to stop.
    pub(super) stopping: CancellationToken,
}

impl Providers for Connected {
    fn all(&self) -> Vec<Provider> {
        let provider = |peer| {
            let measure = self.opener.measure(peer);
            let is_relayed = measure.path == PathKind::Relay;
            Provider {
                peer,
                rtt: Duration::from_micros(measure.rtt_us),
                is_relayed,
                is_far: self.opener.is_far(peer),
            }
        };
        self.opener.peers().into_iter().map(provider).collect()
    }

    fn are_more_expected(&self, unanswered: &BTreeSet<EndpointId>) -> bool {
        let is_silent = || self.opener.peers().iter().any(|peer| unanswered.contains(peer));
        !self.stopping.is_cancelled()
            && (!self.probes.has_caught_up() || self.opener.is_any_away() || is_silent())
    }

    fn open(&self, peer: EndpointId, alpn: &'static [u8]) -> BoxFuture<'_, Result<Connection, String>> {
        Box::pin(self.opener.open(peer, alpn))
    }
}

/// Returns `None` for a node that is ready without the blobs of its replicas. `is_empty`: whether it has started without documents.
pub(super) fn blob_start(config: &Config, is_empty: bool, probes: &Arc<NodeProbes>) -> Option<BlobStart> {
    let probes = Arc::clone(probes);
    (config.is_ephemeral || config.is_pod() && is_empty).then(|| BlobStart {
        has_documents: Box::new(move || probes.has_caught_up()),
        needs_peers: is_empty && !config.start_alone,
    })
}

/// Returns the check that the garbage collector makes before it deletes blobs.
pub(super) fn missing_documents(node: Node) -> MissingDocuments {
    Box::new(move || Box::pin(why_behind(node.clone())))
}

async fn why_behind(node: Node) -> Option<String> {
    if node.checks().iter().any(|check| check.name == CheckName::Sync && !check.ok) {
        return Some("the initial sync is not complete".to_owned());
    }
    let status = match node.wait_for_connected(Instant::now() + IN_SYNC_WITHIN).await {
        Ok(_) => return None,
        Err(SyncError::Late(status)) => status,
        Err(SyncError::Stopped) => return Some(SyncError::Stopped.to_string()),
    };
    let behind = status.peers.iter().filter(|peer| peer.is_connected() && !peer.is_in_sync());
    // The grace period covers peers that are never in sync.
    let (one_way, behind): (Vec<_>, Vec<_>) = behind.partition(|peer| node.is_one_way(peer.endpoint_id));
    if behind.is_empty() && !one_way.is_empty() && status.documents.is_some() {
        return None;
    }
    let names: Vec<_> = behind.into_iter().map(PeerStatus::display_name).collect();
    Some(format!("this node is not in sync with {}", names.join(", ")))
}
