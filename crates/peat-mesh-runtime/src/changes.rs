//! A stream of document changes, from any point on, for readers of any speed.
//!
//! This file has the stream of all changes, and `live` the one of a query. Both are a `stream`, which reads the past and then the
//! present. `node::lives` knows positions, and `gaps` of the core decides whether a reader can continue there.
//! New changes come from `node::publisher`, for queries through `node::dispatcher`.

mod departures;
mod late_work;
mod live;
mod matching;
mod result;
mod stream;
#[cfg(test)]
mod tests;
mod timed;
mod window;

use std::future::IntoFuture;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use peat_mesh_core::gaps::ReadPosition;
use peat_mesh_core::latest::newest_author;
use peat_mesh_core::store::{Action, DocumentChange, Store, StoreError, StoredDocument};
use peat_mesh_core::write::JsonSnapshot;
use peat_mesh_core::{Author, Version};
use tokio::sync::broadcast;

pub use self::live::{Live, LiveDocument, LiveEvent, LiveRequest};
use self::stream::{ChangeStream, PAGE_CHANGES_COUNT, PastPage, Streamed, Subscription, needed_after};
use crate::collection::{Collection, Document};
use crate::error::ReadError;
use crate::node::Node;
use crate::node::dispatcher::CommittedChange;
use crate::node::lives::Resume;
pub use crate::node::lives::{Cursor, CursorError};

/// An item of [`Changes`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Change {
    /// A document was created or changed.
    Put(DocumentChange, Cursor),
    /// A document was deleted.
    Delete(DocumentChange, Cursor),
    /// The reader has fallen behind. Until it catches up, it receives only the newest change of each
    /// document.
    Skipped(Cursor),
    /// The stream cannot continue, because the store does not know the cursor, or documents have disappeared
    /// without a change.
    ///
    /// Discard everything that you have derived from the stream. All documents follow again from the start.
    Reset(Cursor),
    /// The reader has all past changes. Only with [`ChangesRequest::with_positions`].
    #[doc(hidden)]
    Position(Cursor),
}

impl Change {
    /// Returns the cursor after this item, from which you can resume later.
    #[must_use]
    pub fn cursor(&self) -> Cursor {
        match self {
            Self::Put(_, cursor)
            | Self::Delete(_, cursor)
            | Self::Skipped(cursor)
            | Self::Reset(cursor)
            | Self::Position(cursor) => *cursor,
        }
    }
}

impl Node {
    /// Returns a stream of the changes in all collections.
    pub fn changes(&self) -> ChangesRequest {
        ChangesRequest::new(self.clone(), None)
    }
}

impl<T> Collection<T> {
    /// Returns a live query, which yields the documents that match a filter, and then every change to that
    /// result.
    pub fn watch(&self) -> LiveRequest {
        LiveRequest::new(self.node.clone(), self.name.clone())
    }

    /// Returns a stream of the changes in this collection.
    pub fn changes(&self) -> ChangesRequest {
        ChangesRequest::new(self.node.clone(), Some(self.name.clone()))
    }
}

/// A request for a stream of changes. Await it to open the stream.
#[derive(Debug)]
#[must_use = "the stream opens when this is awaited"]
pub struct ChangesRequest {
    node: Node,
    collection: Option<String>,
    prefix: Option<String>,
    since: Option<Resume>,
    has_positions: bool,
}

impl ChangesRequest {
    pub(crate) fn new(node: Node, collection: Option<String>) -> Self {
        Self { node, collection, prefix: None, since: None, has_positions: false }
    }

    /// Limits the stream to documents whose id has this [prefix](crate::Filter::prefix).
    pub fn prefix(mut self, prefix: impl Into<Option<String>>) -> Self {
        self.prefix = prefix.into();
        self
    }

    /// Resumes after a saved cursor. With `None`, the stream starts with the next change.
    pub fn since(mut self, cursor: impl Into<Option<Cursor>>) -> Self {
        self.since = cursor.into().map(Resume::Cursor);
        self
    }

    /// Starts after a sequence number of this node's current store. Pass 0 to start with the first change.
    pub fn since_seq(mut self, seq: u64) -> Self {
        self.since = Some(Resume::Seq(seq));
        self
    }

    /// Adds [`Change::Position`], for a reader that keeps only sequence numbers. That of its last change can be before a gap.
    #[doc(hidden)]
    pub fn with_positions(mut self, has_positions: bool) -> Self {
        self.has_positions = has_positions;
        self
    }

    fn open(self) -> Result<Changes, ReadError> {
        let Self { node, collection, prefix, since, has_positions } = self;
        if let Some(collection) = &collection
            && node.readable(collection)?.is_some()
        {
            return Err(ReadError::OnlyLive(collection.clone()));
        }
        let all = AllChanges { present: node.shared().changes.subscribe(), collection: collection.clone() };
        let mut stream = ChangeStream::open(&node, collection.clone(), all)?;
        let is_reset = since.map(|since| stream.resume(since)).transpose()? == Some(false);
        if is_reset {
            stream.begin_again()?;
        }
        Ok(Changes { stream, collection, prefix, last: None, is_reset, has_positions })
    }
}

