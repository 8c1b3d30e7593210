//! Checks that a saved document has the changes of the table that it was made from.
//!
//! Equal rows give equal changes. So a digest of the rows is enough, and no change must be encoded and hashed again.

use std::sync::Arc;

use automerge::ChangeHash;
use bytes::Bytes;

use super::{ChangeRow, ChangeTable};
use crate::format::chunks::{Chunk, ChunkKind};
use crate::format::columns::{put_prefixed, put_signed, put_unsigned};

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
    pub(crate) fn reread(self, saved: &Bytes) -> Option<Self> {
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
        let mut flush = |piece: &mut Vec<u8>| {
            if piece.len() >= PIECE_BYTES {
                hasher.update(piece);
                piece.clear();
            }
        };
        put_numbers(&mut piece, &[self.changes.len() as u32, self.operations.len() as u32]);
        for ChangeRow { hash: _, deps, actor, seq, seconds, message, numbers, first_row } in &self.changes {
            put_numbers(&mut piece, &[numbers.start, numbers.end, *first_row, deps.len() as u32]);
            put_numbers(&mut piece, deps);
            put_prefixed(&mut piece, self.actor(*actor));
            put_unsigned(&mut piece, *seq);
            put_signed(&mut piece, *seconds);
            put_prefixed(&mut piece, message.as_bytes());
            flush(&mut piece);
        }
        for row in &self.operations {
            let kind = u32::from_le_bytes([row.action, row.is_field.into(), row.is_insert.into(), 0]);
            put_numbers(&mut piece, &[row.object, kind, row.meta]);
            match self.name(row) {
                Some(name) => put_prefixed(&mut piece, name),
                None => put_numbers(&mut piece, &[row.key]),
            }
            piece.extend_from_slice(self.value(row));
            flush(&mut piece);
        }
        for (new, old) in &self.replaced {
            put_numbers(&mut piece, &[*new, *old]);
            flush(&mut piece);
        }
        hasher.update(&piece).finalize()
    }
}

fn put_numbers(bytes: &mut Vec<u8>, numbers: &[u32]) {
    numbers.iter().for_each(|number| bytes.extend_from_slice(&number.to_le_bytes()));
}
