//! Commits access settings before the other writes of their turn.
//!
//! Clients read the store at any time, but a new rule applies only once its commit is reported. In one commit with its rule, a
//! document would be open to them in between.

use std::collections::BTreeSet;

use super::batch::WriteBatch;
use super::{QueueRule, StepContext, TurnStep, WriteQueue};
use crate::access::RULES;
use crate::id::DocId;
use crate::settings::SettingKind;
use crate::write::{CommitReport, Source, WriteError, WriteOutcome, WriteRequest, WriterNews};

pub(super) fn commits_first(request: &WriteRequest) -> bool {
    SettingKind::of(request.doc.collection()).is_some_and(SettingKind::commits_first)
}

/// Returns the first step of a turn with this batch.
pub(super) fn first<C, G>(mut batch: WriteBatch<C>, omitted: Option<QueueRule>) -> TurnStep<C, G> {
    let has_both = batch.requests.iter().any(commits_first) && !batch.requests.iter().all(commits_first);
    if !has_both || omitted == Some(QueueRule::SettingsFirst) {
        return TurnStep::Batch(batch);
    }
    TurnStep::Settings { settings: batch.extract(commits_first), others: batch }
}

impl<C, G> WriteQueue<C, G> {
    /// Commits the settings, and plans the commit of the other writes. Documents of peers whose rule is not stored fail, and the
    /// next reconciliation brings them again.
    pub(super) fn commit_settings(
        &mut self,
        cx: &mut StepContext<'_>,
        settings: WriteBatch<C>,
        mut others: WriteBatch<C>,
    ) -> Option<CommitReport<C, G>> {
        let mut rules: Vec<DocId> = settings.requests.iter().map(|request| request.doc.clone()).collect();
        let report = self.commit_batch(cx, settings)?;
        let outcomes =
            if let Some(WriterNews::Committed(outcomes)) = &report.event { &outcomes[..] } else { &[] };
        let refused: BTreeSet<&DocId> =
            outcomes.iter().filter(|it| it.result.is_err()).map(|it| &it.doc).collect();
        // A rule waits only behind a slow group that writes it, too.
        rules.retain(|rule| {
            rule.collection() == RULES && (refused.contains(rule) || self.writer.is_held(rule))
        });
        let failed: BTreeSet<&str> = rules.iter().map(DocId::key).collect();
        let unruled = others
            .extract(|request| request.source != Source::Client && failed.contains(request.doc.collection()));
        self.turn.push_front(TurnStep::Batch(others));
        if !unruled.requests.is_empty() {
            let refuse = |WriteRequest { doc, source, .. }| WriteOutcome {
                result: Err(WriteError::Unruled { doc: doc.clone() }),
                doc,
                source,
            };
            self.turn.push_front(TurnStep::Tell(WriterNews::Committed(
                unruled.requests.into_iter().map(refuse).collect(),
            )));
        }
        Some(report)
    }
}
