//! Notices which [features](Feature) take effect in a commit, and when the nodes have last changed.

use peat_mesh_core::document::Marks;
use peat_mesh_core::latest::heads_of;
use peat_mesh_core::store::Action;
use peat_mesh_core::write::{Committed, Source, WriteError, WriteOp, WriteOutcome, WriteRequest, WriterNews};

use super::{ClockKind, World};
use crate::feature::Feature;
use crate::site::{Site, SiteReport};

/// A clock that is behind by less is as good as one that NTP keeps right, in milliseconds.
const BEHIND_MS_MIN: i64 = 3_000;
/// The writer repeats its own work this long after a failed commit, in milliseconds.
const RETRY_MS: u64 = 5_000;

impl World {
    /// Must be called with the requests of each commit, and the outcomes that they have if it succeeds.
    pub(super) fn note_requests(&mut self, site: Site, jobs: &[WriteRequest], outcomes: &[WriteOutcome]) {
        let machine = &self.machines[site.0];
        for (job, WriteOutcome { doc, source, result }) in jobs.iter().zip(outcomes) {
            let Some(written) = result.as_ref().ok().filter(|it| it.seq.is_some()) else { continue };
            let is_own = *source == Source::Client && job.work != WriteOp::Expire;
            let is_slow = is_own && doc.is_row() && machine.clock_error_ms < -BEHIND_MS_MIN;
            let has_diverged = match &job.work {
                WriteOp::Merge(theirs) if doc.is_row() => written.heads != heads_of(theirs),
                _ => written.heads.as_slice().len() > 1,
            };
            let effects = [
                (Feature::Delete, is_own && job.work == WriteOp::Delete),
                (Feature::Divergence, !is_own && has_diverged && written.action == Action::Put),
                (Feature::WriteOnly, is_own && !machine.client_rights.may_read_document(doc)),
                (Feature::StoppedClock, is_slow && machine.clock.kind == ClockKind::Stopping),
                (Feature::ForgottenClock, is_slow && machine.clock.kind == ClockKind::Forgetting),
                (Feature::Purge, is_own && !doc.is_row() && !Marks::of(&written.new).is_empty()),
            ];
            self.features.extend(effects.into_iter().filter(|(_, has_effect)| *has_effect).map(|(it, _)| it));
        }
    }

    /// Must be called with the result of each step of a writer.
    pub(super) fn note_news(&mut self, site: Site, report: &SiteReport) {
        if report.failure.is_some() {
            self.changed_ms = self.now_ms() + RETRY_MS;
        }
        let Some(process) = &mut self.machines[site.0].process else { return };
        let has_changed = match &report.event {
            Some(WriterNews::Committed(outcomes)) => {
                let is_full =
                    |it: &WriteOutcome| matches!(&it.result, Err(WriteError::Store(it)) if it.is_full());
                process.has_rejected |= outcomes.iter().any(|it| is_full(it) && it.source != Source::Client);
                self.features.extend(outcomes.iter().any(is_full).then_some(Feature::FullDisk));
                // Hiding a row doesn't change its bytes.
                let is_hidden =
                    |it: &Committed| it.seq.is_some() && it.action == Action::Delete && it.new.is_empty();
                let has_expired =
                    outcomes.iter().any(|it| it.doc.is_row() && it.result.as_ref().is_ok_and(is_hidden));
                self.features.extend(has_expired.then_some(Feature::Expiry));
                if outcomes.iter().any(|it| matches!(it.result, Err(WriteError::Store(_)))) {
                    self.changed_ms = self.now_ms() + RETRY_MS;
                }
                outcomes.iter().any(WriteOutcome::is_stored)
            }
            Some(WriterNews::Full(false)) => std::mem::take(&mut process.has_rejected),
            Some(WriterNews::Ended(_) | WriterNews::Unreported(_)) => true,
            _ => false,
        };
        if has_changed {
            self.changed_ms = self.changed_ms.max(self.now_ms());
        }
    }
}
