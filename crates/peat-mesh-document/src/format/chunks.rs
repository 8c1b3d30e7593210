//! Splits and parses Automerge chunks from the disk and from peers.
//!
//! ```text
//! ┌──────────────┬────────────┬───────────┬─────────────────┬──────┐
//! │ 85 6f 4a 83  │ checksum 4 │ kind 1    │ length (LEB128) │ data │  one chunk; any number follow
//! └──────────────┴────────────┴───────────┴─────────────────┴──────┘
//!                               0 document, 1 change, 2 change (deflated)
//! ```
//!
//! Automerge panics on some invalid changes, for example when an operation names an object that does not exist. Such a
//! change of a peer must not stop the node, so all code that parses chunks runs in [`guarded`]. A small chunk can also
//! claim so much content that Automerge never finishes or runs out of memory, so [`claims`] checks each chunk first.

use automerge::{Automerge, Change, ChangeHash, LoadOptions, TextEncoding};
use bytes::Bytes;
use sha2::{Digest, Sha256};

use super::claims::{self, Size};
use crate::{DocumentError, limits, memory};

/// Automerge counts text in code points on every platform.
pub(crate) const TEXT_ENCODING: TextEncoding = TextEncoding::UnicodeCodePoint;
const MAGIC: [u8; 4] = [0x85, 0x6f, 0x4a, 0x83];
/// Size of magic, checksum and kind, in bytes.
pub(crate) const FIXED_BYTES: usize = 9;
/// Where the hashed part of a chunk begins, with its kind.
pub(crate) const HASHED_AT: usize = FIXED_BYTES - 1;
/// Longest accepted length field, in bytes of LEB128.
const LENGTH_BYTES_MAX: usize = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChunkKind {
    /// A whole saved document.
    Document,
    /// One change.
    Change,
}

/// One chunk, with its header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Chunk<'a> {
    pub(crate) kind: ChunkKind,
    pub(crate) bytes: &'a [u8],
}

/// Splits bytes into chunks. Refuses leftover bytes.
pub(crate) fn split(mut bytes: &[u8]) -> Result<Vec<Chunk<'_>>, DocumentError> {
    let mut chunks = Vec::new();
    while !bytes.is_empty() {
        let (kind, length) = header(bytes)?;
        let (chunk, rest) = bytes.split_at_checked(length).ok_or_else(|| bad("a chunk is cut off"))?;
        chunks.push(Chunk { kind, bytes: chunk });
        bytes = rest;
    }
    Ok(chunks)
}

/// Removes the first chunk from bytes; `None` if they do not begin with one.
pub(crate) fn take_first<'a>(bytes: &mut &'a [u8]) -> Option<Chunk<'a>> {
    let (kind, length) = bytes.starts_with(&MAGIC).then(|| header(bytes))?.ok()?;
    Some(Chunk { kind, bytes: bytes.split_off(..length)? })
}

/// Returns the size of each chunk, and whether it is a single change. Empty for invalid bytes.
pub fn chunk_sizes(bytes: &[u8]) -> Vec<(usize, bool)> {
    split(bytes).iter().flatten().map(|chunk| (chunk.bytes.len(), chunk.kind == ChunkKind::Change)).collect()
}

/// Returns the kind of the first chunk, and its length with the header.
fn header(bytes: &[u8]) -> Result<(ChunkKind, usize), DocumentError> {
    if bytes.len() < FIXED_BYTES || bytes[..4] != MAGIC {
        return Err(bad("a chunk header is missing"));
    }
    let kind = match bytes[8] {
        0 => ChunkKind::Document,
        1 => ChunkKind::Change,
        // Nodes never send deflated changes, and their inflated size is unknown.
        2 => return Err(bad("deflated changes are not supported")),
        3 => return Err(bad("bundles of changes are not supported")),
        _ => return Err(bad("a chunk has an unknown kind")),
    };
    let mut length = 0_usize;
    for (index, byte) in bytes[FIXED_BYTES..].iter().take(LENGTH_BYTES_MAX).enumerate() {
        length |= usize::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            let header = FIXED_BYTES + index + 1;
            let whole = header.checked_add(length);
            return whole.map(|whole| (kind, whole)).ok_or_else(|| bad("a chunk has an invalid length"));
        }
    }
    Err(bad("a chunk has an invalid length"))
}

