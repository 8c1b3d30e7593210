//! Decides which part of a blob to request from which provider. In: the wanted, present and requested ranges. Out: the next
//! part for a provider. Uses no clock and no network.
//!
//! Positions are in BLAKE3 chunks of 1 KiB. Parts start and end at groups of 16 chunks, the unit in which the store writes.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use peat_mesh_core::EndpointId;

use crate::blobs::chunks::{GROUP_CHUNKS, of_bytes, run, runs, set};
use crate::blobs::files::ChunkRanges;
use crate::blobs::throttle::Throttled;

/// A part is slow after this many ticks. Parts are sized to take half a second.
const SLOW_TICKS: u32 = 3;
/// A part is stuck after this many ticks without data, and is then requested from a second provider.
const IDLE_TICKS: u32 = 2;
/// After this many ticks without data, a far provider may take over.
const SILENT_TICKS: u32 = 5;
/// A slow part is split between two providers only if at least this many chunks are missing.
const SPLIT_CHUNKS_MIN: u64 = 64;
/// The same on a far link, and the smallest share of a far provider. Far providers usually have the same bottleneck, and what
/// the first one has already sent of the second half crosses it twice.
pub(super) const FAR_SPLIT_CHUNKS_MIN: u64 = 1024;

/// Identifies a requested part.
pub(super) type PartId = u64;

/// The end of a part, in chunks. Shared with its request, because it moves when another provider takes over the rest.
pub(super) type PartEnd = Arc<AtomicU64>;

/// Whether a part must wait for its link: the provider is sending something, or has not had enough round trips to begin. On a thin
/// link, a part can wait for minutes behind others.
pub(super) type PartFlow = Arc<AtomicBool>;

/// A part that has been requested and has not ended.
#[derive(Debug)]
struct PlannedPart {
    provider: EndpointId,
    start: u64,
    end: PartEnd,
    /// Whether the part waits for this node's own bandwidth limit.
    held: Throttled,
    flow: PartFlow,
    /// All chunks before this one have arrived.
    at: u64,
    /// Ticks since the request.
    age: u32,
    /// Ticks since the last data from the provider.
    idle: u32,
    /// Whether the rest has also been requested from another provider.
    is_doubled: bool,
}

impl PlannedPart {
    fn end(&self) -> u64 {
        self.end.load(Ordering::Relaxed)
    }

    fn left(&self) -> u64 {
        self.end().saturating_sub(self.at)
    }
}

/// A part that the caller must request now.
#[derive(Debug)]
pub(super) struct NextPart {
    pub(super) id: PartId,
    pub(super) chunks: Range<u64>,
    pub(super) end: PartEnd,
    pub(super) held: Throttled,
    pub(super) flow: PartFlow,
}

/// The plan for one blob of a certain size.
#[derive(Debug)]
pub(super) struct FetchPlan {
    size: u64,
    wanted: ChunkRanges,
    here: ChunkRanges,
    parts: BTreeMap<PartId, PlannedPart>,
    next_id: PartId,
    /// Whether parts are requested from another site, where a second copy of their bytes is expensive.
    pub(super) is_far: bool,
}

impl FetchPlan {
    /// Creates a plan for a blob of `size` bytes. `here` are the chunks that this node has.
    pub(super) fn new(size: u64, here: ChunkRanges) -> Self {
        Self { size, wanted: ChunkRanges::empty(), here, parts: BTreeMap::new(), next_id: 0, is_far: false }
    }

    pub(super) fn size(&self) -> u64 {
        self.size
    }

    /// Returns all chunks of the blob, as whole groups. An empty blob has one group.
    fn all(&self) -> Range<u64> {
        0..of_bytes(0..self.size.max(1)).end
    }

    /// Sets the wanted byte ranges. `None` means the whole blob.
    pub(super) fn want(&mut self, wanted: Option<Vec<Range<u64>>>) {
        let Some(wanted) = wanted else {
            self.wanted = set(self.all());
            return;
        };
        self.wanted = ChunkRanges::empty();
        for bytes in wanted {
            let end = bytes.end.min(self.size);
            if bytes.start < end {
                self.wanted |= set(of_bytes(bytes.start..end));
            }
        }
    }

    /// Adds chunks that this node has.
    pub(super) fn have(&mut self, here: &ChunkRanges) {
        self.here |= here.clone();
    }

    pub(super) fn here(&self) -> &ChunkRanges {
        &self.here
    }

    /// Returns whether this node has all wanted chunks.
    pub(super) fn is_done(&self) -> bool {
        self.wanted.is_subset(&self.here)
    }

    /// Returns whether a set contains a wanted chunk that this node is missing.
    pub(super) fn needs_any(&self, has: &ChunkRanges) -> bool {
        !(&(&self.wanted - &self.here) & has).is_empty()
    }

    /// Returns whether a provider has stopped sending one of its parts.
    pub(super) fn is_silent(&self, provider: EndpointId) -> bool {
        self.parts.values().any(|part| part.provider == provider && part.idle >= SILENT_TICKS)
    }

    /// Returns whether a set contains the last group of the blob.
    pub(super) fn has_end(&self, has: &ChunkRanges) -> bool {
        let end = self.all().end;
        set(end - GROUP_CHUNKS..end).is_subset(has)
    }

    /// Returns the number of wanted chunks that are missing and have not been requested.
    pub(super) fn left_chunks(&self) -> u64 {
        let mut left = &self.wanted - &self.here;
        for part in self.parts.values() {
            left -= set(part.start..part.end());
        }
        runs(&left).map(|chunks| chunks.end - chunks.start).sum()
    }

