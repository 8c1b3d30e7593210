//! Follows which chunks a provider has while it is still fetching the blob itself.

use std::sync::Arc;

use futures_util::StreamExt;
use peat_mesh_core::EndpointId;
use tokio::sync::mpsc;
use tracing::debug;

use super::Fetcher;
use super::transfer::BOUNDARIES_COUNT_MAX;
use crate::blobs::api::BlobHash;
use crate::blobs::files::ChunkRanges;

/// A peer and the chunks that it has; `None` when it sends no further reports.
pub(super) type ChunkReport = (EndpointId, Option<ChunkRanges>);

/// Subscribes to the chunks that a peer has of a blob.
pub(super) async fn observe(
    fetcher: Arc<Fetcher>,
    hash: BlobHash,
    peer: EndpointId,
    reports: mpsc::Sender<ChunkReport>,
) {
    if let Ok(connection) = fetcher.providers.connection_to(peer).await {
        let mut observed = Box::pin(fetcher.stored.files.observe(connection, hash));
        while let Some(has) = observed.next().await {
            if has.boundaries().len() > BOUNDARIES_COUNT_MAX {
                debug!(%hash, from = %peer.short(), "Ignoring blob provider with too many separate ranges");
                break;
            }
            if reports.send((peer, Some(has))).await.is_err() {
                return;
            }
        }
    }
    // The fetch may have ended.
    let _ = reports.send((peer, None)).await;
}
