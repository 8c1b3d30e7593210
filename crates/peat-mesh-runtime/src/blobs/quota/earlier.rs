//! The blobs that only earlier versions of documents reference, in the order in which they make room for others.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use tokio::time::Instant;

use super::in_blocks;
use crate::blobs::api::BlobHash;

#[derive(Debug, Default)]
pub(in crate::blobs) struct EarlierBlobs {
    /// The number of each blob, and its size in whole blocks. A blob that has lost its reference later has a greater number.
    blobs: HashMap<BlobHash, (u64, u64)>,
    /// When each blob was marked, or when this run has found its mark.
    by_age: BTreeMap<(u64, BlobHash), Instant>,
    bytes: u64,
}

impl EarlierBlobs {
    pub(in crate::blobs) fn insert(&mut self, hash: BlobHash, number: u64, size: u64) {
        self.remove(hash);
        self.blobs.insert(hash, (number, in_blocks(size)));
        self.by_age.insert((number, hash), Instant::now());
        self.bytes += in_blocks(size);
    }

    /// Returns whether the blob was among them.
    pub(in crate::blobs) fn remove(&mut self, hash: BlobHash) -> bool {
        let Some((number, bytes)) = self.blobs.remove(&hash) else { return false };
        self.by_age.remove(&(number, hash));
        self.bytes -= bytes;
        true
    }

    pub(in crate::blobs) fn has(&self, hash: BlobHash) -> bool {
        self.blobs.contains_key(&hash)
    }

    pub(in crate::blobs) fn next_number(&self) -> u64 {
        self.by_age.last_key_value().map_or(0, |((number, _), _)| number + 1)
    }

    pub(in crate::blobs) fn count(&self) -> u64 {
        self.blobs.len() as u64
    }

    /// Returns the space that they take, in bytes.
    pub(in crate::blobs) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns the blobs that have been marked for at least `age`, with their space in bytes, the oldest first.
    pub(in crate::blobs) fn oldest(&self, age: Duration) -> impl Iterator<Item = (BlobHash, u64)> {
        let old = self.by_age.iter().take_while(move |(_, since)| since.elapsed() >= age);
        old.filter_map(|((_, hash), _)| Some((*hash, self.blobs.get(hash)?.1)))
    }
}
