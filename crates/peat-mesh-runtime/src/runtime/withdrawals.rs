//! Runs the reads for the removal of withdrawn documents, and adds what this node has of their files.

use std::collections::BTreeSet;

use peat_mesh_core::read::WithdrawalRead;
use peat_mesh_core::withdrawn::{ProofRead, WithdrawalNews};
use tokio::sync::Semaphore;

use crate::blobs::api::BlobHash;
use crate::node::Node;

/// Most questions of leaves that a hub looks up at a time. One order reaches a whole fleet.
pub(super) const PROOFS_COUNT_MAX: usize = 2;

/// `turns` has [`PROOFS_COUNT_MAX`] permits.
pub(super) async fn run(node: &Node, read: WithdrawalRead, turns: &Semaphore) -> WithdrawalNews {
    match read {
        WithdrawalRead::List(read) => {
            let (number, blobs) = (read.number, node.shared().blob_store.clone());
            let has_file =
                move |hash: &[u8; 32]| blobs.as_ref().is_some_and(|it| it.is_intact(BlobHash(*hash)));
            let page = node.read(move |store| read.run(store, &has_file)).await;
            WithdrawalNews::Listed(number, page.map_err(|error| error.to_string()))
        }
        WithdrawalRead::Prove(read) => {
            WithdrawalNews::Proved(read.ticket, prove(node, read, turns).await.unwrap_or_default())
        }
    }
}

/// Returns `None` if a store fails. The checks of the node report that, and the leaf asks again.
async fn prove(node: &Node, read: ProofRead, turns: &Semaphore) -> Option<Vec<bool>> {
    let turn = turns.acquire().await.ok()?;
    let documents = node.read(move |store| Ok(read.run(store))).await.ok()?;
    // Other leaves must not wait for a fetch.
    drop(turn);
    let files = BTreeSet::from_iter(documents.iter().flatten().flatten().copied().map(BlobHash));
    let lacking = node.shared().blob_store.as_ref()?.lacking(files).await.ok()?;
    let has_all = |files: Vec<[u8; 32]>| files.into_iter().all(|hash| !lacking.contains(&BlobHash(hash)));
    Some(documents.into_iter().map(|files| files.is_some_and(has_all)).collect())
}
