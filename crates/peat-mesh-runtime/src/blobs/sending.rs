//! Tracks the blob data that this node is sending, so that a leaf neither hangs up in the middle of it, nor lets it delay the
//! documents of a stop.
//!
//! A hub that keeps what it receives never requests a blob from the same position twice. A response that repeats an earlier one
//! therefore doesn't count as running, or a hub that keeps failing would never let its leaf sleep. The position that a response has
//! reached is no measure of progress, because QUIC buffers minutes of data on a thin link.

use std::collections::HashSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::watch;

use super::api::BlobHash;

/// Most requests that are remembered, 40 bytes each.
const REQUESTS_COUNT_MAX: usize = 4_096;

#[derive(Debug, Default)]
pub(super) struct RunningResponses {
    /// The blob of each running response.
    running: watch::Sender<Vec<BlobHash>>,
    /// The blob and the first chunk of earlier requests.
    requests: Mutex<HashSet<(BlobHash, u64)>>,
    is_held: watch::Sender<bool>,
}

/// Counts a response as running until this is dropped.
struct CountedResponse<'a>(&'a RunningResponses, BlobHash);

impl Drop for CountedResponse<'_> {
    fn drop(&mut self) {
        self.0.running.send_modify(|running| {
            if let Some(index) = running.iter().position(|hash| *hash == self.1) {
                running.swap_remove(index);
            }
        });
    }
}

impl RunningResponses {
    /// Runs a response as soon as responses are not held. Returns `None` if [`RunningResponses::hold`] has interrupted it.
    pub(super) async fn run<T>(
        &self,
        hash: BlobHash,
        first_chunk: u64,
        response: impl Future<Output = T>,
    ) -> Option<T> {
        let mut is_held = self.is_held.subscribe();
        // `self` has the sender, so neither wait fails.
        let _ = is_held.wait_for(|is_held| !is_held).await;
        let _counted = self.count(hash, first_chunk);
        tokio::select! {
            done = response => Some(done),
            _ = is_held.wait_for(|is_held| *is_held) => None,
        }
    }

    fn requests(&self) -> MutexGuard<'_, HashSet<(BlobHash, u64)>> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns `None` for a repeat.
    fn count(&self, hash: BlobHash, first_chunk: u64) -> Option<CountedResponse<'_>> {
        let mut requests = self.requests();
        if requests.len() >= REQUESTS_COUNT_MAX {
            requests.clear();
        }
        requests.insert((hash, first_chunk)).then(|| {
            self.running.send_modify(|running| running.push(hash));
            CountedResponse(self, hash)
        })
    }

    /// Must be called when a session ends, because that can break a transfer before the hub has kept anything.
    pub(super) fn forget_requests(&self) {
        self.requests().clear();
    }

    pub(super) fn is_any_running(&self) -> bool {
        !self.running.borrow().is_empty()
    }

    pub(super) fn is_running(&self, hash: BlobHash) -> bool {
        self.running.borrow().contains(&hash)
    }

    /// Waits for all responses, except for those of stalled blobs.
    pub(super) async fn until_none_runs(&self, is_stalled: impl Fn(BlobHash) -> bool) {
        let mut running = self.running.subscribe();
        // `self` has the sender, so the wait doesn't fail.
        let _ = running.wait_for(|running| running.iter().all(|hash| is_stalled(*hash))).await;
    }

    /// Interrupts the running responses, and makes new ones wait for [`RunningResponses::release`].
    pub(super) fn hold(&self) {
        self.is_held.send_replace(true);
    }

    pub(super) fn release(&self) {
        self.is_held.send_replace(false);
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::pin::pin;

    use futures_util::FutureExt;

    use super::*;

    const HASH: BlobHash = BlobHash([7; 32]);

    #[test]
    fn hold_interrupts_a_response_and_delays_the_next_one() {
        let responses = RunningResponses::default();
        let mut first = pin!(responses.run(HASH, 0, pending::<()>()));
        assert!((&mut first).now_or_never().is_none() && responses.is_any_running());
        responses.hold();
        assert_eq!(first.now_or_never(), Some(None));
        let mut second = pin!(responses.run(HASH, 16, ready(())));
        assert!((&mut second).now_or_never().is_none() && !responses.is_any_running());
        responses.release();
        assert_eq!(second.now_or_never(), Some(Some(())));
    }

    #[test]
    fn leaf_waits_neither_for_a_repeated_response_nor_for_a_stalled_blob() {
        let responses = RunningResponses::default();
        let is_awaited = |first_chunk, is_stalled| {
            let mut response = pin!(responses.run(HASH, first_chunk, pending::<()>()));
            assert!((&mut response).now_or_never().is_none());
            responses.until_none_runs(|_| is_stalled).now_or_never().is_none()
        };
        // The last chunks of a large blob come first.
        assert_eq!([8_176, 0, 0, 64].map(|chunk| is_awaited(chunk, false)), [true, true, false, true]);
        assert!(!is_awaited(128, true) && !responses.is_any_running());
        responses.forget_requests();
        assert!(is_awaited(0, false));
    }
}
