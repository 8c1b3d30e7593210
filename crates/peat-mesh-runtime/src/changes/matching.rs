//! The changes that concern a live query: past ones from the change index, and new ones from the dispatcher.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use peat_mesh_core::Author;
use peat_mesh_core::access::Rule;
use peat_mesh_core::gaps::ReadPosition;
use peat_mesh_core::limits::SMALL_READ_BYTES_MAX;
use peat_mesh_core::query::{self, LiveAction, MayContinue, Selection};
use peat_mesh_core::store::{MemoryClaim, Store, StoredDocument};

use super::departures::{DepartureProgress, Departures, Sight, SightRead};
use super::stream::{PAGE_CHANGES_COUNT, PastPage, Subscription, needed_after};
use super::{LiveDocument, LiveEvent, author_of};
use crate::collection::{both, moment, read_with_deadline};
use crate::error::ReadError;
use crate::node::Node;
use crate::node::dispatcher::{Registration, Signal, SignalJson};
use crate::node::reads::in_time;
use crate::{Action, DocumentChange};

/// Time after which a read of the change index ends if it has found something, in milliseconds.
const INDEX_MS_TARGET: u64 = 100;

/// Returns whether a document can join a page that has this many bytes. A page waits for its reader without a lease, so it is
/// small, or has only one document, which the reader gets at once.
pub(super) fn fits_page(bytes: usize, stored: &StoredDocument) -> bool {
    bytes == 0 || bytes + stored.json.len() <= SMALL_READ_BYTES_MAX
}

/// The changes that concern a query.
#[derive(Debug)]
pub(super) struct MatchingChanges {
    pub(super) sight: Arc<Sight>,
    departures: DepartureProgress,
    /// The documents that are both wanted and readable; under a rule with `now()`, at any time.
    pub(super) selection: Selection,
    registration: Registration,
    /// A signal that waits for the memory for its document.
    received: Option<Signal>,
    /// The sequence numbers of the expiries among the changes that were read last.
    pub(super) expired: Vec<u64>,
    /// Those of the erasures.
    pub(super) erased: Vec<u64>,
    /// The sequence number of the last signal, if the rule hides its document by the time.
    pub(super) hidden_seq: Option<u64>,
}

