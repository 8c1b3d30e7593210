//! Opens connections to peers for blobs, and keeps them for the next request.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use iroh::endpoint::{Connection, RecvStream, SendStream};
use peat_mesh_core::membership::MemberList;
use peat_mesh_core::{EndpointId, NodeName};
use tracing::debug;

use super::api::BlobHash;
use super::files::ALPN;
use super::find::FIND_ALPN;
use super::leaves::shares::BlobShares;
use crate::patience::{LinkProgress, unless_stalled};
use crate::sleep::SleepHandle;

/// How long opening a stream waits without progress. It waits only while the peer allows no further stream.
const STREAM: Duration = Duration::from_secs(10);

/// A connected peer that may have a blob, and how fast it can be reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Provider {
    /// The peer.
    pub peer: EndpointId,
    /// Round-trip time; zero if unknown.
    pub rtt: Duration,
    /// Whether packets go over a relay.
    pub is_relayed: bool,
    /// Whether the peer is at another site.
    pub is_far: bool,
}

/// What the documents that reference a blob allow a leaf.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum LeafAccess {
    /// The peer has no session at the moment, so its permissions are unknown. It gets no reply.
    Unknown,
    /// For this leaf, the blob does not exist.
    Nothing,
    /// The leaf can ask whether its blob has arrived.
    Write,
    /// The leaf can get the blob.
    Read,
}

/// Gives access to the connected peers.
pub trait Providers: Send + Sync + std::fmt::Debug {
    /// Returns the peers that are connected and authenticated now, apart from leaves.
    fn all(&self) -> Vec<Provider>;
    /// Returns the connected leaves that may be asked for a blob: they may write a document that references it.
    fn leaves_for(&self, _hash: BlobHash) -> Vec<Provider> {
        Vec::new()
    }
    /// Returns a peer and its name if it is a connected leaf that may write any documents.
    fn writing_leaf(&self, _peer: EndpointId) -> Option<(Provider, NodeName)> {
        None
    }
    /// Returns the leaf that has written the reference to a blob. Reads the store.
    fn author(&self, _members: &MemberList, _hash: BlobHash) -> Option<NodeName> {
        None
    }
    /// Returns the measured round-trip time to a peer or a leaf; zero if it is not connected.
    fn round_trip(&self, _peer: EndpointId) -> Duration {
        Duration::ZERO
    }
    /// Returns all connected leaves.
    fn leaves(&self) -> Vec<EndpointId> {
        Vec::new()
    }
    /// Returns what a peer may do with a blob; `None` if the peer is connected and is not a leaf.
    fn leaf_access(&self, _peer: EndpointId, _hash: BlobHash) -> Option<LeafAccess> {
        None
    }
    /// Returns whether peers are likely to connect soon: this node has not caught up since its start, a peer has
    /// disconnected in the last 30 s, or a peer in `unanswered` is still connected. `false` once this node stops.
    fn are_more_expected(&self, unanswered: &BTreeSet<EndpointId>) -> bool;
    /// Returns what wakes this node if it is a leaf with a sync interval.
    fn sleep(&self) -> SleepHandle {
        SleepHandle::default()
    }
    /// Opens a connection with the protocol `alpn` to a connected peer.
    fn open(&self, peer: EndpointId, alpn: &'static [u8]) -> BoxFuture<'_, Result<Connection, String>>;
}

type OpenConnection = Arc<tokio::sync::Mutex<Option<Connection>>>;

/// Open connections for blobs, by peer and protocol.
#[derive(Debug)]
pub(super) struct ProviderConnections {
    pub(super) providers: Arc<dyn Providers>,
    kept: Mutex<HashMap<(EndpointId, &'static [u8]), OpenConnection>>,
    /// For each leaf, the few offered blobs that this hub is fetching.
    accepted: Mutex<HashMap<EndpointId, BTreeSet<BlobHash>>>,
    shares: Arc<BlobShares>,
}

impl ProviderConnections {
    pub(super) fn new(providers: Arc<dyn Providers>, shares: Arc<BlobShares>) -> Self {
        Self { providers, kept: Mutex::default(), accepted: Mutex::default(), shares }
    }

    pub(super) fn all(&self) -> Vec<Provider> {
        self.providers.all()
    }

    pub(super) fn round_trip(&self, peer: EndpointId) -> Duration {
        self.providers.round_trip(peer)
    }

    /// Returns the longest round-trip time to a connected peer that is not a leaf; zero without one.
    pub(super) fn slowest_round_trip(&self) -> Duration {
        self.all().iter().map(|provider| provider.rtt).max().unwrap_or_default()
    }

    /// Returns the peers that are connected now.
    pub(super) fn peers(&self) -> BTreeSet<EndpointId> {
        self.all().into_iter().map(|provider| provider.peer).chain(self.providers.leaves()).collect()
    }

    pub(super) fn accepted(&self, leaf: EndpointId) -> BTreeSet<BlobHash> {
        self.accepted.lock().unwrap_or_else(PoisonError::into_inner).get(&leaf).cloned().unwrap_or_default()
    }

    pub(super) fn set_accepted(&self, leaf: EndpointId, hashes: BTreeSet<BlobHash>) {
        let mut accepted = self.accepted.lock().unwrap_or_else(PoisonError::into_inner);
        match hashes.is_empty() {
            true => accepted.remove(&leaf),
            false => accepted.insert(leaf, hashes),
        };
    }

