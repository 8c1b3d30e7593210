//! Space on a full disk for deletes and settings, such as tokens and rules.
//!
//! The file `documents.reserve` takes this space, and lends it to one commit at a time. Many deletes make the database larger, so
//! they get only a part. The rest stays for the commits that can free the disk.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::fs::FallocateFlags;

use super::error;
use super::space::{self, DiskSpace};
use crate::files::private;

/// The name of the file in its folder.
const FILE: &str = "documents.reserve";
/// Size of the reserve, in bytes.
const RESERVE_BYTES: u64 = 4 * 1024 * 1024;
/// A reserve takes at most this part of its disk.
const DISK_PARTS: u64 = 16;
/// The file grows by this many bytes at once.
const STEP_BYTES: u64 = 64 * 1024;

/// What a commit does. That decides how much of the reserve it can use.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CommitPurpose {
    /// Writes content, and gets nothing.
    Content,
    /// Deletes documents and adds bytes, as a delete that keeps the history does. It gets half.
    Delete,
    /// Erases documents that are smaller than their markers. It gets three quarters.
    SmallErasure,
    /// Frees space, changes settings, or keeps the records of the store. It gets everything.
    Relief,
}

impl CommitPurpose {
    /// Returns how many quarters of the reserve the commit must leave.
    fn kept_quarters(self) -> u64 {
        match self {
            Self::Content => 4,
            Self::Delete => 2,
            Self::SmallErasure => 1,
            Self::Relief => 0,
        }
    }
}

/// The reserve of a store.
#[derive(Debug)]
pub(super) struct Reserve {
    folder: PathBuf,
    bytes_max: u64,
    /// The length of the file.
    held_bytes: AtomicU64,
    /// Held during a commit, so that no other one takes what it has borrowed.
    turn: Mutex<()>,
    is_closed: AtomicBool,
}

impl Reserve {
    /// Takes the reserve of a store, as far as the disk has space.
    pub(super) fn new(folder: &Path) -> Self {
        let (held_bytes, turn, is_closed) = Default::default();
        let reserve =
            Self { folder: folder.to_owned(), bytes_max: RESERVE_BYTES, held_bytes, turn, is_closed };
        reserve.begin();
        reserve
    }

    /// Makes the reserve as small as on a disk of this size.
    pub(super) fn limit(&mut self, disk_bytes: u64) {
        self.bytes_max = RESERVE_BYTES.min(disk_bytes / DISK_PARTS);
        self.begin();
    }

    /// Takes at most half of the free space, because the start of a node writes other files, too.
    fn begin(&self) {
        self.remove_file();
        let disk = self.disk();
        // A commit takes the rest, and reports a failure.
        let _ = self.grow(self.kept_bytes(CommitPurpose::Content, disk).min(disk.free_bytes / 2));
    }

    pub(super) fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    pub(super) fn disk(&self) -> DiskSpace {
        DiskSpace::of(&self.folder)
    }

    fn held_bytes(&self) -> u64 {
        self.held_bytes.load(Ordering::Relaxed)
    }

    fn kept_bytes(&self, purpose: CommitPurpose, disk: DiskSpace) -> u64 {
        self.bytes_max.min(disk.bytes / DISK_PARTS) * purpose.kept_quarters() / 4 / STEP_BYTES * STEP_BYTES
    }

    /// Returns the free space and the part of the reserve that a commit can use together.
    pub(super) fn usable_bytes(&self, purpose: CommitPurpose, disk: DiskSpace) -> u64 {
        disk.free_bytes.saturating_add(self.held_bytes()).saturating_sub(self.kept_bytes(purpose, disk))
    }

    fn file(&self) -> io::Result<fs::File> {
        if self.is_closed.load(Ordering::Relaxed) {
            return Err(ErrorKind::NotFound.into());
        }
        private::create_file().truncate(false).open(self.folder.join(FILE))
    }

    /// Makes the file this long, or as long as the disk allows.
    fn grow(&self, bytes: u64) -> io::Result<()> {
        if self.held_bytes() + STEP_BYTES > bytes {
            return Ok(());
        }
        let file = self.file()?;
        while self.held_bytes() + STEP_BYTES <= bytes {
            match rustix::fs::fallocate(&file, FallocateFlags::empty(), self.held_bytes(), STEP_BYTES) {
                // Some file systems only take space for what is written.
                Err(error) if io::Error::from(error).kind() == ErrorKind::Unsupported => {
                    file.write_all_at(&vec![0; STEP_BYTES as usize], self.held_bytes())?;
                }
                taken => taken?,
            }
            self.held_bytes.fetch_add(STEP_BYTES, Ordering::Relaxed);
        }
        Ok(())
    }

    fn remove_file(&self) {
        // Without a reserve, there is no file.
        let _ = private::remove_file(&self.folder.join(FILE));
        self.held_bytes.store(0, Ordering::Relaxed);
    }

    /// Gives the space back when the store closes, which saves some files.
    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
        self.remove_file();
    }

    /// Waits until no other commit uses the reserve.
    pub(super) fn turn(&self) -> ReserveTurn<'_> {
        let _turn = self.turn.lock().unwrap_or_else(PoisonError::into_inner);
        ReserveTurn { reserve: self, bytes: self.held_bytes(), _turn }
    }
}

/// The reserve during one commit. When this is dropped, the file takes back what the commit has left.
#[derive(Debug)]
pub(super) struct ReserveTurn<'a> {
    reserve: &'a Reserve,
    bytes: u64,
    _turn: MutexGuard<'a, ()>,
}

impl ReserveTurn<'_> {
    /// Takes the part that a commit must leave. Fails if the disk lacks it: the commit would then fill the pages in the database that
    /// earlier ones have borrowed from the reserve.
    pub(super) fn keep(&self, purpose: CommitPurpose, disk: DiskSpace) -> io::Result<()> {
        let reserve = self.reserve;
        // A file system without holes never returns these pages, so waiting for them would refuse all writes for good.
        let has_holes = || {
            reserve.file().and_then(|file| space::punch_hole(&file, RESERVE_BYTES..2 * RESERVE_BYTES)).is_ok()
        };
        match reserve.grow(reserve.kept_bytes(purpose, disk)) {
            // The free space of the disk does not show these limits, so no pages would be given back either.
            Err(cause) if matches!(cause.kind(), ErrorKind::QuotaExceeded | ErrorKind::FileTooLarge) => {
                Ok(())
            }
            Err(cause) if error::is_full(&cause) && has_holes() => Err(cause),
            _ => Ok(()),
        }
    }

    /// Frees the part that a commit can use. Returns whether there was any.
    pub(super) fn lend(&self, purpose: CommitPurpose, disk: DiskSpace) -> bool {
        let kept_bytes = self.reserve.kept_bytes(purpose, disk);
        let is_lent = kept_bytes < self.reserve.held_bytes()
            && self.reserve.file().and_then(|file| file.set_len(kept_bytes)).is_ok();
        if is_lent {
            self.reserve.held_bytes.store(kept_bytes, Ordering::Relaxed);
        }
        is_lent
    }

    /// Makes the end of this turn take the whole reserve, also what earlier commits have used.
    pub(super) fn refill(&mut self, disk: DiskSpace) {
        self.bytes = self.reserve.kept_bytes(CommitPurpose::Content, disk);
    }
}

impl Drop for ReserveTurn<'_> {
    fn drop(&mut self) {
        if let Err(cause) = self.reserve.grow(self.bytes) {
            tracing::debug!(%cause, "the disk has no space for the whole reserve");
        }
    }
}
