//! Repeats a document in a live query when work arrives for one of its old ids.
//!
//! That work changes the conflicts of the document, but not the document. And the query hardly ever matches the old one. So a second
//! query watches the moved documents.

use std::cell::RefCell;

use peat_mesh_core::DocId;
use peat_mesh_core::moves::MOVED_TO;
use peat_mesh_core::query::{MayContinue, QueryError};
use peat_mesh_core::store::{MemoryClaim, Store, StoredDocument};

use super::result::LiveResult;
use super::{LiveDocument, LiveEvent};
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
    /// A moved document that has changed.
    changed: Option<DocId>,
    /// The ids to repeat.
    repeated: Vec<String>,
    /// Whether the last event was a repeat.
    pub(super) has_repeated: bool,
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
            changed: None,
            repeated: Vec::new(),
            has_repeated: false,
        })
    }

    /// Waits for the next event of a query, or for a repeat of one of its documents. Cancel safe.
    pub(super) async fn next(&mut self, result: &mut LiveResult) -> Result<LiveEvent, ReadError> {
        loop {
            if let Some(event) = result.try_next()? {
                return Ok(event);
            }
            // An update has a cursor, and no reader can continue in the middle of a snapshot.
            if result.is_in_snapshot() {
                return result.next().await;
            }
            if let Some(id) = self.repeated.last() {
                let found = unless_unreadable(matching(result, id).await)?;
                self.repeated.pop();
                let Some(StoredDocument { doc, version, json }) = found else { continue };
                let document = LiveDocument { doc, version, previous: None, json, origin: None, index: None };
                self.has_repeated = true;
                return Ok(LiveEvent::Update(document, result.cursor()));
            }
            if let Some(doc) = &self.changed {
                self.repeated = unless_unreadable(self.collection.present_ids(doc.key()).await)?;
                self.changed = None;
                continue;
            }
            tokio::select! {
                biased;
                event = self.moved.next() => match event? {
                    LiveEvent::Update(document, _) => self.changed = Some(document.doc),
                    LiveEvent::Ready(_) => self.has_caught_up = true,
                    LiveEvent::Reset => *self = Self::open(result.node(), &self.collection.name, None)?,
                    _ => {}
                },
                event = result.next(), if self.has_caught_up => return event,
            }
        }
    }
}

/// Returns a document if it is in the result of a query.
async fn matching(result: &LiveResult, id: &str) -> Result<Option<StoredDocument>, ReadError> {
    let (doc, filter) = (DocId::new(&result.selection().collection, id)?, result.selection().filter.clone());
    let read = move |store: &dyn Store, may_continue: MayContinue<'_>| {
        let Some(stored) = store.document(&doc)? else { return Ok(None) };
        store.claim(MemoryClaim::Kept(stored.json.len()))?;
        let may_continue = RefCell::new(may_continue);
        let matches = filter.as_ref().map_or(Some(true), |filter| {
            filter.matches_json_while(doc.key(), &stored.json, &|| may_continue.borrow_mut()(0))
        });
        Ok(matches.ok_or(QueryError::Stopped { documents_read: None, index: None })?.then_some(stored))
    };
    result.query(read).await
}

/// One history that cannot be read does not end the query.
fn unless_unreadable<T: Default>(result: Result<T, ReadError>) -> Result<T, ReadError> {
    match result {
        Err(ReadError::Corrupt { .. } | ReadError::Query(_) | ReadError::Busy) => Ok(T::default()),
        result => result,
    }
}
