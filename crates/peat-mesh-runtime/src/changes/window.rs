//! A live query with an order and a limit: the first documents of a result.
//!
//! The window remembers the ids, versions and order keys that its reader has. After a change that can concern them, it reads the page again, and
//! sends the difference. These reads are queries of the client, with its turns and its time limit. The dispatcher never waits for them.

use std::cell::RefCell;
use std::collections::{HashMap, HashSet, VecDeque};
use std::time::{Duration, SystemTime};

use peat_mesh_core::limits::SMALL_READ_BYTES_MAX;
use peat_mesh_core::query::{MayContinue, Order, Query, QueryError};
use peat_mesh_core::store::{MemoryClaim, Store, StoredDocument};
use peat_mesh_core::{DocId, Version};
use tokio::time::{Instant, sleep_until};

use super::matching::fits_page;
use super::result::LiveResult;
use super::stream::PAGE_CHANGES_COUNT;
use super::timed::next_review;
use super::{LiveDocument, LiveEvent};
use crate::collection::read_with_deadline;
use crate::error::ReadError;

/// Shortest pause between two reads of a window, in milliseconds. One read covers all changes of the pause.
const PAUSE_MS_MIN: u64 = 10;
/// A pause lasts this many times as long as the read before it, so an expensive window takes at most a fifth of a core.
const PAUSE_FACTOR: u32 = 4;

/// The part of a result that a reader has.
#[derive(Debug)]
pub(super) struct Window {
    order: Order,
    limit: usize,
    /// The list of the reader, always ordered by key.
    shown: Vec<ShownDocument>,
    /// What is left to do until `shown` is the page that was read last.
    steps: VecDeque<WindowStep>,
    /// The contents for the next steps that place a document; `None` for one that does not match any more.
    loaded: VecDeque<Option<LoadedDocument>>,
    /// The key of the last document of a full page. Documents after it do not concern the window.
    edge: Option<Vec<u8>>,
    /// The page has all changes up to this sequence number.
    read_seq: u64,
    is_stale: bool,
    read_not_before: Instant,
    /// When the page becomes stale without a change, under a rule with `now()`.
    review_at: Instant,
    /// Whether the reader has had changes since the last [`LiveEvent::Ready`], or waits for the first one.
    owes_ready: bool,
    /// Whether the last event is one of the result, which also knows its author and its cause.
    pub(super) is_passed_on: bool,
}

#[derive(Debug)]
struct ShownDocument {
    doc: DocId,
    version: Version,
    /// The order key of the content that the reader has.
    key: Vec<u8>,
}

#[derive(Debug)]
struct LoadedDocument {
    stored: StoredDocument,
    key: Vec<u8>,
    expires_at: Option<SystemTime>,
}

#[derive(Debug)]
enum WindowStep {
    Remove(DocId),
    /// Sends a document that is new or has changed.
    Place(DocId),
    /// The reader has the page.
    End,
}

impl Window {
    pub(super) fn new(order: Order, limit: usize) -> Self {
        Self {
            order,
            limit,
            shown: Vec::new(),
            steps: VecDeque::new(),
            loaded: VecDeque::new(),
            edge: None,
            read_seq: 0,
            is_stale: false,
            read_not_before: Instant::now(),
            review_at: next_review(),
            owes_ready: false,
            is_passed_on: false,
        }
    }

    /// Waits for the next event. `result` must send no snapshots. Cancel safe.
    pub(super) async fn next(&mut self, result: &mut LiveResult) -> Result<LiveEvent, ReadError> {
        loop {
            // First, so that no document is sent after a new rule has hidden it.
            let event = if let Some(event) = result.try_next()? {
                self.take(event, result)
            } else if matches!(self.steps.front(), Some(WindowStep::Place(..))) && self.loaded.is_empty() {
                self.load(result).await?;
                None
            } else if let Some(Some(LoadedDocument { stored: next, .. })) = self.loaded.front()
                && !result.shows_now(&next.doc, &next.json).await?
            {
                self.loaded[0] = None;
                None
            } else if let Some(step) = self.steps.pop_front() {
                self.is_passed_on = false;
                self.run(step, result)?
            } else {
                tokio::select! {
                    biased;
                    () = sleep_until(self.read_not_before), if self.is_stale => {
                        self.read(result).await?;
                        None
                    }
                    () = sleep_until(self.review_at), if !self.is_stale && result.is_timed() => {
                        self.is_stale = true;
                        None
                    }
                    event = result.next() => self.take(event?, result),
                }
            };
            if let Some(event) = event {
                return Ok(event);
            }
        }
    }

