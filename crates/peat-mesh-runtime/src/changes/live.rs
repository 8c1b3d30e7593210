//! Live queries: the documents that match a filter, and then every change of this result.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::IntoFuture;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use peat_mesh_core::access::{AccessSettings, Rule};
use peat_mesh_core::limits::SMALL_READ_BYTES_MAX;
use peat_mesh_core::query::{self, LiveAction, MayContinue, QueryError, Selection};
use peat_mesh_core::store::{MemoryClaim, Store, StoredDocument};
use peat_mesh_core::{Author, DocId, Version};
use tokio::sync::watch;

use super::author_of;
use super::stream::{ChangeStream, PAGE_CHANGES_COUNT, PastPage, Streamed, Subscription};
use crate::access::Readable;
use crate::collection::{Filter, both, hide};
use crate::error::ReadError;
use crate::node::Node;
use crate::node::dispatcher::{Registration, Signal, SignalJson};
use crate::node::lives::{Cursor, Resume};
use crate::node::reads::in_time;
use crate::{Action, DocumentChange, Origin};

/// Time after which a read of the change index ends if it has found something, in milliseconds.
const INDEX_MS_TARGET: u64 = 100;

/// An item of [`Live`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum LiveEvent {
    /// The document matches now. Also used for the documents of the snapshot, which have no cursor.
    Enter(LiveDocument, Option<Cursor>),
    /// The document has changed, and still matches. The reader may not know it yet, if the stream has continued.
    Update(LiveDocument, Cursor),
    /// The document does not match any more. It may never have, if it [is erased](Live::is_erased) or the stream has continued.
    Leave(DocId, Cursor),
    /// The reader has everything up to this position: the snapshot, or the changes since its position. From here on, each change
    /// is reported as what it means for the result.
    Ready(Cursor),
    /// All changes up to this position are sent. Save it to continue from there.
    Position(Cursor),
    /// The stream cannot continue, because the position is unknown, or documents have vanished without a change.
    /// Discard all documents; a new snapshot follows.
    Reset,
}

/// A document that matches a live query.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LiveDocument {
    /// The address.
    pub doc: DocId,
    /// The version.
    pub version: Version,
    /// The version that this node had before. `None` for new documents and past changes, and if the content is newer than `version`.
    pub previous: Option<Version>,
    /// The content as JSON text.
    pub json: String,
    /// The sender of the change; `None` in a snapshot.
    pub origin: Option<Origin>,
}

/// Opens a live query when awaited.
#[derive(Debug)]
#[must_use = "the query opens when this is awaited"]
pub struct LiveRequest {
    node: Node,
    collection: String,
    filter: Option<Filter>,
    since: Option<Resume>,
    has_snapshot: bool,
}

impl LiveRequest {
    pub(crate) fn new(node: Node, collection: String) -> Self {
        Self { node, collection, filter: None, since: None, has_snapshot: true }
    }

    /// Selects the documents that match a condition. `now()` is the time at which the stream opens.
    pub fn filter(mut self, filter: impl Into<Filter>) -> Self {
        self.filter = Some(filter.into());
        self
    }

    /// Continues after a saved position, without a snapshot. Every document that has changed since then and does not match is
    /// reported as [`LiveEvent::Leave`], whether the reader has it or not.
    pub fn since(mut self, cursor: impl Into<Option<Cursor>>) -> Self {
        self.since = cursor.into().map(Resume::Cursor);
        self
    }

    /// Continues after a sequence number of this node's current store, like [`LiveRequest::since`].
    pub fn since_seq(self, seq: u64) -> Self {
        Self { since: Some(Resume::Seq(seq)), ..self }
    }

    /// Starts with the next change instead of the present documents.
    pub fn without_snapshot(mut self) -> Self {
        self.has_snapshot = false;
        self
    }

