//! Claims the blobs of documents that invited devices bring, and keeps all claims as tags.
//!
//! The change index has the sender of the last change of each document. It is read after each commit, and again at a start,
//! because a crash can come before the tag. The tag is for documents that change again before their blobs have arrived.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use peat_mesh_core::index::blob_refs::{self, Policies};
use peat_mesh_core::store::{IndexRange, Origin, Store, StoreError};
use peat_mesh_core::write::Indexed;
use peat_mesh_core::{DocId, NodeName};
use tokio::time::{MissedTickBehavior, interval};
use tracing::debug;

use super::api::{BlobError, BlobHash};
use super::claims::{CLAIM, Claim, Claims};
use super::gc::delete::blocking;
use super::gc::references::References;
use super::stored::{StoredBlobs, WHOLE, tag};

/// Interval in which the claims of ended fetches are removed.
const END_EVERY: Duration = Duration::from_secs(5);
/// References that are read at a time.
const PAGE_ROWS_COUNT_MAX: usize = 1_000;

/// Makes and stores the claims of a node; cheap to clone.
#[derive(Debug, Clone)]
pub(super) struct Claimant {
    pub(super) stored: Arc<StoredBlobs>,
    pub(super) references: Arc<References>,
}

impl Claimant {
    fn claims(&self) -> &Claims {
        &self.references.claims
    }

    fn policies(&self) -> &Policies {
        &self.references.settings.policies
    }

    fn has_leaves(&self) -> bool {
        self.claims()
            .members()
            .is_some_and(|members| members.records().any(|record| record.rights().is_leaf()))
    }

    /// Claims the blobs that devices have referenced in a commit. Must be called before the next commit.
    pub(super) fn record(&self, indexed: &Indexed) {
        if indexed.is_incomplete {
            self.claims().miss();
        }
        for (doc, keys) in &indexed.changes {
            let added = keys.added.iter().filter(|key| *key.index == *blob_refs::NAME);
            let hashes: Vec<_> = added.filter_map(|key| (*key.key).try_into().ok().map(BlobHash)).collect();
            if !hashes.is_empty() && self.claim_if_brought(doc, &hashes).is_err() {
                self.claims().miss();
            }
        }
    }

    fn claim_if_brought(&self, doc: &DocId, hashes: &[BlobHash]) -> Result<(), BlobError> {
        let Some(members) = self.claims().members() else { return Ok(()) };
        let Some(device) = sender(&*self.references.documents()?, doc).map_err(failed)? else {
            return Ok(());
        };
        let has_policy = self.policies().chosen(doc.collection()).is_some();
        // No other node can reach a leaf, and it is often off.
        if members.invitations_of(&device).any(|record| !has_policy || record.rights().is_leaf()) {
            let claim = Claim::brought(&device, doc.collection());
            for hash in hashes {
                self.references.claim(*hash, claim.clone(), false);
            }
        }
        Ok(())
    }

    /// Continues the claims of the last run, and stores all changes of claims. Never returns.
    pub(super) async fn run(self) {
        let mut ticks = interval(END_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        ticks.tick().await;
        self.claims().miss();
        loop {
            if self.claims().take_missed()
                && let Err(cause) = self.review().await
            {
                debug!(%cause, "Cannot look for the blobs of devices, retrying");
                self.claims().miss();
            }
            // The check `blobs` reports a store that fails, and the claims in memory stay valid.
            if let Err(cause) = self.store().await {
                debug!(%cause, "Cannot store which blobs must be fetched");
            }
            tokio::select! {
                () = self.claims().changed.notified() => {}
                _ = ticks.tick() => self.claims().end_unwanted(|hash| self.references.is_wanted(hash)),
            }
        }
    }

    async fn store(&self) -> Result<(), BlobError> {
        let unstored = self.claims().take_unstored();
        let has_new = unstored.iter().any(|(_, value)| value.is_some());
        for (hash, value) in unstored {
            match value {
                Some(value) => self.stored.files.set_tag(&tag(CLAIM, hash), value).await?,
                None => self.stored.unmark(CLAIM, hash).await?,
            }
        }
        // After the next edit of its document, only the tag has the claim. An ended claim that comes back ends again.
        if has_new { self.stored.files.sync_index().await } else { Ok(()) }
    }

    /// Reads the tags, and the senders of all documents whose blobs are missing.
    async fn review(&self) -> Result<(), BlobError> {
        for (hash, value) in self.stored.files.tags(CLAIM).await? {
            let this = self.clone();
            if !blocking(move || this.resume(hash, Claim::unpack(&value))).await? {
                self.stored.unmark(CLAIM, hash).await?;
            }
        }
        self.claims().set_loaded();
        if self.claims().members().is_none() || self.policies().has_all_chosen() && !self.has_leaves() {
            return Ok(());
        }
        let here = self.stored.files.tags(WHOLE).await?.into_iter().map(|(hash, _)| hash);
        let (here, mut next) = (Arc::new(here.collect::<BTreeSet<_>>()), Some(IndexRange::all()));
        while let Some(range) = next {
            let (this, here) = (self.clone(), Arc::clone(&here));
            next = blocking(move || this.review_page(range, &here)).await?;
        }
        Ok(())
    }

    /// Continues a claim from its tag. Returns `false` if a policy has been set for its collections since then.
    fn resume(&self, hash: BlobHash, mut claim: Claim) -> Result<bool, BlobError> {
        let (documents, mut range) = (self.references.documents()?, IndexRange::exact(&hash.0));
        while claim.is_brought() && claim.collection.is_none() {
            let Some(row) = documents.index_rows(blob_refs::NAME, &range, 1).map_err(failed)?.pop() else {
                return Ok(false);
            };
            let collection = row.doc.collection();
            claim.collection = (self.policies().chosen(collection).is_none() || self.has_leaves())
                .then(|| collection.into());
            range = range.after_collection(&row);
        }
        self.references.claim(hash, claim, true);
        Ok(true)
    }

    /// Returns the range of the next page; `None` after the last one.
    fn review_page(
        &self,
        range: IndexRange,
        here: &BTreeSet<BlobHash>,
    ) -> Result<Option<IndexRange>, BlobError> {
        let documents = self.references.documents()?;
        let rows = documents.index_rows(blob_refs::NAME, &range, PAGE_ROWS_COUNT_MAX).map_err(failed)?;
        for row in &rows {
            if let Some(hash) = (*row.key).try_into().ok().map(BlobHash).filter(|hash| !here.contains(hash)) {
                self.claim_if_brought(&row.doc, &[hash])?;
            }
        }
        Ok(rows.last().map(|last| range.after(last)))
    }
}

/// Returns the peer that has sent the last change of a document.
pub(crate) fn sender(documents: &dyn Store, doc: &DocId) -> Result<Option<NodeName>, StoreError> {
    let seq = match doc.is_row() {
        true => documents.row(doc)?.map(|row| row.seq),
        false => documents.record(doc)?.map(|meta| meta.seq),
    };
    let Some(seq) = seq else { return Ok(None) };
    let change = documents.changes_since(seq.saturating_sub(1), 1)?.pop().filter(|change| change.doc == *doc);
    let Some(Origin::Peer(name)) = change.map(|change| change.origin) else { return Ok(None) };
    Ok(Some(name))
}

fn failed(error: StoreError) -> BlobError {
    BlobError::Store(error.to_string())
}
