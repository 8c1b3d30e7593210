//! Keeps a second node out of the store for as long as the first one runs.
//!
//! redb locks its file, but the store closes and reopens that file: after a failure, after a compaction, and for a larger cache. A
//! node that started at such a moment would write to the file, and the first node would then have lost it.

use std::fs::{File, TryLockError};
use std::path::Path;

use super::error::OpenError;
use super::file::FILE;

/// A lock on the folder of a store. It holds nothing if the file system cannot lock folders.
#[derive(Debug)]
pub(super) struct StoreLock(Option<File>);

impl StoreLock {
    pub(super) fn take(folder: &Path) -> Result<Self, OpenError> {
        let Ok(file) = File::open(folder) else { return Ok(Self(None)) };
        match file.try_lock() {
            Ok(()) => Ok(Self(Some(file))),
            Err(TryLockError::WouldBlock) => Err(OpenError::InUse { path: folder.join(FILE) }),
            Err(TryLockError::Error(_)) => Ok(Self(None)),
        }
    }

    pub(super) fn release(&self) {
        // If this fails, the lock ends when the folder is closed.
        let _ = self.0.as_ref().map(File::unlock);
    }
}

/// Closing the folder is not enough while a child process that is just starting has a copy of its descriptor.
impl Drop for StoreLock {
    fn drop(&mut self) {
        self.release();
    }
}
