//! Keeps the blobs that earlier versions of documents reference, so that a restored version has its files, until space runs short.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use peat_mesh_core::DocId;
use tokio::time::sleep;
use tracing::{debug, info};

use super::delete::{DELETIONS_COUNT_MAX, Sweeper, blocking};
use super::references::References;
use crate::blobs::api::{BlobError, BlobHash};
use crate::blobs::quota::SpaceNeed;
use crate::blobs::stored::EARLIER;

/// How often the node checks whether documents or other programs need the disk space of these blobs.
const LOOK_EVERY: Duration = Duration::from_secs(5);

impl Sweeper {
    /// Marks a blob whose last reference a document has removed, unless that document has left this node. Reading its history for each
    /// edit would cost too much, and [`Sweeper::without_earlier`] corrects a wrong mark.
    pub(super) async fn note_left(&self, hash: BlobHash, doc: DocId) -> Result<(), BlobError> {
        // Without a grace period, the operator has asked that no blob is ever deleted.
        if self.references.grace_ms().is_none() || self.stored.space.whole_size(hash).is_none() {
            return Ok(());
        }
        let references = Arc::clone(&self.references);
        let is_earlier = blocking(move || {
            let record =
                references.documents()?.record(&doc).map_err(|error| BlobError::Store(error.to_string()))?;
            Ok(record.is_some() && !references.unreferenced(&[hash])?.is_empty())
        });
        if is_earlier.await? { self.stored.mark_earlier(hash).await } else { Ok(()) }
    }

    /// Returns those of these due blobs that no history names. The others are due again after another grace period, by which time a purge
    /// can have freed them.
    pub(super) async fn without_earlier(&self, due: Vec<BlobHash>) -> Result<Vec<BlobHash>, BlobError> {
        let (whole, mut partial): (Vec<_>, Vec<_>) =
            due.into_iter().partition(|hash| self.stored.space.whole_size(*hash).is_some());
        let space = Arc::clone(&self.stored.space);
        // These are all that can be due within a grace period, so the histories are read about once in each.
        let unreferenced = move |references: &References| {
            let stored = Vec::from_iter(space.whole().iter().map(|blob| blob.hash));
            Ok(references.unreferenced(&stored)?.into_iter().collect())
        };
        let unnamed =
            self.histories.leave_out(BTreeSet::from_iter(whole.iter().copied()), unreferenced).await?;
        for hash in whole.into_iter().filter(|hash| !unnamed.contains(hash)) {
            self.start_grace_period(hash).await?;
            self.stored.mark_earlier(hash).await?;
        }
        partial.extend(unnamed);
        Ok(partial)
    }

    /// Deletes these blobs when a transfer asks for space, and when the disk runs short. Never returns.
    pub(in crate::blobs) async fn make_room_on_request(self: Arc<Self>) {
        let mut requests = self.stored.earlier_room.requested.lock().await;
        loop {
            let request = tokio::select! {
                request = requests.recv() => request,
                () = sleep(LOOK_EVERY) => None,
            };
            if self.stored.space.earlier().count() > 0 {
                let (need, age) = match &request {
                    Some((need, _)) => (*need, Duration::ZERO),
                    // A client that moves a file can remove the old reference before it writes the new one.
                    None => (self.stored.space.spare_need(), Duration::from_millis(self.settle_ms())),
                };
                // The check `blobs` reports a store that fails.
                if let Err(cause) = self.delete_oldest(need, age).await {
                    debug!(%cause, "Cannot delete the blobs of earlier versions");
                }
            }
            if let Some((_, reply)) = request {
                // The caller can give up meanwhile.
                let _ = reply.send(());
            }
        }
    }

    /// Deletes the blobs that have lost their reference first, and at least `age` ago, until a need can be met.
    async fn delete_oldest(&self, need: SpaceNeed, age: Duration) -> Result<(), BlobError> {
        let (space, mut spared) = (&self.stored.space, BTreeSet::new());
        loop {
            let mut lacking_bytes = space.lacking_bytes(need);
            let mut chosen = Vec::new();
            for (hash, bytes) in space.earlier().oldest(age).filter(|(hash, _)| !spared.contains(hash)) {
                if lacking_bytes == 0 || chosen.len() == DELETIONS_COUNT_MAX {
                    break;
                }
                lacking_bytes = lacking_bytes.saturating_sub(bytes);
                chosen.push(hash);
            }
            if chosen.is_empty() {
                return Ok(());
            }
            // Whatever stays is pinned, referenced again, or still needed by the hub of this leaf.
            spared.extend(chosen.iter().copied());
            chosen.retain(|hash| !self.awaits_hub(*hash));
            let deleted = self.delete(&chosen, EARLIER).await?;
            if !deleted.is_empty() {
                let bytes: u64 = deleted.iter().sum();
                info!(
                    blobs = deleted.len(),
                    bytes, "Deleted blobs that only earlier versions reference, to make space"
                );
            }
        }
    }
}
