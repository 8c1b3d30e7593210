//! What one step of the writer has done, for all that follow the store: the engine, readers of changes, and waiting callers.

use std::sync::Arc;

use super::{ContentChange, DocumentWriter, FormCounts, JsonSnapshot, WriteOutcome, marks};
use crate::Author;
use crate::document::DroppedWrite;
use crate::heads::Heads;
use crate::id::DocId;
use crate::latest::{Lifetime, newest_author};
use crate::shares::ShareNews;
use crate::store::{Action, DocumentChange, IndexChanges, Store, StoreError};
use crate::take::{EvictResult, EvictStep, TakeOrder};

/// The result of one step. Pass all of it on before the next step: the engine and the readers drop or misjudge changes that come
/// after newer ones.
///
/// `C` is a caller that waits for one write, and `G` one that waits for a group.
#[derive(Debug)]
#[must_use]
pub struct CommitReport<C = (), G = ()> {
    /// The input for the engine, if the step concerns it.
    pub event: Option<WriterNews>,
    /// The stored changes in the order of their sequence numbers, each with its author and its content.
    pub changes: Vec<(DocumentChange, Option<Author>, ContentChange)>,
    /// What has changed in the indexes.
    pub indexed: Indexed,
    /// The writes that erasures have dropped.
    pub dropped: Vec<(DocId, DroppedWrite)>,
    /// How many of the changes each form of a document has made.
    pub forms: FormCounts,
    /// The callers whose write has ended.
    pub answers: Vec<(C, WriteOutcome)>,
    /// The callers whose group has ended.
    pub group_answers: Vec<(G, Vec<WriteOutcome>)>,
    /// Work between commits that has failed. No caller hears of it, and the writer tries again.
    pub failure: Option<(Upkeep, StoreError)>,
}

/// What the engine must learn from the writer. Each variant becomes the [`Input`](crate::sync::io::Input) of the same name.
#[derive(Debug)]
pub enum WriterNews {
    /// A commit has finished, with these results.
    Committed(Vec<WriteOutcome>),
    /// Documents with these new heads are in the store, although their commit has failed.
    Unreported(Vec<(DocumentChange, Heads)>),
    /// Documents have left the store, because their time is over or a leaf has dropped them.
    Ended(Vec<DocId>),
    /// The unsent writes have their right dates.
    Dated(u64),
    /// The disk has refused to correct their dates. The writer tries again.
    Undated(u64),
    /// A leaf has used up its share, or has space again.
    Share(ShareNews),
    /// Whether the store takes no further document, because it is full or keeps failing.
    Full(bool),
    /// The writer takes other collections from now on.
    Take(TakeOrder),
    /// A step of an eviction has finished.
    EvictDone(EvictStep, EvictResult),
}

/// Work that the writer does on its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Upkeep {
    /// Building an index.
    Index,
    /// Correcting the dates of rows after the time has changed.
    Dates,
    /// Hiding and removing expired rows.
    Expiry,
}

/// What a commit has changed in the indexes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Indexed {
    /// Documents with changed keys, in the order of their writes.
    pub changes: Vec<(DocId, IndexChanges)>,
    /// Documents that have too many keys for an index since this commit, and the name of the index.
    pub truncated: Vec<(DocId, Arc<str>)>,
    /// Whether the indexes may have changed in other ways, too.
    pub is_incomplete: bool,
}

impl Indexed {
    /// Returns whether the commit has changed nothing in the indexes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.truncated.is_empty() && !self.is_incomplete
    }
}

/// What the last commit has left for its report, besides its outcomes.
#[derive(Debug, Default)]
pub(super) struct CommitDetails {
    pub(super) indexed: Indexed,
    /// For each change, the content before and after.
    pub(super) contents: Vec<ContentChange>,
    pub(super) dropped: Vec<(DocId, DroppedWrite)>,
    pub(super) forms: FormCounts,
}

impl<C, G> CommitReport<C, G> {
    /// Returns the report of a step that has changed no document.
    pub(super) fn of(event: impl Into<Option<WriterNews>>) -> Self {
        Self {
            event: event.into(),
            changes: Vec::new(),
            indexed: Indexed::default(),
            dropped: Vec::new(),
            forms: FormCounts::default(),
            answers: Vec::new(),
            group_answers: Vec::new(),
            failure: None,
        }
    }

    pub(super) fn of_failure(work: Upkeep, cause: StoreError) -> Self {
        Self { failure: Some((work, cause)), ..Self::of(None) }
    }
}

impl DocumentWriter {
    /// Returns the report of the last commit, which has had these outcomes.
    pub fn report<C, G>(&mut self, outcomes: Vec<WriteOutcome>) -> CommitReport<C, G> {
        let CommitDetails { indexed, contents, dropped, forms } = std::mem::take(&mut self.details);
        let stored = outcomes.iter().filter_map(stored_change);
        let changes = stored.zip(contents).map(|((change, by), content)| (change, by, content)).collect();
        CommitReport { changes, indexed, dropped, forms, ..CommitReport::of(WriterNews::Committed(outcomes)) }
    }

    /// Returns the changes of failed commits that the store has nevertheless, once. Returns `None` if there are none, or while the
    /// store cannot be read.
    pub(super) fn report_unreported<C, G>(&mut self, store: &dyn Store) -> Option<CommitReport<C, G>> {
        let found = self.take_unreported(store).ok().filter(|found| !found.is_empty())?;
        let changes =
            found.iter().map(|(change, _)| (change.clone(), None, unknown_content(store, change))).collect();
        let indexed = Indexed { is_incomplete: true, ..Indexed::default() };
        Some(CommitReport { changes, indexed, ..CommitReport::of(WriterNews::Unreported(found)) })
    }
}

fn stored_change(outcome: &WriteOutcome) -> Option<(DocumentChange, Option<Author>)> {
    let written = outcome.result.as_ref().ok()?;
    let change = DocumentChange {
        seq: written.seq?,
        doc: outcome.doc.clone(),
        action: written.action,
        origin: outcome.source.origin(),
        version: written
            .heads
            .version_of_change(written.action == Action::Delete && written.deadline_ms.is_some()),
    };
    Some((change, newest_author(&written.new)))
}

fn unknown_content(store: &dyn Store, change: &DocumentChange) -> ContentChange {
    // The version before is unknown, so this is one that no document has.
    let before = JsonSnapshot::Large(Heads::new(Vec::new()).version());
    let after = match change.action {
        Action::Put => JsonSnapshot::Large(change.version.clone()),
        Action::Delete => JsonSnapshot::Absent,
    };
    // Any of its markers can be new.
    let marker = marks(store, &change.doc).unwrap_or_default().strongest();
    let row = if change.doc.is_row() { store.row(&change.doc).unwrap_or_default() } else { None };
    let deadline_ms = row.and_then(|row| Lifetime::read(&row.bytes)?.deadline_ms);
    ContentChange { before, after, previous: None, is_repair: false, marker, deadline_ms }
}
