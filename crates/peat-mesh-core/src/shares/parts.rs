//! The bytes of each document that count for each leaf. A hub has an entry for each reading of its fleet, so one takes only 12 bytes.

use crate::id::DocId;
use crate::index::fingerprints::IdHash;
use crate::packing::{PackSink, PackSource};

/// The number of sorted lists. An insertion moves half of one.
const LISTS_COUNT: usize = 4_096;
/// The bits of a key that have the place of an account. A member list has far fewer names.
const PLACE_MASK: u64 = (1 << 24) - 1;
/// A list grows by this many entries. Vectors that double their capacity would waste a quarter of the memory.
const GROWTH_COUNT: usize = 8;
/// This many entries fit into a line of the processor's cache.
const LINE_PARTS_COUNT: usize = 64 / size_of::<SharePart>();

/// 52 bits of the hash of a document. If two documents have the same ones, a share is wrong by the size of one of them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PartsKey {
    list: usize,
    hash: u64,
}

impl PartsKey {
    pub(crate) fn of(doc: &DocId) -> Self {
        let hash = IdHash::of(doc).0 as u64;
        Self { list: hash as usize % LISTS_COUNT, hash: hash & !PLACE_MASK }
    }
}

#[derive(Debug, Clone, Copy)]
#[repr(C, packed(4))]
struct SharePart {
    /// The hash of the document, and then the place of the account.
    key: u64,
    bytes: u32,
}

impl SharePart {
    fn split(&self) -> (usize, u64) {
        ((self.key & PLACE_MASK) as usize, self.bytes.into())
    }
}

#[derive(Debug)]
pub(super) struct ShareParts(Vec<Vec<SharePart>>);

impl Default for ShareParts {
    fn default() -> Self {
        Self(vec![Vec::new(); LISTS_COUNT])
    }
}

/// Returns about where a key is in a list, because hashes are spread evenly.
fn guess(list: &[SharePart], key: u64) -> usize {
    (((key >> 32) * list.len() as u64) >> 32) as usize
}

/// Returns the position of a key in a list, or the one at which it would be. A binary search would wait for the memory at each step.
fn position(list: &[SharePart], key: u64) -> usize {
    let near = guess(list, key);
    let later_count = list[..near].iter().rev().take_while(|part| part.key >= key).count();
    near - later_count + list[near..].iter().take_while(|part| part.key < key).count()
}

fn shrink(list: &mut Vec<SharePart>) {
    list.shrink_to(list.len().next_multiple_of(GROWTH_COUNT) + GROWTH_COUNT);
}

impl ShareParts {
    /// Makes room for about this many entries in all. Lists that grow together step by step leave gaps in the memory.
    pub(super) fn reserve(&mut self, count: usize) {
        for list in &mut self.0 {
            // The count is only a hint, and comes from the disk.
            let _ = list.try_reserve_exact((count / LISTS_COUNT).saturating_sub(list.len()));
        }
    }

    /// Gives back the room that no entries have taken.
    pub(super) fn shrink(&mut self) {
        self.0.iter_mut().for_each(shrink);
    }

    /// Brings the entries around the guesses for many documents into the processor's cache. These reads don't depend on each other,
    /// so they overlap.
    pub(super) fn prefetch(&self, keys: impl Iterator<Item = PartsKey>) {
        for key in keys {
            let list = &self.0[key.list];
            let first = guess(list, key.hash).saturating_sub(2 * LINE_PARTS_COUNT);
            for line in 0..5 {
                std::hint::black_box(list.get(first + line * LINE_PARTS_COUNT).map(|part| part.bytes));
            }
        }
    }

    /// Returns the place of each account for which a document counts, and the bytes.
    pub(super) fn of(&self, key: PartsKey) -> impl Iterator<Item = (usize, u64)> {
        let list = &self.0[key.list];
        let later = list[position(list, key.hash)..].iter();
        later.take_while(move |part| part.key & !PLACE_MASK == key.hash).map(SharePart::split)
    }

    /// Returns the parts of all documents.
    pub(super) fn all(&self) -> impl Iterator<Item = (usize, u64)> {
        self.0.iter().flatten().map(SharePart::split)
    }

    /// Sets the bytes of a document that count for one account. Returns those that counted before.
    pub(super) fn set(&mut self, key: PartsKey, place: usize, bytes: u32) -> u32 {
        let (list, key) = (&mut self.0[key.list], key.hash | place as u64);
        let at = position(list, key);
        match list.get(at).is_some_and(|part| part.key == key) {
            true if bytes == 0 => {
                let old = list.remove(at);
                shrink(list);
                old.bytes
            }
            true => std::mem::replace(&mut list[at].bytes, bytes),
            false if bytes == 0 => 0,
            false => {
                if list.len() == list.capacity() {
                    list.reserve_exact(GROWTH_COUNT);
                }
                list.insert(at, SharePart { key, bytes });
                0
            }
        }
    }

    pub(super) fn pack(&self, sink: &mut PackSink<'_>) {
        for list in &self.0 {
            sink.number(list.len() as u32);
            for part in list {
                sink.bytes(&part.key.to_le_bytes());
                sink.number(part.bytes);
            }
        }
    }

    pub(super) fn unpack(source: &mut PackSource<'_>) -> Option<Self> {
        let (mut parts, mut read) = (Self::default(), Vec::new());
        for list in &mut parts.0 {
            read.clear();
            for _ in 0..source.number()? {
                read.push(SharePart { key: u64::from_le_bytes(source.array()?), bytes: source.number()? });
            }
            *list = read.clone();
        }
        Some(parts)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn parts_agree_with_a_plain_map_however_unevenly_the_hashes_are_spread(
            hashes in prop::collection::vec(prop_oneof![any::<u64>(), 0..1_u64 << 30, !0_u64 << 30..], 1..40),
            steps in prop::collection::vec((any::<prop::sample::Index>(), 0..3_usize, 0..3_u32), 1..300),
        ) {
            let key = |hash: u64| PartsKey { list: 0, hash: hash & !PLACE_MASK };
            let (mut parts, mut model) = (ShareParts::default(), BTreeMap::new());
            for (index, place, bytes) in steps {
                let key = key(*index.get(&hashes));
                let before = model.insert((key.hash, place), bytes).unwrap_or(0);
                prop_assert_eq!(parts.set(key, place, bytes), before);
            }
            for key in hashes.into_iter().map(key) {
                let expected = model.range((key.hash, 0)..=(key.hash, usize::MAX)).filter(|(_, bytes)| **bytes > 0);
                prop_assert!(parts.of(key).eq(expected.map(|((_, place), bytes)| (*place, u64::from(*bytes)))));
            }
        }
    }
}
