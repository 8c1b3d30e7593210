//! Runs the steps of evictions: passes them to the writer, or hands blobs over to peers.

use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use peat_mesh_core::index::blob_refs;
use peat_mesh_core::read::WithdrawalRead;
use peat_mesh_core::store::IndexRange;
use peat_mesh_core::sync::io::Input;
use peat_mesh_core::take::{EvictStep, EvictWork};
use peat_mesh_core::{EndpointId, NodeName};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::withdrawals::{self, PROOFS_COUNT_MAX};
use crate::blobs::api::{BlobHash, BlobState};
use crate::node::take::TakeCommand;
use crate::node::{Node, WriterCommand};

/// References to blobs that are read at a time.
const PAGE_ROWS_COUNT: usize = 256;
/// Wait for the blobs of one page. Then the status shows what is missing, and the transfers continue.
const BLOBS_WAIT: Duration = Duration::from_secs(30);

/// The steps under way. The engine starts one for each collection at a time.
pub(super) struct EvictTasks {
    node: Node,
    tasks: JoinSet<Option<Input>>,
    proof_turns: Arc<Semaphore>,
}

impl EvictTasks {
    pub(super) fn new(node: Node) -> Self {
        Self { node, tasks: JoinSet::new(), proof_turns: Arc::new(Semaphore::new(PROOFS_COUNT_MAX)) }
    }

    pub(super) fn start(&mut self, step: EvictStep) {
        let node = self.node.clone();
        self.tasks.spawn(async move {
            if let EvictWork::Blobs(peers) = &step.work {
                let result =
                    node.stopping().run_until_cancelled(hand_over(&node, &step.keyspace, peers)).await?;
                return Some(Input::EvictDone(step, result.map(|()| Vec::new())));
            }
            // The writer reports the result, unless it has stopped.
            let _ = node.shared().commands.send(WriterCommand::Take(TakeCommand::Step(step))).await;
            None
        });
    }

    pub(super) fn start_read(&mut self, read: WithdrawalRead) {
        let (node, turns) = (self.node.clone(), Arc::clone(&self.proof_turns));
        self.tasks.spawn(async move {
            node.stopping()
                .run_until_cancelled(withdrawals::run(&node, read, &turns))
                .await
                .map(Input::Withdrawal)
        });
    }

    /// Returns the next result that does not come from the writer. Waits forever if no step is under way.
    pub(super) async fn next(&mut self) -> Input {
        while let Some(done) = self.tasks.join_next().await {
            if let Ok(Some(input)) = done {
                return input;
            }
        }
        std::future::pending().await
    }
}

/// Waits until a peer has each blob of a collection that this node has. Garbage collection deletes them after the eviction.
async fn hand_over(node: &Node, keyspace: &str, peers: &[(NodeName, EndpointId)]) -> Result<(), String> {
    let Some(blobs) = &node.shared().blob_store else { return Ok(()) };
    let mut range = IndexRange::all();
    loop {
        let page = node.read(move |store| store.index_rows(blob_refs::NAME, &range, PAGE_ROWS_COUNT));
        let mut rows = page.await.map_err(|error| error.to_string())?;
        let Some(last) = rows.last() else { return Ok(()) };
        range = IndexRange::all().after_collection(last);
        rows.retain(|row| row.doc.keyspace() == keyspace);
        rows.dedup_by(|one, other| one.key == other.key);
        let mut hashes = Vec::new();
        for hash in rows.into_iter().filter_map(|row| (*row.key).try_into().ok().map(BlobHash)) {
            let state = node.blobs().state(hash).await.map_err(|error| error.to_string())?;
            hashes.extend(matches!(state, BlobState::Complete { .. }).then_some(hash));
        }
        if hashes.is_empty() {
            continue;
        }
        let (me, end) = (node.name(), tokio::time::sleep(BLOBS_WAIT));
        let (complete, missing) =
            blobs.copies(hashes, 2).wait(me.clone(), stream::iter(peers.to_vec()), end).await;
        if complete.iter().all(|name| name == me) {
            let first = missing
                .first()
                .map(|blob| format!("{} lacks blob {}: {}", blob.node, blob.hash, blob.reason));
            return Err(first.unwrap_or_else(|| "no peer has the blobs of the documents".to_owned()));
        }
    }
}
