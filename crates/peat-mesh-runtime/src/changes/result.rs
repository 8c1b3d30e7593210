//! The whole result of a live query: its snapshot, its changes, and a new snapshot when the reader cannot continue.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::SystemTime;

use peat_mesh_core::access::AccessSettings;
use peat_mesh_core::limits::SMALL_READ_BYTES_MAX;
use peat_mesh_core::query::{self, MayContinue, QueryError, Selection};
use peat_mesh_core::store::{MemoryClaim, Store, StoredDocument};
use peat_mesh_core::write::has_had_deadlines;
use peat_mesh_core::{Author, DocId};
use tokio::sync::watch;

use super::matching::{MatchingChanges, fits_page};
use super::stream::{ChangeStream, PAGE_CHANGES_COUNT, Streamed};
use super::{LiveDocument, LiveEvent};
use crate::collection::{Filter, hide, read_with_deadline};
use crate::error::ReadError;
use crate::node::Node;
use crate::node::lives::{Cursor, Resume};
use crate::node::reads::in_time;

#[derive(Debug)]
enum LivePhase {
    /// The documents after this id are still to be sent.
    Snapshot(Option<String>),
    /// [`LiveEvent::Ready`] follows the past changes.
    CatchingUp,
    Ready,
}

/// The events of all documents that match.
#[derive(Debug)]
pub(super) struct LiveResult {
    stream: ChangeStream<MatchingChanges>,
    settings: watch::Receiver<Arc<AccessSettings>>,
    /// The condition of the caller.
    wanted: Option<query::Filter>,
    ready: VecDeque<LiveEvent>,
    /// The author of the change that was read last.
    by: Option<Author>,
    phase: LivePhase,
    /// Whether the reader is a window, which reads its documents itself.
    is_for_window: bool,
}

impl LiveResult {
    pub(super) fn open(node: &Node, collection: String, filter: Option<Filter>) -> Result<Self, ReadError> {
        // Before the rule is read, so that a later rule is noticed.
        let settings = node.shared().changes.settings();
        let wanted = filter.map(|filter| filter.parse(node)).transpose()?;
        let stream = ChangeStream::open(
            node,
            Some(collection.clone()),
            MatchingChanges::new(node, collection, wanted.clone())?,
        )?;
        let (ready, phase) = (VecDeque::new(), LivePhase::Snapshot(None));
        Ok(Self { stream, settings, wanted, ready, by: None, phase, is_for_window: false })
    }

    pub(super) fn start(&mut self, since: Option<Resume>, has_snapshot: bool) -> Result<(), ReadError> {
        // A position does not tell what a rule with `now()` showed at its time.
        let resume = |since| if self.is_timed() { Ok(false) } else { self.stream.resume(since) };
        match since.map(resume).transpose()? {
            Some(true) => self.catch_up(),
            Some(false) => self.ready.push_back(LiveEvent::Reset),
            None if has_snapshot => {}
            None => self.report_ready(),
        }
        Ok(())
    }

    /// Starts with the next change. A position does not tell which documents a window had, so its reader cannot continue.
    pub(super) fn start_for_window(&mut self, is_resumed: bool) {
        self.is_for_window = true;
        self.ready.extend(is_resumed.then_some(LiveEvent::Reset));
        self.report_ready();
    }

    pub(super) fn node(&self) -> &Node {
        &self.stream.node
    }

    pub(super) fn collection(&self) -> &str {
        &self.stream.subscription.selection.collection
    }

    /// Returns the documents that are both wanted and readable now.
    pub(super) fn selection(&self) -> Selection {
        let MatchingChanges { selection, sight, .. } = &self.stream.subscription;
        sight.timed.as_ref().map_or_else(|| selection.clone(), |timed| timed.at(self.node().now_ms()).1)
    }

    /// Returns whether the rule depends on the time. Then an event must pass [`Self::shows_now`] or [`Self::is_hidden`] before
    /// a reader gets it.
    pub(super) fn is_timed(&self) -> bool {
        self.stream.subscription.sight.timed.is_some()
    }

    /// Returns whether the rule still shows a document that it showed when the document was read. Cancel safe.
    pub(super) async fn shows_now(&self, doc: &DocId, json: &str) -> Result<bool, ReadError> {
        if self.is_timed() { self.node().rule_shows(doc, json).await } else { Ok(true) }
    }

