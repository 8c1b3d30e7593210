//! Tells from the bytes of chunks, without their operations, whether the files in the conflicts of a document can have changed.

use super::chunks::{self, Chunk, ChunkKind};
use super::claims::{ChunkReader, DEFLATED};
use super::columns::{self, Inflated, ids};
use crate::heads::Heads;

/// The key that makes an object the reference to a file.
pub(crate) const FILE_KEY: &[u8] = b"$blob";

/// Returns `false` if no operation in these chunks writes the hash of a file. The writer must have accepted them.
#[must_use]
pub fn may_name_files(bytes: &[u8]) -> bool {
    let has_key = |bytes: &[u8]| bytes.windows(FILE_KEY.len()).any(|window| window == FILE_KEY);
    chunks::split(bytes).into_iter().flatten().any(|chunk| match chunk.kind {
        ChunkKind::Change => has_key(chunk.bytes),
        ChunkKind::Document => saved_keys(chunk).is_none_or(|keys| has_key(keys.get(ids::KEYS))),
    })
}

fn saved_keys(chunk: Chunk<'_>) -> Option<Inflated<'_>> {
    let mut body = body(chunk)?;
    body.actors().ok()?;
    body.hashes().ok()?;
    let changes = body.columns().ok()?;
    let operations = body.columns().ok()?;
    columns::take(changes, &mut body)?;
    let mut operations = columns::take(operations, &mut body)?;
    operations.retain(|(id, _)| id & !DEFLATED == ids::KEYS);
    Inflated::new(&operations)
}

/// Returns whether these are single changes of which each knows the heads, and all before it. Such changes cause no conflict.
#[must_use]
pub fn continues(bytes: &[u8], heads: &Heads) -> bool {
    let mut previous = None;
    chunks::split(bytes).into_iter().flatten().all(|chunk| {
        let deps =
            body(chunk).filter(|_| chunk.kind == ChunkKind::Change).and_then(|mut body| body.hashes().ok());
        let previous = previous.replace(chunk).map(chunks::hash);
        let before = previous.as_ref().map_or(heads.as_slice(), std::slice::from_ref);
        deps.is_some_and(|deps| before.iter().all(|head| deps.chunks(head.0.len()).any(|dep| dep == head.0)))
    })
}

/// Returns whether one of these single changes may [hold files](crate::MoveNote::held).
#[must_use]
pub fn may_hold_files(bytes: &[u8]) -> bool {
    let word = crate::move_note::HOLDS.as_bytes();
    bytes.windows(word.len()).any(|window| window == word)
}

/// Returns `false` if these are single changes that resolve no conflict.
#[must_use]
pub fn may_resolve(bytes: &[u8]) -> bool {
    let word = crate::repeats::RESOLVED.as_bytes();
    let is_saved = chunks::split(bytes).into_iter().flatten().any(|chunk| chunk.kind == ChunkKind::Document);
    is_saved || bytes.windows(word.len()).any(|window| window == word)
}

fn body(chunk: Chunk<'_>) -> Option<ChunkReader<'_>> {
    let mut body = ChunkReader(chunk.bytes.get(chunks::FIXED_BYTES..)?);
    body.unsigned().ok()?;
    Some(body)
}
