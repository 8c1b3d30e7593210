//! Checks that a saved document has the changes of the op set that it was made from.
//!
//! Equal ops give equal changes. So a digest of the ops is enough, and no change must be encoded and hashed again.

use std::sync::Arc;

use automerge::ChangeHash;
use bytes::Bytes;

use super::{ChangeEntry, OpSet};
use crate::format::chunks::{Chunk, ChunkKind};
use crate::format::columns::{put_prefixed, put_signed, put_unsigned};

/// The hasher gets this many bytes at a time, because it is slow with small pieces.
const PIECE_BYTES: usize = 16 * 1024;

/// What remains of an op set while its saved document is read.
pub(super) struct OpSetSummary {
    digest: blake3::Hash,
    hashes: Arc<[ChangeHash]>,
}

impl OpSetSummary {
    /// Returns the hashes of the changes, if this op set has the same ops.
    pub(super) fn hashes_of(self, op_set: &OpSet) -> Option<Arc<[ChangeHash]>> {
        (op_set.digest() == self.digest).then_some(self.hashes)
    }
}

impl OpSet {
    /// Reads the result of [`save`](Self::save). Returns `None` if it has other changes. Only one op set is in memory at a time.
    pub(crate) fn reread(self, saved: &Bytes) -> Option<Self> {
        let summary = OpSetSummary { digest: self.digest(), hashes: self.hashes() };
        drop(self);
        Self::decode(Chunk { kind: ChunkKind::Document, bytes: saved }, Some(summary))
    }

    /// Returns the hashes of all changes, in causal order.
    pub fn hashes(&self) -> Arc<[ChangeHash]> {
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
        for ChangeEntry { hash: _, deps, actor, seq, seconds, message, numbers, first_op } in &self.changes {
            put_numbers(&mut piece, &[numbers.start, numbers.end, *first_op, deps.len() as u32]);
            put_numbers(&mut piece, deps);
            put_prefixed(&mut piece, self.actor(*actor));
            put_unsigned(&mut piece, *seq);
            put_signed(&mut piece, *seconds);
            put_prefixed(&mut piece, message.as_bytes());
            flush(&mut piece);
        }
        for op in &self.operations {
            let kind = u32::from_le_bytes([op.action, op.is_field.into(), op.is_insert.into(), 0]);
            put_numbers(&mut piece, &[op.object, kind, op.meta]);
            match self.name(op) {
                Some(name) => put_prefixed(&mut piece, name),
                None => put_numbers(&mut piece, &[op.key]),
            }
            piece.extend_from_slice(self.value(op));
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
