//! New documents as Automerge chunks, without Automerge.
//!
//! Automerge needs about 1 KiB of memory and 5 µs for each new operation. But the first change of a document follows from its
//! content alone, and a saved document with one change has the same operations in the same order. So [`encode`](encode::encode) writes
//! their columns directly, and [`decode`] reads them.
//!
//! ```text
//! content ──encode──▶ columns ──▶ hash of the change, saved document, change
//! chunk ──decode──▶ rows ──▶ JSON
//!                    └─────▶ columns, hash ──▶ must give the same chunk
//! ```
//!
//! [`decode`] makes the chunk again from the rows that it has read, and refuses one with any other byte. So it accepts only
//! what `encode` writes, which is what Automerge writes. Automerge reads all other chunks.

mod create;
mod decode;
mod encode;
mod operations;
mod pieces;

use automerge::{ActorId, ChangeHash};
use bytes::Bytes;
use sha2::{Digest, Sha256};

pub(crate) use self::create::create;
pub use self::decode::claimed_heads;
pub(crate) use self::decode::{decode, first_change};
#[cfg(test)]
pub(crate) use self::encode::encode;
use self::operations::Columns;
pub(crate) use self::operations::{action, made};
use crate::diff::op_writer::PART;
use crate::format::chunks::{self, ChunkKind};
use crate::format::columns::{
    change_ids, deflate, put_list, put_prefixed, put_signed, put_unsigned, same, types,
};
use crate::heads::Heads;
use crate::{is_shared_actor, limits};

/// Room for the part of a chunk before its columns, in bytes. It is enough for the usual actors and messages.
const HEAD_BYTES: usize = 256;
/// Most bytes in the columns of changes for one change, without its message.
const CHANGE_COLUMNS_BYTES_MAX: usize = 64;

/// A document with one change.
#[derive(Debug)]
pub(crate) struct SingleChange {
    actor: ActorId,
    /// The time of the change, in seconds since 1970.
    seconds: i64,
    /// The message. That of a shared change is always [`PART`].
    note: Option<String>,
    columns: Columns,
    hash: ChangeHash,
}

impl SingleChange {
    /// Computes the hash of the change. Returns `None` if nodes would refuse the change, because it is too large.
    fn new(columns: Columns, actor: &ActorId, seconds: i64, note: Option<String>) -> Option<Self> {
        let mut single = Self { actor: actor.clone(), seconds, note, columns, hash: ChangeHash([0; 32]) };
        let head = single.head_of_change();
        let bytes: usize = single.columns.of_change().map(|(_, bytes)| bytes.len()).sum();
        let changes_bytes = CHANGE_COLUMNS_BYTES_MAX + 2 * single.message().map_or(0, str::len);
        let is_accepted = single.columns.count <= limits::CHANGE_ROWS_COUNT_MAX + (head.len() + bytes) as u64
            && single.columns.bytes + changes_bytes as u64 <= limits::CHUNK_INFLATED_BYTES_MAX;
        if !is_accepted {
            return None;
        }
        let mut hasher = Sha256::new();
        hasher.update(&head[chunks::HASHED_AT..]);
        single.columns.of_change().for_each(|(_, bytes)| hasher.update(bytes));
        single.hash = ChangeHash(hasher.finalize().into());
        Some(single)
    }

    /// Returns the stamp that follows a shared change as one chunk, and the heads after it.
    pub(crate) fn stamp(&self, actor: &[u8], seconds: i64, note: &str) -> (Vec<u8>, Heads) {
        let mut body = Vec::with_capacity(HEAD_BYTES);
        // One dependency.
        body.push(1);
        body.extend(self.hash.0);
        put_prefixed(&mut body, actor);
        // The first change of the actor.
        body.push(1);
        put_unsigned(&mut body, self.columns.count + 1);
        put_signed(&mut body, seconds);
        put_prefixed(&mut body, note.as_bytes());
        // No other actors, and no columns.
        body.extend([0, 0]);
        let mut chunk = chunks::begin(ChunkKind::Change, body.len());
        put_prefixed(&mut chunk, &body);
        let hash = ChangeHash(Sha256::digest(&chunk[chunks::HASHED_AT..]).into());
        chunks::sign(&mut chunk, &hash.0);
        (chunk, Heads::new(vec![hash]))
    }

