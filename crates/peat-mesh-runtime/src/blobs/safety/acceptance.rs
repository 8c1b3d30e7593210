//! Answers the offers of leaves, and claims the offered blobs that documents of this hub reference.
//!
//! A hub gets its own copy even if a peer has one: a leaf notices a new disk only at the hub to which it is connected.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, PoisonError};

use peat_mesh_core::{EndpointId, NodeName};
use tokio::time::Instant;

use super::BlobSafety;
use crate::blobs::api::BlobHash;
use crate::blobs::claims::Claim;
use crate::blobs::gc::references::pages::ReferencedBlob;
use crate::blobs::leaves::offers::{HubAnswer, OfferReply, OfferedBlob};

/// Fetches that the offers of one leaf cause at a time, so that a slow leaf leaves permits for the others.
const ACCEPTED_COUNT_MAX: usize = 2;

/// Marks a leaf whose offer is being answered, until this is dropped.
struct OfferTurn<'a>(&'a Mutex<BTreeSet<EndpointId>>, EndpointId);

impl<'a> OfferTurn<'a> {
    fn take(leaves: &'a Mutex<BTreeSet<EndpointId>>, leaf: EndpointId) -> Option<Self> {
        let is_free = leaves.lock().unwrap_or_else(PoisonError::into_inner).insert(leaf);
        is_free.then(|| Self(leaves, leaf))
    }
}

impl Drop for OfferTurn<'_> {
    fn drop(&mut self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.1);
    }
}

impl BlobSafety {
    /// Returns `None` if the peer may not offer blobs, or must try again later.
    pub(in crate::blobs) async fn answer_offer(
        &self,
        leaf: EndpointId,
        offer: &[OfferedBlob],
    ) -> Option<OfferReply> {
        let fetcher = &self.fetcher;
        // The answers tell such a leaf no more than it can learn by referencing the hashes.
        let (_, name) = fetcher.providers.providers.writing_leaf(leaf)?;
        let _turn = OfferTurn::take(&self.offering, leaf)?;
        let mut missing = BTreeSet::new();
        for blob in offer {
            if fetcher.size_on_disk(blob.hash).await.is_none() {
                missing.insert(blob.hash);
            }
        }
        let referenced = self.references.among(missing.iter().copied().collect()).await.ok()?;
        let mut accepted = fetcher.providers.accepted(leaf);
        accepted.retain(|hash| self.references.is_wanted(*hash) && !fetcher.jobs.is_waiting(*hash));
        let mut answers = Vec::new();
        for offered in offer {
            let hash = offered.hash;
            if !missing.contains(&hash) {
                fetcher.stored.until_durable(hash).await.ok()?;
                answers.push(HubAnswer::OnDisk);
            } else if let Some(blob) = referenced.iter().find(|blob| blob.hash == hash) {
                let answer = match self.answer_missing(blob, offered, &name) {
                    HubAnswer::Wanted if !self.is_worth_waiting(hash, leaf) => HubAnswer::CannotStore,
                    answer => answer,
                };
                if answer != HubAnswer::Elsewhere {
                    self.references.claims.note_offer(hash, &name);
                }
                if answer == HubAnswer::Wanted && accepted.len() < ACCEPTED_COUNT_MAX && accepted.insert(hash)
                {
                    self.claim(blob, &name);
                }
                answers.push(answer);
            } else {
                answers.push(HubAnswer::Unwanted);
            }
        }
        fetcher.providers.set_accepted(leaf, accepted);
        // The handover does not include a blob that has arrived after its start.
        (!fetcher.is_stopping.load(Ordering::SeqCst)).then_some(OfferReply { run: self.run, answers })
    }

    /// Returns the answer for a referenced blob that is not here. Fetches a delivered one from the peer that has it.
    fn answer_missing(&self, blob: &ReferencedBlob, offered: &OfferedBlob, leaf: &NodeName) -> HubAnswer {
        let holder = self.fetcher.holders.of(blob.hash).filter(|_| offered.is_delivered);
        let stored = &self.fetcher.stored;
        if stored.corruption.is_known(blob.hash) {
            return if stored.corruption.offered(blob.hash) {
                HubAnswer::Wanted
            } else {
                HubAnswer::CannotStore
            };
        }
        let is_in_share = stored.shares.fits(leaf, blob.hash, offered.size);
        // Otherwise, each restart of a hub would make its leaves send all their blobs to the next one.
        if let Some(view) = self.views().iter().find(|view| Some(view.peer) == holder && view.scope.is_none())
        {
            if is_in_share && view.conn.is_some() && !self.references.is_wanted(blob.hash) {
                self.claim(blob, leaf);
            }
            return HubAnswer::Elsewhere;
        }
        if !is_in_share {
            stored.shares.refuse(leaf, blob.hash, offered.size);
            return HubAnswer::CannotStore;
        }
        let fits = self.fetcher.jobs.is_coming(blob.hash) || stored.space.fits(blob.hash, offered.size);
        if fits { HubAnswer::Wanted } else { HubAnswer::CannotStore }
    }

    /// Returns `false` while this hub backs off from a transfer that has failed several times.
    fn is_worth_waiting(&self, hash: BlobHash, leaf: EndpointId) -> bool {
        let is_tried_soon = self.fetcher.retries().offered(hash, leaf, Instant::now());
        is_tried_soon || self.fetcher.jobs.is_coming(hash)
    }

    fn claim(&self, blob: &ReferencedBlob, leaf: &NodeName) {
        self.references.claim(blob.hash, Claim::brought(leaf, blob.doc.collection()), false);
    }
}
