//! Checks that a saved document has the changes of the table that it was made from.
//!
//! Equal rows give equal changes. So a digest of the rows is enough, and takes a tenth of the time of all hashes.

use std::sync::Arc;

use automerge::ChangeHash;
use bytes::Bytes;

use super::ChangeTable;
use crate::document::chunks::{Chunk, ChunkKind};
use crate::document::columns::put_prefixed;

/// The hasher gets this many bytes at a time, because it is slow with small pieces.
const PIECE_BYTES: usize = 16 * 1024;

/// What remains of a table while its saved document is read.
pub(super) struct TableSummary {
    digest: blake3::Hash,
    hashes: Arc<[ChangeHash]>,
}

impl TableSummary {
    /// Returns the hashes of the changes, if this table has the same rows.
    pub(super) fn hashes_of(self, table: &ChangeTable) -> Option<Arc<[ChangeHash]>> {
        (table.digest() == self.digest).then_some(self.hashes)
    }
}

impl ChangeTable {
    /// Reads the result of [`save`](Self::save). Returns `None` if it has other changes. Only one table is in memory at a time.
    pub(in crate::document) fn reread(self, saved: &Bytes) -> Option<Self> {
        let summary = TableSummary { digest: self.digest(), hashes: self.hashes() };
        drop(self);
        Self::decode(Chunk { kind: ChunkKind::Document, bytes: saved }, Some(summary))
    }

    pub(super) fn hashes(&self) -> Arc<[ChangeHash]> {
        self.changes.iter().map(|change| change.hash).collect()
    }

    /// Returns a digest of everything that [`encode_change`](Self::encode_change) reads, except the hashes.
    fn digest(&self) -> blake3::Hash {
        let (mut hasher, mut piece) = (blake3::Hasher::new(), Vec::with_capacity(2 * PIECE_BYTES));
        let mut add = |numbers: &[u32], texts: &[&[u8]]| {
            numbers.iter().for_each(|number| piece.extend_from_slice(&number.to_le_bytes()));
            texts.iter().for_each(|text| put_prefixed(&mut piece, text));
            if piece.len() >= PIECE_BYTES {
                hasher.update(&piece);
                piece.clear();
            }
        };
        add(&[self.changes.len() as u32, self.operations.len() as u32], &[]);
        for change in &self.changes {
            add(
                &[change.numbers.start, change.numbers.end, change.first_row, change.deps.len() as u32],
                &[self.actor(change.actor), &change.seq.to_le_bytes(), &change.seconds.to_le_bytes()],
            );
            add(&change.deps, &[change.message.as_bytes()]);
        }
        for row in &self.operations {
            let kind = u32::from_le_bytes([row.action, row.is_field.into(), row.is_insert.into(), 0]);
            let element = if row.is_field { 0 } else { row.key };
            add(
                &[row.object, element, kind, row.meta],
                &[self.name(row).unwrap_or_default(), self.value(row)],
            );
        }
        self.replaced.iter().for_each(|(new, old)| add(&[*new, *old], &[]));
        hasher.update(&piece).finalize()
    }
}