    /// Returns the connected leaves that may be asked for a blob, first those that have offered it.
    pub(super) fn leaves_for(&self, hash: BlobHash) -> Vec<Provider> {
        let offering: Vec<_> = {
            let accepted = self.accepted.lock().unwrap_or_else(PoisonError::into_inner);
            accepted.iter().filter(|(_, hashes)| hashes.contains(&hash)).map(|(leaf, _)| *leaf).collect()
        };
        let writers =
            self.providers.leaves_for(hash).into_iter().filter(|leaf| !offering.contains(&leaf.peer));
        let refused = self.shares.refused(hash);
        let is_refused =
            |peer| self.providers.writing_leaf(peer).is_some_and(|(_, name)| refused.contains(&name));
        offering
            .iter()
            .filter_map(|leaf| Some(self.providers.writing_leaf(*leaf)?.0))
            .chain(writers)
            .filter(|leaf| refused.is_empty() || !is_refused(leaf.peer))
            .collect()
    }

    /// Returns the connected peers that may be asked for a blob.
    pub(super) fn peers_for(&self, hash: BlobHash) -> BTreeSet<EndpointId> {
        self.all().into_iter().chain(self.leaves_for(hash)).map(|provider| provider.peer).collect()
    }

    /// Returns whether other peers are likely to connect soon.
    pub(super) fn are_more_expected(&self, unanswered: &BTreeSet<EndpointId>) -> bool {
        self.providers.are_more_expected(unanswered)
    }

    /// Opens a stream to a peer, on the existing connection or on a new one.
    pub(super) async fn stream(
        &self,
        peer: EndpointId,
        alpn: &'static [u8],
    ) -> Result<(Connection, SendStream, RecvStream), String> {
        let kept = self.kept(peer, alpn);
        // The peer may have closed the existing connection: then the second attempt opens a new one.
        for is_last in [false, true] {
            let connection = self.connection(&kept, peer, alpn).await?;
            match unless_stalled(STREAM, || LinkProgress::received(&connection), connection.open_bi()).await {
                Some(Ok((send, recv))) => return Ok((connection, send, recv)),
                Some(Err(error)) if is_last => return Err(error.to_string()),
                Some(Err(_)) => {}
                None => return Err("the peer allows no further stream".to_owned()),
            }
        }
        Err("the peer closes connections for blobs".to_owned())
    }

    /// Opens a stream for a query, and lets `exchange` use it. Gives up on a peer that is silent for the allowance of `base`.
    pub(super) async fn query<T, F: Future<Output = Result<T, String>>>(
        &self,
        peer: EndpointId,
        base: Duration,
        exchange: impl FnOnce(SendStream, RecvStream) -> F,
    ) -> Result<T, String> {
        let opened = OnceLock::new();
        let asking = async {
            let (connection, send, recv) = self.stream(peer, FIND_ALPN).await?;
            opened.get_or_init(|| connection);
            exchange(send, recv).await
        };
        let begun = tokio::time::Instant::now();
        let link = || {
            let unknown = || LinkProgress::unknown(self.round_trip(peer));
            opened.get().map_or_else(unknown, LinkProgress::received).until_overdue(begun.elapsed())
        };
        unless_stalled(base, link, asking).await.unwrap_or_else(|| {
            self.forget(peer);
            Err("no reply before the timeout".to_owned())
        })
    }

    /// Returns the connection to a peer for iroh-blobs requests, and opens one if there is none.
    pub(super) async fn connection_to(&self, peer: EndpointId) -> Result<Connection, String> {
        self.connection(&self.kept(peer, ALPN), peer, ALPN).await
    }

    /// Drops the connections to a peer, so that the next stream opens a new one. After a crash of the peer, QUIC would use
    /// the dead connection until its idle timeout.
    pub(super) fn forget(&self, peer: EndpointId) {
        let mut all = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|(other, _), _| *other != peer);
    }

    /// Drops all connections. Even a closed one keeps the port of the node bound.
    pub(super) fn forget_all(&self) {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    async fn connection(
        &self,
        kept: &OpenConnection,
        peer: EndpointId,
        alpn: &'static [u8],
    ) -> Result<Connection, String> {
        let mut kept = kept.lock().await;
        if let Some(connection) = kept.as_ref().filter(|connection| connection.close_reason().is_none()) {
            return Ok(connection.clone());
        }
        debug!(peer = %peer.short(), alpn = %alpn.escape_ascii(), "opening a connection for blobs");
        let connection = self.providers.open(peer, alpn).await?;
        *kept = Some(connection.clone());
        Ok(connection)
    }

    fn kept(&self, peer: EndpointId, alpn: &'static [u8]) -> OpenConnection {
        let mut all = self.kept.lock().unwrap_or_else(PoisonError::into_inner);
        // Removes closed connections that no task uses.
        all.retain(|_, kept| {
            let is_over = kept
                .try_lock()
                .is_ok_and(|kept| kept.as_ref().is_none_or(|connection| connection.close_reason().is_some()));
            Arc::strong_count(kept) > 1 || !is_over
        });
        Arc::clone(all.entry((peer, alpn)).or_default())
    }
}
