//! Gives free space back to the file system: decides when to make a [`DenseCopy`], and puts it in the place of the file.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, MutexGuard, PoisonError, Weak};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use peat_mesh_core::panics;
use peat_mesh_core::store::StoreError;
use tracing::{debug, info, warn};

use super::super::dense_copy::{self, DenseCopy};
use super::super::durable::Durable;
use super::super::error;
use super::super::fault::Fault;
use super::super::file::{self, disk_bytes};
use super::super::open::{self, IfLogMissing};
use super::super::opened::Opened;
use super::super::space::taken_bytes;
use super::limit::{PAGES_FACTOR, SizeLimit};
use super::scrub::operation;
use super::{Current, RedbStore, corrupt, failed};
use crate::files::private;

/// The file shrinks when removed rows had this part of its size. Their pages had more, because pages are not full.
const FREE_PARTS: u64 = 6;
/// Less free space is not worth a copy, in bytes.
const FREE_BYTES_MIN: u64 = 512 * 1024;
/// Wait after space was freed, because more deletes or new writes often follow.
const SETTLE: Duration = Duration::from_secs(if cfg!(test) { 0 } else { 2 });
/// Wait after a failed copy.
const RETRY: Duration = Duration::from_secs(600);

/// The progress towards a smaller file.
#[derive(Debug, Default)]
pub(super) struct Shrinking {
    /// The free space when the size of the file was last checked, in bytes.
    seen_bytes: u64,
    look_at: Option<Instant>,
    /// The copy, its source, and the free space of the source at the beginning.
    copy: Option<(DenseCopy, Weak<Opened>, u64)>,
    /// What the limit of the folder has left for the copy at its beginning, in bytes.
    folder_room_bytes: u64,
    /// Whether a compaction decides when to copy.
    is_compacting: bool,
    /// Whether the build of an index waits for a copy, however little space was freed.
    is_wanted: bool,
    /// Threads for work that commits must not wait for.
    helpers: Vec<JoinHandle<()>>,
}

impl Shrinking {
    /// Returns whether a copy, a compaction or a thread in the background depends on the open database.
    pub(super) fn is_busy(&self) -> bool {
        self.copy.is_some() || self.is_compacting || self.helpers.iter().any(|helper| !helper.is_finished())
    }

    pub(super) fn in_background(&mut self, work: impl FnOnce() + Send + 'static) {
        self.helpers.retain(|helper| !helper.is_finished());
        // Without a thread, the values of the work are dropped here.
        self.helpers.extend(thread::Builder::new().name("peat-space".to_owned()).spawn(work).ok());
    }
}

impl RedbStore {
    pub(super) fn shrinking(&self) -> MutexGuard<'_, Shrinking> {
        self.shrinking.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Does the next step. Returns the wait until the one after it; `None` if nothing is left to do.
    pub(super) fn shrink_step(&self) -> Option<Duration> {
        let mut state = self.shrinking();
        let opened = self.if_open().filter(|_| !state.is_compacting && !self.guard.is_lost())?;
        if state.copy.is_none() && !state.is_wanted {
            let free_bytes = opened.tally.free_bytes();
            if (free_bytes < FREE_BYTES_MIN || free_bytes == state.seen_bytes) && !opened.has_logged_delete()
            {
                state.look_at.take_if(|at| *at <= Instant::now());
                return None;
            }
            let now = Instant::now();
            let look_at = *state.look_at.get_or_insert(now + SETTLE);
            if now < look_at {
                return Some(look_at - now);
            }
            let apply = |opened: &Opened| opened.database().map(|_| opened.tally.free_bytes());
            let free_bytes = self.call(&opened, &|| "measure its size".to_owned(), apply).ok()?;
            (state.look_at, state.seen_bytes) = (None, free_bytes);
            // The copy would replace a link, and not the file behind it.
            if free_bytes < FREE_BYTES_MIN.max(disk_bytes(&self.path) / FREE_PARTS) || self.path.is_symlink()
            {
                return None;
            }
        }
        let advanced = self.advance_copy(&mut state, opened);
        state.is_wanted &= state.copy.is_some();
        let Err(cause) = advanced else { return Some(Duration::ZERO) };
        self.guard.known().ok()?;
        warn!(%cause, "Cannot shrink the store now; new documents use its free space");
        (state.look_at, state.seen_bytes) = (Some(Instant::now() + RETRY), 0);
        Some(RETRY)
    }

    /// Makes the next steps copy the file, unless it is a link.
    pub(super) fn want_copy(&self) {
        self.shrinking().is_wanted = !self.path.is_symlink();
    }

    /// Returns whether that copy has neither ended nor failed yet.
    pub(super) fn is_copy_wanted(&self) -> bool {
        self.shrinking().is_wanted
    }

    /// Leaves the copies to a compaction, or ends that. Discards an incomplete copy, which can have content that was removed since.
    pub(crate) fn set_compacting(&self, is_compacting: bool) {
        let mut state = self.shrinking();
        if std::mem::replace(&mut state.is_compacting, is_compacting) != is_compacting
            && let Some((copy, source, _)) = state.copy.take()
        {
            source.upgrade().inspect(|opened| opened.tally.unfollow());
            self.remove_copy();
            state.seen_bytes = 0;
            state.in_background(move || drop(copy));
        }
    }