    /// Returns whether this node has all chunks of the blob.
    pub(super) fn is_complete(&self) -> bool {
        set(self.all()).is_subset(&self.here)
    }

    /// Returns the number of bytes that have arrived, including those of unfinished parts.
    pub(super) fn have_bytes(&self) -> u64 {
        let mut have = &self.here & set(self.all());
        for part in self.parts.values() {
            have |= set(part.start..part.at.min(part.end()));
        }
        let bytes =
            |chunks: Range<u64>| (chunks.end * 1024).min(self.size).saturating_sub(chunks.start * 1024);
        runs(&have).map(bytes).sum()
    }

    /// Returns the next part to request from a provider that has the chunks `has`, of at most `chunks_max` chunks.
    ///
    /// It is the first wanted range without a request at or after the byte `front`, or else the first one in the blob. If
    /// everything has been requested, the provider takes over from another one: the second half of a slow part, or a copy
    /// of the whole rest of a stuck part.
    pub(super) fn next(
        &mut self,
        provider: EndpointId,
        has: &ChunkRanges,
        front: u64,
        chunks_max: u64,
    ) -> Option<NextPart> {
        let mut free = &(&self.wanted - &self.here) & has;
        for part in self.parts.values() {
            free -= set(part.start..part.end());
        }
        let found = run(&free, of_bytes(front..front).start).or_else(|| run(&free, 0));
        let chunks = match found {
            Some(found) => {
                let start = found.start / GROUP_CHUNKS * GROUP_CHUNKS;
                let end = start.saturating_add(chunks_max.max(GROUP_CHUNKS)).next_multiple_of(GROUP_CHUNKS);
                start..found.end.min(end)
            }
            None => self.rest_of_another(provider, has)?,
        };
        Some(self.part(provider, chunks))
    }

    /// Takes over a slow or stuck part of another provider, as in [`FetchPlan::next`], and never requests a new range.
    pub(super) fn again(&mut self, provider: EndpointId, has: &ChunkRanges) -> Option<NextPart> {
        let chunks = self.rest_of_another(provider, has)?;
        Some(self.part(provider, chunks))
    }

    fn part(&mut self, provider: EndpointId, chunks: Range<u64>) -> NextPart {
        let id = self.next_id;
        self.next_id += 1;
        let next = NextPart {
            id,
            chunks: chunks.clone(),
            end: Arc::new(AtomicU64::new(chunks.end)),
            held: Throttled::default(),
            flow: PartFlow::default(),
        };
        let (start, at) = (chunks.start, chunks.start);
        let (end, held, flow) = (Arc::clone(&next.end), Arc::clone(&next.held), Arc::clone(&next.flow));
        self.parts.insert(
            id,
            PlannedPart { provider, start, end, held, flow, at, age: 0, idle: 0, is_doubled: false },
        );
        next
    }

    fn rest_of_another(&mut self, provider: EndpointId, has: &ChunkRanges) -> Option<Range<u64>> {
        let (split_min, idle_max) =
            if self.is_far { (FAR_SPLIT_CHUNKS_MIN, SILENT_TICKS) } else { (SPLIT_CHUNKS_MIN, IDLE_TICKS) };
        let others = self.parts.values_mut().filter(|part| part.provider != provider && part.left() > 0);
        let late = others.filter(|part| {
            let is_slow = part.age >= SLOW_TICKS && part.left() >= split_min;
            is_slow || part.idle >= idle_max && !part.is_doubled
        });
        let late = late.max_by_key(|part| (part.idle >= idle_max && !part.is_doubled, part.left()))?;
        let is_stuck = late.idle >= idle_max && !late.is_doubled;
        let kept = if is_stuck { 0 } else { late.left() / 2 };
        let middle = (late.at + kept) / GROUP_CHUNKS * GROUP_CHUNKS;
        let rest = middle..late.end();
        if rest.is_empty() || !set(rest.clone()).is_subset(has) {
            return None;
        }
        match is_stuck {
            true => late.is_doubled = true,
            false => late.end.store(middle, Ordering::Relaxed),
        }
        Some(rest)
    }

    /// Records how many bytes of a part have arrived in total. The part ends early if this node already has the rest.
    pub(super) fn came(&mut self, id: PartId, bytes: u64) {
        let Some(part) = self.parts.get_mut(&id) else {
            return;
        };
        part.idle = 0;
        part.at = (part.start + bytes / 1024).max(part.at);
        if part.left() > 0 && set(part.at..part.end()).is_subset(&self.here) {
            part.end.store(part.at, Ordering::Relaxed);
        }
    }

    /// Must be called once per second. Returns the parts without data for at least `stalled_ticks` seconds, without the time
    /// in which they waited for this node's bandwidth limit.
    pub(super) fn tick(&mut self, stalled_ticks: u32) -> Vec<(PartId, EndpointId)> {
        for part in self.parts.values_mut().filter(|part| !part.held.load(Ordering::Relaxed)) {
            part.age += 1;
            part.idle = if part.flow.swap(false, Ordering::Relaxed) { 0 } else { part.idle + 1 };
        }
        let stalled = self.parts.iter().filter(|(_, part)| part.idle >= stalled_ticks);
        stalled.map(|(id, part)| (*id, part.provider)).collect()
    }

    /// Removes a part. `is_here` means that it has arrived completely.
    pub(super) fn ended(&mut self, id: PartId, is_here: bool) {
        if let Some(part) = self.parts.remove(&id)
            && is_here
        {
            self.here |= set(part.start..part.end());
        }
    }
}

#[cfg(test)]
mod tests;
