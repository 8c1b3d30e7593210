//! The state of a peer that has all or a part of a blob: its chunks, speed, requests and failures.

use std::time::Duration;

use peat_mesh_core::EndpointId;
use tokio::time::Instant;

use crate::blobs::files::ChunkRanges;
use crate::blobs::find::{Availability, ProviderReply};
use crate::blobs::providers::Provider;

/// Parts that are requested from one provider at once, so that it never waits for a request.
const PARTS_COUNT_MAX: usize = 2;
/// Size of the first part, in chunks of 1 KiB.
const FIRST_PART_CHUNKS: u64 = 4 * 1024;
/// Smallest size of a part, in chunks.
pub(super) const PART_CHUNKS_MIN: u64 = 64;
const PART_CHUNKS_MAX: u64 = 16 * 1024;
/// Parts are sized to take about this time.
const PART: Duration = Duration::from_millis(500);
/// Added to the round-trip time if the connection uses a relay.
const RELAYED: Duration = Duration::from_millis(500);
/// A provider is far if its distance is more than this many times that of the nearest one. See also [`FAR_MIN`].
const FAR: u32 = 8;
/// Smallest difference between a far provider and the nearest one.
const FAR_MIN: Duration = Duration::from_millis(50);
/// Wait after a failure. It doubles with each further one in a row, up to [`WAIT_MAX`].
const WAIT: Duration = Duration::from_secs(1);
const WAIT_MAX: Duration = Duration::from_secs(60);

/// A provider in one fetch.
#[derive(Debug)]
pub(super) struct ProviderState {
    provider: Provider,
    answer: ProviderReply,
    pub(super) has: ChunkRanges,
    /// Bytes received from the provider.
    pub(super) bytes: u64,
    /// Number of open requests.
    pub(super) asked: usize,
    bytes_per_second: Option<f64>,
    failures: u32,
    wait_until: Option<Instant>,
}

impl ProviderState {
    pub(super) fn new(provider: Provider, answer: ProviderReply) -> Self {
        let has = match answer.has {
            Availability::Whole => ChunkRanges::all(),
            _ => ChunkRanges::empty(),
        };
        Self {
            provider,
            answer,
            has,
            bytes: 0,
            asked: 0,
            bytes_per_second: None,
            failures: 0,
            wait_until: None,
        }
    }

    pub(super) fn peer(&self) -> EndpointId {
        self.provider.peer
    }

    pub(super) fn is_partial(&self) -> bool {
        self.answer.has != Availability::Whole
    }

    pub(super) fn is_growing(&self) -> bool {
        self.answer.has == Availability::Growing
    }

    pub(super) fn is_at_other_site(&self) -> bool {
        self.provider.is_far
    }

    /// Returns whether the last request has failed.
    pub(super) fn has_failed(&self) -> bool {
        self.failures > 0
    }

    /// Returns the reported size of the blob.
    pub(super) fn size(&self) -> Option<u64> {
        self.answer.size
    }

    /// Returns whether the provider is still fetching the blob itself, or has failed and may recover.
    pub(super) fn may_bring_more(&self) -> bool {
        self.answer.has == Availability::Growing || self.failures > 0
    }

    /// Updates the provider with a newer reply.
    pub(super) fn found_again(&mut self, provider: Provider, answer: ProviderReply) {
        if answer.has == Availability::Whole {
            self.has = ChunkRanges::all();
        }
        (self.provider, self.answer) = (provider, answer);
    }

    /// Adds reported chunks. Returns whether the provider has got more since its first report.
    pub(super) fn note(&mut self, has: ChunkRanges) -> bool {
        let has_grown = !self.has.is_empty() && !has.is_subset(&self.has);
        self.has |= has;
        has_grown
    }

    /// Returns the round-trip time, plus a penalty for a relay.
    pub(super) fn distance(&self) -> Duration {
        self.provider.rtt + if self.provider.is_relayed { RELAYED } else { Duration::ZERO }
    }

    /// Returns the cost of a request, which is lowest for near and idle providers.
    pub(super) fn cost(&self) -> Duration {
        (self.distance() + Duration::from_millis(1)) * (1 + u32::from(self.answer.busy))
    }

    pub(super) fn is_far(&self, nearest: Duration) -> bool {
        let distance = self.distance();
        distance > nearest * FAR && distance > nearest + FAR_MIN
    }

    pub(super) fn may_be_asked(&self, now: Instant) -> bool {
        self.wait_until.is_none_or(|until| until <= now)
    }

    pub(super) fn has_room(&self) -> bool {
        self.asked < PARTS_COUNT_MAX
    }

    pub(super) fn part_chunks(&self) -> u64 {
        let Some(rate) = self.bytes_per_second else {
            return FIRST_PART_CHUNKS;
        };
        ((rate * PART.as_secs_f64()) as u64 / 1024).clamp(PART_CHUNKS_MIN, PART_CHUNKS_MAX)
    }

    /// Records that a part has arrived.
    pub(super) fn succeeded(&mut self, bytes: u64, took: Duration) {
        self.failures = 0;
        self.wait_until = None;
        let rate = bytes as f64 * self.asked.max(1) as f64 / took.as_secs_f64().max(0.001);
        self.bytes_per_second = Some(self.bytes_per_second.map_or(rate, |old| (old + rate) / 2.0));
    }

    /// Records that a part has failed.
    pub(super) fn failed(&mut self, now: Instant) {
        let wait = WAIT * 2_u32.saturating_pow(self.failures.min(10));
        self.failures += 1;
        self.wait_until = Some(now + wait.min(WAIT_MAX));
    }
}
