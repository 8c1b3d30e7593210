//! The checkpoints that the store makes while the writer is idle, and the move to a larger [cache](crate::store::cache) after one.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError, Weak};

use peat_mesh_core::panics;
use peat_mesh_core::store::StoreError;

use super::{Current, RedbStore};
use crate::store::cache::LARGE_STORE_BYTES_MIN;
use crate::store::durable::Durable;
use crate::store::file::disk_bytes;

fn operation() -> String {
    "make a checkpoint".to_owned()
}

impl RedbStore {
    pub(super) fn checkpoint_if_due(&self) -> Result<(), StoreError> {
        if self.is_after_crash.swap(false, Ordering::Relaxed) {
            self.empty_write_buffer()?;
        }
        let is_outgrown = self.with_log(&operation, |opened| {
            let mut log = opened.log();
            if !log.wants_checkpoint() || self.guard.is_lost() {
                return Ok(false);
            }
            opened.make_durable(&mut log)?;
            Ok(opened.cache.is_outgrown(disk_bytes(&self.path)))
        })?;
        if is_outgrown { self.enlarge_cache() } else { Ok(()) }
    }

    /// Makes the long reads after a crash cheaper. Until redb knows that its cache holds no changed page, it searches for one
    /// whenever it reads a page from the file.
    fn empty_write_buffer(&self) -> Result<(), StoreError> {
        if disk_bytes(&self.path) < LARGE_STORE_BYTES_MIN || self.is_short_of_space() || self.guard.is_lost()
        {
            return Ok(());
        }
        // The first checkpoint frees pages, and redb records that in a further commit that is not durable.
        self.with_log(&operation, |opened| (0..2).try_for_each(|_| opened.make_durable(&mut opened.log())))
    }

    /// Closes the database as a stop does, and opens it again. If anything else uses it, this is left to the next checkpoint.
    fn enlarge_cache(&self) -> Result<(), StoreError> {
        let shrinking = self.shrinking();
        if shrinking.is_busy() || self.is_short_of_space() || self.guard.check().is_err() {
            return Ok(());
        }
        let mut current = self.current();
        let opened = match std::mem::replace(&mut *current, Current::Dropped(Weak::new())) {
            Current::Open(opened) => Arc::try_unwrap(opened).map_err(Current::Open),
            other => Err(other),
        };
        let opened = match opened {
            Ok(opened) => opened,
            Err(kept) => {
                *current = kept;
                return Ok(());
            }
        };
        let free_bytes = opened.tally.free_bytes();
        if panics::caught(|| opened.close(self.folder()).is_some()) == Ok(true) {
            // Otherwise, the next opening would assume a failure, and drop the whole file from the page cache.
            *self.durable.lock().unwrap_or_else(PoisonError::into_inner) = Durable::new(&self.guard);
        }
        drop(current);
        self.opened(&|| "open its file with a larger cache".to_owned())?.tally.set_free_bytes(free_bytes);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
