//! Keeps the holders of blobs over a restart. So a node that starts offline does not report all its blobs, and does not ask far
//! peers about them again. A file that is lost or corrupt costs only these questions.

use std::path::PathBuf;
use std::sync::Arc;

use tracing::debug;

use super::BlobSafety;
use crate::blobs::api::BlobError;
use crate::blobs::gc::delete::blocking;
use crate::blobs::holders::key;
use crate::files::saved_copy;

/// Name of the file in the blob folder.
const FILE: &str = "holders";

impl BlobSafety {
    fn file(&self) -> PathBuf {
        self.fetcher.stored.space.folder().join(FILE)
    }

    pub(super) async fn load_holders(&self) {
        let (file, fetcher) = (self.file(), Arc::clone(&self.fetcher));
        let loading = blocking(move || {
            let Some(bytes) = saved_copy::take(&file) else { return Ok(()) };
            fetcher.holders.load(&bytes);
            // Many nodes stop by losing power.
            saved_copy::save(&file, bytes).map_err(|error| BlobError::Store(error.to_string()))
        });
        if let Err(cause) = loading.await {
            debug!(%cause, "Cannot save which peers have which blobs");
        }
    }

    /// Saves the holders, except replicas: these can come back empty.
    pub(super) async fn save_holders(&self) {
        let (file, fetcher, replicas) = (self.file(), Arc::clone(&self.fetcher), self.known_replicas());
        let saving = blocking(move || {
            if fetcher.holders.len() == 0 && !file.exists() {
                return Ok(());
            }
            let bytes = fetcher.holders.encode(|peer| replicas.contains(&peer));
            saved_copy::save(&file, bytes).map_err(|error| BlobError::Store(error.to_string()))
        });
        if let Err(cause) = saving.await {
            debug!(%cause, "Cannot save which peers have which blobs");
        }
    }

    /// Forgets the holders of blobs that are neither referenced nor on this node.
    pub(super) async fn prune_holders(&self) -> Result<(), BlobError> {
        let (mut keys, mut after) = (Vec::new(), None);
        loop {
            let page = self.references.page(after).await?;
            let Some(last) = page.last() else { break };
            after = Some(last.hash);
            keys.extend(page.iter().map(|blob| key(blob.hash)));
        }
        keys.extend(self.fetcher.stored.space.whole().iter().map(|blob| key(blob.hash)));
        keys.sort_unstable();
        self.fetcher.holders.retain(&keys);
        Ok(())
    }
}
