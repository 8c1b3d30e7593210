//! What the blobs need from the rest of the node: connections to peers, and whether documents are on their way.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use iroh::endpoint::Connection;
use peat_mesh_core::index::blob_refs;
use peat_mesh_core::membership::MemberList;
use peat_mesh_core::presence::PathKind;
use peat_mesh_core::shares::file_author;
use peat_mesh_core::store::{IndexRange, Store};
use peat_mesh_core::sync::{PeerView, SyncVerdict, WhyUnknown};
use peat_mesh_core::{DocId, EndpointId, NodeName};
use tokio_util::sync::CancellationToken;

use super::probes::NodeProbes;
use crate::blobs::api::BlobHash;
use crate::blobs::{BlobStart, LeafAccess, MissingDocuments, Provider, Providers, sender};
use crate::config::Config;
use crate::error::SyncError;
use crate::node::Node;
use crate::patience::allowance;
use crate::sleep::SleepHandle;
use crate::status::CheckName;
use crate::transport::ProtocolDialer;

/// How long peers on a LAN have to get in sync before blobs are deleted.
const IN_SYNC_WITHIN: Duration = Duration::from_secs(5);
/// References to a blob that are read at a time.
const PAGE_ROWS_COUNT: usize = 256;
/// Most documents whose leaves are asked for one blob.
const ASKED_DOCUMENTS_COUNT_MAX: usize = 32;
/// If more leaves may write a document, only the one that has sent it is asked for its blobs.
const SHARING_LEAVES_COUNT_MAX: usize = 8;

#[derive(Debug)]
pub(super) struct Connected {
    pub(super) opener: ProtocolDialer,
    pub(super) store: Weak<dyn Store>,
    pub(super) probes: Arc<NodeProbes>,
    /// Canceled when the node begins to stop.
    pub(super) stopping: CancellationToken,
    pub(super) sleep: SleepHandle,
}

impl Connected {
    fn provider(&self, peer: EndpointId) -> Provider {
        let measure = self.opener.measure(peer);
        let is_relayed = measure.path == PathKind::Relay;
        Provider {
            peer,
            rtt: Duration::from_micros(measure.rtt_us),
            is_relayed,
            is_far: self.opener.is_far(peer),
        }
    }

    /// Returns the documents that reference a blob. Ends early if the store fails, so that a leaf gets nothing.
    fn referrers(&self, hash: BlobHash) -> impl Iterator<Item = DocId> {
        let (store, mut next) = (self.store.upgrade(), Some(IndexRange::exact(&hash.0)));
        let pages = std::iter::from_fn(move || {
            let range = next.take()?;
            let rows = store.as_ref()?.index_rows(blob_refs::NAME, &range, PAGE_ROWS_COUNT).ok()?;
            next = rows.last().filter(|_| rows.len() == PAGE_ROWS_COUNT).map(|last| range.after(last));
            Some(rows)
        });
        pages.flatten().map(|row| row.doc)
    }
}

impl Providers for Connected {
    fn all(&self) -> Vec<Provider> {
        self.opener.peers().into_iter().map(|peer| self.provider(peer)).collect()
    }

    fn leaves_for(&self, hash: BlobHash) -> Vec<Provider> {
        let (leaves, mut asked) = (self.opener.leaves(), BTreeSet::new());
        let Some(store) = self.store.upgrade().filter(|_| !leaves.is_empty()) else { return Vec::new() };
        for doc in self.referrers(hash).take(ASKED_DOCUMENTS_COUNT_MAX) {
            let writers = leaves.iter().filter(|(_, leaf)| leaf.rights.may_write_document(&doc));
            let sender = sender(&*store, &doc).ok().flatten();
            let (senders, others): (Vec<_>, Vec<_>) =
                writers.partition(|(_, leaf)| Some(&leaf.name) == sender.as_ref());
            // Thousands of leaves can share a collection.
            let is_shared = !senders.is_empty() && others.len() > SHARING_LEAVES_COUNT_MAX;
            asked.extend(senders.iter().chain(others.iter().filter(|_| !is_shared)).map(|(peer, _)| *peer));
        }
        asked.into_iter().map(|peer| self.provider(peer)).collect()
    }

    fn writing_leaf(&self, peer: EndpointId) -> Option<(Provider, NodeName)> {
        let leaf = self.opener.leaf(peer).filter(|leaf| !leaf.rights.write().is_empty())?;
        Some((self.provider(peer), leaf.name.clone()))
    }

    fn author(&self, members: &MemberList, hash: BlobHash) -> Option<NodeName> {
        let store = self.store.upgrade()?;
        self.referrers(hash)
            .take(ASKED_DOCUMENTS_COUNT_MAX)
            .find_map(|doc| file_author(&*store, members, &doc, &hash.0))
    }

    fn round_trip(&self, peer: EndpointId) -> Duration {
        self.provider(peer).rtt
    }

    fn leaves(&self) -> Vec<EndpointId> {
        self.opener.leaves().into_iter().map(|(peer, _)| peer).collect()
    }

    fn leaf_access(&self, peer: EndpointId, hash: BlobHash) -> Option<LeafAccess> {
        let Some(leaf) = self.opener.leaf(peer) else {
            // A request can outlast the session of its peer for a moment, and that peer may have been a leaf.
            return (!self.opener.is_connected(peer)).then_some(LeafAccess::Unknown);
        };
        let mut access = LeafAccess::Nothing;
        for doc in self.referrers(hash) {
            if leaf.rights.may_read_document(&doc) {
                return Some(LeafAccess::Read);
            } else if leaf.rights.may_write_document(&doc) {
                access = LeafAccess::Write;
            }
        }
        Some(access)
    }

    fn are_more_expected(&self, unanswered: &BTreeSet<EndpointId>) -> bool {
        let is_silent = || self.opener.peers().iter().any(|peer| unanswered.contains(peer));
        // A leaf with a sync interval has left its hub by itself.
        let is_coming = self
            .sleep
            .view()
            .map_or_else(|| self.opener.is_any_away(), |it| it.is_asleep || it.is_connecting);
        !self.stopping.is_cancelled() && (!self.probes.has_caught_up() || is_coming || is_silent())
    }

    fn sleep(&self) -> SleepHandle {
        self.sleep.clone()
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
    let begun_ms = node.uptime().as_millis() as u64;
    let before = node.shared().peers.borrow().clone();
    match node.wait_for_connected(Instant::now() + allowance(IN_SYNC_WITHIN, node.round_trip())).await {
        Ok(_) => return None,
        Err(SyncError::Late(status)) if status.documents.is_some() => {}
        Err(error) => return Some(error.to_string()),
    }
    let is_behind = |view: &&PeerView| match view.verdict_since(begun_ms) {
        SyncVerdict::CaughtUp | SyncVerdict::Unknown(WhyUnknown::NotConnected) => false,
        // The grace period covers a peer that is never in sync, unless missing documents still arrive from it.
        SyncVerdict::Unknown(WhyUnknown::OneWay) => !before
            .iter()
            .any(|old| old.conn == view.conn && old.documents_repaired == view.documents_repaired),
        _ => true,
    };
    let views = node.shared().peers.borrow().clone();
    let names: Vec<_> = views.iter().filter(is_behind).map(PeerView::display_name).collect();
    (!names.is_empty()).then(|| format!("this node is not in sync with {}", names.join(", ")))
}
