//! Whether the store takes writes, and whether a history grows too long: for the log, and for readiness.

use peat_mesh_core::limits::OUTGROWN_CHANGES_COUNT;
use peat_mesh_core::store::StoreError;
use peat_mesh_core::write::{Source, WriteError, WriteOutcome};
use tracing::{error, info, warn};

use super::WriterThread;

impl WriterThread {
    pub(super) fn has_failed(&self) -> bool {
        self.document_writer.has_failed_commit() || self.problem.borrow().is_some()
    }

    /// Looks whether the disk takes writes again, because clients may wait until the node is ready.
    pub(super) fn recover(&self) {
        if self.problem.borrow().is_some() && self.store.recover().is_ok() {
            self.set_problem(None);
        }
    }

    /// Suggests a collection without history, once.
    pub(super) fn note_outgrown(&self) {
        let Some(doc) = self.document_writer.outgrown() else { return };
        self.progress.history_hint.get_or_init(|| {
            let name = doc.collection();
            let hint = format!(
                "{doc} has {OUTGROWN_CHANGES_COUNT} changes or more, and keeps all of them. If only its present content matters, \
                 `history: latest` would fit: peat-mesh-node collection copy {name} {name}2 --history latest"
            );
            warn!("Long history: {hint}");
            hint
        });
    }

    /// Logs once when writes begin to fail, and once when they succeed again. `/ready` changes before the line is logged.
    fn set_problem(&self, reason: Option<String>) {
        match (self.problem.send_replace(reason.clone()), reason) {
            (None, Some(error)) => {
                error!("Store write failed, clients get errors until a write succeeds: {error}")
            }
            (Some(_), None) => info!("Store writes recovered"),
            _ => {}
        }
    }

    /// Notes whether the store has taken these writes, and logs those that no client hears of.
    pub(super) fn note_problems(&self, outcomes: &[WriteOutcome]) {
        let failed = |outcome: &WriteOutcome| match &outcome.result {
            // The node stays ready, so that deletes still reach it.
            Err(WriteError::Store(StoreError::Limit { .. })) => None,
            Err(WriteError::Store(error)) => Some(error.to_string()),
            _ => None,
        };
        let reason = outcomes.iter().find_map(failed);
        // Deletes and settings also work on a full disk.
        let worked = outcomes.iter().any(|outcome| matches!(&outcome.result, Ok(done) if done.seq.is_some()))
            && self.store.failure().is_none();
        if reason.is_some() || worked {
            self.set_problem(reason);
        }
        for outcome in outcomes {
            match (&outcome.result, &outcome.source) {
                // The engine reports the changes for which it blames the peer.
                (Err(error @ WriteError::Refused { chunks: None, .. }), Source::Peer { .. })
                | (Err(error @ WriteError::Damaged { .. }), _) => warn!("{error}"),
                _ => {}
            }
        }
    }
}