impl IntoFuture for ChangesRequest {
    type Output = Result<Changes, ReadError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async { self.open() })
    }
}

/// A stream of the document changes on one node, in the order in which that node committed them.
///
/// The stream omits collections that the caller cannot read. It also omits collections whose rule can hide
/// documents from the caller. To follow those, use [`Collection::watch`](crate::Collection::watch).
///
/// # Examples
/// Read a change, and continue later from its [`Cursor`]:
///
/// ```
/// # use peat_mesh_runtime as peat_mesh;
/// use peat_mesh::{Change, Cursor};
/// use serde_json::json;
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let folder = tempfile::tempdir()?;
/// # let node = peat_mesh::Node::builder("depot", peat_mesh::FormationSecret::generate())
/// #     .data_dir(folder.path()).bind([127, 0, 0, 1].into()).discovery([]).start().await?;
/// let orders = node.collection("orders")?;
/// let mut changes = orders.changes().await?;
/// orders.put("17", &json!({ "state": "open" })).await?;
///
/// let change = changes.next().await?.ok_or("the node has stopped")?;
/// assert!(matches!(&change, Change::Put(put, _) if put.doc.key() == "17"));
/// let saved = change.cursor().to_string();
/// drop(changes);
///
/// // No stream is open during this write, but the next one returns it.
/// orders.delete("17").await?;
/// let mut changes = orders.changes().since(saved.parse::<Cursor>()?).await?;
/// assert!(matches!(changes.next().await?, Some(Change::Delete(..))));
/// # node.shutdown().await;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Changes {
    stream: ChangeStream<AllChanges>,
    collection: Option<String>,
    prefix: Option<String>,
    /// The last change that was returned.
    last: Option<StreamedChange>,
    /// Whether [`Change::Reset`] comes first.
    is_reset: bool,
    has_positions: bool,
}

impl Changes {
    /// Returns the current cursor, from which you can resume later.
    #[must_use]
    pub fn cursor(&self) -> Cursor {
        self.stream.cursor()
    }

    /// Returns the number of changes that the store has had up to the current cursor. You cannot derive this
    /// from sequence numbers, because they have gaps.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.stream.node.shared().lives.changes_count(self.cursor().seq())
    }

    /// Returns whether the next item is [`Change::Reset`].
    #[must_use]
    pub fn is_reset(&self) -> bool {
        self.is_reset
    }

    /// Waits for the next change, and returns `None` when the node stops. This method is cancel safe.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub async fn next(&mut self) -> Result<Option<Change>, ReadError> {
        let stopping = self.stream.node.shared().stopping.clone();
        while !stopping.is_cancelled() {
            if let Some(change) = self.try_next() {
                return Ok(Some(change));
            }
            if let Some(streamed) = stopping.run_until_cancelled(self.stream.next()).await
                && let Some(change) = self.pass(streamed?)
            {
                return Ok(Some(change));
            }
        }
        Ok(None)
    }

    /// Returns the document as of the last change that this stream returned, or `None` if it does not exist.
    ///
    /// For past changes, documents over 4 KiB and erased versions, the node reads the content when you call
    /// this method. In those cases, the content can be newer than the change.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    pub async fn document(&self) -> Result<Option<Document<String>>, ReadError> {
        let Some(StreamedChange { change, content, .. }) = &self.last else { return Ok(None) };
        let is_erased = || self.stream.node.is_erased_since(change.seq, &change.doc, &change.version);
        match content {
            JsonSnapshot::Absent => Ok(None),
            JsonSnapshot::Json(json) if !is_erased()? => Ok(Some(Document::text(StoredDocument {
                doc: change.doc.clone(),
                version: change.version.clone(),
                json: json.as_ref().to_owned(),
            }))),
            JsonSnapshot::Json(_) | JsonSnapshot::Large(_) => {
                let collection = self.stream.node.collection::<serde_json::Value>(change.doc.collection())?;
                collection.get_json(change.doc.key()).await
            }
        }
    }

    /// Returns who made the last change that this stream has returned: see [`HistoryEntry::by`](crate::HistoryEntry::by). If a
    /// peer has sent several writes at once, this is the author of the last one.
    #[must_use]
    pub fn by(&self) -> Option<&str> {
        self.last.as_ref()?.by.as_ref().map(Author::as_str)
    }

    /// Returns the version that this node had before the last change that this stream returned. It is `None`
    /// for new documents and for past changes.
    #[must_use]
    pub fn previous(&self) -> Option<&Version> {
        self.last.as_ref()?.previous.as_ref()
    }

    /// Returns whether the last change that this stream returned is a delete caused by an
    /// [erasure](Collection::erase).
    ///
    /// If so, remove everything that you have kept of the document. Among past changes, every delete of an id
    /// that was ever erased counts as an erasure, because a later delete can hide the erasure.
    #[must_use]
    pub fn is_erased(&self) -> bool {
        self.last.as_ref().is_some_and(|last| last.is_erased)
    }

    /// Returns the next change if it can be returned without waiting.
    pub fn try_next(&mut self) -> Option<Change> {
        if std::mem::take(&mut self.is_reset) {
            return Some(Change::Reset(self.cursor()));
        }
        loop {
            let streamed = self.stream.try_next()?;
            if let Some(change) = self.pass(streamed) {
                return Some(change);
            }
        }
    }

    fn pass(&mut self, streamed: Streamed<<AllChanges as Subscription>::Item>) -> Option<Change> {
        let StreamedChange { change, content, by, previous, is_erased } = match streamed {
            Streamed::Item(item) => item,
            Streamed::FellBehind => return Some(Change::Skipped(self.cursor())),
            Streamed::Lost => return Some(Change::Reset(self.cursor())),
            Streamed::CaughtUp if self.has_positions && self.stream.may_have_gaps() => {
                return Some(Change::Position(self.cursor()));
            }
            Streamed::CaughtUp => return None,
        };
        if self.stream.node.shared().changes.is_aside(&change.doc) {
            return None;
        }
        let change = DocumentChange { doc: change.doc.into_public(), ..change };
        let collection = change.doc.collection();
        // Collections of settings are not part of all documents.
        if self.collection.as_deref().map_or(collection.starts_with('_'), |wanted| wanted != collection) {
            return None;
        }
        if self.prefix.as_ref().is_some_and(|prefix| prefix != change.doc.prefix())
            || self.stream.node.check_part(&change.doc).is_err()
        {
            return None;
        }
        // If a rule applies to the caller, the id alone could reveal too much.
        if !matches!(self.stream.node.readable(collection), Ok(None)) {
            return None;
        }
        let cursor = self.cursor();
        self.last = Some(StreamedChange { change: change.clone(), content, by, previous, is_erased });
        Some(match change.action {
            Action::Put => Change::Put(change, cursor),
            Action::Delete => Change::Delete(change, cursor),
        })
    }
}

