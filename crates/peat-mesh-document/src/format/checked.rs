//! Remembers the sizes of large saved documents that [`claims`](super::claims) has accepted lately.
//!
//! The check inflates all columns, and many steps of one write need its result. The key is a hash of all bytes, so no result depends
//! on what is here.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::claims::Size;

/// Smaller chunks are always checked, in bytes.
const CHUNK_BYTES_MIN: usize = 16 * 1024;
const CHUNKS_COUNT_MAX: usize = 32;

/// The newest one comes first.
static SIZES: Mutex<VecDeque<(blake3::Hash, Size)>> = Mutex::new(VecDeque::new());

fn sizes() -> MutexGuard<'static, VecDeque<(blake3::Hash, Size)>> {
    SIZES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the result of `check`, which must depend only on `chunk`.
pub(crate) fn size<E>(chunk: &[u8], check: impl FnOnce() -> Result<Size, E>) -> Result<Size, E> {
    if chunk.len() < CHUNK_BYTES_MIN {
        return check();
    }
    let hash = blake3::hash(chunk);
    let known = sizes().iter().find(|(known, _)| *known == hash).map(|(_, size)| *size);
    if let Some(size) = known {
        return Ok(size);
    }
    let (size, mut sizes) = (check()?, sizes());
    sizes.push_front((hash, size));
    sizes.truncate(CHUNKS_COUNT_MAX);
    Ok(size)
}
