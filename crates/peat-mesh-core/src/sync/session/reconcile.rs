//! Finds the documents that differ: answers fingerprints of a peer with the fingerprints of this node.
//!
//! No state is kept between two frames. Each answer only splits or lists ranges that the peer has named, so a
//! reconciliation ends after at most 32 steps. If a frame is lost, the next probe starts again.

use std::collections::HashMap;

use crate::id::DocId;
use crate::index::fingerprints::{IdHash, Prefix, ScopedFingerprints, Summary};
use crate::limits;
use crate::wire::{Frame, RangeGroup, RangeItems, WINDOWS, Want};

/// Stands for a part that differs from any of the peer, and is not empty.
pub(crate) const UNKNOWN_PART: [u8; 4] = [0xff; 4];
/// A peer with more documents than this in a range has some in each of its parts, as a rule.
const DENSE_COUNT_MIN: u64 = 64;

/// A difference of this many ranges or documents is likely to be a backlog.
const LARGE_DIFFERENCE_COUNT_MIN: usize = 64;

/// The answer to a reconciliation frame.
#[derive(Debug, Default)]
pub(crate) struct ReconcileReply {
    /// Frames to send, in order.
    pub(crate) frames: Vec<Frame>,
    /// Documents that the peer lacks completely.
    pub(crate) whole: Vec<DocId>,
    /// Whether the peer has no documents at all.
    pub(crate) is_everything: bool,
    /// Whether the peer has requested `whole`, and so certainly lacks these documents.
    pub(crate) is_fetched: bool,
    /// Documents that both nodes have in different states. This node requests the changes that it lacks.
    pub(crate) asks: Vec<DocId>,
    /// Whether the peer's probe has counted many more documents than this node has.
    pub(crate) is_far_behind: bool,
}

impl ReconcileReply {
    pub(crate) fn frame(frame: Frame) -> Self {
        Self { frames: vec![frame], ..Self::default() }
    }

    /// Returns how many ranges and documents the reply asks the peer about.
    pub(crate) fn asked_count(&self) -> usize {
        let count = |frame: &Frame| match frame {
            Frame::Ranges(groups) => groups.len(),
            Frame::Items(ranges) => ranges.len(),
            Frame::Fetch(positions) => positions.len(),
            _ => 0,
        };
        self.asks.len() + self.frames.iter().map(count).sum::<usize>()
    }

    /// Returns whether the reply is likely to bring a backlog.
    pub(crate) fn is_large(&self) -> bool {
        self.is_far_behind || self.asked_count() >= LARGE_DIFFERENCE_COUNT_MIN
    }

    /// Returns whether the reply is about a difference.
    pub(crate) fn moves(&self) -> bool {
        !self.whole.is_empty()
            || !self.asks.is_empty()
            || self.is_everything
            || self.frames.iter().any(|frame| !matches!(frame, Frame::InStep { .. } | Frame::Probe { .. }))
    }
}

struct Difference {
    /// Selects the part of each fingerprint that is sent.
    window: u8,
    /// Whether this node splits a range that it could list, and calls no part empty. The peer then sends finer fingerprints, and not its
    /// documents.
    asks_for_parts: bool,
    groups: Vec<RangeGroup>,
    items: Vec<RangeItems>,
    whole: Vec<DocId>,
}

impl Difference {
    fn new(window: u8) -> Self {
        Self { window, asks_for_parts: false, groups: Vec::new(), items: Vec::new(), whole: Vec::new() }
    }

    /// Adds what this node has in a range that differs.
    fn tell(
        &mut self,
        documents: ScopedFingerprints<'_>,
        range: Prefix,
        mine: Summary,
        is_theirs_empty: bool,
    ) {
        let is_small = mine.count <= limits::RANGE_ITEMS_MAX as u64 && !self.asks_for_parts;
        if is_theirs_empty {
            documents.for_each(range, &mut |entry| self.whole.push(entry.doc()));
        } else if is_small || range.depth() == Prefix::DEPTH_MAX {
            let mut items = Vec::with_capacity(mine.count as usize);
            documents.for_each(range, &mut |entry| items.push((entry.position(), entry.digest())));
            self.items.push(RangeItems { prefix: range, items });
        } else {
            let window = self.window;
            let unknown = self.asks_for_parts.then_some(UNKNOWN_PART);
            let parts = std::array::from_fn(|number| {
                documents.summary(range.part(number)).through(window).or(unknown)
            });
            self.groups.push(RangeGroup { prefix: range, window, parts });
        }
    }

    fn into_reply(self) -> ReconcileReply {
        let mut frames: Vec<Frame> =
            chunked(self.groups, limits::RANGES_PER_FRAME_MAX).map(Frame::Ranges).collect();
        frames.extend(chunked(self.items, limits::RANGES_PER_FRAME_MAX).map(Frame::Items));
        ReconcileReply { frames, whole: self.whole, ..ReconcileReply::default() }
    }
}

/// Begins a reconciliation without a probe, which cannot find both ends equal.
pub(crate) fn describe_all(documents: ScopedFingerprints<'_>) -> ReconcileReply {
    let mut difference = Difference::new(0);
    difference.tell(documents, Prefix::ALL, documents.summary(Prefix::ALL), false);
    difference.into_reply()
}

