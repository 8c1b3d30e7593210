//! A backend for redb that keeps writes in memory until the file has proved good and the disk takes them.
//!
//! redb writes when it opens a database: it marks the file as open, and repairs it after a crash. None of that may reach a
//! corrupt file, which must stay as it is. So redb opens the file through [`StagedFile`], whose reads see the file with the
//! staged writes on top. [`StagedFile::release`] then applies the writes in their order, with the syncs between them, so
//! that a crash in between leaves the same as a crash of redb. From then on, all calls go directly to the file.
//!
//! While the disk refuses the staged writes, they stay in memory. So the store can be read on a full disk.
//!
//! Once the node has lost its folder, writes stay in memory again. redb then still reads and closes, but changes no file.

use std::io;
use std::ops::Bound;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use ::redb::{BackendError, StorageBackend};

use super::durable::Durable;

/// A handle to the backend. redb owns one, and the store owns another one.
#[derive(Debug, Clone)]
pub(super) struct StagedFile(Arc<StagedState>);

#[derive(Debug)]
struct StagedState {
    under: Box<dyn StorageBackend>,
    durable: Arc<Durable>,
    released: AtomicBool,
    staged: RwLock<Vec<StagedWrite>>,
    /// Why the last release failed.
    failure: Mutex<Option<String>>,
    #[cfg(test)]
    failing: AtomicBool,
}

#[derive(Debug)]
enum StagedWrite {
    Write(u64, Box<[u8]>),
    SetLen(u64),
    Sync,
}

impl StagedWrite {
    /// Returns whether the step changes nothing from this offset on.
    fn is_before(&self, offset: u64) -> bool {
        match self {
            Self::Write(at, data) => at + data.len() as u64 <= offset,
            Self::SetLen(_) => false,
            Self::Sync => true,
        }
    }
}

impl StagedFile {
    /// `durable` follows what this file writes and syncs.
    pub(super) fn over(under: impl StorageBackend, durable: Arc<Durable>) -> Self {
        Self(Arc::new(StagedState {
            under: Box::new(under),
            durable,
            released: AtomicBool::new(false),
            staged: RwLock::default(),
            failure: Mutex::default(),
            #[cfg(test)]
            failing: AtomicBool::new(false),
        }))
    }

    /// Applies the staged writes to the file. Later writes go directly to the file. Call this before each durable change.
    ///
    /// After a failure, all writes are still staged, because the disk may lack any of them. Call this again later.
    pub(super) fn release(&self) -> io::Result<()> {
        self.0.durable.check_content()?;
        if self.is_released() {
            return Ok(());
        }
        self.0.durable.check_folder()?;
        // Reads wait, because they would find blocks that are written in part.
        let mut staged = self.staged_mut();
        let applied = staged.iter().try_for_each(|step| self.apply(step));
        *self.failure() = applied.as_ref().err().map(ToString::to_string);
        applied?;
        staged.clear();
        self.0.released.store(true, Ordering::Release);
        Ok(())
    }

    fn apply(&self, step: &StagedWrite) -> io::Result<()> {
        match step {
            StagedWrite::Write(offset, data) => self.write_through(*offset, data),
            StagedWrite::SetLen(len) => self.set_len_through(*len),
            StagedWrite::Sync => self.sync_through(),
        }
    }

    fn write_through(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.check_space()?;
        self.0.durable.write(offset, data);
        Ok(self.0.under.write(offset, data)?)
    }

    fn set_len_through(&self, len: u64) -> io::Result<()> {
        self.check_space()?;
        Ok(self.0.under.set_len(len)?)
    }

    fn sync_through(&self) -> io::Result<()> {
        self.check_space()?;
        self.0.durable.sync(|| Ok(self.0.under.sync_data()?))
    }

    /// Keeps a step until the release. Returns `false` if the release was before.
    fn stage(&self, step: impl FnOnce() -> StagedWrite) -> bool {
        if self.is_released() {
            return false;
        }
        let mut staged = self.staged_mut();
        let is_staged = !self.is_released();
        if is_staged {
            staged.push(step());
        }
        is_staged
    }

    /// Returns all bytes of the file with the staged writes.
    pub(super) fn to_bytes(&self) -> io::Result<Vec<u8>> {
        let len = usize::try_from(self.len()?).map_err(io::Error::other)?;
        let mut bytes = vec![0; len];
        self.read(0, &mut bytes)?;
        Ok(bytes)
    }

    /// Makes every write fail because the disk is full.
    #[cfg(test)]
    pub(super) fn fail_writes(&self, failing: bool) {
        self.0.failing.store(failing, Ordering::Release);
    }

