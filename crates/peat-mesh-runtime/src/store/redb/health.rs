//! Why the store must not be trusted, for `/ready`. It is known from the moment of a finding, also while the file is being checked.

use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

use peat_mesh_core::store::StoreError;

/// Returns the error for a corrupt page of the database.
pub(super) fn corrupt(path: &Path, reason: &str) -> StoreError {
    StoreError::Corrupt { reason: format!("{}: {reason}", path.display()) }
}

/// The findings of all readers and of the writer.
#[derive(Debug, Default)]
pub(super) struct StoreHealth(Mutex<Findings>);

#[derive(Debug, Default)]
struct Findings {
    unusable: Option<String>,
    invalid: Option<String>,
    has_failed: bool,
}

impl StoreHealth {
    fn findings(&self) -> MutexGuard<'_, Findings> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that the database was dropped after a failure.
    pub(super) fn note_dropped(&self) {
        self.findings().has_failed = true;
    }

    /// Notes a corrupt page, or a file that cannot be opened. This counts until the file has been opened and checked again.
    pub(super) fn note_unusable(&self, reason: String) {
        self.findings().unusable = Some(reason);
    }

    /// Notes an invalid value in an intact page. No check of the file finds it, so it counts until the process ends.
    pub(super) fn note_invalid(&self, reason: String) {
        self.findings().invalid.get_or_insert(reason);
    }

    /// Notes that the file has passed its check.
    pub(super) fn note_checked(&self) {
        self.findings().unusable = None;
    }

    pub(super) fn needs_check(&self) -> bool {
        self.findings().unusable.is_some()
    }

    /// Returns whether the database has ever failed in this process.
    pub(super) fn has_failed(&self) -> bool {
        self.findings().has_failed
    }

    pub(super) fn failure(&self) -> Option<String> {
        let findings = self.findings();
        findings.unusable.clone().or_else(|| findings.invalid.clone())
    }
}
