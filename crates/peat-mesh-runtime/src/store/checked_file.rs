//! A backend for redb that checks each page when it is read from the file.
//!
//! redb compares checksums only when it opens a file, and has to read all of it for that. So this backend keeps a checksum for
//! each block of the file. When the store closes, they are saved beside it, and the next start reads only what it needs. After a
//! crash there are none, and redb checks the whole file.
//!
//! ```text
//!  0          8                        16                   48
//! +----------+------------------------+--------------------+---------------+--------------------+
//! | magic    | length of the database | hash of its first  | CRC-32 of     | hash of everything |
//! | PMSUMS02 | u64                    | block, 32 bytes    | each block    | before, 32 bytes   |
//! +----------+------------------------+--------------------+---------------+--------------------+
//! ```
//! Numbers are little endian. The first block of the database changes with every transaction. So checksums of another state of
//! the file are not used, nor are those with another magic.

use std::fs::File;
use std::io::{self, Read};
use std::ops::{Bound, Range};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ::redb::{BackendError, StorageBackend};

use crate::files::saved_copy;

/// The name of the saved checksums in the folder of the store.
pub(super) const FILE: &str = "documents.sums";
const MAGIC: &[u8; 8] = b"PMSUMS02";
/// Size of a block, and of the smallest page of redb, in bytes.
const BLOCK_BYTES: usize = 4096;

/// The length of a database, and the hash of its first block. That block has the checksum of all pages in use.
pub(super) type FileState = [u8; 40];

/// A handle to the backend. redb owns one, and the store owns another one.
#[derive(Debug, Clone)]
pub(super) struct CheckedFile(Arc<CheckedState>);

#[derive(Debug)]
struct CheckedState {
    file: Box<dyn StorageBackend>,
    /// The checksum of each block; 0 if it is unknown.
    sums: Mutex<Vec<u32>>,
    /// Whether exactly those blocks have a checksum that were read or written, apart from the first one.
    is_traced: AtomicBool,
}

fn sum(block: &[u8]) -> u32 {
    crc32fast::hash(block).max(1)
}

/// Returns the number of the first whole block in a part of the file, and the whole blocks.
fn blocks(offset: u64, data: &[u8]) -> (usize, impl Iterator<Item = &[u8]>) {
    let skipped = (offset.next_multiple_of(BLOCK_BYTES as u64) - offset) as usize;
    let first = offset.div_ceil(BLOCK_BYTES as u64) as usize;
    let (blocks, _) = data.get(skipped..).unwrap_or_default().as_chunks::<BLOCK_BYTES>();
    (first, blocks.iter().map(|block| &block[..]))
}

impl CheckedFile {
    /// `sums`: the checksums that [`take`] has returned, or none.
    pub(super) fn over(file: impl StorageBackend, sums: Vec<u32>) -> Self {
        let is_traced = AtomicBool::new(sums.is_empty());
        Self(Arc::new(CheckedState { file: Box::new(file), sums: Mutex::new(sums), is_traced }))
    }

    /// Returns the parts of the file that were neither read nor written. Without saved checksums, redb has read every page in use when
    /// it has opened the file, so these are its free pages. Returns none if that is not certain.
    pub(super) fn untouched(&self) -> io::Result<Vec<Range<u64>>> {
        let mut ranges: Vec<Range<u64>> = Vec::new();
        let blocks_count = self.0.file.len()? / BLOCK_BYTES as u64;
        let sums = self.sums();
        if !self.0.is_traced.load(Ordering::Acquire) {
            return Ok(ranges);
        }
        for block in (1..blocks_count).filter(|block| sums.get(*block as usize).is_none_or(|sum| *sum == 0)) {
            let [start, end] = [block, block + 1].map(|block| block * BLOCK_BYTES as u64);
            match ranges.last_mut() {
                Some(last) if last.end == start => last.end = end,
                _ => ranges.push(start..end),
            }
        }
        Ok(ranges)
    }

    /// A block that is used in part gets no checksum. redb does that only with the first one.
    fn note_use(&self, offset: u64, len: usize) {
        let is_partial = |at: u64| at > BLOCK_BYTES as u64 && !at.is_multiple_of(BLOCK_BYTES as u64);
        if is_partial(offset) || is_partial(offset + len as u64) {
            self.0.is_traced.store(false, Ordering::Release);
        }
    }

    fn sums(&self) -> MutexGuard<'_, Vec<u32>> {
        self.0.sums.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the state of this file, although another one may have taken its name.
    pub(super) fn state(&self) -> io::Result<FileState> {
        let mut first = [0; BLOCK_BYTES];
        self.0.file.read(0, &mut first)?;
        Ok(state(self.0.file.len()?, &first))
    }

    /// Saves the checksums in the folder of a database that is closed.
    pub(super) fn save(&self, folder: &Path) -> io::Result<()> {
        let mut bytes = [&MAGIC[..], &self.state()?].concat();
        bytes.extend(self.sums().iter().flat_map(|sum| sum.to_le_bytes()));
        saved_copy::save(&folder.join(FILE), bytes)
    }
}

