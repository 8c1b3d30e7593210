//! Live queries: the documents that match a filter, and then every change of this result.

use std::future::IntoFuture;
use std::time::SystemTime;

use futures_util::future::BoxFuture;
use peat_mesh_core::query;
use peat_mesh_core::{DocId, Version};
use serde_json::{Map, Value};

use super::late_work::LateWork;
use super::result::LiveResult;
use super::timed::TimedReader;
use super::window::Window;
use crate::Origin;
use crate::collection::{Filter, PAGE_DOCUMENTS_DEFAULT, parse_order};
use crate::error::ReadError;
use crate::node::Node;
use crate::node::lives::{Cursor, Resume};

/// An item of [`Live`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum LiveEvent {
    /// The document has started to match. The documents of the initial snapshot also arrive this way, without
    /// a cursor.
    Enter(LiveDocument, Option<Cursor>),
    /// The document has changed, and still matches. If you resumed the stream, you may not have seen this
    /// document before.
    Update(LiveDocument, Cursor),
    /// The document no longer matches. If it [was erased](Live::is_erased) or you resumed the stream, it may
    /// never have matched.
    Leave(DocId, Cursor),
    /// You are up to date as of this cursor: you have received the snapshot, or all changes since the cursor
    /// from which you resumed. From here on, each change is reported by its effect on the result.
    Ready(Cursor),
    /// All changes up to this cursor have been sent. Save the cursor if you want to resume from there.
    Position(Cursor),
    /// The stream cannot continue, because the cursor is unknown, or documents have disappeared without a
    /// change. Discard all documents, because a new snapshot follows.
    Reset,
}

/// A document that matches a live query.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct LiveDocument {
    /// The document's collection and id.
    pub doc: DocId,
    /// The version.
    pub version: Version,
    /// The version that this node had before. `None` for new documents and past changes, and if the content is newer than `version`.
    pub previous: Option<Version>,
    /// The content as JSON text.
    pub json: String,
    /// When this version expires, or `None` if it never does. Changing the deadline creates a new version.
    pub expires_at: Option<SystemTime>,
    /// The sender of the change, or `None` in a snapshot.
    pub origin: Option<Origin>,
    /// The document's position in a query with a [limit](LiveRequest::limit) or an order.
    ///
    /// Remove the document from your list if it is there, and then insert it at this index. Such a query sets
    /// neither `previous` nor `origin`.
    pub index: Option<usize>,
}

impl LiveDocument {
    /// Converts the JSON text to a type, as [`Collection::get`](crate::Collection::get) does.
    ///
    /// # Errors
    /// Fails if the document does not have the type `T`.
    pub fn typed<T: serde::de::DeserializeOwned>(&self) -> Result<T, ReadError> {
        crate::collection::typed::convert(&self.doc, &self.json)
    }
}

/// A request for a live query. Await it to open the query.
#[derive(Debug)]
#[must_use = "the query opens when this is awaited"]
pub struct LiveRequest {
    node: Node,
    collection: String,
    filter: Option<Filter>,
    since: Option<Resume>,
    has_snapshot: bool,
    order: Option<String>,
    limit: Option<usize>,
    has_late_work: bool,
}

impl LiveRequest {
    pub(crate) fn new(node: Node, collection: String) -> Self {
        Self {
            node,
            collection,
            filter: None,
            since: None,
            has_snapshot: true,
            order: None,
            limit: None,
            has_late_work: false,
        }
    }

    /// Selects the documents that match a condition. `now()` is the time at which the stream opens.
    pub fn filter(mut self, filter: impl Into<Filter>) -> Self {
        self.filter = Some(filter.into());
        self
    }

    /// Resumes after a saved cursor, without a snapshot.
    ///
    /// Any document that has changed since then and does not match is reported as [`LiveEvent::Leave`], even
    /// if you never received it. The exception is a document whose id, or a rule, shows that you cannot have
    /// it.
    ///
    /// If the collection's rule uses `now()`, the query begins with [`LiveEvent::Reset`] instead. If the
    /// filter uses `now()`, the query does not report documents that have entered or left only because time
    /// has passed. To get those, start without a cursor.
    pub fn since(mut self, cursor: impl Into<Option<Cursor>>) -> Self {
        self.since = cursor.into().map(Resume::Cursor);
        self
    }

    /// Resumes after a sequence number of this node's current store, and otherwise works like
    /// [`LiveRequest::since`].
    pub fn since_seq(self, seq: u64) -> Self {
        Self { since: Some(Resume::Seq(seq)), ..self }
    }

    /// Skips the documents that match now, and starts with the next change.
    pub fn without_snapshot(mut self) -> Self {
        self.has_snapshot = false;
        self
    }

    /// Sorts the result, for example by `-doc.at`, and keeps only its first documents.
    ///
    /// The syntax is that of [`List::order`](crate::List::order). Set the number of documents with
    /// [`LiveRequest::limit`].
    pub fn order(mut self, fields: impl Into<String>) -> Self {
        self.order = Some(fields.into());
        self
    }

    /// Limits the result to this many documents. With an order, the default is 100.
    ///
    /// A document can then enter or leave the result because another one makes room or displaces it.
    /// [`LiveDocument::index`] gives each document's position, and [`LiveEvent::Ready`] follows each group of
    /// events.
    ///
    /// Such a query always begins with a snapshot. If you resume it with [`LiveRequest::since`],
    /// [`LiveEvent::Reset`] precedes the snapshot.
    pub fn limit(mut self, documents: usize) -> Self {
        self.limit = Some(documents);
        self
    }

