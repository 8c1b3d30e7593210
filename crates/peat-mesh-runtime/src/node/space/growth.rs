//! Estimates how fast a node fills up.
//!
//! The estimate rests on the stored data. Measured memory and files would mislead: caches fill after each start, and a compaction
//! shrinks the file each day.

use std::collections::VecDeque;
use std::time::Duration;

use super::SpaceResource;

pub(super) const SAMPLE_EVERY: Duration = Duration::from_secs(60);
const SAMPLES_COUNT_MIN: usize = 20;
/// Three days. So each of the [`PERIODS_COUNT`] has the working hours of one day.
const SAMPLES_COUNT_MAX: usize = 3 * 24 * 60 + 1;
/// The samples are divided into this many periods, and their median counts. So one import or one delete is no trend.
const PERIODS_COUNT: usize = 3;
/// About the memory of a document that a leaf has written, with the gaps that a growing node leaves, in bytes.
const DOCUMENT_MEMORY_BYTES: u64 = 90;

#[derive(Debug, Clone, Copy)]
pub(super) struct StoredAmounts {
    pub(super) documents_count: u64,
    pub(super) documents_bytes: u64,
    pub(super) blobs_bytes: u64,
}

impl StoredAmounts {
    /// Returns about how much of a resource this data takes.
    pub(super) fn bytes(self, resource: SpaceResource) -> u64 {
        // Between two compactions, the pages of the store are three fifths full.
        let store_bytes = self.documents_bytes * 5 / 3;
        match resource {
            SpaceResource::Memory => self.documents_count * DOCUMENT_MEMORY_BYTES,
            SpaceResource::Disk => store_bytes + self.blobs_bytes,
            SpaceResource::Store => store_bytes,
        }
    }
}

/// The samples, the newest first.
#[derive(Debug, Default)]
pub(crate) struct SpaceGrowth(VecDeque<StoredAmounts>);

impl SpaceGrowth {
    pub(super) fn add(&mut self, sample: StoredAmounts) {
        self.0.truncate(SAMPLES_COUNT_MAX - 1);
        self.0.push_front(sample);
    }

    /// Returns the time in which the data takes this many more bytes; `None` if it does not grow, or that is not known yet.
    pub(super) fn time_for(&self, resource: SpaceResource, bytes: u64) -> Option<Duration> {
        let steps_count = (self.0.len() >= SAMPLES_COUNT_MIN).then(|| (self.0.len() - 1) / PERIODS_COUNT)?;
        let at = |period: usize| self.0[period * steps_count].bytes(resource);
        let mut added: [u64; PERIODS_COUNT] =
            std::array::from_fn(|period| at(period).saturating_sub(at(period + 1)));
        added.sort_unstable();
        let period_secs = SAMPLE_EVERY.as_secs() * steps_count as u64;
        bytes.saturating_mul(period_secs).checked_div(added[PERIODS_COUNT / 2]).map(Duration::from_secs)
    }
}