    fn position(&self, doc: &DocId) -> Option<usize> {
        self.shown.iter().position(|shown| shown.doc.key() == doc.key())
    }

    /// Notes an event of the whole result. Returns it if the reader gets it as it is.
    fn take(&mut self, event: LiveEvent, result: &LiveResult) -> Option<LiveEvent> {
        self.is_passed_on = true;
        match &event {
            LiveEvent::Enter(_, None) => return None,
            LiveEvent::Enter(document, Some(cursor)) | LiveEvent::Update(document, cursor) => {
                self.is_stale = self.is_stale || cursor.seq() > self.read_seq && self.is_concerned(document);
                return None;
            }
            LiveEvent::Leave(doc, cursor) => {
                // The reader can have kept a document that has left the window, so it gets each erasure.
                let is_erased = result.is_erased(&event);
                match self.position(doc).filter(|_| is_erased || cursor.seq() > self.read_seq) {
                    Some(index) => {
                        self.shown.remove(index);
                        (self.is_stale, self.owes_ready) = (true, true);
                    }
                    None if is_erased && !result.is_hidden(&event) => {}
                    None => return None,
                }
            }
            LiveEvent::Ready(_) => {
                (self.is_stale, self.owes_ready) = (true, true);
                return None;
            }
            LiveEvent::Position(_) => {}
            LiveEvent::Reset => {
                *self = Self {
                    read_not_before: self.read_not_before,
                    ..Self::new(self.order.clone(), self.limit)
                };
            }
        }
        Some(event)
    }

    fn is_concerned(&self, LiveDocument { doc, json, .. }: &LiveDocument) -> bool {
        // The key of a large document, or of a calculation, can take too long for this thread.
        let is_costly = json.len() > SMALL_READ_BYTES_MAX || !self.order.is_cheap();
        let is_before = |edge: &Vec<u8>| is_costly || self.order.key_in(doc.key(), json) <= *edge;
        self.position(doc).is_some() || self.edge.as_ref().is_none_or(is_before)
    }

