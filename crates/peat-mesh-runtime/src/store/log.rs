//! The log of small commits, which are on disk here before the database writes its pages.
//!
//! redb writes a dozen pages or more for one small document. So a small commit is appended to the log, with one write and
//! one fsync, and then written to redb without an fsync before readers need it. A checkpoint makes the database durable,
//! and the log starts again at its beginning. After a crash, [`Log::open`] returns the commits since the last checkpoint.
//!
//! ```text
//!  0       4        8           16        24        40
//! +-------+--------+-----------+---------+---------+------------------------+------------------+
//! | magic | bytes  | seq       | store   | digest  | the writes,            | zeros, up to the |
//! | PMLG  | of the | before it | u64     | 16      | see `record`           | next 4,096 bytes |
//! |       | writes | u64       |         |         |                        |                  |
//! +-------+--------+-----------+---------+---------+------------------------+------------------+
//! ```
//! Numbers are little endian. `store` is the number of the database that the log belongs to. The digest is the beginning of
//! BLAKE3 of the offset in the file (u64), the fields before the digest, and the writes.
//!
//! A record is synced before the next one is written. So only the last record can be incomplete; an incomplete record before
//! a complete one means corruption. Records share no block of 4,096 bytes, so one corrupt block is one corrupt record.

pub(super) mod record;
mod synced_file;
#[cfg(test)]
mod tests;

use std::fs::{self, File};
#[cfg(test)]
use std::io::ErrorKind;
use std::io::{self, Read};
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use peat_mesh_core::store::{DocWrite, check_order};

use self::synced_file::SyncedFile;
use super::durable;
use super::error::OpenError;
use super::file;
use crate::files::private;

/// The name of the file in its folder.
pub(super) const FILE: &str = "documents.wal";
const NEW_FILE: &str = "documents.wal.new";
/// The fixed length of the file, in bytes.
pub(super) const FILE_BYTES: usize = 1024 * 1024;
/// Largest record, in bytes. Larger commits go directly to the database.
const RECORD_BYTES_MAX: usize = 128 * 1024;
/// Size of the log at which a checkpoint is due, in bytes. Until then, each record fits.
const CHECKPOINT_BYTES: usize = FILE_BYTES - RECORD_BYTES_MAX;
/// Number of records of one block after which a checkpoint is due. Writes wait for a checkpoint, so a long one is worth its time
/// only under load, when records are larger.
const CHECKPOINT_RECORDS_COUNT: usize = 64;
pub(super) const BLOCK_BYTES: usize = 4096;
pub(super) const MAGIC: &[u8; 4] = b"PMLG";
pub(super) const HEADER_BYTES: usize = 40;
pub(super) const DIGEST_AT: usize = 24;

/// The writes of one commit.
pub(super) type Commit = Vec<DocWrite>;

/// An open log.
#[derive(Debug)]
pub(super) struct Log {
    file: SyncedFile,
    /// The number of the database that the log belongs to.
    store: u64,
    /// The offset of the next record.
    end: usize,
    /// Whether the disk may have a record at `end` although its write has failed.
    has_failed_record: bool,
    /// The last sequence number of all commits.
    pub(super) last_seq: u64,
    /// The number of records that have one block.
    small_count: usize,
    /// The number of writes in all records.
    writes_count: u64,
    /// Whether a checkpoint must come before the next record.
    is_closed: bool,
    #[cfg(test)]
    failing: bool,
}

/// The log during one commit. If the commit fails everywhere, its record is removed when the guard is dropped.
#[derive(Debug)]
pub(super) struct LogGuard<'a>(MutexGuard<'a, Log>);

impl<'a> LogGuard<'a> {
    pub(super) fn new(log: &'a Mutex<Log>) -> Self {
        Self(log.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Deref for LogGuard<'_> {
    type Target = Log;

    fn deref(&self) -> &Log {
        &self.0
    }
}

impl DerefMut for LogGuard<'_> {
    fn deref_mut(&mut self) -> &mut Log {
        &mut self.0
    }
}

impl Drop for LogGuard<'_> {
    fn drop(&mut self) {
        self.0.take_back();
    }
}

impl Log {
    /// Returns the number of the database that the log belongs to.
    pub(super) fn store(&self) -> u64 {
        self.store
    }