    fn open(self) -> Result<Live, ReadError> {
        let Self { node, collection, filter, since, has_snapshot } = self;
        // Before the rule is read, so that a later rule is noticed.
        let settings = node.shared().changes.settings();
        let wanted = filter.map(|filter| filter.parse(&node)).transpose()?;
        let stream = ChangeStream::open(
            &node,
            Some(collection.clone()),
            MatchingChanges::new(&node, collection, wanted.clone())?,
        )?;
        let mut live = Live {
            stream,
            settings,
            wanted,
            ready: VecDeque::new(),
            by: None,
            phase: LivePhase::Snapshot(None),
        };
        match since.map(|since| live.stream.resume(since)).transpose()? {
            Some(true) => live.catch_up(),
            Some(false) => live.ready.push_back(LiveEvent::Reset),
            None if has_snapshot => {}
            None => live.report_ready(),
        }
        Ok(live)
    }
}

impl IntoFuture for LiveRequest {
    type Output = Result<Live, ReadError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async { self.open() })
    }
}

#[derive(Debug)]
enum LivePhase {
    /// The documents after this id are still to be sent.
    Snapshot(Option<String>),
    /// [`LiveEvent::Ready`] follows the past changes.
    CatchingUp,
    Ready,
}

/// A live query: a stream of the documents that match, and of every change of this result.
#[derive(Debug)]
pub struct Live {
    stream: ChangeStream<MatchingChanges>,
    settings: watch::Receiver<Arc<AccessSettings>>,
    /// The condition of the caller.
    wanted: Option<query::Filter>,
    ready: VecDeque<LiveEvent>,
    /// The author of the change that was read last.
    by: Option<Author>,
    phase: LivePhase,
}

impl Live {
    /// Waits for the next event. Returns `None` when the node stops. Cancel safe.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub async fn next(&mut self) -> Result<Option<LiveEvent>, ReadError> {
        let stopping = self.stream.node.stopping();
        loop {
            if self.settings.has_changed().unwrap_or_default() {
                self.settings.mark_unchanged();
                self.check_rule()?;
            }
            if let Some(event) = self.ready.pop_front() {
                if let LiveEvent::Enter(found, _) | LiveEvent::Update(found, _) = &event
                    && self.stream.node.is_erased_since(self.stream.seq(), &found.doc, &found.version)?
                {
                    continue;
                }
                return Ok(Some(event));
            }
            let mut settings = self.settings.clone();
            tokio::select! {
                biased;
                () = stopping.cancelled() => return Ok(None),
                // The next round looks at the new settings.
                Ok(()) = settings.changed() => {}
                read = self.read() => read?,
            }
        }
    }

    /// Returns who made the change of the last event, as [`Changes::by`](crate::Changes::by) does. `None` in a snapshot.
    #[must_use]
    pub fn by(&self) -> Option<&str> {
        self.by.as_ref().map(Author::as_str)
    }

    /// Returns whether the last event of [`Live::next`] is a [`LiveEvent::Leave`] because the deadline of the document has passed.
    #[must_use]
    pub fn has_expired(&self, event: &LiveEvent) -> bool {
        matches!(event, LiveEvent::Leave(_, cursor) if self.stream.subscription.expired.contains(&cursor.seq()))
    }

    /// Returns whether the last event of [`Live::next`] is a [`LiveEvent::Leave`] because of an [erasure](crate::Changes::is_erased).
    #[must_use]
    pub fn is_erased(&self, event: &LiveEvent) -> bool {
        matches!(event, LiveEvent::Leave(_, cursor) if self.stream.subscription.erased.contains(&cursor.seq()))
    }

    /// Begins again if the caller can read other documents than before.
    fn check_rule(&mut self) -> Result<(), ReadError> {
        let MatchingChanges { selection, readable, .. } = &self.stream.subscription;
        if self.stream.node.readable(&selection.collection)? == *readable { Ok(()) } else { self.reset() }
    }

    /// Begins again with a new snapshot.
    fn reset(&mut self) -> Result<(), ReadError> {
        let (node, collection) = (&self.stream.node, self.stream.subscription.selection.collection.clone());
        self.stream = ChangeStream::open(
            node,
            Some(collection.clone()),
            MatchingChanges::new(node, collection, self.wanted.clone())?,
        )?;
        self.ready = VecDeque::from([LiveEvent::Reset]);
        self.by = None;
        self.phase = LivePhase::Snapshot(None);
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
        let MatchingChanges { selection, readable, .. } = &self.stream.subscription;
        let (selection, is_restricted) = (selection.clone(), readable.is_some());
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
            Ok((documents, next))
        };
        let page = in_time(&self.stream.node, read).await;
        let (documents, next) = page.map_err(|error| hide(is_restricted, error))?;
        let enter = |StoredDocument { doc, version, json }| {
            LiveEvent::Enter(
                LiveDocument { doc: doc.into_public(), version, previous: None, json, origin: None },
                None,
            )
        };
        self.ready.extend(documents.into_iter().map(enter));
        match next {
            Some(next) => self.phase = LivePhase::Snapshot(Some(next)),
            // The change index does not tell which documents the caller could read before. The registration does.
            None if is_restricted => self.report_ready(),
            // Documents may have changed after they were read.
            None => self.catch_up(),
        }
        Ok(())
    }
}

