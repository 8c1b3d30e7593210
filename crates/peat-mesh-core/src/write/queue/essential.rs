//! Deletes and settings, for which a full disk has space. If their commit fails because of other writes, they get another one.

use crate::store::StoreError;
use crate::write::{WriteError, WriteOutcome, WriteRequest};

/// Returns whether a full disk has refused a commit that had both essential writes and others.
pub(super) fn are_due(requests: &[WriteRequest], outcomes: &[WriteOutcome]) -> bool {
    let refused = || requests.iter().zip(outcomes).filter(|(_, outcome)| is_refused(outcome));
    refused().any(|(request, _)| request.is_essential())
        && refused().any(|(request, _)| !request.is_essential())
        && !outcomes.iter().any(WriteOutcome::is_stored)
}

/// Returns whether a write belongs into the second commit.
pub(super) fn is_due(request: &WriteRequest, outcome: &WriteOutcome) -> bool {
    is_refused(outcome) && request.is_essential()
}

/// Returns the answer for a client. If its write has failed a second time, that has the error of the `first` commit. The write may
/// have depended on one that is gone now, but peers may already have both, so its client must not be told that it had no effect.
pub(super) fn answer(outcome: &WriteOutcome, first: Option<&WriteError>) -> WriteOutcome {
    let result = outcome.result.clone().map_err(|error| first.cloned().unwrap_or(error));
    WriteOutcome { doc: outcome.doc.clone(), source: outcome.source.clone(), result }
}

fn is_refused(outcome: &WriteOutcome) -> bool {
    matches!(&outcome.result, Err(WriteError::Store(StoreError::Full { .. })))
}
