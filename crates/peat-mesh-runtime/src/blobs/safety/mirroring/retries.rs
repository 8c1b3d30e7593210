//! When the failed copies from one peer are tried again. Each blob has its own pause, so that one which never fits delays no other.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use tokio::time::Instant;

use crate::blobs::api::BlobHash;
use crate::blobs::mirror::BLOBS_COUNT_MAX;

/// Pause after the first failure. It doubles with each further one, up to the maximum.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(30 * 60);

#[derive(Debug, Default)]
pub(super) struct MirrorRetries {
    /// The last pause of each blob that has failed, and its size in bytes.
    failures: HashMap<BlobHash, (Duration, u64)>,
    /// The blobs with the same pause are tried together, because each connection over a far link costs some KB.
    waiting: BTreeMap<Duration, (Instant, BTreeSet<BlobHash>)>,
}

impl MirrorRetries {
    pub(super) fn failed(&mut self, hash: BlobHash, size: u64, now: Instant) {
        let pause = match self.failures.get(&hash) {
            // A second offer for a blob that waits already.
            Some((last, _)) if self.waiting.get(last).is_some_and(|(_, all)| all.contains(&hash)) => *last,
            Some((last, _)) => (*last * 2).min(RETRY_MAX),
            None if self.failures.len() >= BLOBS_COUNT_MAX => return,
            None => RETRY_MIN,
        };
        self.failures.insert(hash, (pause, size));
        self.waiting.entry(pause).or_insert_with(|| (now + pause, BTreeSet::new())).1.insert(hash);
    }

    pub(super) fn forget(&mut self, hash: BlobHash) {
        if let Some((pause, _)) = self.failures.remove(&hash)
            && let Some((_, hashes)) = self.waiting.get_mut(&pause)
        {
            hashes.remove(&hash);
        }
    }

    /// Returns the size that a blob had at its last failure, in bytes; 0 if it is unknown.
    pub(super) fn size(&self, hash: BlobHash) -> u64 {
        self.failures.get(&hash).map_or(0, |(_, size)| *size)
    }

    pub(super) fn next_at(&self) -> Option<Instant> {
        self.waiting.values().map(|(at, _)| *at).min()
    }

    /// Returns the blobs whose pause is over, or all of them if the peer `has_returned`.
    pub(super) fn take_due(&mut self, now: Instant, has_returned: bool) -> Vec<BlobHash> {
        let due = self.waiting.extract_if(.., |_, (at, _)| has_returned || *at <= now);
        due.flat_map(|(_, (_, hashes))| hashes).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blob_that_keeps_failing_does_not_delay_another_one() {
        let (mut retries, mut now) = (MirrorRetries::default(), Instant::now());
        let [large, new] = [BlobHash([7; 32]), BlobHash([8; 32])];
        for _ in 0..20 {
            retries.failed(large, 1, now);
            now = retries.next_at().unwrap();
            assert_eq!(retries.take_due(now, false), [large]);
        }
        retries.failed(large, 1, now);
        retries.failed(new, 1, now);
        assert_eq!(retries.take_due(now + RETRY_MIN, false), [new]);
        assert_eq!(retries.next_at(), Some(now + RETRY_MAX));
        assert_eq!(retries.take_due(now, true), [large]);
    }
}
