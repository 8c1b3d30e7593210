//! Counts the blob of one attempt for the leaf that sends it, or that has brought it to another hub.

use std::collections::BTreeMap;
use std::sync::Arc;

use peat_mesh_core::{EndpointId, NodeName};

use super::Fetcher;
use super::job::FetchEnd;
use super::transfer::BlobTransfer;
use crate::blobs::api::{BlobError, BlobHash};
use crate::blobs::leaves::shares::{BlobAccount, SHARE, account};
use crate::blobs::stored::tag;
use crate::tasks::spawn_blocking;

pub(super) struct AttemptCharge {
    fetcher: Arc<Fetcher>,
    hash: BlobHash,
    /// What the parts of earlier attempts count for.
    before: Option<(BlobAccount, u64)>,
    /// The leaves among the providers.
    leaves: BTreeMap<EndpointId, NodeName>,
}

impl AttemptCharge {
    pub(super) fn new(fetcher: &Arc<Fetcher>, hash: BlobHash) -> Self {
        Self {
            fetcher: Arc::clone(fetcher),
            hash,
            before: fetcher.stored.shares.charge(hash),
            leaves: BTreeMap::new(),
        }
    }

    /// Returns whether a peer may send the blob, if it has this size.
    pub(super) fn admit(&mut self, peer: EndpointId, size: Option<u64>) -> bool {
        let Some((_, leaf)) = self.fetcher.providers.providers.writing_leaf(peer) else { return true };
        let fits = self.fetcher.stored.shares.admit(&leaf, self.hash, size.unwrap_or_default());
        self.leaves.extend(fits.then_some((peer, leaf)));
        fits
    }

    /// Returns whether an admitted provider is a leaf.
    pub(super) fn is_leaf(&self, peer: EndpointId) -> bool {
        self.leaves.contains_key(&peer)
    }

    /// Checks the size again once it is proven, because a leaf can have reported a smaller one.
    pub(super) fn check(&self, size: u64) -> Result<(), FetchEnd> {
        let fits = self.leaves.values().all(|leaf| self.fetcher.stored.shares.admit(leaf, self.hash, size));
        if fits { Ok(()) } else { Err(FetchEnd::OverShare) }
    }

    /// Names the share as the cause if it has kept the blob away.
    pub(super) fn explain(&self, end: FetchEnd) -> FetchEnd {
        let is_refused = || !self.fetcher.stored.shares.refused(self.hash).is_empty();
        if matches!(end, FetchEnd::NotFound { .. }) && is_refused() { FetchEnd::OverShare } else { end }
    }

    /// Counts what the attempt leaves on disk, in place of the admitted size.
    pub(super) async fn settle(&self, transfer: &BlobTransfer) -> Result<(), BlobError> {
        let stored = &self.fetcher.stored;
        let hash = self.hash;
        let bytes = transfer.plan().map_or(0, |plan| plan.have_bytes());
        if bytes == 0 || stored.shares.bytes_max().is_none() {
            stored.shares.set_charge(hash, self.before);
            return Ok(());
        }
        // A provider that has failed is no longer listed.
        let has_sent =
            |peer: &EndpointId| transfer.providers().get(peer).is_none_or(|provider| provider.bytes > 0);
        let sender = self.leaves.iter().find(|(peer, _)| has_sent(peer)).map(|(_, leaf)| account(leaf));
        let earlier = self.before.map(|(account, _)| account);
        let payer = match sender.or(earlier) {
            Some(payer) => Some(payer),
            None => self.author().await,
        };
        stored.shares.set_charge(hash, payer.map(|payer| (payer, bytes)));
        match payer.filter(|_| payer != earlier) {
            Some(payer) => stored.files.set_tag(&tag(SHARE, hash), payer).await,
            None => Ok(()),
        }
    }

    async fn author(&self) -> Option<BlobAccount> {
        let members = self.fetcher.claims.members()?;
        let providers = Arc::clone(&self.fetcher.providers.providers);
        let hash = self.hash;
        let leaf = spawn_blocking(move || providers.author(&members, hash)).await.ok()??;
        Some(account(&leaf))
    }
}