/// Answers a probe. `asks_for_parts`: this node can have many documents of the peer that `documents` lack.
pub(crate) fn compare_all(
    documents: ScopedFingerprints<'_>,
    round: u32,
    theirs: Summary,
    asks_for_parts: bool,
) -> ReconcileReply {
    let mine = documents.summary(Prefix::ALL);
    if mine == theirs {
        return ReconcileReply::frame(Frame::InStep { round });
    }
    if theirs.count == 0 {
        return ReconcileReply { is_everything: true, ..ReconcileReply::default() };
    }
    let mut difference = Difference::new((round % u32::from(WINDOWS)) as u8);
    difference.asks_for_parts = asks_for_parts && theirs.count > mine.count + DENSE_COUNT_MIN;
    difference.tell(documents, Prefix::ALL, mine, false);
    let is_far_behind = theirs.count >= mine.count + LARGE_DIFFERENCE_COUNT_MIN as u64;
    ReconcileReply { is_far_behind, ..difference.into_reply() }
}

/// Answers the fingerprints of split ranges. `asks_for_parts` is that of [`compare_all`].
pub(crate) fn compare_groups(
    documents: ScopedFingerprints<'_>,
    groups: &[RangeGroup],
    asks_for_parts: bool,
) -> ReconcileReply {
    let mut difference = Difference::new(groups.first().map_or(0, |group| group.window));
    for group in groups {
        // The peer can ask for parts, too. Both ends would then split empty ranges without an end.
        let is_dense = group.parts.iter().all(|part| part.is_some_and(|part| part != UNKNOWN_PART));
        difference.asks_for_parts = asks_for_parts && is_dense;
        for (number, theirs) in group.parts.iter().enumerate() {
            let range = group.prefix.part(number);
            let mine = documents.summary(range);
            if mine.through(group.window) != *theirs {
                difference.tell(documents, range, mine, theirs.is_none());
            }
        }
    }
    difference.into_reply()
}

/// Answers complete lists of ranges.
pub(crate) fn compare_items(documents: ScopedFingerprints<'_>, ranges: &[RangeItems]) -> ReconcileReply {
    let mut asks = Vec::new();
    let mut fetches = Vec::new();
    let mut whole = Vec::new();
    for range in ranges {
        let theirs: HashMap<_, _> = range.items.iter().map(|(at, digest)| (*at, *digest)).collect();
        documents.for_each(range.prefix, &mut |entry| match theirs.get(&entry.position()) {
            None => whole.push(entry.doc()),
            Some(digest) if *digest == entry.digest() => {}
            Some(_) => asks.push(entry.doc()),
        });
        fetches.extend(range.items.iter().map(|(at, _)| *at).filter(|at| documents.at(*at).is_none()));
    }
    let frames = chunked(fetches, limits::ITEMS_PER_FRAME_MAX).map(Frame::Fetch).collect();
    ReconcileReply { frames, whole, asks, ..ReconcileReply::default() }
}

/// Answers a request for documents that the peer lacks completely.
pub(crate) fn fetch(documents: ScopedFingerprints<'_>, positions: &[IdHash]) -> ReconcileReply {
    let whole = positions.iter().filter_map(|at| Some(documents.at(*at)?.doc())).collect();
    ReconcileReply { whole, is_fetched: true, ..ReconcileReply::default() }
}

/// Returns frames with the versions of these documents. The peer then requests what it lacks of them.
pub(crate) fn versions(
    documents: ScopedFingerprints<'_>,
    mut positions: Vec<IdHash>,
) -> impl Iterator<Item = Frame> {
    positions.retain(|at| documents.at(*at).is_some());
    single_ranges(documents, positions)
}

/// Returns frames with a range for each position. It is empty if there is no such document.
pub(crate) fn single_ranges(
    documents: ScopedFingerprints<'_>,
    mut positions: Vec<IdHash>,
) -> impl Iterator<Item = Frame> {
    positions.sort_unstable();
    positions.dedup();
    let one = |at: IdHash| RangeItems {
        prefix: Prefix::of(at, Prefix::DEPTH_MAX),
        items: Vec::from_iter(documents.at(at).map(|entry| (at, entry.digest()))),
    };
    chunked(positions.into_iter().map(one).collect(), limits::RANGES_PER_FRAME_MAX).map(Frame::Items)
}

/// Packs requests into frames of limited size.
pub(crate) fn wants(wants: Vec<Want>) -> Vec<Frame> {
    chunked(wants, limits::ITEMS_PER_FRAME_MAX / 4).map(Frame::Want).collect()
}

fn chunked<T>(mut items: Vec<T>, size: usize) -> impl Iterator<Item = Vec<T>> {
    std::iter::from_fn(move || {
        if items.is_empty() {
            return None;
        }
        let rest = items.split_off(size.min(items.len()));
        Some(std::mem::replace(&mut items, rest))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::heads::Heads;
    use crate::index::fingerprints::Fingerprints;
    use crate::scope::Collections;

    #[test]
    fn two_ends_that_both_ask_for_parts_come_to_lists() {
        let mut ends = [Fingerprints::default(), Fingerprints::default()];
        (0..500).for_each(|number| ends[0].set(&format!("c/{number}").parse().unwrap(), &Heads::none()));
        let mut frames = compare_all(ends[1].of(&Collections::All), 0, ends[0].summary(), true).frames;
        for end in ends.iter().cycle().take(4) {
            let answer = |frame: &Frame| match frame {
                Frame::Ranges(groups) => compare_groups(end.of(&Collections::All), groups, true).frames,
                _ => Vec::new(),
            };
            frames = frames.iter().flat_map(answer).collect();
        }
        assert!(!frames.iter().any(|frame| matches!(frame, Frame::Ranges(_))));
    }
}
