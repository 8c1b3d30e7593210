//! What is certainly on the disk, for as long as the process runs.
//!
//! After a failed sync, Linux counts the written pages as clean, although the disk may lack them. Reads find them in the page cache,
//! and the next sync succeeds without them. On ext4, the disk can even lack later writes to these pages, until they leave the page
//! cache. So after a failure, the store drops the pages of the file from the page cache, and uses nothing that the sync covered
//! before it is written again.
//!
//! redb does not change the pages of its last durable commit. Which commit that is stands only in the first block of the file.
//! So this module keeps that block as of the last successful sync. When the store opens the file again, it writes the block back,
//! and redb continues after that commit. All pages that were written later are free then, and redb writes a free page before it
//! reads it. The log has the commits that the database lacks.

use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::files::guard::{FolderGuard, HeldFile};

/// Size of the first block of the database, in bytes.
const HEADER_BYTES: u64 = 4096;

/// What is certainly on the disk.
#[derive(Debug, Default)]
pub(super) struct Durable {
    state: Mutex<DurableState>,
    /// `None` for a file that is not the store of a node.
    guard: Option<Arc<FolderGuard>>,
}

#[derive(Debug, Default)]
struct DurableState {
    /// Stays open for writing, because a disk that has turned read-only refuses to open it again.
    file: Option<Arc<File>>,
    /// The same file as the guard holds it.
    held: Option<Arc<HeldFile>>,
    /// The first block as it was written last.
    written: Box<[u8]>,
    /// The first block as of the last successful sync.
    synced: Box<[u8]>,
    syncs_count: u64,
    last_seq: Option<u64>,
    amendment_number: Option<u64>,
}

impl Durable {
    pub(super) fn new(guard: &Arc<FolderGuard>) -> Arc<Self> {
        Arc::new(Self { state: Mutex::default(), guard: Some(Arc::clone(guard)) })
    }

    pub(super) fn guard(&self) -> Option<&Arc<FolderGuard>> {
        self.guard.as_ref()
    }

    /// Fails if the folder is no longer the store's own.
    pub(super) fn check_folder(&self) -> io::Result<()> {
        Ok(self.guard().map_or(Ok(()), |guard| guard.check())?)
    }

    /// The part of [`Durable::check_folder`] that must come before a write.
    pub(super) fn check_content(&self) -> io::Result<()> {
        Ok(self.guard().map_or(Ok(()), |guard| guard.check_content())?)
    }

    pub(super) fn is_lost(&self) -> bool {
        self.guard().is_some_and(|guard| guard.is_lost())
    }

    fn state(&self) -> MutexGuard<'_, DurableState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins with a file. Returns the first block that must be written back; `None` if this process has not opened the file before.
    ///
    /// `was_killed`: whether the last process has not closed the file.
    pub(super) fn begin(&self, path: &Path, was_killed: bool) -> io::Result<Option<Box<[u8]>>> {
        // The fingerprints and sync checkpoints in memory would claim documents that another file lacks.
        self.check_folder()?;
        let known = self.state().file.clone();
        if let Some(file) = known {
            drop_cached(&file);
            return Ok(Some(self.state().synced.clone()));
        }
        let file = open_writable(path)?;
        let held = self.guard().map(|guard| guard.hold(path)).transpose()?;
        if was_killed {
            drop_cached(&file);
        }
        let mut header = Vec::new();
        (&file).take(HEADER_BYTES).read_to_end(&mut header)?;
        let synced = header.into_boxed_slice();
        let mut state = self.state();
        state.held = held.inspect(|held| held.expect(0, &synced));
        (state.file, state.written, state.synced) = (Some(Arc::new(file)), synced.clone(), synced);
        Ok(None)
    }

    /// Must be called before a migration replaces the file, at the start of the node.
    pub(super) fn forget_file(&self) {
        self.guard().inspect(|guard| guard.release());
        self.state().file = None;
    }

    /// Opens the file for redb, after [`Durable::begin`].
    pub(super) fn open(&self, path: &Path) -> io::Result<File> {
        // The handle that was kept is the second choice, because it would report earlier failures.
        open_writable(path).or_else(|error| self.state().file.as_deref().ok_or(error)?.try_clone())
    }

    /// Opens the file to remove pages from it. Fails if the path has another file by now, or unless `is_written_back` says that the
    /// disk has the commit that was checked: after a failed sync, its first block can name a later one, which needs other pages.
    pub(super) fn open_checked(&self, path: &Path, is_written_back: bool) -> io::Result<File> {
        let file = self.open(path)?;
        self.check_folder()?;
        let state = self.state();
        let mut header = vec![0; state.synced.len()];
        file.read_exact_at(&mut header, 0)?;
        if !is_written_back && header != *state.synced {
            return Err(io::Error::other("the disk names another commit than the one that was checked"));
        }
        Ok(file)
    }

    /// Notes a write to the file.
    pub(super) fn write(&self, offset: u64, data: &[u8]) {
        if offset < HEADER_BYTES {
            let mut state = self.state();
            state.held.iter().for_each(|held| held.expect_anything());
            let part = state.written.iter_mut().skip(offset as usize);
            part.zip(data).for_each(|(byte, new)| *byte = *new);
        }
    }

    /// Syncs the file. If this succeeds, the disk has everything that was written before.
    ///
    /// Also checks the folder. Only the guard records a loss, because redb would reject all reads after an error.
    pub(super) fn sync(&self, sync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let written = self.state().written.clone();
        let synced = sync();
        let mut state = self.state();
        match &synced {
            Ok(()) => {
                state.held.iter().for_each(|held| held.expect(0, &written));
                state.synced = written;
                state.syncs_count += 1;
                drop(state);
                let _ = self.guard().map(|guard| guard.check_names());
            }
            Err(_) => {
                let file = state.file.clone();
                drop(state);
                file.as_deref().inspect(|file| drop_cached(file));
            }
        }
        synced
    }

    /// Returns the number of successful syncs.
    pub(super) fn syncs_count(&self) -> u64 {
        self.state().syncs_count
    }

    /// Returns the last sequence number that the log or the database certainly has; `None` if this process has not opened the store
    /// before.
    pub(super) fn last_seq(&self) -> Option<u64> {
        self.state().last_seq
    }

    /// Notes that the log or the database has all commits up to a sequence number.
    pub(super) fn commit(&self, last_seq: u64) {
        self.state().last_seq = Some(last_seq);
    }

    /// Returns the number of the last amendment that has succeeded; `None` if this process has not opened the store before.
    pub(super) fn amendment_number(&self) -> Option<u64> {
        self.state().amendment_number
    }

    /// Notes that an amendment has succeeded.
    pub(super) fn amend(&self, number: u64) {
        self.state().amendment_number = Some(number);
    }
}

fn open_writable(path: &Path) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).open(path)
}

#[cfg(test)]
pub(super) use super::disk::drop_cached;
#[cfg(not(test))]
pub(super) use crate::files::page_cache::drop_cached;
