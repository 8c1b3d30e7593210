//! Which blobs of erased documents count as absent for clients and peers, until a compaction removes them.
//!
//! The removal must wait for peers. Hiding can be undone, so it begins with the commit of the erasure. Both spare the same blobs: those
//! that a client has uploaded again, and those that any version of another document references.

use std::collections::BTreeSet;
use std::sync::Arc;

use peat_mesh_core::store::{ErasedBlob, StoreError};
use tracing::warn;

use super::api::{BlobError, BlobHash};
use super::gc::delete::blocking;
use super::gc::references::References;
use super::gc::search::HistoryFinder;

#[derive(Debug, Clone)]
pub(super) struct HiddenBlobs {
    references: Arc<References>,
    pub(super) shared: Arc<HistoryFinder>,
}

impl HiddenBlobs {
    pub(super) fn new(references: &Arc<References>) -> Self {
        Self {
            references: Arc::clone(references),
            shared: Arc::new(HistoryFinder::new(Arc::clone(references))),
        }
    }

    /// Reads the store only for an erased blob. So peers can still save all others when the store has failed.
    pub(super) async fn has(&self, hash: BlobHash) -> Result<bool, BlobError> {
        Ok(!self.unshared(self.unreferenced(Some(hash))?).await.is_empty())
    }

    /// Fails for a hidden blob.
    pub(super) async fn check(&self, hash: BlobHash) -> Result<(), BlobError> {
        if self.has(hash).await? { Err(BlobError::NotHere { hash }) } else { Ok(()) }
    }

    pub(super) async fn all(&self) -> Result<BTreeSet<BlobHash>, BlobError> {
        let this = self.clone();
        Ok(self.unshared(blocking(move || this.unreferenced(None)).await?).await)
    }

    /// Returns those of these blobs that no history is known to name. A failed search hides them all, but removes none.
    async fn unshared(&self, unreferenced: BTreeSet<BlobHash>) -> BTreeSet<BlobHash> {
        self.without_shared(unreferenced.clone()).await.unwrap_or_else(|cause| {
            warn!("Erased blobs stay hidden, even if the history of another document has them: {cause}");
            unreferenced
        })
    }

    /// Returns those of these erased blobs that no history names. One search covers all erasures that wait.
    pub(super) async fn without_shared(
        &self,
        hashes: BTreeSet<BlobHash>,
    ) -> Result<BTreeSet<BlobHash>, BlobError> {
        let waiting = |references: &References| {
            Ok(erased(references, None)?.iter().map(|blob| BlobHash(blob.hash)).collect())
        };
        self.shared.leave_out(hashes, waiting).await
    }

    /// Durably exempts a blob from the erasures so far. A client uploads a file before it writes the document that references it.
    pub(super) async fn note_upload(&self, hash: BlobHash) -> Result<(), BlobError> {
        if !self.is_erased(hash)? {
            return Ok(());
        }
        let store = self.references.documents()?;
        blocking(move || store.note_uploaded(hash.0).map_err(|error| failed(&error))).await
    }

    /// Returns whether an erasure names a blob, and no client has uploaded it since.
    pub(super) fn is_erased(&self, hash: BlobHash) -> Result<bool, BlobError> {
        Ok(erased(&self.references, Some(hash))?.iter().any(|blob| !blob.is_uploaded))
    }

    fn unreferenced(&self, only: Option<BlobHash>) -> Result<BTreeSet<BlobHash>, BlobError> {
        let blobs = erased(&self.references, only)?.into_iter().filter(|blob| !blob.is_uploaded);
        self.references.unreferenced(&Vec::from_iter(blobs.map(|blob| BlobHash(blob.hash))))
    }
}

fn erased(references: &References, only: Option<BlobHash>) -> Result<Vec<ErasedBlob>, BlobError> {
    references.documents()?.erased_blobs(only.map(|hash| hash.0)).map_err(|error| failed(&error))
}

fn failed(error: &StoreError) -> BlobError {
    BlobError::Store(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::blobs::gc::references::tests::{Documents, hash};

    #[tokio::test]
    async fn failed_search_hides_the_erased_blobs_that_no_live_document_names() {
        let [unused, earlier, live, other] = [1, 2, 3, 4].map(hash);
        let mut documents = Documents::new();
        let references = Arc::new(documents.references(""));
        documents.put(&references, "a/1", &[earlier]);
        documents.put(&references, "a/1", &[live]);
        documents.store.set_erased_blobs(&[unused.0, earlier.0, live.0]);
        let hidden = HiddenBlobs::new(&references);

        documents.store.set_scan_failing(true);
        assert_eq!(hidden.all().await.unwrap(), BTreeSet::from([unused, earlier]));
        for (blob, is_hidden) in [(unused, true), (live, false), (other, false)] {
            assert_eq!(hidden.has(blob).await.unwrap(), is_hidden, "{blob}");
        }
        let removable = hidden.without_shared(BTreeSet::from([earlier])).await;
        assert!(removable.is_err());

        documents.store.set_scan_failing(false);
        assert_eq!(hidden.all().await.unwrap(), BTreeSet::from([unused]));
    }
}