    /// Reads the ids and versions of the page, and plans the steps to it. Cancel safe.
    async fn read(&mut self, result: &LiveResult) -> Result<(), ReadError> {
        let started = Instant::now();
        let (mut page, mut seen) = (Vec::new(), HashSet::new());
        let (mut after, mut edge, mut read_seq) = (None, None, u64::MAX);
        loop {
            let (selection, order) = (result.selection(), self.order.clone());
            let query = Query { selection, order, after, limit: self.limit - page.len() };
            let read = move |store: &dyn Store, may_continue: MayContinue<'_>| {
                let last_seq = store.last_seq()?;
                let found = query.run(store, may_continue)?;
                let key = found.documents.last().map(|last| query.order.key_in(last.doc.key(), &last.json));
                let versions = Vec::from_iter(found.documents.into_iter().map(|it| (it.doc, it.version)));
                Ok((last_seq, versions, key, found.next))
            };
            let (last_seq, versions, key, next) = result.query(read).await?;
            result.node().drop_answer();
            // A document that changes between two parts of a page can be in both.
            page.extend(versions.into_iter().filter(|(doc, _)| seen.insert(doc.clone())));
            (after, edge, read_seq) = (next, key.or(edge), read_seq.min(last_seq));
            if after.is_none() || page.len() >= self.limit {
                break;
            }
        }
        self.edge = edge.filter(|_| page.len() >= self.limit);
        (self.read_seq, self.is_stale, self.review_at) = (read_seq, false, next_review());
        let pause = Duration::from_millis(PAUSE_MS_MIN).max(started.elapsed() * PAUSE_FACTOR);
        self.read_not_before = Instant::now() + pause;
        self.plan(page, &seen);
        Ok(())
    }

    fn plan(&mut self, page: Vec<(DocId, Version)>, members: &HashSet<DocId>) {
        let gone = self.shown.iter().filter(|shown| !members.contains(&shown.doc));
        self.steps = gone.map(|shown| WindowStep::Remove(shown.doc.clone())).collect();
        let shown: HashMap<_, _> = self.shown.iter().map(|shown| (&shown.doc, &shown.version)).collect();
        let changed = page.into_iter().filter(|(doc, version)| shown.get(doc) != Some(&version));
        self.steps.extend(changed.map(|(doc, _)| WindowStep::Place(doc)));
        self.steps.push_back(WindowStep::End);
    }

    /// Reads the contents for the next steps. They wait for the reader without a lease, so these are few. Cancel safe.
    async fn load(&mut self, result: &LiveResult) -> Result<(), ReadError> {
        let placed = self.steps.iter().filter_map(|step| match step {
            WindowStep::Place(doc) => Some(doc.clone()),
            _ => None,
        });
        let (docs, selection) = (Vec::from_iter(placed.take(PAGE_CHANGES_COUNT)), result.selection());
        let order = self.order.clone();
        let read = move |store: &dyn Store, may_continue: MayContinue<'_>| {
            let (mut loaded, mut bytes, may_continue) = (VecDeque::new(), 0, RefCell::new(may_continue));
            for doc in &docs {
                let (mut stored, expires_at) = read_with_deadline(store, doc)?;
                if let Some(found) = &stored {
                    if !fits_page(bytes, found) {
                        break;
                    }
                    bytes += found.json.len();
                    let matches =
                        selection.matches_while(doc.key(), &found.json, &|| may_continue.borrow_mut()(0));
                    let matches = matches.ok_or(QueryError::Stopped { documents_read: None, index: None })?;
                    stored.take_if(|_| !matches);
                }
                loaded.push_back(stored.map(|stored| LoadedDocument {
                    key: order.key_in(doc.key(), &stored.json),
                    stored,
                    expires_at,
                }));
            }
            store.claim(MemoryClaim::Kept(bytes))?;
            Ok(loaded)
        };
        self.loaded = result.query(read).await?;
        Ok(())
    }

    fn run(&mut self, step: WindowStep, result: &LiveResult) -> Result<Option<LiveEvent>, ReadError> {
        let event = match step {
            WindowStep::Remove(doc) => {
                self.shown.retain(|shown| shown.doc != doc);
                Some(LiveEvent::Leave(doc.into_public(), result.cursor()))
            }
            WindowStep::Place(doc) => self.place(doc, result)?,
            WindowStep::End => {
                return Ok(std::mem::take(&mut self.owes_ready).then(|| LiveEvent::Ready(result.cursor())));
            }
        };
        self.owes_ready |= event.is_some();
        Ok(event)
    }

    /// Sends a document at the place of its content, which can be newer than the page.
    fn place(&mut self, doc: DocId, result: &LiveResult) -> Result<Option<LiveEvent>, ReadError> {
        let before = self.position(&doc);
        let (version, json, key, expires_at) = match self.loaded.pop_front().flatten() {
            Some(LoadedDocument { stored: StoredDocument { version, json, .. }, key, expires_at })
                if !result.node().is_erased_since(self.read_seq, &doc.clone().into_public(), &version)? =>
            {
                (version, json, key, expires_at)
            }
            _ => {
                self.is_stale = true;
                return Ok(None);
            }
        };
        before.into_iter().for_each(|index| _ = self.shown.remove(index));
        let index = self.shown.partition_point(|shown| shown.key < key);
        self.shown.insert(index, ShownDocument { doc: doc.clone(), version: version.clone(), key });
        let document = LiveDocument {
            doc: doc.into_public(),
            version,
            previous: None,
            json,
            expires_at,
            origin: None,
            index: Some(index),
        };
        Ok(Some(match before {
            Some(_) => LiveEvent::Update(document, result.cursor()),
            // With a cursor, a client whose connection breaks here asks to continue, and so learns that it must begin again.
            None => LiveEvent::Enter(document, Some(result.cursor())),
        }))
    }
}

#[cfg(test)]
mod tests;
