//! The log lines of the writer. Each keeps the target under which operators' filters know it.

use peat_mesh_core::DocId;
use peat_mesh_core::limits::OUTGROWN_CHANGES_COUNT;
use peat_mesh_core::store::StoreError;
use peat_mesh_core::take::TakeOrder;
use peat_mesh_core::write::{CommitReport, Source, Upkeep, WriteError, WriterNews};
use tracing::{debug, error, info, warn};

const WRITER: &str = "peat_mesh_runtime::runtime::writer";
const AGING: &str = "peat_mesh_runtime::runtime::writer::aging";
const HEALTH: &str = "peat_mesh_runtime::runtime::writer::health";
const TAKE: &str = "peat_mesh_runtime::runtime::writer::take";

/// Logs what no client hears of.
pub(super) fn report<C, G>(report: &CommitReport<C, G>) {
    match &report.failure {
        // The guard of the folder has logged this.
        Some((_, StoreError::FolderLost { .. })) => {}
        Some((Upkeep::Index, error)) => {
            warn!(target: WRITER, "Cannot build an index, trying again after the next write: {error}")
        }
        Some((Upkeep::Dates, error)) => {
            warn!(target: AGING, "Cannot correct the dates of documents, retrying: {error}")
        }
        Some((Upkeep::Expiry, error)) => {
            warn!(target: AGING, "Cannot remove expired documents, retrying: {error}")
        }
        None => {}
    }
    if let Some(WriterNews::Committed(outcomes)) = &report.event {
        for outcome in outcomes {
            match (&outcome.result, &outcome.source) {
                // The engine reports the changes for which it blames the peer.
                (Err(error @ WriteError::Refused { chunks: None, .. }), Source::Peer { .. })
                | (Err(error @ WriteError::Damaged { .. }), _) => warn!(target: HEALTH, "{error}"),
                _ => {}
            }
        }
    }
    for (change, ..) in report.changes.iter().filter(|(.., content)| content.is_repair) {
        warn!(
            target: WRITER,
            "Repaired {}: dropped the changes that contradict the chosen history, and all edits on top of them",
            change.doc
        );
    }
}

/// Logs that writes have begun to fail for this cause, or with `None`, that they succeed again.
pub(super) fn problem(cause: Option<&StoreError>) {
    match cause {
        Some(StoreError::FolderLost { .. }) => {}
        Some(error) => {
            error!(target: HEALTH, "Store write failed, clients get errors until a write succeeds: {error}")
        }
        None => info!(target: HEALTH, "Store writes recovered"),
    }
}

/// Suggests a collection without history, and returns the advice.
pub(super) fn long_history(doc: &DocId) -> String {
    let name = doc.collection();
    let hint = format!(
        "{doc} has {OUTGROWN_CHANGES_COUNT} changes or more, and keeps all of them. If only its current \
         content matters, use `history: latest`: peat-mesh-node collection copy {name} {name}2 --history \
         latest"
    );
    warn!(target: HEALTH, "Long history: {hint}");
    hint
}

pub(super) fn taking(order: &TakeOrder) {
    info!(target: TAKE, collections = %order.take, is_forced = order.is_forced, "Taking these collections");
}

/// The next write reports a disk that does not work, so this is no warning.
pub(super) fn lost_note(error: &StoreError) {
    debug!(target: AGING, "{error}");
}