fn state(len: u64, first: &[u8; BLOCK_BYTES]) -> FileState {
    let mut state = [0; 40];
    state[..8].copy_from_slice(&len.to_le_bytes());
    state[8..].copy_from_slice(blake3::hash(first).as_bytes());
    state
}

/// Returns the state of the database in a folder; `None` if it cannot be read.
pub(super) fn state_in(folder: &Path) -> Option<FileState> {
    let mut file = File::open(folder.join(super::file::FILE)).ok()?;
    let mut first = [0; BLOCK_BYTES];
    file.read_exact(&mut first).ok()?;
    Some(state(file.metadata().ok()?.len(), &first))
}

/// Returns the checksums that were saved for the present state of the database in a folder, and deletes them: they are wrong after
/// the next write.
pub(super) fn take(folder: &Path) -> Option<Vec<u32>> {
    let content = saved_copy::take(&folder.join(FILE))?;
    let sums = content.strip_prefix(MAGIC)?.strip_prefix(&state_in(folder)?)?;
    Some(sums.as_chunks().0.iter().map(|sum| u32::from_le_bytes(*sum)).collect())
}

impl StorageBackend for CheckedFile {
    fn len(&self) -> Result<u64, BackendError> {
        self.0.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.note_use(offset, out.len());
        self.0.file.read(offset, out)?;
        let (first, blocks) = blocks(offset, out);
        for (number, block) in (first..).zip(blocks) {
            let found = sum(block);
            let mut sums = self.sums();
            match sums.get_mut(number) {
                Some(known) if *known != 0 && *known != found => {
                    let at = number * BLOCK_BYTES;
                    let reason = format!("the page at byte {at} has changed on the disk");
                    return Err(io::Error::new(io::ErrorKind::InvalidData, reason).into());
                }
                Some(known) => *known = found,
                None => {
                    sums.resize(number, 0);
                    sums.push(found);
                }
            }
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.sums().truncate((len / BLOCK_BYTES as u64) as usize);
        self.0.file.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let synced = self.0.file.sync_data();
        if synced.is_err() {
            // Blocks that the disk lacks can have their earlier content again.
            self.0.is_traced.store(false, Ordering::Release);
            self.sums().fill(0);
        }
        synced
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.note_use(offset, data.len());
        self.0.file.write(offset, data)?;
        let (first, blocks) = blocks(offset, data);
        let new: Vec<u32> = blocks.map(sum).collect();
        let (from, to) =
            (offset / BLOCK_BYTES as u64, (offset + data.len() as u64).div_ceil(BLOCK_BYTES as u64));
        let (from, to) = (from as usize, to as usize);
        let mut sums = self.sums();
        if sums.len() < to {
            sums.resize(to, 0);
        }
        // The checksum of a block that was written in part is unknown.
        sums[from..to].fill(0);
        sums[first..first + new.len()].copy_from_slice(&new);
        Ok(())
    }

    fn close(&self) -> Result<(), BackendError> {
        self.0.file.close()
    }

    locks_of!(|this| this.0.file);
}

#[cfg(test)]
mod tests {
    use ::redb::backends::InMemoryBackend;

    use super::*;

    #[test]
    fn a_changed_block_is_not_returned() {
        let under = Arc::new(InMemoryBackend::new());
        under.set_len(5 * 4096).unwrap();
        let file = CheckedFile::over(Shared(Arc::clone(&under)), Vec::new());
        file.write(4096, &[7; 8192]).unwrap();
        let mut out = [0; 4096];
        file.read(8192, &mut out).unwrap();
        under.write(8192 + 17, &[8]).unwrap();
        assert_eq!(
            io::Error::from(file.read(8192, &mut out).unwrap_err()).kind(),
            io::ErrorKind::InvalidData
        );
        file.read(4096, &mut out).unwrap();
        // A block that was never written is known from its first read on.
        file.read(3 * 4096, &mut out).unwrap();
        under.write(3 * 4096, &[1]).unwrap();
        assert!(file.read(3 * 4096, &mut out).is_err());
        // After a write of a part, the whole block counts as new.
        file.write(8192, &[1; 10]).unwrap();
        file.read(8192, &mut out).unwrap();
        file.set_len(8192).unwrap();
        assert_eq!(file.sums().len(), 2);
    }

    #[derive(Debug)]
    struct Shared(Arc<InMemoryBackend>);

    impl StorageBackend for Shared {
        fn len(&self) -> Result<u64, BackendError> {
            self.0.len()
        }

        fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
            self.0.read(offset, out)
        }

        fn set_len(&self, len: u64) -> Result<(), BackendError> {
            self.0.set_len(len)
        }

        fn sync_data(&self) -> Result<(), BackendError> {
            self.0.sync_data()
        }

        fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
            self.0.write(offset, data)
        }
    }
}
