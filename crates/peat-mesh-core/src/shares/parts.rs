//! The bytes of each document that count for each leaf. A hub has an entry for each reading of its fleet, so one takes only 12 bytes.

use std::ops::Range;

use crate::id::DocId;
use crate::index::fingerprints::IdHash;
use crate::packing::{PackSink, PackSource};

/// The number of sorted lists. An insertion moves half of one.
const LISTS_COUNT: usize = 4_096;
/// The bits of a key that have the place of an account. A member list has far fewer names.
const PLACE_MASK: u64 = (1 << 24) - 1;
/// A list grows by this many entries. Vectors that double their capacity would waste a quarter of the memory.
const GROWTH_COUNT: usize = 8;

/// 52 bits of the hash of a document. If two documents have the same ones, a share is wrong by the size of one of them.
#[derive(Debug, Clone, Copy)]
pub(super) struct PartsKey {
    list: usize,
    hash: u64,
}

impl PartsKey {
    pub(super) fn of(doc: &DocId) -> Self {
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

impl ShareParts {
    fn range(&self, key: PartsKey) -> Range<usize> {
        let list = &self.0[key.list];
        let first = list.partition_point(|part| part.key < key.hash);
        first..first + list[first..].iter().take_while(|part| part.key & !PLACE_MASK == key.hash).count()
    }

    /// Returns the place of each account for which a document counts, and the bytes.
    pub(super) fn of(&self, key: PartsKey) -> impl Iterator<Item = (usize, u64)> {
        self.0[key.list][self.range(key)].iter().map(SharePart::split)
    }

    /// Returns the parts of all documents.
    pub(super) fn all(&self) -> impl Iterator<Item = (usize, u64)> {
        self.0.iter().flatten().map(SharePart::split)
    }

    /// Sets the bytes of a document that count for one account. Returns those that counted before.
    pub(super) fn set(&mut self, key: PartsKey, place: usize, bytes: u32) -> u32 {
        let (list, key) = (&mut self.0[key.list], key.hash | place as u64);
        match list.binary_search_by_key(&key, |part| part.key) {
            Ok(at) if bytes == 0 => {
                let old = list.remove(at);
                list.shrink_to(list.len().next_multiple_of(GROWTH_COUNT) + GROWTH_COUNT);
                old.bytes
            }
            Ok(at) => std::mem::replace(&mut list[at].bytes, bytes),
            Err(_) if bytes == 0 => 0,
            Err(at) => {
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
