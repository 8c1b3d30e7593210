//! Finds the small blobs in a damaged index, without redb, which needs an intact path from the header to each page.
//!
//! A leaf of redb begins at a multiple of 4 KiB. In the table of small blobs, it has this layout, in little endian:
//!
//! ```text
//!  0   1   2           4
//! +---+---+-----------+------------------------+------------------+--------+
//! | 1 |   | count u16 | end of each value, u32 | hashes, 32 bytes | values |
//! +---+---+-----------+------------------------+------------------+--------+
//! ```
//!
//! Any bytes can look like this. So a value counts only if it has its hash.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use super::INDEXED_BYTES_MAX;
use crate::blobs::api::BlobHash;

const PAGE_BYTES: usize = 4096;
const LEAF: u8 = 1;
/// Pages of the largest leaf: twice what a small blob and its neighbors need.
const LEAF_PAGES_COUNT_MAX: usize = 16;

/// Calls `visit` with each intact small blob in the file. Blobs can repeat, and deleted ones can be among them.
pub(in crate::blobs) fn small_blobs<E: From<io::Error>>(
    index: &Path,
    mut visit: impl FnMut(BlobHash, &[u8]) -> Result<(), E>,
) -> Result<(), E> {
    let file = File::open(index)?;
    let mut leaf = vec![0; LEAF_PAGES_COUNT_MAX * PAGE_BYTES];
    // The file can end within a page, and pages on bad sectors cannot be read.
    let read = |page: &mut [u8], at: u64| _ = file.read_at(page, at);
    for at in (0..file.metadata()?.len()).step_by(PAGE_BYTES) {
        leaf[0] = 0;
        read(&mut leaf[..PAGE_BYTES], at);
        if leaf[0] != LEAF {
            continue;
        }
        for (number, page) in (0..).zip(leaf.chunks_mut(PAGE_BYTES)).skip(1) {
            read(page, at + number * PAGE_BYTES as u64);
        }
        entries(&leaf).try_for_each(|(hash, content)| visit(hash, content))?;
    }
    Ok(())
}

fn entries(leaf: &[u8]) -> impl Iterator<Item = (BlobHash, &[u8])> {
    let count = usize::from(u16::from_le_bytes([leaf[2], leaf[3]]));
    let end =
        move |number: usize| Some(u32::from_le_bytes(*leaf.get(4 + 4 * number..)?.first_chunk()?) as usize);
    (0..count).filter_map(move |number| {
        let hash: &[u8; 32] = leaf.get(4 + 4 * count + 32 * number..)?.first_chunk()?;
        let start = number.checked_sub(1).map_or(Some(4 + 36 * count), end)?;
        let content =
            leaf.get(start..end(number)?).filter(|bytes| bytes.len() as u64 <= INDEXED_BYTES_MAX)?;
        (blake3::hash(content) == *hash).then_some((BlobHash(*hash), content))
    })
}
