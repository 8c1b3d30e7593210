//! Space on a full disk for deletes and settings, such as tokens and rules.
//!
//! The file `documents.reserve` takes this space. When the disk is full, a commit of deletes and settings gets it, and then the file
//! takes back what is left.
//!
//! After a commit has failed because the disk is full, other ones are refused without an attempt, until there is free space. Each
//! attempt would make the store check its whole database again.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use peat_mesh_core::store::StoreError;
use rustix::fs::FallocateFlags;

use crate::files::private;

/// The name of the file in its folder.
const FILE: &str = "documents.reserve";
/// Size of the reserve, in bytes.
const RESERVE_BYTES: u64 = 4 * 1024 * 1024;
/// A reserve takes at most this part of its disk.
const DISK_PARTS: u64 = 16;
/// The file grows by this many bytes at once.
const STEP_BYTES: usize = 256 * 1024;
/// A disk with less free space counts as full after a commit has failed, in bytes. With more, only this commit was too large, or the
/// disk is a thin volume, whose space the file system does not know.
const FULL_BYTES: u64 = 1024 * 1024;
/// Wait after a failed commit before the next attempt on a full disk.
const TRY_AGAIN: Duration = Duration::from_secs(5);

/// The reserve of a store.
#[derive(Debug)]
pub(super) struct Reserve {
    folder: PathBuf,
    bytes_max: u64,
    refusal: Mutex<Option<RefusedCommit>>,
}

/// A commit that did not fit on the disk.
#[derive(Debug)]
struct RefusedCommit {
    /// When the next commit can try again although the disk is still full.
    until: Instant,
    reason: String,
}

impl Reserve {
    /// Takes the reserve of a store, as far as the disk has space.
    pub(super) fn new(folder: &Path) -> Self {
        let reserve = Self { folder: folder.to_owned(), bytes_max: RESERVE_BYTES, refusal: Mutex::default() };
        reserve.fill();
        reserve
    }

    /// Makes the reserve as small as on a disk of this size.
    pub(super) fn limit(&mut self, disk_bytes: u64) {
        self.bytes_max = RESERVE_BYTES.min(disk_bytes / DISK_PARTS);
        self.close();
        self.fill();
    }

    pub(super) fn bytes_max(&self) -> u64 {
        self.bytes_max
    }

    fn refusal(&self) -> MutexGuard<'_, Option<RefusedCommit>> {
        self.refusal.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn free_bytes(&self) -> u64 {
        rustix::fs::statvfs(&self.folder).map_or(0, |disk| disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    /// Takes the reserve, but at most half of the free space.
    fn fill(&self) {
        let size =
            rustix::fs::statvfs(&self.folder).map_or(0, |disk| disk.f_blocks.saturating_mul(disk.f_frsize));
        let free_bytes = self.free_bytes();
        self.grow(self.bytes_max.min(size / DISK_PARTS).min(free_bytes / 2));
    }

    /// Makes the file at least this long, as far as the disk has space.
    fn grow(&self, bytes: u64) {
        let grow = || -> io::Result<()> {
            let file = private::create_file().truncate(false).open(self.folder.join(FILE))?;
            let mut len = file.metadata()?.len();
            while len + STEP_BYTES as u64 <= bytes {
                match rustix::fs::fallocate(&file, FallocateFlags::empty(), len, STEP_BYTES as u64) {
                    // Some file systems only take space for what is written.
                    Err(error) if io::Error::from(error).kind() == ErrorKind::Unsupported => {
                        file.write_all_at(&vec![0; STEP_BYTES], len)?;
                    }
                    taken => taken?,
                }
                len += STEP_BYTES as u64;
            }
            Ok(())
        };
        if let Err(error) = grow() {
            tracing::debug!(cause = %error, "the disk has no space for the whole reserve");
        }
    }

    /// Gives the space back when the store closes, which saves some files.
    pub(super) fn close(&self) {
        // Without a reserve, there is no file.
        let _ = fs::remove_file(self.folder.join(FILE));
    }

    /// Gives the space of the reserve to a commit, until the result is dropped.
    pub(super) fn lend(&self) -> Lent<'_> {
        let file = private::create_file().truncate(false).open(self.folder.join(FILE));
        let lent = file.and_then(|file| {
            let bytes = file.metadata()?.len();
            file.set_len(0)?;
            Ok(bytes)
        });
        Lent { reserve: self, bytes: lent.unwrap_or_default() }
    }

    /// Returns why the last commit failed, if the disk is still full.
    pub(super) fn full(&self) -> Option<String> {
        let reason = self.refusal().as_ref()?.reason.clone();
        (self.free_bytes() < FULL_BYTES).then_some(reason)
    }

    /// Returns why a commit must not be tried. Deletes and settings can always be tried.
    pub(super) fn refuses(&self) -> Option<String> {
        let is_due = self.refusal().as_ref().is_none_or(|refusal| refusal.until <= Instant::now());
        if is_due { None } else { self.full() }
    }

    /// Notes the result of a commit. `is_essential`: whether the commit has only deletes and settings.
    pub(super) fn note(&self, committed: &Result<(), StoreError>, is_essential: bool) {
        let mut refusal = self.refusal();
        match committed {
            Err(StoreError::Full { reason, .. }) if self.free_bytes() < FULL_BYTES => {
                *refusal = Some(RefusedCommit { until: Instant::now() + TRY_AGAIN, reason: reason.clone() });
            }
            // A delete can make space in the database, although the disk stays full.
            Ok(()) if is_essential => refusal.iter_mut().for_each(|refusal| refusal.until = Instant::now()),
            Ok(()) if refusal.take().is_some() => self.fill(),
            _ => {}
        }
    }
}

/// The space of the reserve, which a commit can use.
#[derive(Debug)]
pub(super) struct Lent<'a> {
    reserve: &'a Reserve,
    bytes: u64,
}

impl Drop for Lent<'_> {
    fn drop(&mut self) {
        self.reserve.grow(self.bytes);
    }
}