/// Returns the begin of a chunk, without its checksum. The length and the data must follow, for which it has room.
pub(crate) fn begin(kind: ChunkKind, data_bytes: usize) -> Vec<u8> {
    let kind = match kind {
        ChunkKind::Document => 0,
        ChunkKind::Change => 1,
    };
    let mut chunk = Vec::with_capacity(FIXED_BYTES + LENGTH_BYTES_MAX + data_bytes);
    chunk.extend(MAGIC);
    chunk.extend([0, 0, 0, 0, kind]);
    chunk
}

/// Returns the hash of a chunk.
pub(crate) fn hash(chunk: Chunk<'_>) -> ChangeHash {
    ChangeHash(Sha256::digest(&chunk.bytes[HASHED_AT..]).into())
}

/// Writes the checksum of a chunk. `hash` is that of its bytes from [`HASHED_AT`].
pub(crate) fn sign(chunk: &mut [u8], hash: &[u8]) {
    chunk[4..HASHED_AT].copy_from_slice(&hash[..4]);
}

/// Refuses chunks that claim more than the limits allow. Returns their size.
pub(crate) fn check(bytes: &[u8]) -> Result<Size, DocumentError> {
    split(bytes)?.into_iter().map(claims::check).sum()
}

/// Returns the size of all these chunks together; `None` if [`check`] refuses one.
pub(crate) fn total<'a>(all: impl IntoIterator<Item = &'a Bytes>) -> Option<Size> {
    all.into_iter().map(|chunks| check(chunks).ok()).sum()
}

/// Returns whether reading these chunks takes longer than the writer may be busy. Invalid chunks are refused quickly.
pub fn takes_long(chunks: &[u8]) -> bool {
    check(chunks).is_ok_and(|size| size.read_us() > limits::LIGHT_READ_US_MAX)
}

/// Returns the heads of a saved document that takes long to read; `None` for all other chunks.
pub fn heads_if_long(chunk: &[u8]) -> Option<Vec<ChangeHash>> {
    takes_long(chunk).then(|| claims::heads(*split(chunk).ok()?.first()?)).flatten()
}

/// Returns an estimate of the memory that Automerge needs to read these chunks, in bytes.
pub fn work_bytes(chunks: &[u8]) -> u64 {
    check(chunks).map_or(0, Size::work_bytes)
}

/// Returns an estimate of the memory for reading earlier versions from these chunks, in bytes.
pub fn past_bytes(chunks: &[Bytes]) -> u64 {
    total(chunks).map_or(0, Size::past_bytes)
}

/// Parses one change and verifies its checksum.
pub(crate) fn change(chunk: Chunk<'_>) -> Result<Change, DocumentError> {
    claims::check(chunk)?;
    let change = guarded(|| Change::try_from(chunk.bytes).map_err(|error| bad(error.to_string())))?;
    // Automerge verifies the checksum of a saved document, but not of a single change.
    if change.hash().0[..4] != chunk.bytes[4..8] {
        return Err(bad("a change has a wrong checksum"));
    }
    Ok(change)
}

/// Refuses work that would end the process for lack of memory.
pub(crate) fn check_memory(bytes: u64) -> Result<(), DocumentError> {
    match memory::fits(bytes) {
        true => Ok(()),
        false => Err(DocumentError::Memory { needed_mib: memory::process_bytes(bytes).div_ceil(1 << 20) }),
    }
}

/// Passes chunks to Automerge as they are. The caller must have checked them.
pub(crate) fn load(bytes: &[u8]) -> Result<Automerge, DocumentError> {
    let doc = Automerge::load_with_options(bytes, LoadOptions::new().text_encoding(TEXT_ENCODING))
        .map_err(|error| bad(error.to_string()))?;
    if automerge::ReadDoc::get_missing_deps(&doc, &[]).is_empty() {
        Ok(doc)
    } else {
        Err(bad("a change has missing dependencies"))
    }
}

/// Runs `work` and turns a panic of Automerge into an error. After a panic, the caller must discard everything
/// that `work` was changing.
pub(crate) fn guarded<T>(work: impl FnOnce() -> Result<T, DocumentError>) -> Result<T, DocumentError> {
    crate::panics::caught(work).unwrap_or_else(|_| Err(bad("the changes are inconsistent")))
}

pub(crate) fn bad(reason: impl Into<String>) -> DocumentError {
    DocumentError::Chunk { reason: reason.into() }
}
