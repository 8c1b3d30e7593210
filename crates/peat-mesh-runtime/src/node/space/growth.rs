//! Estimates how fast a node fills up.
//!
//! The file of the database alone would mislead: it grows in rare, large steps, and a compaction shrinks it each day. So the trend
//! comes from the stored rows, including those of indexes, and the file says how much space these rows really take. Likewise, memory
//! follows the number of documents, because caches fill after each start.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::reading::{DataCosts, SpaceReading};

pub(super) const SAMPLE_EVERY: Duration = Duration::from_secs(60);
const SAMPLES_COUNT_MIN: usize = 20;
/// Three days. So each of the [`PERIODS_COUNT`] has the working hours of one day.
const SAMPLES_COUNT_MAX: usize = 3 * 24 * 60 + 1;
/// The samples are divided into this many periods, and their median counts. So one import or one delete is no trend.
const PERIODS_COUNT: usize = 3;
/// How many bytes of the file a byte of rows usually takes: between two compactions, the pages are three fifths full.
const USUAL_PAGES_FACTOR: f64 = 5.0 / 3.0;
/// The usual factor weighs as much as a measurement of this many bytes of new rows, because the file lags behind by megabytes.
const USUAL_WEIGHT_BYTES: f64 = 16_000_000.0;
/// A file that grows faster than this is refilling after a compaction, which ends by itself.
const PAGES_FACTOR_MAX: f64 = 3.0;

/// Documents or blobs.
#[derive(Debug, Clone, Copy, Default)]
struct DataAmount {
    count: f64,
    bytes: f64,
}

impl DataAmount {
    fn add(&mut self, other: Self, factor: f64) {
        self.count += other.count * factor;
        self.bytes += other.bytes * factor;
    }
}

/// Running totals. Only the difference between two samples has a meaning.
#[derive(Debug, Clone, Copy, Default)]
struct GrowthSample {
    /// The documents that stay.
    lasting: DataAmount,
    expiring: DataAmount,
    /// The expiring documents, each multiplied by the number of samples that it lives. The rate at which this grows is the amount
    /// at which they will level off.
    lifetimes: DataAmount,
    blobs: DataAmount,
    /// What the rows and the file have gained in the samples in which they grew.
    rows_added_bytes: f64,
    file_added_bytes: f64,
}

#[derive(Debug, Clone, Copy, Default)]
struct KeyspaceSize {
    amount: DataAmount,
    /// How long its new documents live; `None` if they stay.
    lifetime_ms: Option<u64>,
}

/// The history of a node's data.
#[derive(Debug, Default)]
pub(super) struct SpaceGrowth {
    /// The newest first.
    samples: VecDeque<GrowthSample>,
    /// The state at the newest sample.
    keyspaces: BTreeMap<String, KeyspaceSize>,
    database_bytes: u64,
}

impl SpaceGrowth {
    pub(super) fn add(&mut self, reading: &SpaceReading) {
        let before = std::mem::replace(&mut self.keyspaces, keyspace_sizes(reading));
        let gone = before.iter().filter(|(_, size)| size.amount.bytes != 0.0 || size.amount.count != 0.0);
        for (keyspace, _) in gone {
            self.keyspaces.entry(keyspace.clone()).or_default();
        }
        let mut sample = self.samples.front().copied().unwrap_or_default();
        let mut rows_bytes = 0.0;
        for (keyspace, size) in &mut self.keyspaces {
            let earlier = before.get(keyspace).copied().unwrap_or_default();
            size.lifetime_ms = reading.lifetime_ms(keyspace).unwrap_or(earlier.lifetime_ms);
            let mut added = size.amount;
            added.add(earlier.amount, -1.0);
            rows_bytes += added.bytes;
            match size.lifetime_ms {
                Some(lifetime_ms) => {
                    sample.expiring.add(added, 1.0);
                    sample.lifetimes.add(added, lifetime_ms as f64 / SAMPLE_EVERY.as_millis() as f64);
                }
                None => sample.lasting.add(added, 1.0),
            }
        }
        let database_bytes = std::mem::replace(&mut self.database_bytes, reading.store.database_bytes);
        sample.rows_added_bytes += f64::max(rows_bytes, 0.0);
        sample.file_added_bytes += self.database_bytes.saturating_sub(database_bytes) as f64;
        sample.blobs = DataAmount {
            count: reading.blobs.lasting_count as f64,
            bytes: reading.blobs.lasting_bytes as f64,
        };
        self.samples.truncate(SAMPLES_COUNT_MAX - 1);
        self.samples.push_front(sample);
    }