    /// Opens the log in a folder, and returns the commits after `last_seq`, which the database does not have.
    ///
    /// These commits are written and synced again, because the process may have been killed before the sync, or the sync has
    /// failed. Until [`Log::restart`], [`Log::append`] accepts nothing, so no record is ever written after them.
    ///
    /// `known` is the last sequence number that this process has synced; `None` if it opens the log for the first time. If the disk
    /// refuses the writes, only the commits up to `known` count.
    ///
    /// # Errors
    /// When the log is missing, unreadable or corrupt, or belongs to another database. Without `known`, also when the disk refuses
    /// the writes.
    pub(super) fn open(
        folder: &Path,
        store: u64,
        last_seq: u64,
        known: Option<u64>,
    ) -> Result<(Self, Vec<Commit>), OpenError> {
        let path = folder.join(FILE);
        let failed = |source| OpenError::io(&path, source);
        let bytes = load(&path)?;
        let (mut found, end) = read(&bytes, store, last_seq, &path)?;
        let is_closed = !found.is_empty();
        let mut log = Self {
            file: SyncedFile::new(&path),
            store,
            end: 0,
            has_failed_record: false,
            last_seq,
            small_count: 0,
            writes_count: 0,
            is_closed,
            #[cfg(test)]
            failing: false,
        };
        // A node whose disk has turned read-only still reads.
        if known.is_none() {
            log.file.open().map_err(failed)?;
        }
        let last = |writes: &Commit| writes.last().map_or(last_seq, |write| write.seq);
        if is_closed && let Err(error) = log.write(&bytes[..end]) {
            let Some(known) = known else { return Err(failed(error)) };
            found.retain(|writes| last(writes) <= known);
        }
        log.last_seq = found.last().map_or(last_seq, last);
        Ok((log, found))
    }

    /// Creates an empty log in a folder. The file gets its name when it is complete and synced.
    pub(super) fn create(folder: &Path) -> Result<(), OpenError> {
        let new_path = folder.join(NEW_FILE);
        let failed = |source| OpenError::io(&new_path, source);
        let file = private::create_file().truncate(true).open(&new_path).map_err(failed)?;
        // The file takes no space on the disk until it is written.
        file.set_len(FILE_BYTES as u64).map_err(failed)?;
        file.sync_all().map_err(failed)?;
        fs::rename(&new_path, folder.join(FILE)).map_err(failed)?;
        file::sync_folder(folder).map_err(|source| OpenError::io(folder, source))
    }

    /// Appends a commit and syncs it. Returns `false` if the commit must go to the database: because it is too large, the log is
    /// full, or the disk fails. After a failure, the content of the file is unknown, so the log accepts nothing before
    /// [`Log::restart`].
    pub(super) fn append(&mut self, writes: &[DocWrite]) -> bool {
        if self.is_closed || FILE_BYTES - self.end < BLOCK_BYTES {
            return false;
        }
        let bytes_max = RECORD_BYTES_MAX.min(FILE_BYTES - self.end) - HEADER_BYTES;
        let Some(body) = record::encode(writes, bytes_max) else { return false };
        let mut bytes = Vec::with_capacity((HEADER_BYTES + body.len()).next_multiple_of(BLOCK_BYTES));
        bytes.extend(MAGIC);
        bytes.extend((body.len() as u32).to_le_bytes());
        bytes.extend(self.last_seq.to_le_bytes());
        bytes.extend(self.store.to_le_bytes());
        bytes.extend(digest(self.end, &bytes, &body));
        bytes.extend(body);
        bytes.resize(bytes.len().next_multiple_of(BLOCK_BYTES), 0);
        if let Err(error) = self.write(&bytes) {
            tracing::debug!(cause = %error, "cannot write to the log, writing to the database");
            (self.has_failed_record, self.is_closed) = (true, true);
            return false;
        }
        self.end += bytes.len();
        self.small_count += usize::from(bytes.len() == BLOCK_BYTES);
        self.writes_count += writes.len() as u64;
        self.last_seq = writes.last().map_or(self.last_seq, |write| write.seq);
        true
    }

    /// Removes the record of a commit that has failed, so that the next start does not find it.
    fn take_back(&mut self) {
        if !std::mem::take(&mut self.has_failed_record) {
            return;
        }
        if let Err(error) = self.write(&[0; BLOCK_BYTES]) {
            tracing::warn!(cause = %error, "Cannot remove a failed commit from the log, it may be back after a crash");
        }
    }