/// A change with the content after it and the version before it.
#[derive(Debug)]
struct StreamedChange {
    change: DocumentChange,
    content: JsonSnapshot,
    by: Option<Author>,
    previous: Option<Version>,
    is_erased: bool,
}

/// Every change of a node.
#[derive(Debug)]
struct AllChanges {
    present: broadcast::Receiver<CommittedChange>,
    /// The only collection that the reader wants.
    collection: Option<String>,
}

impl Subscription for AllChanges {
    type Item = StreamedChange;

    async fn past(&mut self, node: &Node, after: ReadPosition) -> Result<PastPage<Self::Item>, ReadError> {
        // The index has all changes that wait in the broadcast.
        self.present = self.present.resubscribe();
        let collection = self.collection.clone();
        let publisher = Arc::clone(&node.shared().changes);
        node.read(move |store| {
            let mut changes = store.changes_since(after.seq, PAGE_CHANGES_COUNT)?;
            let end = changes.last().map_or(after.seq, |change| change.seq);
            let is_last = changes.len() < PAGE_CHANGES_COUNT;
            changes.retain(|change| collection.as_ref().is_none_or(|name| name == change.doc.collection()));
            changes.retain(needed_after(store, after)?);
            let item = |change: DocumentChange| {
                let (content, by) = (JsonSnapshot::Large(change.version.clone()), author_of(store, &change)?);
                let is_erased =
                    change.action == Action::Delete && publisher.erasures.was_erased(store, &change.doc)?;
                Ok((change.seq, StreamedChange { change, content, by, previous: None, is_erased }))
            };
            Ok(PastPage {
                items: changes.into_iter().map(item).collect::<Result<_, StoreError>>()?,
                end,
                is_last,
            })
        })
        .await
    }

    async fn present(&mut self, _node: &Node) -> Option<(u64, Self::Item)> {
        loop {
            // The node keeps the broadcast open, so an error means that changes were missed.
            let committed = self.present.recv().await.ok()?;
            let is_erased = committed.is_erasure();
            // A purge by retention changes nothing that a reader has.
            if is_erased || !committed.marks_tombstone() {
                let previous = committed.previous();
                let CommittedChange { change, by, content } = committed;
                return Some((
                    change.seq,
                    StreamedChange { change, content: content.after, by, previous, is_erased },
                ));
            }
        }
    }
}

/// Returns who made a change of the change index.
fn author_of(store: &dyn Store, change: &DocumentChange) -> Result<Option<Author>, StoreError> {
    Ok(store.chunk_of(change)?.filter(|_| !change.is_expired()).and_then(|chunk| newest_author(&chunk)))
}
