//! Repeats a document in a live query when one of its other ids gets late work, arrives, or is deleted.
//!
//! That changes the conflicts of the document, but not the document. And the query hardly ever matches an old id. So a second query
//! watches the moved documents.

use peat_mesh_core::DocId;
use peat_mesh_core::moves::MOVED_TO;

use super::LiveEvent;
use super::result::LiveResult;
use crate::collection::Collection;
use crate::error::ReadError;
use crate::node::Node;
use crate::node::lives::Resume;

/// The second query, and what it has found.
#[derive(Debug)]
pub(super) struct LateWork {
    collection: Collection,
    moved: LiveResult,
    /// Whether `moved` has sent all past changes. They come first, because the cursor of the reader covers both queries.
    has_caught_up: bool,
    /// The changes whose other ids are not known yet.
    changed: Vec<LinkedChange>,
    /// The ids to repeat.
    repeated: Vec<String>,
    /// Whether the last event was a repeat.
    pub(super) has_repeated: bool,
}

/// A change of a document that can concern the conflicts of others.
#[derive(Debug)]
enum LinkedChange {
    /// It has `moved_to`.
    Written(DocId),
    /// It had `moved_to` until now.
    Unlinked(DocId),
    /// It does not match a query. That applies to most documents, so it counts only after a delete.
    Left(DocId),
}

impl LateWork {
    pub(super) fn open(node: &Node, collection: &str, since: Option<Resume>) -> Result<Self, ReadError> {
        let mut moved =
            LiveResult::open(node, collection.to_owned(), Some(format!("has(doc.{MOVED_TO})").into()))?;
        moved.start(since, false)?;
        let collection = moved.node().collection(collection)?;
        Ok(Self {
            collection,
            moved,
            has_caught_up: false,
            changed: Vec::new(),
            repeated: Vec::new(),
            has_repeated: false,
        })
    }

    /// Waits for the next event of a query, or for a repeat of one of its documents. Cancel safe.
    pub(super) async fn next(&mut self, result: &mut LiveResult) -> Result<LiveEvent, ReadError> {
        self.has_repeated = false;
        let event = self.event_or_repeat(result).await?;
        // The delete of a new id ends a fork, or leaves late work at the old id.
        if let LiveEvent::Leave(doc, _) = &event
            && !result.is_hidden(&event)
        {
            self.changed.push(LinkedChange::Left(doc.clone()));
        }
        Ok(event)
    }

    async fn event_or_repeat(&mut self, result: &mut LiveResult) -> Result<LiveEvent, ReadError> {
        loop {
            if let Some(event) = result.try_next()? {
                return Ok(event);
            }
            // An update has a cursor, and no reader can continue in the middle of a snapshot.
            if result.is_in_snapshot() {
                return result.next().await;
            }
            if let Some(id) = self.repeated.last() {
                let doc = DocId::new(result.collection(), id)?;
                let found = unless_unreadable(result.settled_document(doc).await)?;
                self.repeated.pop();
                let Some(document) = found else { continue };
                self.has_repeated = true;
                return Ok(LiveEvent::Update(document, result.cursor()));
            }
            if let Some(change) = self.changed.last() {
                self.repeated = unless_unreadable(concerned(&self.collection, result.node(), change).await)?;
                self.changed.pop();
                continue;
            }
            tokio::select! {
                biased;
                event = self.moved.next() => match event? {
                    event if self.moved.is_hidden(&event) => {}
                    LiveEvent::Enter(found, _) | LiveEvent::Update(found, _) => {
                        self.changed.push(LinkedChange::Written(found.doc));
                    }
                    // Past changes are such events for all documents that do not match.
                    LiveEvent::Leave(doc, _) if !self.has_caught_up => self.changed.push(LinkedChange::Left(doc)),
                    LiveEvent::Leave(doc, _) => self.changed.push(LinkedChange::Unlinked(doc)),
                    LiveEvent::Ready(_) => self.has_caught_up = true,
                    LiveEvent::Reset => *self = Self::open(result.node(), &self.collection.name, None)?,
                    _ => {}
                },
                event = result.next(), if self.has_caught_up => return event,
            }
        }
    }
}

/// Returns the ids whose conflicts can be others after a change.
async fn concerned(
    collection: &Collection,
    node: &Node,
    change: &LinkedChange,
) -> Result<Vec<String>, ReadError> {
    match change {
        LinkedChange::Written(doc) => collection.present_ids(doc.key()).await,
        LinkedChange::Left(doc)
            if !node.shared().store()?.record(doc)?.is_some_and(|record| record.deleted) =>
        {
            Ok(Vec::new())
        }
        LinkedChange::Unlinked(doc) | LinkedChange::Left(doc) => collection.other_ids(doc.key()).await,
    }
}

/// One history that cannot be read does not end the query.
fn unless_unreadable<T: Default>(result: Result<T, ReadError>) -> Result<T, ReadError> {
    match result {
        Err(ReadError::Corrupt { .. } | ReadError::Query(_) | ReadError::Busy) => Ok(T::default()),
        result => result,
    }
}
