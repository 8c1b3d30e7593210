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
//!
//! An [`Amendment`] is a record with the magic `PMLA`. These fill the file from its end. They are numbered, and the database has
//! the number of the last one that it contains.

mod amendment;
pub(super) mod record;
mod synced_file;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fs::{self, File};
#[cfg(test)]
use std::io::ErrorKind;
use std::io::{self, Read};
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use peat_mesh_core::store::{DocWrite, check_order};

pub(super) use self::amendment::Amendment;
use self::synced_file::SyncedFile;
use super::durable;
use super::error::OpenError;
use super::file;
use crate::files::guard::FolderGuard;
use crate::files::private;

/// The name of the file in its folder.
pub(super) const FILE: &str = "documents.wal";
const NEW_FILE: &str = "documents.wal.new";
/// The fixed length of the file, in bytes.
pub(super) const FILE_BYTES: usize = 1024 * 1024;
/// Largest record, in bytes. Larger commits go directly to the database.
const RECORD_BYTES_MAX: usize = 128 * 1024;
pub(super) const BLOCK_BYTES: usize = 4096;
pub(super) const MAGIC: &[u8; 4] = b"PMLG";
const AMENDMENT_MAGIC: &[u8; 4] = b"PMLA";
pub(super) const HEADER_BYTES: usize = 40;
pub(super) const DIGEST_AT: usize = 24;

/// The writes of one commit.
pub(super) type Commit = Vec<DocWrite>;

/// What the log has and the database lacks, in its order.
#[derive(Debug)]
pub(super) struct Replay {
    pub(super) commits: Vec<Commit>,
    /// With their numbers. `None` if the log has no newer ones at all. Those that do not count must not count after a later start either.
    pub(super) amendments: Option<Vec<(u64, Amendment)>>,
}

/// An open log.
#[derive(Debug)]
pub(super) struct Log {
    file: SyncedFile,
    /// The number of the database that the log belongs to.
    store: u64,
    /// The offset of the next record.
    end: usize,
    /// The offset of the newest amendment; the length of the file if there is none.
    amended_at: usize,
    /// The number of the last amendment, also if its write has failed.
    pub(super) amendment_number: u64,
    /// Whether the disk may have a record at `end` although its write has failed.
    has_failed_record: bool,
    /// The last sequence number of all commits.
    pub(super) last_seq: u64,
    /// The number of writes in all records.
    writes_count: u64,
    /// The size of the largest commit among them, in bytes.
    largest_bytes: usize,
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