    /// Returns whether the last event has an id that only a reader with the document may learn.
    pub(super) fn is_hidden(&self, event: &LiveEvent) -> bool {
        matches!(event, LiveEvent::Leave(_, cursor) if self.stream.subscription.hidden_seq == Some(cursor.seq()))
    }

    /// Returns a document if it is in the result, and the query has passed its last change. Cancel safe.
    pub(super) async fn settled_document(&self, doc: DocId) -> Result<Option<LiveDocument>, ReadError> {
        let (selection, sent_seq) = (self.selection(), self.stream.seq());
        let read = move |store: &dyn Store, may_continue: MayContinue<'_>| {
            let (Some(stored), expires_at) = read_with_deadline(store, &doc)? else { return Ok(None) };
            let seq = match doc.is_row() {
                true => store.row(&doc)?.map(|row| row.seq),
                false => store.record(&doc)?.map(|record| record.seq),
            };
            if seq.is_none_or(|seq| seq > sent_seq) {
                return Ok(None);
            }
            store.claim(MemoryClaim::Kept(stored.json.len()))?;
            let may_continue = RefCell::new(may_continue);
            let matches = selection.matches_while(doc.key(), &stored.json, &|| may_continue.borrow_mut()(0));
            let matches = matches.ok_or(QueryError::Stopped { documents_read: None, index: None })?;
            Ok(matches.then(|| without_change(stored, expires_at)))
        };
        self.query(read).await
    }

    pub(super) fn cursor(&self) -> Cursor {
        self.stream.cursor()
    }

    /// Runs a query of the caller. Its error reveals nothing about hidden documents.
    pub(super) async fn query<T: Send + 'static>(
        &self,
        read: impl Fn(&dyn Store, MayContinue<'_>) -> Result<T, QueryError> + Send + 'static,
    ) -> Result<T, ReadError> {
        in_time(self.node(), read).await.map_err(|error| hide(self.is_restricted(), error))
    }

    pub(super) fn is_in_snapshot(&self) -> bool {
        matches!(self.phase, LivePhase::Snapshot(_))
    }

    fn is_restricted(&self) -> bool {
        self.stream.subscription.sight.readable.is_some()
    }

    /// Waits for the next event. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<LiveEvent, ReadError> {
        loop {
            if let Some(event) = self.try_next()? {
                return Ok(event);
            }
            let mut settings = self.settings.clone();
            tokio::select! {
                biased;
                // The next round looks at the new settings.
                Ok(()) = settings.changed() => {}
                read = self.read() => read?,
            }
        }
    }

    /// Returns an event that was read already, or [`LiveEvent::Reset`] after a new rule.
    pub(super) fn try_next(&mut self) -> Result<Option<LiveEvent>, ReadError> {
        if self.settings.has_changed().unwrap_or_default() {
            self.settings.mark_unchanged();
            if !self.stream.subscription.sight.is_current(self.node())? {
                self.reset()?;
            }
        }
        while let Some(event) = self.ready.pop_front() {
            if let LiveEvent::Enter(found, _) | LiveEvent::Update(found, _) = &event
                && self.stream.node.is_erased_since(self.stream.seq(), &found.doc, &found.version)?
            {
                continue;
            }
            return Ok(Some(event));
        }
        Ok(None)
    }

    pub(super) fn by(&self) -> Option<&str> {
        self.by.as_ref().map(Author::as_str)
    }

    pub(super) fn has_expired(&self, event: &LiveEvent) -> bool {
        matches!(event, LiveEvent::Leave(_, cursor) if self.stream.subscription.expired.contains(&cursor.seq()))
    }

    pub(super) fn is_erased(&self, event: &LiveEvent) -> bool {
        matches!(event, LiveEvent::Leave(_, cursor) if self.stream.subscription.erased.contains(&cursor.seq()))
    }

    /// Begins again with a new snapshot.
    pub(super) fn reset(&mut self) -> Result<(), ReadError> {
        let (node, collection) = (&self.stream.node, self.collection().to_owned());
        self.stream = ChangeStream::open(
            node,
            Some(collection.clone()),
            MatchingChanges::new(node, collection, self.wanted.clone())?,
        )?;
        self.ready = VecDeque::from([LiveEvent::Reset]);
        self.by = None;
        self.phase = LivePhase::Snapshot(None);
        if self.is_for_window {
            self.report_ready();
        }
        Ok(())
    }

    fn catch_up(&mut self) {
        self.stream.catch_up();
        self.phase = LivePhase::CatchingUp;
    }

    fn report_ready(&mut self) {
        self.ready.push_back(LiveEvent::Ready(self.stream.cursor()));
        self.phase = LivePhase::Ready;
    }

    /// Adds events to `ready`. Cancel safe.
    async fn read(&mut self) -> Result<(), ReadError> {
        self.by = None;
        if let LivePhase::Snapshot(after) = &self.phase {
            return self.read_snapshot(after.clone()).await;
        }
        match self.stream.next().await? {
            Streamed::Item((LiveEvent::Reset, _)) | Streamed::Lost => self.reset()?,
            Streamed::Item((mut event, by)) => {
                if let LiveEvent::Update(_, cursor) | LiveEvent::Leave(_, cursor) = &mut event {
                    // Only the stream knows when the reader began.
                    *cursor = self.stream.cursor();
                }
                self.ready.push_back(event);
                self.by = by;
            }
            Streamed::CaughtUp if matches!(self.phase, LivePhase::CatchingUp) => self.report_ready(),
            Streamed::CaughtUp | Streamed::FellBehind => {}
        }
        Ok(())
    }

    async fn read_snapshot(&mut self, after: Option<String>) -> Result<(), ReadError> {
        let selection = self.selection();
        let read = move |store: &dyn Store, may_continue: MayContinue<'_>| {
            let (mut documents, mut bytes, mut next) = (Vec::<StoredDocument>::new(), 0, None);
            selection.for_each(store, after.as_deref(), may_continue, &mut |stored| {
                let is_full = documents.len() == PAGE_CHANGES_COUNT || !fits_page(bytes, &stored);
                if !is_full {
                    bytes += stored.json.len();
                    documents.push(stored);
                }
                if !is_full && bytes <= SMALL_READ_BYTES_MAX {
                    return ControlFlow::Continue(());
                }
                next = documents.last().map(|last| last.doc.key().to_owned());
                ControlFlow::Break(())
            })?;
            store.claim(MemoryClaim::Kept(bytes))?;
            Ok((add_deadlines(store, &selection, documents, may_continue)?, next))
        };
        let (documents, next) = self.query(read).await?;
        self.ready.extend(documents.into_iter().map(|document| LiveEvent::Enter(document, None)));
        match next {
            Some(next) => self.phase = LivePhase::Snapshot(Some(next)),
            // The change index does not tell which documents the caller could read before. The registration does.
            None if self.is_restricted() => self.report_ready(),
            // Documents may have changed after they were read.
            None => self.catch_up(),
        }
        Ok(())
    }
}

