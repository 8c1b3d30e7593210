//! Gives a call the open database, and turns what goes wrong in it into an error of the store.

use std::sync::Arc;

use ::redb::{Database, Error};
use peat_mesh_core::id::DocId;
use peat_mesh_core::panics;
use peat_mesh_core::store::StoreError;

use super::{Fault, Opened, RedbStore, corrupt, failed};
use crate::store::error;
use crate::store::view::{DocumentView, ViewDepth};

/// Work that keeps its result itself. The functions that take it are compiled once, instead of for each of their many callers.
type SharedWork<'a> = &'a mut dyn FnMut(&Opened) -> Result<(), Fault>;

impl RedbStore {
    /// Calls `work` with the database, which has all commits.
    pub(super) fn with<T>(
        &self,
        operation: &dyn Fn() -> String,
        work: impl Fn(&Database) -> Result<T, Fault>,
    ) -> Result<T, StoreError> {
        self.read(operation, |opened| work(opened.database()?))
    }

    /// Calls `work` with the rows of one document.
    pub(super) fn with_doc<T>(
        &self,
        operation: &str,
        doc: &DocId,
        depth: ViewDepth,
        work: impl Fn(&DocumentView<'_>) -> Result<T, Fault>,
    ) -> Result<T, StoreError> {
        let operation = || format!("{operation} {doc}");
        self.read(&operation, |opened| work(&opened.view(doc, depth)?))
    }

    /// Calls `work` with the open database, and again after a failure of the disk.
    pub(super) fn read<T>(
        &self,
        operation: &dyn Fn() -> String,
        work: impl Fn(&Opened) -> Result<T, Fault>,
    ) -> Result<T, StoreError> {
        let mut value = None;
        self.read_shared(operation, &mut |opened| work(opened).map(|found| value = Some(found)))?;
        Ok(produced(value))
    }

    fn read_shared(&self, operation: &dyn Fn() -> String, work: SharedWork<'_>) -> Result<(), StoreError> {
        let mut read = || self.with_log_shared(operation, work);
        // After a failure, for example of a commit on a full disk, the second call opens the database again.
        let result = read().or_else(|error| if is_passing(&error) { read() } else { Err(error) });
        // A full disk gets two attempts of a commit, and each can take a read with it.
        result
            .or_else(|error| if is_passing(&error) && self.is_short_of_space() { read() } else { Err(error) })
    }

    /// Calls `visit` once with the database, which has all commits.
    pub(super) fn visit<T>(
        &self,
        operation: &dyn Fn() -> String,
        visit: impl FnOnce(&Database) -> Result<T, Fault>,
    ) -> Result<T, StoreError> {
        self.with(operation, |_| Ok(()))?;
        self.with_log(operation, |opened| visit(opened.database()?))
    }

    /// Calls `work` with the database and its log. A panic of redb, for example on a corrupt page, becomes an error.
    pub(super) fn with_log<T>(
        &self,
        operation: &dyn Fn() -> String,
        work: impl FnOnce(&Opened) -> Result<T, Fault>,
    ) -> Result<T, StoreError> {
        once(work, |work| self.with_log_shared(operation, work))
    }

    fn with_log_shared(
        &self,
        operation: &dyn Fn() -> String,
        work: SharedWork<'_>,
    ) -> Result<(), StoreError> {
        let opened = self.opened(operation)?;
        let result = self.call_shared(&opened, operation, work);
        if let Some(failed) = Arc::into_inner(opened) {
            drop(failed);
            self.unused.notify_all();
            // A node that is not ready may get no further call. The health has the result of the check.
            if self.health.needs_check() {
                let _ = self.opened(operation);
            }
        }
        result
    }

    pub(super) fn call<T>(
        &self,
        opened: &Arc<Opened>,
        operation: &dyn Fn() -> String,
        work: impl FnOnce(&Opened) -> Result<T, Fault>,
    ) -> Result<T, StoreError> {
        once(work, |work| self.call_shared(opened, operation, work))
    }

    fn call_shared(
        &self,
        opened: &Arc<Opened>,
        operation: &dyn Fn() -> String,
        work: SharedWork<'_>,
    ) -> Result<(), StoreError> {
        let result = panics::caught(|| work(opened));
        if !matches!(result, Ok(Ok(()))) {
            // In a lost folder, the database stays open for a backup. It could never be opened again.
            self.guard.check()?;
        }
        let error = match result {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(fault)) => match (fault.corruption(), fault) {
                (Some(reason), _) => corrupt(&self.path, &reason),
                (None, Fault::Store(error)) => {
                    if matches!(error, StoreError::Corrupt { .. }) {
                        self.health.note_invalid(error.to_string());
                    }
                    return Err(error);
                }
                (None, Fault::Disk(error)) => {
                    return Err(failed(operation, error::is_full(&error), error.to_string()));
                }
                (None, Fault::Redb(error)) => {
                    let is_full = matches!(&error, Error::Io(error) if error::is_full(error));
                    failed(operation, is_full, error.to_string())
                }
            },
            Err(panic) => corrupt(&self.path, &panic),
        };
        self.drop_failed(opened, &error);
        Err(error)
    }
}

/// Passes `work` to `call`, which runs it at most once, and returns its result.
fn once<T>(
    work: impl FnOnce(&Opened) -> Result<T, Fault>,
    call: impl FnOnce(SharedWork<'_>) -> Result<(), StoreError>,
) -> Result<T, StoreError> {
    let (mut work, mut value) = (Some(work), None);
    call(&mut |opened| work.take().map_or(Ok(()), |work| work(opened).map(|found| value = Some(found))))?;
    Ok(produced(value))
}

fn produced<T>(value: Option<T>) -> T {
    value.unwrap_or_else(|| unreachable!("a call succeeds only if its work has produced a value"))
}

/// Returns whether the next call can succeed because it opens the database again.
fn is_passing(error: &StoreError) -> bool {
    matches!(error, StoreError::Full { .. } | StoreError::Io { .. })
}
