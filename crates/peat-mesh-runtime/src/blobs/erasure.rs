//! Removes the blobs of erased documents: without a grace period, and also pinned ones.
//!
//! A leaf does not see all documents. So it keeps an undelivered blob until its hub has fetched it, or has no reference to it.
//!
//! The rules of `gc::delete` apply, so a blob that is uploaded or referenced at the same moment stays.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::api::{BlobError, BlobHash, Blobs};
use super::files::INDEX;
use super::gc::delete::{DELETIONS_COUNT_MAX, blocking};
use super::stored::{PARTIAL, PINNED, UNREFERENCED, WANTED, WHOLE, tag};
use super::{BlobStore, LOCK_MS_MAX, MissingDocuments, quota, recovery};
use crate::patience::allowance;

/// How long a leaf on a LAN waits for the answer whether its hub needs erased blobs.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// What the calls of [`BlobStore::remove_erased`] in one compaction share.
#[derive(Debug, Default)]
pub(crate) struct ErasedRemoval {
    /// Whether all histories have been searched.
    has_searched: bool,
    /// Whether the hub has left an offer without an answer.
    is_hub_silent: bool,
    /// The blobs that stay for the hub of this leaf.
    pub(crate) undelivered: BTreeSet<BlobHash>,
}

impl BlobStore {
    /// Removes those of these blobs that no version of any document references. Returns how many were here.
    pub(crate) async fn remove_erased(
        &self,
        erased: Vec<BlobHash>,
        removal: &mut ErasedRemoval,
        missing_documents: &MissingDocuments,
    ) -> Result<u64, BlobError> {
        let mut unreferenced = self.unreferenced(erased).await?;
        if unreferenced.is_empty() {
            return Ok(0);
        }
        self.check_files_only()?;
        let mut here = Vec::new();
        for hash in &unreferenced {
            if self.has_trace(*hash).await? {
                here.push(*hash);
            }
        }
        if !here.is_empty()
            && let Some(reason) = missing_documents().await
        {
            return Err(BlobError::Store(format!(
                "{reason}, so another document may still need them; try again later"
            )));
        }
        if !here.is_empty() {
            // A removal is final, and the update of an earlier search can miss a history that changes again meanwhile.
            if !std::mem::replace(&mut removal.has_searched, true) {
                self.hidden.shared.forget().await;
            }
            unreferenced = self.hidden.without_shared(unreferenced).await?;
            here.retain(|hash| unreferenced.contains(hash));
            self.spare_undelivered(&here, removal).await;
            unreferenced.retain(|hash| !removal.undelivered.contains(hash));
            here.retain(|hash| unreferenced.contains(hash));
        }
        let mut count = 0;
        for some in here.chunks(DELETIONS_COUNT_MAX) {
            count += self.untag_erased(some).await?;
        }
        // A start would take a tag from either file.
        self.stored.files.sync_index().await?;
        self.stored.files.sync_inventory().await?;
        self.remove_content(unreferenced.iter().map(|hash| format!("{hash}.data")).collect()).await?;
        Ok(count)
    }

    /// Asks the hub about these blobs, and notes those that it can need. Without an answer, the last one counts.
    async fn spare_undelivered(&self, hashes: &[BlobHash], removal: &mut ErasedRemoval) {
        let Some(deliveries) = self.references.deliveries.get() else { return };
        let offered =
            Vec::from_iter(hashes.iter().copied().filter(|hash| self.sweeper.deliveries(*hash).is_some()));
        offered.iter().for_each(|hash| deliveries.ledger().doubt_unwanted(*hash));
        deliveries.changed.notify_one();
        let answered = async {
            loop {
                let updated = deliveries.updated.notified();
                if !offered.iter().any(|hash| deliveries.ledger().awaits_answer(*hash)) {
                    return;
                }
                updated.await;
            }
        };
        if !removal.is_hub_silent {
            let time = allowance(ANSWER_WITHIN, self.fetcher.providers.slowest_round_trip());
            removal.is_hub_silent = tokio::time::timeout(time, answered).await.is_err();
        }
        removal.undelivered.extend(offered.iter().copied().filter(|hash| self.awaits_hub(*hash)));
    }

    /// Returns whether this leaf must keep a blob for its hub.
    pub(crate) fn awaits_hub(&self, hash: BlobHash) -> bool {
        self.sweeper.awaits_hub(hash)
    }

    /// Removes what is left of deleted blobs: content whose deletion a crash has interrupted, and a damaged index.
    pub(crate) async fn scrub(&self) -> Result<(), BlobError> {
        self.hidden.shared.forget().await;
        self.remove_content(vec![INDEX.to_owned()]).await?;
        self.check_files_only()
    }

    /// Returns whether this node has a part of a blob, or fetches it.
    pub(crate) fn may_have(&self, hash: BlobHash) -> bool {
        self.progress(hash).is_some() || self.stored.space.stored_bytes(hash).is_some()
    }

    fn check_files_only(&self) -> Result<(), BlobError> {
        if self.stored.files.has_files_only() {
            return Ok(());
        }
        let reason = "can have the content of small blobs, because the start could not rebuild it";
        Err(BlobError::Store(format!("{INDEX} {reason}; free some space, and restart this node")))
    }

    /// Durably removes all content without a tag, and these damaged files.
    async fn remove_content(&self, damaged: Vec<String>) -> Result<(), BlobError> {
        self.stored.collector.collect().await?;
        let folder = self.stored.files.folder().to_owned();
        blocking(move || {
            let [data, _] = super::files::folders(&folder);
            let removed = recovery::remove_damaged(&folder, &damaged);
            removed
                .and_then(|()| std::fs::File::open(data)?.sync_all())
                .map_err(|error| quota::io_failed(&error))
        })
        .await
    }

    async fn unreferenced(&self, hashes: Vec<BlobHash>) -> Result<BTreeSet<BlobHash>, BlobError> {
        let references = Arc::clone(&self.references);
        blocking(move || references.unreferenced(&hashes)).await
    }

    async fn has_trace(&self, hash: BlobHash) -> Result<bool, BlobError> {
        // First, because a fetch sets a tag before it ends.
        if self.progress(hash).is_some() {
            return Ok(true);
        }
        for kind in [WHOLE, PARTIAL, PINNED, WANTED] {
            if self.stored.has_tag(kind, hash).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn untag_erased(&self, hashes: &[BlobHash]) -> Result<u64, BlobError> {
        // Documents can have arrived during the wait for peers, and their fetches must go on.
        let hashes = self.unreferenced(hashes.to_vec()).await?;
        let mut locks = Vec::new();
        for &hash in &hashes {
            self.cancel(hash).await?;
            // Ends a repair.
            self.stored.corruption.forget(hash);
            let lock =
                tokio::time::timeout(Duration::from_millis(LOCK_MS_MAX), self.stored.lock(hash).lock_owned());
            locks.push(lock.await.map_err(|_| BlobError::InFetch { hash })?);
        }
        let _tagging = self.stored.tagging.write().await;
        let mut count = 0;
        for hash in self.unreferenced(Vec::from_iter(hashes)).await? {
            self.stored.unmark(PINNED, hash).await?;
            if !self.hidden.is_erased(hash)? {
                continue;
            }
            let mut was_here = false;
            for kind in [WHOLE, PARTIAL] {
                was_here |= self.stored.files.delete_tag(&tag(kind, hash)).await?;
            }
            self.stored.unmark(UNREFERENCED, hash).await?;
            self.stored.forget(hash).await;
            count += u64::from(was_here);
        }
        Ok(count)
    }
}