    /// Opens the log in a folder, and returns what follows the commit `last_seq` and the amendment `amended`, which the database has.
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
        (last_seq, amended): (u64, u64),
        known: Option<u64>,
    ) -> Result<(Self, Replay), OpenError> {
        let path = folder.join(FILE);
        let failed = |source| OpenError::io(&path, source);
        let bytes = load(&path)?;
        let (mut found, end) = read(&bytes, store, last_seq, &path)?;
        let is_closed = !found.is_empty();
        let mut log = Self {
            file: SyncedFile::new(&path),
            store,
            end: 0,
            amended_at: FILE_BYTES,
            amendment_number: amended,
            has_failed_record: false,
            last_seq,
            writes_count: 0,
            largest_bytes: 0,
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
        let mut amendments = Vec::new();
        for (number, record) in
            numbered_amendments(&bytes, store).into_iter().filter(|(number, _)| *number > amended)
        {
            log.amendment_number = number;
            // An amendment can describe the rows as of its commit. It only applies if the store still has that commit.
            if record.after == last_seq || found.iter().any(|writes| last(writes) == record.after) {
                amendments.extend(Amendment::decode(record.body).map(|amendment| (number, amendment)));
            }
        }
        let amendments = (log.amendment_number > amended).then_some(amendments);
        log.is_closed |= amendments.is_some();
        Ok((log, Replay { commits: found, amendments }))
    }

    /// Lets a guard watch the file. Each write is followed by its check.
    pub(super) fn add_to(&mut self, guard: &Arc<FolderGuard>) -> Result<(), OpenError> {
        self.file.add_to(guard)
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
        let Some(body) = self.room().and_then(|bytes_max| record::encode(writes, bytes_max)) else {
            return false;
        };
        let bytes = self.blocks(MAGIC, self.end, &body);
        if let Err(error) = self.write(&bytes) {
            tracing::debug!(cause = %error, "cannot write to the log, writing to the database");
            (self.has_failed_record, self.is_closed) = (true, true);
            return false;
        }
        self.end += bytes.len();
        self.largest_bytes = self.largest_bytes.max(bytes.len());
        self.writes_count += writes.len() as u64;
        self.last_seq = writes.last().map_or(self.last_seq, |write| write.seq);
        true
    }

    /// Works like [`Log::append`] for an amendment. One whose write has failed stays: only the next process can apply it.
    pub(super) fn amend(&mut self, amendment: &Amendment) -> bool {
        self.amendment_number += 1;
        let fitting =
            |bytes_max| amendment.encode(self.amendment_number).filter(|body| body.len() <= bytes_max);
        let Some(body) = self.room().and_then(fitting) else { return false };
        let at = self.amended_at - blocks_bytes(&body);
        if let Err(error) = self.write_at(at, &self.blocks(AMENDMENT_MAGIC, at, &body)) {
            tracing::debug!(cause = %error, "cannot write to the log, writing to the database");
            self.is_closed = true;
            return false;
        }
        self.amended_at = at;
        self.writes_count += amendment.rows_count();
        true
    }

    /// Returns the most bytes that the next record can have after its header; `None` if the log takes none.
    fn room(&self) -> Option<usize> {
        RECORD_BYTES_MAX.min(self.amended_at - self.end).checked_sub(HEADER_BYTES).filter(|_| !self.is_closed)
    }

    /// Returns the blocks of a record for the offset `at`.
    fn blocks(&self, magic: &[u8; 4], at: usize, body: &[u8]) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(blocks_bytes(body));
        bytes.extend(magic);
        bytes.extend((body.len() as u32).to_le_bytes());
        bytes.extend(self.last_seq.to_le_bytes());
        bytes.extend(self.store.to_le_bytes());
        bytes.extend(digest(at, &bytes, body));
        bytes.extend(body);
        bytes.resize(blocks_bytes(body), 0);
        bytes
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

    /// Writes and syncs blocks after the last commit.
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_at(self.end, bytes)
    }

    fn write_at(&mut self, at: usize, bytes: &[u8]) -> io::Result<()> {
        #[cfg(test)]
        if self.failing {
            return Err(ErrorKind::StorageFull.into());
        }
        self.file.write(at, bytes)
    }

    /// Starts again at the beginning of the file, because the database is durable with all commits.
    pub(super) fn restart(&mut self) {
        (self.end, self.amended_at, self.writes_count, self.largest_bytes) = (0, FILE_BYTES, 0, 0);
        (self.is_closed, self.has_failed_record) = (false, false);
    }

    /// Overwrites all records. The database must be durable with all commits.
    pub(super) fn zero(&mut self) -> io::Result<()> {
        self.restart();
        self.write(&vec![0; FILE_BYTES]).inspect_err(|_| self.is_closed = true)
    }

    /// Returns the size of the records since the last checkpoint.
    pub(super) fn bytes(&self) -> u64 {
        (self.end + FILE_BYTES - self.amended_at) as u64
    }

    /// Returns the number of writes since the last checkpoint.
    pub(super) fn writes_count(&self) -> u64 {
        self.writes_count
    }

    /// Returns whether a checkpoint is due, because one of the next records may not fit. Its commit would wait for the checkpoint.
    pub(super) fn wants_checkpoint(&self) -> bool {
        self.amended_at - self.end <= (2 * self.largest_bytes).clamp(2 * BLOCK_BYTES, RECORD_BYTES_MAX)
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
    fn read(bytes: &'a [u8], at: usize, magic: &[u8; 4]) -> Option<Self> {
        let (header, rest) = bytes.get(at..)?.split_first_chunk::<HEADER_BYTES>()?;
        let number = |at: usize| {
            let mut bytes = [0; 8];
            bytes.copy_from_slice(&header[at..at + 8]);
            u64::from_le_bytes(bytes)
        };
        if header[..4] != *magic {
            return None;
        }
        let len = u32::from_le_bytes([header[4], header[5], header[6], header[7]]) as usize;
        let body = rest.get(..len)?;
        let is_whole = digest(at, &header[..DIGEST_AT], body) == header[DIGEST_AT..];
        is_whole.then(|| Self { after: number(8), store: number(16), body })
    }
}

fn blocks_bytes(body: &[u8]) -> usize {
    (HEADER_BYTES + body.len()).next_multiple_of(BLOCK_BYTES)
}

/// Returns the amendments of a store that are in a log, in their order.
fn numbered_amendments(bytes: &[u8], store: u64) -> BTreeMap<u64, IntactRecord<'_>> {
    let records =
        (0..bytes.len()).step_by(BLOCK_BYTES).filter_map(|at| IntactRecord::read(bytes, at, AMENDMENT_MAGIC));
    records
        .filter(|record| record.store == store)
        .filter_map(|record| Some((Amendment::number(record.body)?, record)))
        .collect()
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
    while let Some(record) = IntactRecord::read(bytes, at, MAGIC) {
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
        at += blocks_bytes(record.body);
    }
    for behind in (at..bytes.len()).step_by(BLOCK_BYTES).skip(1) {
        match IntactRecord::read(bytes, behind, MAGIC) {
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