    #[cfg(test)]
    fn check_space(&self) -> io::Result<()> {
        if self.0.failing.load(Ordering::Acquire) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    #[cfg(not(test))]
    fn check_space(&self) -> io::Result<()> {
        Ok(())
    }

    /// Returns whether writes go directly to the file.
    pub(super) fn is_released(&self) -> bool {
        self.0.released.load(Ordering::Acquire) && !self.0.durable.is_lost()
    }

    /// Returns why the disk refuses the staged writes; `None` if it does not.
    pub(super) fn refusal(&self) -> Option<String> {
        self.failure().clone()
    }

    fn failure(&self) -> MutexGuard<'_, Option<String>> {
        self.0.failure.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn staged(&self) -> RwLockReadGuard<'_, Vec<StagedWrite>> {
        self.0.staged.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn staged_mut(&self) -> RwLockWriteGuard<'_, Vec<StagedWrite>> {
        self.0.staged.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the length of a file with its staged writes.
fn staged_len(staged: &[StagedWrite], under: &dyn StorageBackend) -> Result<u64, BackendError> {
    let set = staged.iter().rev().find_map(|step| match step {
        StagedWrite::SetLen(len) => Some(*len),
        _ => None,
    });
    set.map_or_else(|| under.len(), Ok)
}

/// Copies the part of `data`, written at `offset`, that lies in `out`, read from `start`.
fn lay_over(out: &mut [u8], start: u64, offset: u64, data: &[u8]) {
    let (from, to) = (start.max(offset), (start + out.len() as u64).min(offset + data.len() as u64));
    if from < to {
        let of = |base: u64| (from - base) as usize..(to - base) as usize;
        out[of(start)].copy_from_slice(&data[of(offset)]);
    }
}

impl StorageBackend for StagedFile {
    fn len(&self) -> Result<u64, BackendError> {
        staged_len(&self.staged(), &*self.0.under)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        if self.is_released() {
            return self.0.under.read(offset, out);
        }
        let staged = self.staged();
        // The check after a crash reads each page, and the length of the file would cost two more calls for each.
        if staged.iter().all(|step| step.is_before(offset)) {
            return self.0.under.read(offset, out);
        }
        if offset.saturating_add(out.len() as u64) > staged_len(&staged, &*self.0.under)? {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        // Bytes after the end of the file are zero until they are written.
        let there = self.0.under.len()?.saturating_sub(offset).min(out.len() as u64) as usize;
        let (file, behind) = out.split_at_mut(there);
        self.0.under.read(offset, file)?;
        behind.fill(0);
        for step in staged.iter() {
            match step {
                StagedWrite::Write(at, data) => lay_over(out, offset, *at, data),
                // A file that was cut and grows again has zeros after the cut.
                StagedWrite::SetLen(len) => {
                    let kept = len.saturating_sub(offset).min(out.len() as u64) as usize;
                    out[kept..].fill(0);
                }
                StagedWrite::Sync => {}
            }
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        if self.stage(|| StagedWrite::SetLen(len)) { Ok(()) } else { Ok(self.set_len_through(len)?) }
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        if self.stage(|| StagedWrite::Sync) { Ok(()) } else { Ok(self.sync_through()?) }
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        if self.stage(|| StagedWrite::Write(offset, data.into())) {
            Ok(())
        } else {
            Ok(self.write_through(offset, data)?)
        }
    }

    fn close(&self) -> Result<(), BackendError> {
        self.0.under.close()
    }

    locks_of!(|this| this.0.under);
}

#[cfg(test)]
mod tests {
    use ::redb::backends::InMemoryBackend;

    use super::*;

    fn under(bytes: &[u8]) -> (StagedFile, StagedFile) {
        let under = InMemoryBackend::new();
        under.set_len(bytes.len() as u64).unwrap();
        under.write(0, bytes).unwrap();
        let file = StagedFile::over(under, Arc::default());
        file.release().unwrap();
        (StagedFile::over(file.clone(), Arc::default()), file)
    }

    #[test]
    fn staged_writes_reach_the_file_with_the_release() {
        let (staged, file) = under(b"0123456789");
        staged.write(2, b"ab").unwrap();
        staged.write(3, b"CD").unwrap();
        staged.sync_data().unwrap();
        staged.set_len(12).unwrap();
        staged.write(11, b"z").unwrap();
        assert_eq!(staged.to_bytes().unwrap(), b"01aCD56789\0z");
        let mut part = [0; 3];
        staged.read(3, &mut part).unwrap();
        assert_eq!(&part, b"CD5");
        assert!(staged.read(10, &mut part).is_err(), "after the end");
        assert_eq!(file.to_bytes().unwrap(), b"0123456789");

        staged.release().unwrap();
        assert_eq!(file.to_bytes().unwrap(), b"01aCD56789\0z");
        staged.write(0, b"!").unwrap();
        assert_eq!(file.to_bytes().unwrap(), b"!1aCD56789\0z");
    }

    #[test]
    fn a_file_that_shrinks_and_grows_has_zeros() {
        let (staged, file) = under(b"0123456789");
        staged.set_len(4).unwrap();
        assert_eq!(staged.to_bytes().unwrap(), b"0123");
        staged.set_len(6).unwrap();
        assert_eq!(staged.to_bytes().unwrap(), b"0123\0\0");
        staged.release().unwrap();
        assert_eq!(file.to_bytes().unwrap(), b"0123\0\0");
    }
}