/// Returns whether a document can join a page that has this many bytes. A page waits for its reader without a lease, so it is
/// small, or has only one document, which the reader gets at once.
fn fits_page(bytes: usize, stored: &StoredDocument) -> bool {
    bytes == 0 || bytes + stored.json.len() <= SMALL_READ_BYTES_MAX
}

/// The changes that concern a query.
#[derive(Debug)]
struct MatchingChanges {
    /// The documents that the caller can read.
    readable: Readable,
    /// The documents that are both wanted and readable.
    selection: Selection,
    registration: Registration,
    /// A signal that waits for the memory for its document.
    received: Option<Signal>,
    /// The sequence numbers of the expiries among the changes that were read last.
    expired: Vec<u64>,
    /// Those of the erasures.
    erased: Vec<u64>,
}

impl MatchingChanges {
    fn new(node: &Node, collection: String, wanted: Option<query::Filter>) -> Result<Self, ReadError> {
        let readable = node.readable(&collection)?;
        let filter = node.within_part(&collection, both(readable.clone(), wanted));
        let selection = Selection { collection, filter };
        let registration = node.shared().live.register(node, selection.clone(), readable.clone());
        Ok(Self {
            readable,
            selection,
            registration,
            received: None,
            expired: Vec::new(),
            erased: Vec::new(),
        })
    }

    /// Waits for a signal, and for the memory for a copy of its document. `None`: changes were missed. Cancel safe.
    async fn next_signal(&mut self, node: &Node) -> Option<(Signal, Option<Arc<str>>)> {
        if self.received.is_none() {
            self.received = self.registration.signals.recv().await;
        }
        let bytes = self.received.as_ref()?.json().map_or(0, SignalJson::bytes);
        let lease = node.lease(bytes).await;
        let signal = self.received.take()?;
        let json = match signal.json() {
            Some(json) => Some(json.text()?),
            None => None,
        };
        node.keep_answer(lease.ok()?);
        Some((signal, json))
    }
}

impl Subscription for MatchingChanges {
    type Item = (LiveEvent, Option<Author>);