    /// Does a step of the copy of a compaction. Returns the percentage that is done; `None` when the copy has replaced the file.
    pub(crate) fn copy_next(&self) -> Result<Option<u8>, StoreError> {
        if self.path.is_symlink() {
            let reason = format!("{} is a symbolic link; link its folder instead", self.path.display());
            return Err(failed(&operation, false, reason));
        }
        let mut state = self.shrinking();
        self.advance_copy(&mut state, self.opened(&operation)?)?;
        Ok(state.copy.as_ref().map(|(copy, ..)| copy.percent()))
    }

    /// Does a step of the copy. A failure discards the copy, and leaves an intact database open.
    fn advance_copy(&self, state: &mut Shrinking, opened: Arc<Opened>) -> Result<(), StoreError> {
        let error = match panics::caught(|| self.copy_step(state, &opened)) {
            Ok(Ok(())) => {
                if state.copy.is_none() {
                    // The file system takes long to free a large file.
                    state.in_background(move || drop(opened));
                }
                return Ok(());
            }
            Ok(Err(fault)) => {
                if let Some(reason) = fault.corruption().filter(|_| self.guard.check().is_ok()) {
                    self.drop_failed(&opened, &corrupt(&self.path, &reason));
                }
                match fault {
                    Fault::Disk(cause) | Fault::Redb(::redb::Error::Io(cause)) => {
                        failed(&operation, error::is_full(&cause), cause.to_string())
                    }
                    Fault::Redb(cause) => failed(&operation, false, cause.to_string()),
                    Fault::Store(error) => error,
                }
            }
            Err(panic) => failed(&operation, false, panic),
        };
        opened.tally.unfollow();
        self.remove_copy();
        Err(self.guard.known().map_or_else(StoreError::from, |()| error))
    }

    fn copy_step(&self, state: &mut Shrinking, opened: &Arc<Opened>) -> Result<(), Fault> {
        let source = Arc::downgrade(opened);
        // A database that was opened again has not noted its changes.
        let begun = state.copy.take().filter(|(_, of, _)| of.ptr_eq(&source));
        self.guard.check().map_err(StoreError::from)?;
        self.check_space()?;
        let (mut copy, free_bytes) = match begun {
            Some((copy, _, free_bytes)) => (copy, free_bytes),
            None => {
                let free_bytes = opened.tally.free_bytes();
                state.folder_room_bytes = self.folder_room_bytes();
                // A compaction has measured its copy. That would hold up the writer, so this is only a lower bound.
                if !state.is_compacting {
                    let copy_bytes = taken_bytes(&self.path).saturating_sub(PAGES_FACTOR * free_bytes);
                    self.check_copy(copy_bytes, state.folder_room_bytes)?;
                }
                (DenseCopy::begin(&self.path, &self.guard)?, free_bytes)
            }
        };
        let copied_bytes = taken_bytes(&self.path.with_file_name(dense_copy::FILE));
        if copied_bytes >= state.folder_room_bytes {
            self.check_copy(copied_bytes, state.folder_room_bytes)?;
        }
        if !copy.step(opened)? {
            state.copy = Some((copy, source, free_bytes));
            return Ok(());
        }
        let before_bytes = disk_bytes(&self.path);
        // Rows that were removed during the copy can have left free space in it.
        self.change_file(copy, opened.tally.free_bytes().saturating_sub(free_bytes))?;
        self.limit.iter().for_each(SizeLimit::forget_count);
        state.seen_bytes = 0;
        info!(before_bytes, bytes = disk_bytes(&self.path), "Store shrunk");
        Ok(())
    }

    /// Continues with a complete copy. Reads use the old file until the new one is open.
    fn change_file(&self, copy: DenseCopy, free_bytes: u64) -> Result<(), Fault> {
        let sums = copy.replace(&self.path, &self.guard)?;
        self.is_renamed.store(true, Ordering::Release);
        let durable = Durable::new(&self.guard);
        *self.durable.lock().unwrap_or_else(PoisonError::into_inner) = Arc::clone(&durable);
        if let Err(cause) = sums.save(self.folder()) {
            debug!(%cause, "every page of the copy must be checked");
        }
        let next = match open::open_file(&self.path, IfLogMissing::Fail, &durable, None) {
            Ok(opened) => {
                opened.tally.set_free_bytes(free_bytes);
                Current::Open(Arc::new(opened))
            }
            // The next call tries again, and reports the cause.
            Err(_) => Current::Dropped(Weak::new()),
        };
        *self.current() = next;
        Ok(())
    }

    /// Must be called before each write. Until then, a crash can bring back the old file, which needs the log as it is.
    pub(super) fn sync_name(&self) -> Result<(), StoreError> {
        if self.is_renamed.load(Ordering::Acquire) {
            self.guard.check()?;
            let failed = |error: io::Error| StoreError::Io {
                operation: "sync its folder".to_owned(),
                reason: error.to_string(),
            };
            file::sync_folder(self.folder()).map_err(failed)?;
            self.is_renamed.store(false, Ordering::Release);
        }
        Ok(())
    }

    pub(super) fn remove_copy(&self) {
        // Usually, there is no such file.
        let _ = private::remove_file(&self.path.with_file_name(dense_copy::FILE));
    }

    /// Discards an incomplete copy. Returns the threads that still run.
    pub(super) fn stop_shrinking(&self) -> Vec<JoinHandle<()>> {
        let Shrinking { copy, helpers, .. } = std::mem::take(&mut *self.shrinking());
        if copy.is_some() {
            self.remove_copy();
        }
        helpers
    }
}
