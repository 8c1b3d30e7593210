//! A file in which each write is on the disk when the call returns.
//!
//! On Linux, writes bypass the page cache (`O_DIRECT`) if the file system permits it. A small write and its sync take less time
//! then.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::super::durable;
use super::super::error::OpenError;
use super::BLOCK_BYTES;
use crate::files::guard::{FolderGuard, HeldFile};

#[derive(Debug)]
pub(super) struct SyncedFile {
    path: PathBuf,
    /// `None` until the file could be opened for writing.
    file: Option<File>,
    guarded: Option<(Arc<FolderGuard>, Arc<HeldFile>)>,
}

impl SyncedFile {
    /// Returns a file that the first write opens.
    pub(super) fn new(path: &Path) -> Self {
        Self { path: path.to_owned(), file: None, guarded: None }
    }

    pub(super) fn add_to(&mut self, guard: &Arc<FolderGuard>) -> Result<(), OpenError> {
        let held = guard.hold(&self.path).map_err(|source| OpenError::io(&self.path, source))?;
        self.guarded = Some((Arc::clone(guard), held));
        Ok(())
    }

    /// Opens the file for writing, unless it is open.
    pub(super) fn open(&mut self) -> io::Result<&File> {
        let file = match self.file.take() {
            Some(file) => file,
            #[cfg(target_os = "linux")]
            None => open_direct(&self.path).or_else(|_| open_cached(&self.path))?,
            #[cfg(not(target_os = "linux"))]
            None => open_cached(&self.path)?,
        };
        Ok(self.file.insert(file))
    }

    /// Writes and syncs whole blocks. If the folder is lost by then, only the guard records that: the disk has the blocks.
    pub(super) fn write(&mut self, at: usize, blocks: &[u8]) -> io::Result<()> {
        if let Some((guard, held)) = &self.guarded {
            // The first write opens the file by its path.
            if self.file.is_none() { guard.check() } else { guard.known() }?;
            held.expect_anything();
        }
        let written = self.write_and_sync(at, blocks);
        if let (Ok(()), Some((guard, held))) = (&written, &self.guarded) {
            held.expect(at as u64, blocks);
            let _ = guard.check_names();
        }
        if let (Err(_), Some(file)) = (&written, &self.file) {
            durable::drop_cached(file);
        }
        written
    }

    fn write_and_sync(&mut self, at: usize, blocks: &[u8]) -> io::Result<()> {
        #[cfg(test)]
        super::super::disk::log_is_written(at as u64, blocks)?;
        // Without the page cache, the memory must also begin at a multiple of the block size.
        let mut memory = vec![0; blocks.len() + BLOCK_BYTES];
        let begin = memory.as_ptr().align_offset(BLOCK_BYTES);
        let aligned = &mut memory[begin..begin + blocks.len()];
        aligned.copy_from_slice(blocks);
        match self.open()?.write_all_at(aligned, at as u64) {
            // Some file systems only refuse the write, for example because the blocks of the disk are larger.
            Err(error) if error.kind() == ErrorKind::InvalidInput => {
                self.file.insert(open_cached(&self.path)?).write_all_at(aligned, at as u64)?;
            }
            written => written?,
        }
        #[cfg(test)]
        super::super::disk::log_is_synced()?;
        self.open()?.sync_data()
    }
}

fn open_cached(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).open(path)
}

#[cfg(target_os = "linux")]
fn open_direct(path: &Path) -> io::Result<File> {
    use std::os::unix::fs::OpenOptionsExt;

    let flags = rustix::fs::OFlags::DIRECT.bits().cast_signed();
    OpenOptions::new().write(true).custom_flags(flags).open(path)
}