    /// Repeats a document as [`LiveEvent::Update`] when work arrives for one of its old ids, because that changes its conflicts.
    /// A query with a limit or an order ignores this.
    #[doc(hidden)]
    pub fn with_late_work(self, has_late_work: bool) -> Self {
        Self { has_late_work, ..self }
    }

    /// Returns whether the result of a filter can depend on `now()`.
    #[doc(hidden)]
    #[must_use]
    pub fn filter_reads_time(text: &str, args: &Map<String, Value>) -> bool {
        query::Filter::text_reads_time(text, args)
    }

    fn open(self) -> Result<Live, ReadError> {
        let Self { node, collection, filter, since, has_snapshot, order, limit, has_late_work } = self;
        let is_whole = order.is_none() && limit.is_none();
        let order = parse_order(order.as_deref(), filter.as_ref());
        let mut result = LiveResult::open(&node, collection, filter)?;
        if is_whole {
            result.start(since, has_snapshot)?;
            let collection = result.collection();
            let is_watched = has_late_work && !node.shared().changes.has_rows(collection);
            let late_work =
                is_watched.then(|| LateWork::open(&node, collection, since).map(Box::new)).transpose()?;
            let timed = TimedReader::of(&result, !result.is_in_snapshot());
            return Ok(Live { result, window: None, late_work, timed });
        }
        result.start_for_window(since.is_some());
        let window = Window::new(order?, limit.unwrap_or(PAGE_DOCUMENTS_DEFAULT));
        Ok(Live { result, window: Some(Box::new(window)), late_work: None, timed: None })
    }
}

impl IntoFuture for LiveRequest {
    type Output = Result<Live, ReadError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async { self.open() })
    }
}

/// A live query, which yields the documents that match a filter, and then every change to that result.
#[derive(Debug)]
pub struct Live {
    result: LiveResult,
    pub(super) window: Option<Box<Window>>,
    late_work: Option<Box<LateWork>>,
    timed: Option<Box<TimedReader>>,
}

impl Live {
    /// Waits for the next event, and returns `None` when the node stops. This method is cancel safe.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub async fn next(&mut self) -> Result<Option<LiveEvent>, ReadError> {
        let event = self.next_event().await?;
        if matches!(event, Some(LiveEvent::Reset)) && self.window.is_none() {
            // The reader has no documents now, and the rule can be another one.
            self.timed = TimedReader::of(&self.result, false);
        }
        Ok(event)
    }

    async fn next_event(&mut self) -> Result<Option<LiveEvent>, ReadError> {
        let stopping = self.result.node().stopping();
        if self.window.is_none()
            && self.late_work.is_none()
            && self.timed.is_none()
            && let Some(event) = self.result.try_next()?
        {
            return Ok(Some(event));
        }
        let next = async {
            match (&mut self.window, &mut self.timed, self.late_work.as_deref_mut()) {
                // In a box, so that the futures of other queries stay small.
                (Some(window), ..) => Box::pin(window.next(&mut self.result)).await,
                (None, Some(timed), late_work) => Box::pin(timed.next(&mut self.result, late_work)).await,
                (None, None, Some(late_work)) => Box::pin(late_work.next(&mut self.result)).await,
                (None, None, None) => self.result.next().await,
            }
        };
        tokio::select! {
            biased;
            () = stopping.cancelled() => Ok(None),
            event = next => event.map(Some),
        }
    }

    /// Checks a rule with `now()` again, for a caller that has waited since it got the last event. After `false`, the caller must drop
    /// the event, and [`LiveEvent::Reset`] follows. Cancel safe.
    #[doc(hidden)]
    pub async fn confirm(&mut self, event: &LiveEvent) -> Result<bool, ReadError> {
        if let LiveEvent::Enter(found, _) | LiveEvent::Update(found, _) = event
            && self.result.is_timed()
            && !Box::pin(self.result.shows_now(&found.doc, &found.json)).await?
        {
            self.result.reset()?;
            self.timed = TimedReader::of(&self.result, false).filter(|_| self.window.is_none());
            return Ok(false);
        }
        Ok(true)
    }

    /// Returns the result, if the last event is one of its changes.
    fn source(&self) -> Option<&LiveResult> {
        let is_repeat = self.late_work.as_ref().is_some_and(|late_work| late_work.has_repeated);
        let is_passed_on = self.window.as_ref().is_none_or(|window| window.is_passed_on)
            && self.timed.as_ref().is_none_or(|timed| timed.is_passed_on);
        (!is_repeat && is_passed_on).then_some(&self.result)
    }

    /// Returns who made the change of the last event, as [`Changes::by`](crate::Changes::by) does. `None` in a snapshot.
    #[must_use]
    pub fn by(&self) -> Option<&str> {
        self.source()?.by()
    }

    /// Returns whether the last event of [`Live::next`] is a [`LiveEvent::Leave`] because the deadline of the document has passed.
    #[must_use]
    pub fn has_expired(&self, event: &LiveEvent) -> bool {
        self.source().is_some_and(|result| result.has_expired(event))
    }

    /// Returns whether the last event of [`Live::next`] is a [`LiveEvent::Leave`] because of an [erasure](crate::Changes::is_erased).
    #[must_use]
    pub fn is_erased(&self, event: &LiveEvent) -> bool {
        self.source().is_some_and(|result| result.is_erased(event))
    }
}
