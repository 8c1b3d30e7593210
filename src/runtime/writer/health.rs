//! Whether the store takes writes: for the log, and for readiness.

use peat_mesh_core::write::{WriteError, WriteOutcome};
use tracing::{error, info, warn};

use super::WriterThread;

impl WriterThread {
    pub(super) fn has_failed(&self) -> bool {
        self.document_writer.has_failed_commit() || self.problem.borrow().is_some()
    }

    /// Looks whether the disk takes writes again, because clients may wait until the node is ready.
    pub(super) fn recover(&self) {
        if self.problem.borrow().is_some() && self.store.recover().is_ok() {
            info!("Store writes recovered");
            self.problem.send_replace(None);
        }
    }

    /// Logs once when writes begin to fail, and once when they succeed again.
    pub(super) fn note_problems(&self, outcomes: &[WriteOutcome]) {
        let failed = |outcome: &WriteOutcome| match &outcome.result {
            Err(WriteError::Store(error)) => Some(error.to_string()),
            _ => None,
        };
        let reason = outcomes.iter().find_map(failed);
        // Deletes and settings also work on a full disk.
        let worked = outcomes.iter().any(|outcome| matches!(&outcome.result, Ok(done) if done.seq.is_some()))
            && self.store.failure().is_none();
        match (&reason, self.problem.borrow().is_some()) {
            (Some(error), false) => {
                error!("Store write failed, clients get errors until a write succeeds: {error}")
            }
            (None, true) if worked => info!("Store writes recovered"),
            _ => {}
        }
        if reason.is_some() || worked {
            self.problem.send_replace(reason);
        }
        for outcome in outcomes {
            if let Err(error @ WriteError::Damaged { .. }) = &outcome.result {
                warn!("{error}");
            }
        }
    }
}