impl MatchingChanges {
    pub(super) fn new(
        node: &Node,
        collection: String,
        wanted: Option<query::Filter>,
    ) -> Result<Self, ReadError> {
        let sight = Arc::new(Sight::new(node, &collection, wanted.clone())?);
        let filter = node.within_part(&collection, both(sight.readable.clone(), wanted));
        let selection = Selection { collection, filter };
        let registration = register(node, &selection, &sight);
        Ok(Self {
            sight,
            departures: DepartureProgress::default(),
            selection,
            registration,
            received: None,
            expired: Vec::new(),
            erased: Vec::new(),
            hidden_seq: None,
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

fn register(node: &Node, selection: &Selection, sight: &Sight) -> Registration {
    let Sight { readable, noted_after, timed, .. } = sight;
    node.shared().live.register(node, selection.clone(), readable.clone(), *noted_after, timed.clone())
}

impl Subscription for MatchingChanges {
    type Item = (LiveEvent, Option<Author>);

    /// Reads for a short time only, so that other queries of the client get their turn.
    async fn past(&mut self, node: &Node, after: ReadPosition) -> Result<PastPage<Self::Item>, ReadError> {
        let (selection, sight) = match self.sight.timed.as_ref().map(|timed| timed.at(node.now_ms())) {
            Some((rule, selection)) => (selection, Arc::new(self.sight.under(rule))),
            None => (self.selection.clone(), Arc::clone(&self.sight)),
        };
        let (at, departures) = (after.seq, self.departures);
        let rule = Rule::address(&selection.collection).ok().filter(|_| sight.readable.is_some());
        let has_rows = node.shared().changes.has_rows(&selection.collection);
        let publisher = Arc::clone(&node.shared().changes);
        let read = move |store: &dyn Store, may_continue: MayContinue<'_>| {
            let until = Instant::now() + Duration::from_millis(INDEX_MS_TARGET);
            let changes = store.changes_since(at, PAGE_CHANGES_COUNT)?;
            let is_needed = needed_after(store, after)?;
            let (mut is_last, mut last, mut found) = (changes.len() < PAGE_CHANGES_COUNT, at, Vec::new());
            let may_continue = RefCell::new(may_continue);
            let may_continue = || may_continue.borrow_mut()(0);
            let read = SightRead { store, has_rows, may_continue: &may_continue };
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
                let is_told = sight.by_address(&read, &change.doc);
                if is_told == Some(false) || !is_needed(&change) {
                    continue;
                }
                let (stored, expires_at) = read_with_deadline(store, &change.doc)?;
                // The check of departures finds out whether the reader can have a hidden document.
                if let (None, Some(rule)) = (is_told, &sight.readable)
                    && !match (&stored, sight.noted_after) {
                        // The rule reads no field, but is too long for the short way of `by_address`.
                        (None, None) => read.matches(rule, &change.doc, "{}")?,
                        _ => read.shows(rule, stored.as_ref())?,
                    }
                {
                    continue;
                }
                let stored = match (stored, &selection.filter) {
                    (Some(stored), Some(filter)) => {
                        read.matches(filter, &stored.doc, &stored.json)?.then_some(stored)
                    }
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
                if change.action == Action::Delete && publisher.erasures.was_erased(store, &change.doc)? {
                    erased.push(change.seq);
                }
                found.push((author_of(store, &change)?, change, stored, expires_at));
            }
            let (mut departures, until) =
                (departures, Instant::now() + Duration::from_millis(INDEX_MS_TARGET));
            Ok(match sight.check(&read, at, &mut departures, until)? {
                Departures::None => Some((found, erased, is_last, last, departures)),
                Departures::Possible => None,
                Departures::Unfinished => Some((Vec::new(), Vec::new(), false, at, departures)),
            })
        };
        let Some((found, erased, is_last, end, departures)) = in_time(node, read).await? else {
            // To report that a document has left the result could reveal an id that the caller has never seen.
            return Ok(PastPage {
                items: [(at + 1, (LiveEvent::Reset, None))].into(),
                end: at,
                is_last: false,
            });
        };
        (self.erased, self.departures) = (erased, departures);
        self.expired = found
            .iter()
            .filter(|(_, change, ..)| change.is_expired())
            .map(|(_, change, ..)| change.seq)
            .collect();
        let item = |(by, DocumentChange { seq, doc, origin, .. }, stored, expires_at)| {
            let doc = doc.into_public();
            let cursor = node.shared().lives.cursor_at(seq);
            let Some(StoredDocument { version, json, .. }) = stored else {
                return (seq, (LiveEvent::Leave(doc, cursor), by));
            };
            let document = LiveDocument {
                doc,
                version,
                previous: None,
                json,
                expires_at,
                origin: Some(origin),
                index: None,
            };
            (seq, (LiveEvent::Update(document, cursor), by))
        };
        Ok(PastPage { items: found.into_iter().map(item).collect(), end, is_last })
    }

    async fn present(&mut self, node: &Node) -> Option<(u64, Self::Item)> {
        let shared = node.shared();
        let Some((signal, json)) = self.next_signal(node).await else {
            self.registration = register(node, &self.selection, &self.sight);
            return None;
        };
        let (action, change, by, previous, deadline_ms) = match signal {
            Signal::Change { action, change, by, previous, deadline_ms, is_erasure, is_hidden, .. } => {
                self.erased = Vec::from_iter(is_erasure.then_some(change.seq));
                self.hidden_seq = is_hidden.then_some(change.seq);
                (action, change, by.filter(|_| !is_hidden), previous, deadline_ms)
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
        let previous = previous.filter(|_| self.sight.readable.is_none() || action == LiveAction::Update);
        let document = |doc, json: &str| LiveDocument {
            doc,
            version,
            previous,
            json: json.to_owned(),
            expires_at: deadline_ms.map(moment),
            origin: Some(origin),
            index: None,
        };
        let event = match (action, json) {
            (LiveAction::Enter, Some(json)) => LiveEvent::Enter(document(doc, &json), Some(cursor)),
            (LiveAction::Update, Some(json)) => LiveEvent::Update(document(doc, &json), cursor),
            _ => LiveEvent::Leave(doc, cursor),
        };
        // The author of a version that the rule hides is hidden, too.
        let may_be_hidden = self.sight.readable.is_some()
            && change.action == Action::Put
            && matches!(event, LiveEvent::Leave(..));
        Some((seq, (event, by.filter(|_| !may_be_hidden))))
    }
}