/// Adds the deadlines to a page of a snapshot. If a document has changed meanwhile, its old deadline is gone, so the page gets the
/// new version.
fn add_deadlines(
    store: &dyn Store,
    selection: &Selection,
    page: Vec<StoredDocument>,
    may_continue: MayContinue<'_>,
) -> Result<Vec<LiveDocument>, QueryError> {
    // The writer stores this note before the first deadline, so it must be read after the page.
    let can_expire = match page.first() {
        Some(first) => first.doc.is_row() && has_had_deadlines(store, first.doc.keyspace())?,
        None => false,
    };
    if !can_expire {
        return Ok(page.into_iter().map(|stored| without_change(stored, None)).collect());
    }
    let (mut documents, may_continue) = (Vec::with_capacity(page.len()), RefCell::new(may_continue));
    for listed in page {
        let (Some(stored), expires_at) = read_with_deadline(store, &listed.doc)? else { continue };
        if stored.version != listed.version {
            store.claim(MemoryClaim::Kept(stored.json.len().saturating_sub(listed.json.len())))?;
            let matches =
                selection.matches_while(stored.doc.key(), &stored.json, &|| may_continue.borrow_mut()(0));
            if !matches.ok_or(QueryError::Stopped { documents_read: None, index: None })? {
                continue;
            }
        }
        documents.push(without_change(stored, expires_at));
    }
    Ok(documents)
}

fn without_change(
    StoredDocument { doc, version, json }: StoredDocument,
    expires_at: Option<SystemTime>,
) -> LiveDocument {
    LiveDocument {
        doc: doc.into_public(),
        version,
        previous: None,
        json,
        expires_at,
        origin: None,
        index: None,
    }
}
