//! Limits how many blobs a node receives at the same time. There are separate queues, so that slow transfers don't hold up the others.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use futures_util::future::BoxFuture;
use peat_mesh_core::EndpointId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Transfers of the general queue, and as many again for replicas.
const FETCHES_COUNT_MAX: usize = 8;
/// Transfers from all slow leaves together. Each can take minutes, and uses little of the hub's link and disk.
const SLOW_FETCHES_COUNT_MAX: usize = 32;
/// Transfers from one slow leaf. More would only wait for its link.
const LEAF_FETCHES_COUNT_MAX: usize = 4;
/// Transfers from all near leaves together. Each leaf gets up to [`FETCHES_COUNT_MAX`], so it can't take them all.
const NEAR_FETCHES_COUNT_MAX: usize = 12;

/// The queue in which a fetch waits for its permit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum PermitQueue {
    General,
    /// A replica or a write waits for the blob.
    Replica,
    /// Only leaves on slow links have the blob, such as this one.
    SlowLeaf(EndpointId),
    /// Only leaves have the blob, such as this one, and not all of them are slow.
    NearLeaf(EndpointId),
}

impl PermitQueue {
    pub(super) fn is_for_leaf(self) -> bool {
        matches!(self, Self::SlowLeaf(_) | Self::NearLeaf(_))
    }
}

/// Allows a fetch to receive data until it is dropped.
#[derive(Debug)]
pub(super) struct FetchPermit {
    _of_leaf: Option<OwnedSemaphorePermit>,
    _of_node: OwnedSemaphorePermit,
}

/// Never yields `None`, because no semaphore is closed.
pub(super) type PendingPermit = BoxFuture<'static, Option<FetchPermit>>;

#[derive(Debug)]
pub(super) struct FetchPermits {
    general: Arc<Semaphore>,
    replicas: Arc<Semaphore>,
    slow_leaves: Arc<Semaphore>,
    near_leaves: Arc<Semaphore>,
    /// The leaves for which a fetch has a permit, or waits for one.
    by_leaf: Mutex<HashMap<PermitQueue, Weak<Semaphore>>>,
}

impl FetchPermits {
    pub(super) fn new() -> Self {
        let [general, replicas, slow_leaves, near_leaves] =
            [FETCHES_COUNT_MAX, FETCHES_COUNT_MAX, SLOW_FETCHES_COUNT_MAX, NEAR_FETCHES_COUNT_MAX]
                .map(|count| Arc::new(Semaphore::new(count)));
        Self { general, replicas, slow_leaves, near_leaves, by_leaf: Mutex::default() }
    }

    pub(super) fn acquire(&self, queue: PermitQueue) -> PendingPermit {
        let (of_leaf, of_node) = match queue {
            PermitQueue::General => (None, &self.general),
            PermitQueue::Replica => (None, &self.replicas),
            PermitQueue::SlowLeaf(_) => {
                (Some(self.of_leaf(queue, LEAF_FETCHES_COUNT_MAX)), &self.slow_leaves)
            }
            PermitQueue::NearLeaf(_) => (Some(self.of_leaf(queue, FETCHES_COUNT_MAX)), &self.near_leaves),
        };
        let of_node = Arc::clone(of_node);
        Box::pin(async move {
            let of_leaf = match of_leaf {
                Some(permits) => Some(permits.acquire_owned().await.ok()?),
                None => None,
            };
            Some(FetchPermit { _of_leaf: of_leaf, _of_node: of_node.acquire_owned().await.ok()? })
        })
    }

    fn of_leaf(&self, queue: PermitQueue, count: usize) -> Arc<Semaphore> {
        let mut by_leaf = self.by_leaf.lock().unwrap_or_else(PoisonError::into_inner);
        by_leaf.retain(|_, permits| permits.strong_count() > 0);
        by_leaf.get(&queue).and_then(Weak::upgrade).unwrap_or_else(|| {
            let permits = Arc::new(Semaphore::new(count));
            by_leaf.insert(queue, Arc::downgrade(&permits));
            permits
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn leaf_with_many_files_leaves_permits_for_all_others() {
        let permits = FetchPermits::new();
        let take = |queue| permits.acquire(queue).now_or_never().flatten();
        let leaves = [1, 2].map(|byte| EndpointId([byte; 32]));
        for ([first, second], count) in [
            (leaves.map(PermitQueue::SlowLeaf), LEAF_FETCHES_COUNT_MAX),
            (leaves.map(PermitQueue::NearLeaf), FETCHES_COUNT_MAX),
        ] {
            let taken = Vec::from_iter((0..100).filter_map(|_| take(first)));
            assert_eq!(taken.len(), count);
            assert!(take(second).is_some() && take(PermitQueue::General).is_some());
            drop(taken);
            assert!(take(first).is_some());
        }
    }
}
