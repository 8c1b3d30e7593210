//! Tells which files a leaf must keep, because its hub needs them and does not have them.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;

use super::BlobStore;
use super::api::{BlobError, BlobHash};
use super::find::{CopyOrder, CopyState};
use super::gc::delete::blocking;

/// Fetches that one question of a leaf causes at a time.
const FETCHES_COUNT_MAX: usize = 4;

impl BlobStore {
    /// Returns those of these blobs that a document of this node references, and that are not on its disk. First tries to fetch them,
    /// because another hub can have them.
    pub(crate) async fn lacking(&self, hashes: BTreeSet<BlobHash>) -> Result<BTreeSet<BlobHash>, BlobError> {
        let (here, absent): (Vec<_>, Vec<_>) = hashes.into_iter().partition(|hash| self.is_intact(*hash));
        for hash in here {
            self.stored.until_durable(hash).await?;
        }
        let (references, all) = (Arc::clone(&self.references), BTreeSet::from_iter(absent.clone()));
        let mut lacking = &all - &blocking(move || references.unreferenced(&absent)).await?;
        let mut wanted = Vec::from_iter(lacking.clone());
        // Each question begins elsewhere, so that lost blobs do not keep this node from the others.
        wanted.rotate_left(rand::random_range(0..=lacking.len()));
        for some in wanted.chunks(FETCHES_COUNT_MAX) {
            let states = join_all(some.iter().map(|hash| self.fetcher.copy(*hash, CopyOrder::Store))).await;
            for (hash, _) in some.iter().zip(&states).filter(|(_, state)| **state == CopyState::OnDisk) {
                self.stored.until_durable(*hash).await?;
                lacking.remove(hash);
            }
            if !states.contains(&CopyState::OnDisk) {
                break;
            }
        }
        Ok(lacking)
    }
}