    fn message(&self) -> Option<&str> {
        is_shared_actor(self.actor.to_bytes()).then_some(PART).or(self.note.as_deref())
    }

    pub(crate) fn heads(&self) -> Heads {
        Heads::new(vec![self.hash])
    }

    /// Returns the change as one chunk.
    pub(crate) fn change(&self) -> Bytes {
        let mut chunk = self.head_of_change();
        chunk.reserve_exact(self.columns.of_change().map(|(_, bytes)| bytes.len()).sum());
        self.columns.of_change().for_each(|(_, bytes)| chunk.extend_from_slice(bytes));
        chunks::sign(&mut chunk, &self.hash.0);
        chunk.into()
    }

    /// Returns the chunk of the change up to its columns, without the checksum.
    fn head_of_change(&self) -> Vec<u8> {
        let mut body = Vec::with_capacity(HEAD_BYTES);
        // No dependencies.
        body.push(0);
        put_prefixed(&mut body, self.actor.to_bytes());
        // The first change of the actor, and the first operation.
        body.extend([1, 1]);
        put_signed(&mut body, self.seconds);
        put_prefixed(&mut body, self.message().unwrap_or_default().as_bytes());
        // No other actors.
        body.push(0);
        put_list(&mut body, self.columns.of_change());
        let bytes: usize = self.columns.of_change().map(|(_, bytes)| bytes.len()).sum();
        let mut chunk = chunks::begin(ChunkKind::Change, body.len());
        put_unsigned(&mut chunk, (body.len() + bytes) as u64);
        chunk.append(&mut body);
        chunk
    }

    /// Returns the document as one chunk, as Automerge saves it.
    ///
    /// The columns are not deflated if other nodes would refuse the chunk then, because it has many more operations than
    /// bytes.
    pub(crate) fn save(&self) -> Bytes {
        let operations = self.columns.of_document();
        let deflated: Vec<_> = operations.clone().map(|(id, bytes)| deflate(id, bytes)).collect();
        let smallest = operations.clone().zip(&deflated).map(|(column, deflated)| match deflated {
            Some((id, bytes)) => (*id, &bytes[..]),
            None => column,
        });
        let chunk = self.document(smallest);
        if self.columns.count <= limits::SNAPSHOT_ROWS_COUNT_MAX + chunk.len() as u64 {
            return chunk;
        }
        self.document(operations)
    }

    /// Returns the document as one chunk. `operations` are its columns, which can be deflated.
    fn document<'a>(&self, operations: impl Iterator<Item = (u64, &'a [u8])> + Clone) -> Bytes {
        let changes = self.columns_of_changes();
        let changes = changes.iter().map(|(id, bytes)| (*id, &bytes[..]));
        let mut body = vec![1];
        put_prefixed(&mut body, self.actor.to_bytes());
        body.push(1);
        body.extend_from_slice(&self.hash.0);
        put_list(&mut body, changes.clone());
        put_list(&mut body, operations.clone());
        changes.for_each(|(_, bytes)| body.extend_from_slice(bytes));
        // The position of the head follows the columns.
        let bytes = body.len() + operations.clone().map(|(_, bytes)| bytes.len()).sum::<usize>() + 1;
        let mut chunk = chunks::begin(ChunkKind::Document, bytes);
        put_unsigned(&mut chunk, bytes as u64);
        chunk.append(&mut body);
        operations.for_each(|(_, bytes)| chunk.extend_from_slice(bytes));
        chunk.push(0);
        let hash = Sha256::digest(&chunk[chunks::HASHED_AT..]);
        chunks::sign(&mut chunk, &hash);
        chunk.into()
    }

    /// Returns the columns with the properties of the only change, as a saved document has them.
    fn columns_of_changes(&self) -> Vec<(u64, Vec<u8>)> {
        let mut columns = vec![
            (change_ids::ACTOR, same(0_u64, 1)),
            (change_ids::SEQ, same(1_i64, 1)),
            (change_ids::LAST_OPERATION, same(self.columns.count.cast_signed(), 1)),
            (change_ids::TIME, same(self.seconds, 1)),
            (change_ids::DEPENDENCIES, same(0_u64, 1)),
            (change_ids::EXTRA, same(types::BYTES, 1)),
        ];
        columns.extend(self.message().map(|message| (change_ids::MESSAGE, same(message, 1))));
        columns.sort_unstable_by_key(|(id, _)| *id);
        columns
    }
}
