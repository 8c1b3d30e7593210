//! Drops a database that has failed, and opens its file again.

use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use peat_mesh_core::store::StoreError;

use super::{Current, RedbStore, failed};
use crate::store::error::OpenError;
use crate::store::open::{self, IfLogMissing};
use crate::store::opened::Opened;

/// Wait after a failure to open the file again.
const REOPEN_EVERY: Duration = Duration::from_secs(1);
/// Longest wait for reads that still use a failed database.
const IN_USE_MAX: Duration = Duration::from_secs(2);
/// Longest wait before the store looks again whether the failed database is closed.
const IN_USE_LOOK: Duration = Duration::from_millis(10);

impl RedbStore {
    /// Returns the database. After a failure, opens the file again.
    pub(super) fn opened(&self, operation: &dyn Fn() -> String) -> Result<Arc<Opened>, StoreError> {
        let until = Instant::now() + IN_USE_MAX;
        let mut current = self.current();
        loop {
            let is_used = match &*current {
                Current::Open(opened) => return Ok(opened.clone()),
                Current::Failed { at, is_full, reason } if at.elapsed() < REOPEN_EVERY => {
                    return Err(failed(operation, *is_full, reason.clone()));
                }
                Current::Closed => return Err(failed(operation, false, "the store is closed".to_owned())),
                Current::Dropped(failed) => failed.strong_count() > 0 && Instant::now() < until,
                Current::Failed { .. } => false,
            };
            if !is_used {
                self.guard.check()?;
                let durable = Arc::clone(&self.durable.lock().unwrap_or_else(PoisonError::into_inner));
                match open::open_file(&self.path, IfLogMissing::Fail, &durable, None) {
                    Ok(opened) => {
                        self.full_disk.note_opened(&opened, &self.path);
                        let opened = Arc::new(opened);
                        *current = Current::Open(opened.clone());
                        self.health.note_checked();
                        return Ok(opened);
                    }
                    Err(OpenError::InUse { .. }) if Instant::now() < until => {}
                    Err(error @ OpenError::InUse { .. }) => {
                        return Err(failed(operation, false, error.to_string()));
                    }
                    Err(error) => {
                        let (is_full, reason) =
                            (matches!(error, OpenError::NoSpace { .. }), error.to_string());
                        self.health.note_unusable(reason.clone());
                        *current = Current::Failed { at: Instant::now(), is_full, reason: reason.clone() };
                        return Err(failed(operation, is_full, reason));
                    }
                }
            }
            let waited = self.unused.wait_timeout(current, IN_USE_LOOK);
            current = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Drops a failed database.
    pub(super) fn drop_failed(&self, opened: &Arc<Opened>, error: &StoreError) {
        let reason = error.to_string();
        self.health.note_dropped();
        if matches!(error, StoreError::Corrupt { .. }) {
            self.health.note_unusable(reason.clone());
        }
        let mut current = self.current();
        if matches!(&*current, Current::Open(open) if Arc::ptr_eq(open, opened)) {
            tracing::warn!(file = %self.path.display(), reason, "Store failed, opening it again");
            *current = Current::Dropped(Arc::downgrade(opened));
        }
    }
}