    /// Reads for a short time only, so that other queries of the client get their turn.
    async fn past(&mut self, node: &Node, at: u64) -> Result<PastPage<Self::Item>, ReadError> {
        let (selection, readable) = (self.selection.clone(), self.readable.clone());
        let rule = Rule::address(&selection.collection).ok().filter(|_| readable.is_some());
        let has_rows = node.shared().changes.has_rows(&selection.collection);
        let publisher = Arc::clone(&node.shared().changes);
        let read = move |store: &dyn Store, may_continue: MayContinue<'_>| {
            let until = Instant::now() + Duration::from_millis(INDEX_MS_TARGET);
            let changes = store.changes_since(at, PAGE_CHANGES_COUNT)?;
            let (mut is_last, mut last, mut found) = (changes.len() < PAGE_CHANGES_COUNT, at, Vec::new());
            let may_continue = RefCell::new(may_continue);
            let may_continue = || may_continue.borrow_mut()(0);
            let stopped = || QueryError::Stopped { documents_read: None, index: None };
            let mut erased = Vec::new();
            let mut bytes = 0;
            for change in changes {
                if Instant::now() >= until && last > at || bytes > SMALL_READ_BYTES_MAX {
                    is_last = false;
                    break;
                }
                // Under the rule before, the reader got other documents.
                if rule.as_ref() == Some(&change.doc) {
                    return Ok(None);
                }
                let before = std::mem::replace(&mut last, change.seq);
                if change.doc.collection() != selection.collection || change.doc.is_row() != has_rows {
                    continue;
                }
                let is_erasure =
                    change.action == Action::Delete && publisher.erasures.was_erased(store, &change.doc)?;
                if is_erasure && !selection.admits_id(&change.doc) {
                    continue;
                }
                let stored = store.document(&change.doc)?;
                let matches = |filter: &query::Filter, stored: &StoredDocument| {
                    let matches = filter.matches_json_while(stored.doc.key(), &stored.json, &may_continue);
                    matches.ok_or_else(stopped)
                };
                if let Some(readable) = &readable
                    && !(is_erasure && readable.known_for_id(change.doc.key()) == Some(true))
                    && !matches!(&stored, Some(stored) if matches(readable, stored)?)
                {
                    return Ok(None);
                }
                let stored = match (stored, &selection.filter) {
                    (Some(stored), Some(filter)) => matches(filter, &stored)?.then_some(stored),
                    (stored, _) => stored,
                };
                if let Some(stored) = &stored {
                    // Deletes have no bytes, but must not wait before a large document either.
                    if !fits_page(bytes.max(found.len()), stored) {
                        (is_last, last) = (false, before);
                        break;
                    }
                    bytes += stored.json.len();
                    store.claim(MemoryClaim::Kept(stored.json.len()))?;
                }
                if is_erasure {
                    erased.push(change.seq);
                }
                found.push((author_of(store, &change)?, change, stored));
            }
            Ok(Some((found, erased, is_last, last)))
        };
        let Some((found, erased, is_last, end)) = in_time(node, read).await? else {
            // To report that this document has left the result could reveal an id that the caller has never seen.
            return Ok(PastPage {
                items: [(at + 1, (LiveEvent::Reset, None))].into(),
                end: at,
                is_last: false,
            });
        };
        self.erased = erased;
        self.expired = found
            .iter()
            .filter(|(_, change, _)| change.is_expired())
            .map(|(_, change, _)| change.seq)
            .collect();
        let item = |(by, DocumentChange { seq, doc, origin, .. }, stored)| {
            let doc = doc.into_public();
            let cursor = node.shared().lives.cursor_at(seq);
            let Some(StoredDocument { version, json, .. }) = stored else {
                return (seq, (LiveEvent::Leave(doc, cursor), by));
            };
            let document = LiveDocument { doc, version, previous: None, json, origin: Some(origin) };
            (seq, (LiveEvent::Update(document, cursor), by))
        };
        Ok(PastPage { items: found.into_iter().map(item).collect(), end, is_last })
    }

    async fn present(&mut self, node: &Node) -> Option<(u64, Self::Item)> {
        let shared = node.shared();
        let Some((signal, json)) = self.next_signal(node).await else {
            self.registration = shared.live.register(node, self.selection.clone(), self.readable.clone());
            return None;
        };
        let (action, change, by, previous) = match signal {
            Signal::Change { action, change, by, previous, is_erasure, .. } => {
                self.erased = Vec::from_iter(is_erasure.then_some(change.seq));
                (action, change, by, previous)
            }
            Signal::Position(seq) => {
                return Some((seq, (LiveEvent::Position(shared.lives.cursor_at(seq)), None)));
            }
        };
        let DocumentChange { seq, doc, version, origin, .. } = (*change).clone();
        let doc = doc.into_public();
        self.expired = Vec::from_iter(change.is_expired().then_some(seq));
        let cursor = shared.lives.cursor_at(seq);
        // A rule may have hidden the version before.
        let previous = previous.filter(|_| self.readable.is_none() || action == LiveAction::Update);
        let document = |doc, json: &str| LiveDocument {
            doc,
            version,
            previous,
            json: json.to_owned(),
            origin: Some(origin),
        };
        let event = match (action, json) {
            (LiveAction::Enter, Some(json)) => LiveEvent::Enter(document(doc, &json), Some(cursor)),
            (LiveAction::Update, Some(json)) => LiveEvent::Update(document(doc, &json), cursor),
            _ => LiveEvent::Leave(doc, cursor),
        };
        // The author of a version that the rule hides is hidden, too.
        let may_be_hidden =
            self.readable.is_some() && change.action == Action::Put && matches!(event, LiveEvent::Leave(..));
        Some((seq, (event, by.filter(|_| !may_be_hidden))))
    }
}
