//! How much of the store's log a small commit of rows takes.
//!
//! Each commit takes whole blocks, and a full log makes the store write all pages that have changed. So the fewer blocks the commits
//! take, the less the store writes for each row. A wrong size here only costs such writes.

use super::Origin;
use crate::id::DocId;

const BLOCK_BYTES: usize = 4096;
/// What a commit takes before its first write, in bytes.
const HEADER_BYTES: usize = 40;
/// What the write of a row takes beside its address, its sender and the row itself, at most, in bytes.
const WRITE_BYTES: usize = 69;

/// The size of a commit whose rows have no index keys.
#[derive(Debug, Clone, Copy, Default)]
pub struct CommitSize {
    writes_bytes: usize,
}

impl CommitSize {
    /// Returns the size with one more row, which is packed into `row_bytes`.
    #[must_use]
    pub fn with_row(self, doc: &DocId, origin: &Origin, row_bytes: usize) -> Self {
        let sender_bytes = if let Origin::Peer(name) = origin { name.as_str().len() } else { 0 };
        Self { writes_bytes: self.writes_bytes + WRITE_BYTES + doc.as_str().len() + sender_bytes + row_bytes }
    }

    /// Returns the number of blocks that the commit takes.
    #[must_use]
    pub fn blocks_count(self) -> usize {
        (HEADER_BYTES + self.writes_bytes).div_ceil(BLOCK_BYTES)
    }
}