    /// Returns the time in which the data takes `left` more of a resource. `None` if it levels off before that, or if its growth is
    /// not known yet.
    pub(super) fn time_for(&self, costs: DataCosts, left: u64) -> Option<Duration> {
        let (newest, oldest) = (self.samples.front()?, self.samples.back()?);
        if self.samples.len() < SAMPLES_COUNT_MIN {
            return None;
        }
        let file_bytes = newest.file_added_bytes - oldest.file_added_bytes;
        let rows_bytes = newest.rows_added_bytes - oldest.rows_added_bytes;
        let pages_factor =
            (file_bytes + USUAL_PAGES_FACTOR * USUAL_WEIGHT_BYTES) / (rows_bytes + USUAL_WEIGHT_BYTES);
        let per_byte = costs.per_store_byte * pages_factor.clamp(1.0, PAGES_FACTOR_MAX);
        let documents = |amount: DataAmount| amount.count * costs.per_document + amount.bytes * per_byte;
        let blobs = |amount: DataAmount| amount.count * costs.per_blob + amount.bytes * costs.per_blob_byte;

        let lasting = self.rate(|sample| documents(sample.lasting) + blobs(sample.blobs));
        let expiring = self.rate(|sample| documents(sample.expiring));
        // Expiring documents only grow for one lifetime, part of which has passed.
        let lowest =
            self.samples.iter().map(|sample| documents(sample.expiring)).fold(f64::INFINITY, f64::min);
        let grown = documents(newest.expiring) - lowest;
        let expiring_left = (self.rate(|sample| documents(sample.lifetimes)) - grown).max(0.0);

        let left = left as f64;
        let samples_count = match left / (lasting + expiring) {
            count if expiring * count <= expiring_left => count,
            _ => (left - expiring_left) / lasting,
        };
        // Without growth, the division has no finite result.
        Duration::try_from_secs_f64((samples_count * SAMPLE_EVERY.as_secs_f64()).round()).ok()
    }

    /// Returns how much an amount grows from one sample to the next; 0 if it shrinks.
    fn rate(&self, amount: impl Fn(&GrowthSample) -> f64) -> f64 {
        let steps_count = (self.samples.len() - 1) / PERIODS_COUNT;
        let at = |period: usize| amount(&self.samples[period * steps_count]);
        let mut added: [f64; PERIODS_COUNT] = std::array::from_fn(|period| at(period) - at(period + 1));
        added.sort_unstable_by(f64::total_cmp);
        added[PERIODS_COUNT / 2].max(0.0) / steps_count as f64
    }
}

fn keyspace_sizes(reading: &SpaceReading) -> BTreeMap<String, KeyspaceSize> {
    let mut all = BTreeMap::<String, KeyspaceSize>::new();
    for (keyspace, count) in &reading.sizes.counts {
        all.entry(keyspace.clone()).or_default().amount.count = *count as f64;
    }
    for (keyspace, bytes) in &reading.sizes.keyspaces {
        all.entry(keyspace.clone()).or_default().amount.bytes = *bytes as f64;
    }
    for (keyspace, bytes) in &reading.store.index_bytes {
        all.entry(keyspace.clone()).or_default().amount.bytes += *bytes as f64;
    }
    all
}
