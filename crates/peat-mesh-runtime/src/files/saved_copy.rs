//! Files with a copy of data that can be computed again. A copy is valid for one state of its source, so it is deleted when it is
//! read. Its content should begin with something that names this state.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use super::private;

const HASH_BYTES: usize = 32;

/// Writes a copy, followed by its BLAKE3 hash.
pub(crate) fn save(path: &Path, mut content: Vec<u8>) -> io::Result<()> {
    let hash = blake3::hash(&content);
    content.extend(hash.as_bytes());
    private::create_file().truncate(true).open(path)?.write_all(&content)
}

/// Reads and deletes a copy. Returns `None` if it is missing or corrupt, or if it cannot be deleted: it would be wrong later.
pub(crate) fn take(path: &Path) -> Option<Vec<u8>> {
    let mut bytes = fs::read(path).ok()?;
    fs::remove_file(path).ok()?;
    let (content, hash) = bytes.split_last_chunk::<HASH_BYTES>()?;
    let is_whole = blake3::hash(content).as_bytes() == hash;
    bytes.truncate(bytes.len() - HASH_BYTES);
    is_whole.then_some(bytes)
}
