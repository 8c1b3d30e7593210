//! The blobs that are known to be corrupt on the disk of this node. Logs each one once, and requests its repair.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;
use tracing::error;

use crate::blobs::api::BlobHash;

/// Most repairs that wait to be started.
const REPAIRS_COUNT_MAX: usize = 64;
/// Wait before the next repair that no client waits for. Without it, two nodes that lack the same part would make each other
/// try again and again.
const RETRY: Duration = Duration::from_secs(60);
/// For repairs from a leaf, that wait doubles with each failure up to this time, because each attempt costs the leaf bytes.
const RETRY_MAX: Duration = Duration::from_secs(30 * 60);
/// How long a blob is not stored again after a repair. Streams that were open keep the corrupt file in use.
const REPLACED: Duration = Duration::from_secs(600);

/// Blobs that must be repaired, each with the position of its first corrupt byte.
pub(in crate::blobs) type RepairOrders = mpsc::Receiver<(BlobHash, u64)>;

/// The known corrupt blobs.
#[derive(Debug)]
pub(in crate::blobs) struct Corruption {
    known: Mutex<HashMap<BlobHash, CorruptBlob>>,
    repairs: mpsc::Sender<(BlobHash, u64)>,
}

#[derive(Debug, Default)]
struct CorruptBlob {
    /// Whether a repair has been requested and not started. Further requests are dropped.
    is_waiting: bool,
    is_running: bool,
    /// When the offer of a leaf last started a repair.
    offered_at: Option<Instant>,
    failed_at: Option<Instant>,
    failures_count: u32,
    replaced_at: Option<Instant>,
}

impl CorruptBlob {
    /// Returns whether a leaf may be asked again after the last failed repair.
    fn is_due(&self) -> bool {
        let factor = 2_u32.saturating_pow(self.failures_count.saturating_sub(1));
        self.failed_at.is_none_or(|at| at.elapsed() >= RETRY.saturating_mul(factor).min(RETRY_MAX))
    }
}

impl Corruption {
    pub(in crate::blobs) fn new() -> (Self, RepairOrders) {
        let (repairs, orders) = mpsc::channel(REPAIRS_COUNT_MAX);
        (Self { known: Mutex::default(), repairs }, orders)
    }

    fn known(&self) -> MutexGuard<'_, HashMap<BlobHash, CorruptBlob>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(in crate::blobs) fn is_known(&self, hash: BlobHash) -> bool {
        self.known().contains_key(&hash)
    }

    pub(in crate::blobs) fn len(&self) -> usize {
        self.known().len()
    }

    pub(in crate::blobs) fn hashes(&self) -> Vec<BlobHash> {
        self.known().keys().copied().collect()
    }

    /// Requests a repair because a leaf has offered the blob. Returns `false` if such a repair has failed recently.
    pub(in crate::blobs) fn offered(&self, hash: BlobHash) -> bool {
        let mut all = self.known();
        let Some(known) = all.get_mut(&hash).filter(|known| !known.is_waiting && !known.is_running) else {
            return true;
        };
        if known.offered_at.is_some() && !known.is_due() {
            return false;
        }
        // If the channel is full, the leaf repeats its offer.
        known.is_waiting = self.repairs.try_send((hash, 0)).is_ok();
        known.offered_at = known.is_waiting.then(Instant::now);
        true
    }

    /// Removes a blob that was repaired or deleted. Ends its repair.
    pub(in crate::blobs) fn forget(&self, hash: BlobHash) {
        self.known().remove(&hash);
    }

    /// Logs a corrupt blob once, and requests its repair from the byte at `position`.
    pub(in crate::blobs) fn found(&self, hash: BlobHash, position: u64, reason: &str) {
        let mut known = self.known();
        let is_new = !known.contains_key(&hash);
        known.entry(hash).or_default();
        drop(known);
        if is_new {
            error!(
                %hash,
                "Blob is corrupt on disk at byte {position} ({reason}), repairing it from peers. Check the \
                 disk, and whether another program writes to the blob folder"
            );
        }
        self.note(hash, |known| {
            let is_due = known.failed_at.is_none_or(|at| at.elapsed() >= RETRY);
            if is_due && !known.is_waiting {
                // If the channel is full, the next read finds the corruption again.
                known.is_waiting = self.repairs.try_send((hash, position)).is_ok();
            }
        });
    }

    /// Changes the state of a blob. Returns `false` if it is not known as corrupt.
    fn note(&self, hash: BlobHash, change: impl FnOnce(&mut CorruptBlob)) -> bool {
        self.known().get_mut(&hash).map(change).is_some()
    }

    /// Records that a repair starts. Returns `false` if the blob is not known as corrupt.
    pub(in crate::blobs) fn repair_started(&self, hash: BlobHash) -> bool {
        self.note(hash, |known| (known.is_waiting, known.is_running) = (false, true))
    }

    pub(in crate::blobs) fn repair_failed(&self, hash: BlobHash) {
        self.note(hash, |known| {
            (known.failed_at, known.is_running) = (Some(Instant::now()), false);
            known.failures_count = known.failures_count.saturating_add(1);
        });
    }

    /// Records that the blob was stored a second time.
    pub(in crate::blobs) fn replaced(&self, hash: BlobHash) {
        self.note(hash, |known| known.replaced_at = Some(Instant::now()));
    }

    pub(in crate::blobs) fn was_replaced(&self, hash: BlobHash) -> bool {
        let replaced_at = self.known().get(&hash).and_then(|known| known.replaced_at);
        replaced_at.is_some_and(|at| at.elapsed() < REPLACED)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn repairs_from_a_leaf_that_keep_failing_become_rare() {
        let (corruption, mut orders) = Corruption::new();
        let hash = BlobHash([1; 32]);
        corruption.found(hash, 0, "its file is missing");
        let mut minutes = Vec::new();
        for minute in 0..100 {
            corruption.offered(hash);
            if orders.try_recv().is_ok() {
                minutes.push(minute);
                corruption.repair_started(hash);
                corruption.repair_failed(hash);
            }
            tokio::time::advance(RETRY).await;
        }
        assert_eq!(minutes, [0, 1, 3, 7, 15, 31, 61, 91]);
    }
}
