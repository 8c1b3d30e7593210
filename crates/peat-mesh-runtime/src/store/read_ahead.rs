//! Lets the disk deliver the database in large pieces while redb checks all of it.
//!
//! redb reads its pages in the order of their keys, which jumps around in the file. Each jump is a request to the disk, which costs
//! CPU time, and on a network volume or an SD card also a long wait.

use std::fs::File;

use crate::files::page_cache;

/// The size of a piece, in bytes.
const PIECE_BYTES: u64 = 1024 * 1024;
/// The database may take this part of the node's memory. Otherwise, pieces would leave the memory before their pages are checked.
const MEMORY_PARTS: u64 = 2;

#[derive(Debug)]
pub(super) struct ReadAhead {
    file: File,
    /// For each piece, whether it was requested. Pieces that contain only free pages never are.
    requested: Vec<bool>,
}

impl ReadAhead {
    /// Returns `None` if reading ahead would not pay off.
    pub(super) fn new(file: &File, store_bytes: u64, memory_bytes: Option<u64>) -> Option<Self> {
        let fits = store_bytes <= memory_bytes? / MEMORY_PARTS;
        let pieces_count = usize::try_from(file.metadata().ok()?.len().div_ceil(PIECE_BYTES)).ok()?;
        Some(Self { file: fits.then(|| file.try_clone().ok())??, requested: vec![false; pieces_count] })
    }

    /// Call this before each read.
    pub(super) fn prepare(&mut self, offset: u64) {
        let piece = offset / PIECE_BYTES;
        if let Some(is_requested @ false) = self.requested.get_mut(piece as usize) {
            *is_requested = true;
            page_cache::read_ahead(&self.file, piece * PIECE_BYTES, PIECE_BYTES);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pieces_that_are_read_are_requested_and_only_if_the_store_fits_into_memory() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(3 * PIECE_BYTES).unwrap();
        assert!(
            ReadAhead::new(&file, 100, Some(199)).is_none() && ReadAhead::new(&file, 100, None).is_none()
        );
        let mut ahead = ReadAhead::new(&file, 100, Some(200)).unwrap();
        [PIECE_BYTES, 2 * PIECE_BYTES - 1, u64::MAX].into_iter().for_each(|offset| ahead.prepare(offset));
        assert_eq!(ahead.requested, [false, true, false]);
    }
}