    /// Writes and syncs blocks at the end of the log.
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        #[cfg(test)]
        if self.failing {
            return Err(ErrorKind::StorageFull.into());
        }
        self.file.write(self.end, bytes)
    }

    /// Starts again at the beginning of the file, because the database is durable with all commits.
    pub(super) fn restart(&mut self) {
        (self.end, self.small_count, self.writes_count) = (0, 0, 0);
        (self.is_closed, self.has_failed_record) = (false, false);
    }

    /// Overwrites all records. The database must be durable with all commits.
    pub(super) fn zero(&mut self) -> io::Result<()> {
        self.restart();
        self.write(&vec![0; FILE_BYTES]).inspect_err(|_| self.is_closed = true)
    }

    /// Returns the size of the records since the last checkpoint.
    pub(super) fn bytes(&self) -> u64 {
        self.end as u64
    }

    /// Returns the number of writes since the last checkpoint.
    pub(super) fn writes_count(&self) -> u64 {
        self.writes_count
    }

    /// Returns whether a checkpoint is due.
    pub(super) fn wants_checkpoint(&self) -> bool {
        self.small_count >= CHECKPOINT_RECORDS_COUNT || self.end >= CHECKPOINT_BYTES
    }

    /// Makes every write fail because the disk is full.
    #[cfg(test)]
    pub(super) fn fail_writes(&mut self) {
        self.failing = true;
    }
}

/// Reads the whole file of a log.
pub(super) fn load(path: &Path) -> Result<Vec<u8>, OpenError> {
    let failed = |source| OpenError::io(path, source);
    let mut file = File::open(path).map_err(failed)?;
    durable::drop_cached(&file);
    let len = file.metadata().map_err(failed)?.len();
    if len != FILE_BYTES as u64 {
        let reason = format!("its length is {len} bytes instead of {FILE_BYTES}");
        return Err(OpenError::LogCorrupt { path: path.to_owned(), reason });
    }
    let mut bytes = vec![0; FILE_BYTES];
    file.read_exact(&mut bytes).map_err(failed)?;
    Ok(bytes)
}

pub(super) fn digest(at: usize, header: &[u8], body: &[u8]) -> [u8; 16] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&(at as u64).to_le_bytes()).update(header).update(body);
    let mut digest = [0; 16];
    hasher.finalize_xof().fill(&mut digest);
    digest
}

/// A record with a correct digest.
struct IntactRecord<'a> {
    after: u64,
    store: u64,
    body: &'a [u8],
}

impl<'a> IntactRecord<'a> {
    fn read(bytes: &'a [u8], at: usize) -> Option<Self> {
        let (header, rest) = bytes.get(at..)?.split_first_chunk::<HEADER_BYTES>()?;
        let number = |at: usize| {
            let mut bytes = [0; 8];
            bytes.copy_from_slice(&header[at..at + 8]);
            u64::from_le_bytes(bytes)
        };
        if header[..4] != *MAGIC {
            return None;
        }
        let len = u32::from_le_bytes([header[4], header[5], header[6], header[7]]) as usize;
        let body = rest.get(..len)?;
        let is_whole = digest(at, &header[..DIGEST_AT], body) == header[DIGEST_AT..];
        is_whole.then(|| Self { after: number(8), store: number(16), body })
    }

    fn blocks_bytes(&self) -> usize {
        (HEADER_BYTES + self.body.len()).next_multiple_of(BLOCK_BYTES)
    }
}

/// Returns the commits after `last_seq`, and the offset at which the last one ends.
pub(super) fn read(
    bytes: &[u8],
    store: u64,
    last_seq: u64,
    path: &Path,
) -> Result<(Vec<Commit>, usize), OpenError> {
    let corrupt = |reason: String| OpenError::LogCorrupt { path: path.to_owned(), reason };
    let of_another = || OpenError::LogOfAnother { path: path.to_owned() };
    let mut found: Vec<Commit> = Vec::new();
    let (mut at, mut seq) = (0, last_seq);
    let mut last_after = None;
    while let Some(record) = IntactRecord::read(bytes, at) {
        if record.store != store || record.after > seq {
            return Err(of_another());
        }
        // The record is older than the last checkpoint.
        if last_after.is_some_and(|last| record.after <= last) {
            break;
        }
        last_after = Some(record.after);
        // The database already has older records.
        if record.after == seq {
            let writes = record::decode(record.body)
                .ok_or_else(|| corrupt(format!("the record at byte {at} cannot be decoded")))?;
            seq = check_order(seq, &writes).map_err(|error| corrupt(error.to_string()))?;
            found.push(writes);
        }
        at += record.blocks_bytes();
    }
    for behind in (at..bytes.len()).step_by(BLOCK_BYTES).skip(1) {
        match IntactRecord::read(bytes, behind) {
            Some(record) if record.store != store => return Err(of_another()),
            Some(record) if record.after >= seq => {
                let reason = format!(
                    "the record at byte {at} is incomplete, but another one follows at byte {behind}"
                );
                return Err(corrupt(reason));
            }
            _ => {}
        }
    }
    Ok((found, at))
}
