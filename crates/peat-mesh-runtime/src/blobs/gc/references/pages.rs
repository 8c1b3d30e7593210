//! Reads the referenced blobs page by page, each blob once.

use std::sync::Arc;

use peat_mesh_core::DocId;
use peat_mesh_core::index::blob_refs::Policy;
use peat_mesh_core::store::IndexRange;

use super::{PAGE_ROWS_COUNT_MAX, References};
use crate::blobs::api::{BlobError, BlobHash};
use crate::blobs::gc::delete::blocking;

/// A blob that documents reference.
#[derive(Debug, Clone)]
pub(in crate::blobs) struct ReferencedBlob {
    pub(in crate::blobs) hash: BlobHash,
    /// The highest policy of the collections that reference the blob.
    pub(in crate::blobs) policy: Policy,
    /// The first of the documents.
    pub(in crate::blobs) doc: DocId,
}

impl References {
    /// Returns some referenced blobs with hashes after `after`; none if there are no more.
    pub(in crate::blobs) async fn page(
        self: &Arc<Self>,
        after: Option<BlobHash>,
    ) -> Result<Vec<ReferencedBlob>, BlobError> {
        let this = Arc::clone(self);
        blocking(move || this.read_page(after)).await
    }

    /// Returns those of these blobs that a document references, in the same order.
    pub(in crate::blobs) async fn among(
        self: &Arc<Self>,
        hashes: Vec<BlobHash>,
    ) -> Result<Vec<ReferencedBlob>, BlobError> {
        let this = Arc::clone(self);
        blocking(move || hashes.into_iter().filter_map(|hash| this.read_one(hash).transpose()).collect())
            .await
    }

    fn read_page(&self, after: Option<BlobHash>) -> Result<Vec<ReferencedBlob>, BlobError> {
        let key = after.map(|after| [&after.0[..], &[0]].concat()).unwrap_or_default();
        let rows = self.rows(&IndexRange { key, ..IndexRange::all() }, PAGE_ROWS_COUNT_MAX)?;
        let is_truncated = rows.len() == PAGE_ROWS_COUNT_MAX;
        let mut page: Vec<ReferencedBlob> = Vec::new();
        for (hash, row) in rows {
            let policy = self.policy_of(&row.doc);
            match page.last_mut().filter(|last| last.hash == hash) {
                Some(last) => last.policy = last.policy.max(policy),
                None => page.push(ReferencedBlob { hash, policy, doc: row.doc }),
            }
        }
        // The last blob can have more rows, which the next page skips.
        if let Some(last) = page.last_mut().filter(|_| is_truncated) {
            last.policy = self.policy(last.hash)?.unwrap_or(last.policy);
        }
        Ok(page)
    }

    fn read_one(&self, hash: BlobHash) -> Result<Option<ReferencedBlob>, BlobError> {
        let Some((_, row)) = self.rows(&IndexRange::exact(&hash.0), 1)?.pop() else { return Ok(None) };
        Ok(self.policy(hash)?.map(|policy| ReferencedBlob { hash, policy, doc: row.doc }))
    }
}
